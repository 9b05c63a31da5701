//! Reports accesses to the buffers of pending MPI operations, with the calls that start and complete those.

use super::report_limit::RacingPair;
use super::stacks::{RSP, Stack};
use super::{IdentifyPass, Record, encode};
use crate::content::SavedValue;
use crate::{Access, Content};
use alloc::vec::Vec;
use core::ops::Range;
use relive_happens_before::{Clock, Kind, Touch, bytes_of};
use relive_rt::state::thread;

/// The call that has made a buffer with watched bytes pending.
pub(super) struct Posted {
    thread: u32,
    event: u64,
    stack: Stack,
    /// From the buffer's first byte to its last.
    hull: Range<u64>,
    is_written: bool,
    /// The numbers of the races that name it.
    races: Vec<u64>,
}

impl Posted {
    fn record(&self) -> Record {
        Record {
            thread: self.thread,
            event: self.event,
            ip: self.stack[0],
            several: false,
            passes: [0; 2],
            touch: if self.is_written { Touch::Write } else { Touch::Read },
            address: self.hull.start,
            size: self.hull.end - self.hull.start,
            content: SavedValue::default(),
            stack: self.stack.clone(),
            locks: Vec::new(),
            before: None,
            after: None,
        }
    }
}

impl IdentifyPass {
    /// Returns whether the buffer has watched bytes.
    pub(crate) fn posts_buffer(&mut self, me: u32, number: u64, ranges: &[Range<u64>], is_written: bool) -> bool {
        let is_watched = ranges.iter().any(|range| self.detail.watches(range));
        if is_watched {
            let hull = ranges.iter().fold(ranges[0].clone(), |all, it| all.start.min(it.start)..all.end.max(it.end));
            let (event, stack) = (thread::current().replay.events(), self.here(me).stack);
            self.posted.insert(number, Posted { thread: me, event, stack, hull, is_written, races: Vec::new() });
        }
        is_watched
    }

    /// Reports that `access` races on `part` of a buffer.
    pub(crate) fn accesses_buffer(&mut self, me: u32, clock: &Clock, access: &Access, number: u64, part: &Range<u64>) {
        let lines: Vec<_> = self.detail.watched_lines(part).collect();
        if lines.is_empty() {
            return;
        }
        let Some(call) = self.posted.get(&number).map(Posted::record) else { return };
        self.has_stack(me, access.general[RSP]);
        // A replay has the received bytes only from the completion on, so it would show another value than the recording.
        let is_read = matches!(access.touch, Touch::Read | Touch::PlainRead);
        let read = Access { range: access.range.clone(), content: Content::Unknown, ..*access };
        let second = self.record(me, clock, if is_read { &read } else { access });
        let first = self.next;
        self.next = self.next.wrapping_add(1);
        self.records.insert(first, call);
        let reported = self.report_limit.count();
        for line in lines {
            let (bytes, kind) = (bytes_of(line, part) & self.detail.watched(line), Kind::PendingBuffer);
            let (records, clocks) = ([first, second], [clock.clone(), clock.clone()]);
            self.write_race(&RacingPair { line, bytes, kind, perhaps_atomic: false, records, clocks });
        }
        let races = reported..self.report_limit.count();
        self.posted.entry(number).and_modify(|posted| posted.races.extend(races));
        self.records.remove(&first);
        if self.threads.entry(me).or_default().open.pop_if(|last| *last == second).is_some() {
            self.records.remove(&second);
        }
    }

    pub(crate) fn completes_buffer(&mut self, me: u32, number: u64) {
        let Some(posted) = self.posted.remove(&number).filter(|posted| !posted.races.is_empty()) else { return };
        let (here, mut words) = (self.here(me), Vec::new());
        for race in posted.races {
            encode::completion(&mut words, race, &here);
        }
        self.write(&words);
    }
}
