//! Dead-frame leases: stack lines that a thread writes in many consecutive segments are not logged at all.
//!
//! Most lines of a short segment are frames of functions that were called and returned within it. No other thread
//! should access them, but a detector cannot assume that: a pointer to a dead frame is a classic race.
//!
//! A thread takes a *lease* on such a line if all of the line's entries happened before it. The lease is an ordinary
//! entry: a write of all bytes, in a segment that no clock happens after. When the line becomes part of a live frame,
//! which may be shared with other threads, the lease ends and gets that segment's number. A thread that happens after
//! this segment is ordered after all accesses under the lease. An access that races with the entry may or may not race
//! with a real access, so the line is misspeculated, as in `sticky_reads.rs`, and is analysed again.
//!
//! Unlike a sticky read, a lease has one thread and covers all bytes. It needs no table, and no check for accesses to
//! further bytes of the line.

use super::entry::Entry;
use super::{History, Host, ThreadReads};
use crate::clock::Clock;
use crate::epoch::Epoch;
use crate::finding::{Kind, Race};
use alloc::vec::Vec;
use core::ops::Range;

/// The leases of one thread.
#[derive(Debug, Default)]
pub(super) struct Leases {
    /// The lines that may be leased.
    pub(super) eligible: Range<u64>,
    /// The lines written often enough to be leased next.
    pub(super) wanted: Vec<u64>,
    /// The leased lines, in ascending order.
    pub(super) held: Vec<u64>,
}

impl<H: Host> History<'_, H> {
    /// Updates a thread's leases. Call it after checking a segment's lines and before the thread's next release. Leases
    /// outside the range that `eligible` returns end, and wanted leases within it begin. All leases end if `changes`
    /// differs from the value last passed to [`ThreadReads::should_close`]. `each` receives every changed line and
    /// whether it is now leased.
    #[inline]
    pub fn update_leases(
        &self,
        clock: &Clock,
        reads: &mut ThreadReads,
        changes: u64,
        eligible: impl FnOnce() -> Range<u64>,
        each: impl FnMut(u64, bool),
    ) {
        let leases = &mut reads.leases;
        if !reads.is_sampling && leases.held.is_empty() {
            return;
        }
        leases.eligible = if changes == reads.changes { eligible() } else { 0..0 };
        let stays = |line: Option<&u64>| line.is_none_or(|line| leases.eligible.contains(line));
        if !(stays(leases.held.first()) && stays(leases.held.last()) && leases.wanted.is_empty()) {
            self.change_leases(clock, leases, each);
        }
    }

    /// Ends all of a thread's leases in the segment with `clock`, and calls `each` with their lines.
    pub fn end_leases(&self, clock: &Clock, reads: &mut ThreadReads, mut each: impl FnMut(u64)) {
        reads.leases.eligible = 0..0;
        self.change_leases(clock, &mut reads.leases, |line, _| each(line));
    }

    #[cold]
    fn change_leases(&self, clock: &Clock, leases: &mut Leases, mut each: impl FnMut(u64, bool)) {
        let Leases { eligible, wanted, held } = leases;
        for line in held.extract_if(.., |line| !eligible.contains(line)) {
            self.end_lease(clock.epoch(), line);
            each(line, false);
        }
        for line in wanted.drain(..).filter(|line| eligible.contains(line) && self.begin_lease(clock, *line)) {
            held.push(line);
            each(line, true);
        }
        held.sort_unstable();
    }

    /// Takes a lease. Returns false if an access to some byte of the line could be a race or a use after free.
    fn begin_lease(&self, clock: &Clock, line: u64) -> bool {
        let mut cell = self.memory.claim(line, &self.untouched, &self.host);
        let mut entries = (0..cell.count()).map(|index| self.entry(&cell, index).load());
        let is_clear =
            !cell.has_sticky_reads() && entries.all(|old| !old.is_free() && clock.happens_after(old.epoch()));
        if is_clear {
            self.push(&mut cell, 0, Entry::lease(clock.epoch().thread()));
        }
        is_clear
    }

    fn end_lease(&self, segment: Epoch, line: u64) {
        let cell = self.memory.claim(line, &self.untouched, &self.host);
        for slot in (0..cell.count()).map(|index| self.entry(&cell, index)) {
            if slot.load().has_same_stamp(Entry::lease(segment.thread())) {
                slot.store(slot.load().ended(segment));
            }
        }
    }

    /// Handles a race with a lease. The kernel's accesses on behalf of the leasing thread are harmless. A free is not,
    /// because the thread's later accesses would be errors.
    #[cold]
    pub(super) fn on_lease_race(&self, race: Race) {
        if race.older.thread() != race.newer.thread() || race.kind != Kind::Accesses {
            self.sticky_reads.mark_misspeculated(race.line);
        }
    }
}
