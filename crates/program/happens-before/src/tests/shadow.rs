//! A model of one thread's shadow memory in the runtime: access bits for the current segment's lines and for sticky
//! lines.

use super::owned::TestHost;
use crate::{Clock, Epoch, History, Line, Race, StickyRead, StickyThresholds, ThreadReads};
use std::collections::BTreeMap;
use std::ops::Range;
use std::vec::Vec;

/// For each line, the bytes touched (read or written) and the bytes written.
type Bits = BTreeMap<u64, (u64, u64)>;

pub(super) struct Shadow {
    /// What was touched in this segment.
    log: Bits,
    /// The same for sticky lines, whose sticky bytes are set from the start.
    sticky: Bits,
    reads: Option<ThreadReads>,
    eligible: EligibleLines,
    pub(super) sticky_count: usize,
    /// The number of accesses that were not logged because of a lease.
    pub(super) leased: usize,
}

/// Returns the lines that a thread may lease at the end of a segment.
pub(super) type EligibleLines = fn(Epoch) -> Range<u64>;

impl Shadow {
    pub(super) fn new(thresholds: Option<StickyThresholds>, eligible: EligibleLines) -> Self {
        let reads = thresholds.map(|thresholds| ThreadReads::new(thresholds, |_| true));
        Self { log: Bits::new(), sticky: Bits::new(), reads, eligible, sticky_count: 0, leased: 0 }
    }

    pub(super) fn note(&mut self, line: u64, bytes: u64, read: bool) {
        if self.reads.as_ref().is_some_and(|reads| reads.leased().contains(&line)) {
            self.leased += 1;
            return;
        }
        let (touched, written) = match self.sticky.get_mut(&line) {
            Some(bits) => bits,
            None => self.log.entry(line).or_default(),
        };
        *touched |= bytes;
        if !read {
            *written |= bytes;
        }
    }

    pub(super) fn has_any(&self) -> bool {
        !self.log.is_empty() || !self.sticky.is_empty()
    }

    pub(super) fn submit(&mut self, history: &History<'_, TestHost>, clock: &Clock, races: &mut Vec<Race>) {
        let me = clock.epoch().thread();
        self.submit_sticky_lines(history, clock, races);
        let lines = core::mem::take(&mut self.log).into_iter().map(|(number, (touched, written))| {
            // As for a program that reads before it writes.
            Line { number, read: touched & !written, written }
        });
        for line in lines {
            match &mut self.reads {
                Some(reads) if !reads.is_sampling() => history.check_one(clock, line, &mut |race| races.push(race)),
                None if clock.epoch().time().is_multiple_of(2) => {
                    history.check_one(clock, line, &mut |race| races.push(race));
                }
                Some(reads) => history.check_reads(clock, &[line], reads, &mut |race| races.push(race)),
                None => history.check(clock, &[line], &mut |race| races.push(race)),
            }
        }
        if !self.reads.as_ref().is_some_and(|reads| history.needs_sticky_update(clock, reads, 0)) {
            return;
        }
        self.drop_ended_reads(history, me);
        let Self { reads: Some(reads), sticky, eligible, .. } = self else { return };
        let on_lease =
            |line, leased: bool| assert!(!leased || !sticky.contains_key(&line), "a sticky line is not leased");
        history.update_leases(clock, reads, 0, || eligible(clock.epoch()), on_lease);
        if reads.should_close(clock.epoch().time(), 0) {
            history.sticky_reads().close(me, reads, clock.epoch().time(), |line| _ = sticky.remove(&line));
        }
        for open in reads.begun() {
            self.sticky_count += 1;
            assert_eq!(sticky.insert(open.line, (open.bytes, 0)), None, "a sticky line is not logged");
        }
    }

    fn submit_sticky_lines(&mut self, history: &History<'_, TestHost>, clock: &Clock, races: &mut Vec<Race>) {
        let Self { reads: Some(reads), sticky, .. } = self else { return };
        for open in reads.open().to_vec() {
            let (touched, written) = sticky[&open.line];
            let read = touched & !written & !open.bytes;
            if written != 0 {
                sticky.remove(&open.line);
                history.sticky_reads().close_one(clock.epoch().thread(), reads, clock.epoch().time(), open.line);
                let line = Line { number: open.line, read, written };
                history.check(clock, &[line], &mut |race| races.push(race));
            } else if read != 0 {
                let more = StickyRead { line: open.line, bytes: read };
                history.extend_sticky_read(clock, more, reads, &mut |race| races.push(race));
            }
        }
    }

    pub(super) fn drop_ended_reads(&mut self, history: &History<'_, TestHost>, thread: u32) {
        if let Self { reads: Some(reads), sticky, .. } = self {
            history.sticky_reads().take_ended(thread, reads, |line| _ = sticky.remove(&line));
        }
    }

    pub(super) fn close(&mut self, history: &History<'_, TestHost>, segment: Epoch) {
        if let Self { reads: Some(reads), sticky, .. } = self {
            history.sticky_reads().close(segment.thread(), reads, segment.time(), |line| _ = sticky.remove(&line));
        }
    }

    pub(super) fn end_leases(&mut self, history: &History<'_, TestHost>, clock: &Clock) {
        if let Some(reads) = &mut self.reads {
            history.end_leases(clock, reads, |_| {});
        }
    }
}
