//! The access history of memory: what finished segments did to each cache line, and the races that this reveals.
//!
//! Each 64-byte line has entries of (segment, bytes read, bytes written). A new segment is checked against the entries
//! of its lines, becomes an entry itself, and removes the bytes that it covers from entries that happened before it. A
//! write covers reads and writes; a read covers reads. This loses no race: a later access that is unordered with the
//! covered access is also unordered with the covering one, and conflicts with it at least as much. Entries are also
//! dropped once the low-water mark passes their segment ([`History::raise_low_water`]). Otherwise a line that one
//! thread writes and others read would always have at least two entries.
//!
//! A line's entries are stored in a cell (`cell.rs`). The cell's index is the line number modulo the number of cells
//! that the caller provided, so lookup is free and the caller can prefetch it early ([`Host::prefetch`]). The history
//! takes as much memory as the program has touched. A cell is one cache line, so it costs at most one miss. It holds
//! two entries; further entries go to an overflow list (`lists.rs`).
//!
//! Lines whose distance is a multiple of the table size collide. The first keeps the cell permanently and the others
//! probe further.
//!
//! Data that a thread reads in consecutive segments is logged only once (`sticky_reads.rs`), and so are its writes to
//! stack frames that are dead at the end of each segment (`dead_frames.rs`).
//!
//! Threads may check concurrently, as each cell contains a lock. While holding one, a thread waits only for the list
//! allocator and for whatever `report` does.

mod cell;
mod dead_frames;
mod entry;
mod lists;
mod memory;
mod ranges;
mod sticky_reads;
mod untouched;

pub use cell::Cell;
pub use entry::Slot;
pub use memory::{Host, Memory, STATE_WORDS};
pub use sticky_reads::{StickyRead, StickyReads, StickyThresholds, ThreadReads};

use memory::COLLISION;

use crate::clock::{Clock, LowWater};
use crate::epoch::Epoch;
use crate::finding::Race;
use crate::lines::Line;
use cell::{CellGuard, INLINE};
use core::sync::atomic::Ordering::Relaxed;
use entry::Entry;
use lists::{Lists, capacity};
use untouched::Untouched;

/// The prefetch distance for cells, in lines.
const PREFETCH_LINES: usize = 8;
/// The prefetch distance for a cell's overflow list. It is shorter because the cell must have arrived first.
const LIST_PREFETCH_LINES: usize = 4;
/// A line with more entries than this is not searched for expired ones at each visit.
const LONG_LIST: usize = 6;
const _: () = assert!(LIST_PREFETCH_LINES < PREFETCH_LINES);

/// The access history of all memory.
///
/// Segments must be submitted in an order consistent with happens-before: a thread submits its lines before its next
/// release.
#[derive(Debug)]
pub struct History<'m, H> {
    memory: Memory<'m>,
    lists: Lists<'m>,
    untouched: Untouched,
    sticky_reads: StickyReads,
    host: H,
}

/// Whether a read of a line may become sticky.
#[derive(Debug)]
enum Stickiness<'r> {
    Never,
    /// It may, if the thread has read the line often enough.
    IfFrequent(&'r mut ThreadReads),
    /// The thread already has a sticky read on the line.
    Already,
}

impl<'m, H: Host> History<'m, H> {
    /// Creates a history in `memory`, which must be all zero.
    ///
    /// # Panics
    /// If the sizes of the parts of [`Memory`] are inconsistent.
    pub fn new(memory: Memory<'m>, host: H) -> Self {
        memory.assert_fits();
        let lists = Lists::new(&memory.state[COLLISION + 1..], memory.lists);
        Self { memory, lists, untouched: Untouched::default(), sticky_reads: StickyReads::default(), host }
    }

    /// Checks a segment's lines against the history, passes each race to `report`, and remembers the segment.
    ///
    /// Lines may come in any order, and a segment may be split over several calls. `report` must not call the history.
    pub fn check(&self, clock: &Clock, lines: &[Line], report: &mut impl FnMut(Race)) {
        self.check_each(clock, lines, None, report);
    }

    /// Like [`History::check`], but reads may become sticky. [`ThreadReads::begun`] returns those that did; they
    /// need not be submitted again until they are closed or ended.
    pub fn check_reads(&self, clock: &Clock, lines: &[Line], reads: &mut ThreadReads, report: &mut impl FnMut(Race)) {
        self.check_each(clock, lines, Some(reads), report);
    }

    /// [`History::check`] for a single non-empty line whose cell has been prefetched. Meant for short segments, where
    /// collecting the lines would cost as much as checking them.
    #[inline(always)]
    pub fn check_one(&self, clock: &Clock, line: Line, report: &mut impl FnMut(Race)) {
        let newer = Entry::access(clock.epoch(), line.read, line.written);
        let home = self.memory.home(line.number).lock(&self.host);
        if !home.try_overwrite(line.number, newer, |old| self.is_superseded(old, newer, clock)) {
            self.visit_from(home, clock, line.number, (line.read, line.written), report);
        }
    }

    /// [`History::visit`] for a caller that has locked the line's home cell.
    #[cold]
    #[inline(never)]
    fn visit_from(
        &self,
        home: CellGuard<'m>,
        clock: &Clock,
        line: u64,
        (read, written): (u64, u64),
        report: &mut impl FnMut(Race),
    ) {
        let newer = Entry::access(clock.epoch(), read, written);
        let cell = self.memory.claim_from(home, line, &self.untouched, &self.host);
        self.visit_in(cell, clock, line, newer, &mut Stickiness::Never, report);
    }

    /// Checks a read of further bytes of a line on which the thread has a sticky read, and extends the sticky read to
    /// them.
    pub fn extend_sticky_read(
        &self,
        clock: &Clock,
        more: StickyRead,
        reads: &mut ThreadReads,
        report: &mut impl FnMut(Race),
    ) {
        let newer = Entry::access(clock.epoch(), more.bytes, 0);
        self.visit(clock, more.line, newer, &mut Stickiness::Already, report);
        reads.extend(more);
    }

    /// Call after checking a segment's lines. True if the thread's sticky reads or leases may have to begin or end. If
    /// false, the caller can skip [`History::update_leases`] and the related calls.
    #[inline(always)]
    pub fn needs_sticky_update(&self, clock: &Clock, reads: &ThreadReads, changes: u64) -> bool {
        !reads.leased().is_empty() || reads.is_due(&self.sticky_reads, clock.epoch().time(), changes)
    }

    /// The sticky reads of all threads.
    pub fn sticky_reads(&self) -> &StickyReads {
        &self.sticky_reads
    }

    fn check_each(
        &self,
        clock: &Clock,
        lines: &[Line],
        reads: Option<&mut ThreadReads>,
        report: &mut impl FnMut(Race),
    ) {
        let mut stickiness = reads.map_or(Stickiness::Never, Stickiness::IfFrequent);
        for line in lines.iter().take(PREFETCH_LINES) {
            self.host.prefetch(self.memory.home(line.number));
        }
        for (index, line) in lines.iter().enumerate() {
            if let Some(later) = lines.get(index + PREFETCH_LINES) {
                self.host.prefetch(self.memory.home(later.number));
            }
            if let Some(soon) = lines.get(index + LIST_PREFETCH_LINES)
                && let Some(list) = self.memory.home(soon.number).peek_list()
            {
                self.host.prefetch(self.lists.entry(list, 0));
            }
            let newer = Entry::access(clock.epoch(), line.read, line.written);
            self.visit(clock, line.number, newer, &mut stickiness, report);
        }
    }

    /// Raises the low-water mark. Entries that it has passed are dropped when their line is next visited; freed bytes
    /// stay freed.
    ///
    /// Every segment not yet submitted must happen after the mark. That holds for the current segment of each running
    /// thread.
    pub fn raise_low_water(&self, low_water: &LowWater) {
        for (mark, &time) in self.memory.low_water.iter().zip(&low_water.0) {
            if mark.load(Relaxed) < time {
                mark.store(time, Relaxed);
            }
        }
    }

    /// Bytes of memory in use.
    pub fn bytes(&self) -> usize {
        self.memory.used_bytes() + self.lists.used_bytes()
    }

    /// Checks an access against its line's entries and remembers it.
    #[inline]
    fn visit(
        &self,
        clock: &Clock,
        line: u64,
        newer: Entry,
        stickiness: &mut Stickiness<'_>,
        report: &mut impl FnMut(Race),
    ) {
        if !newer.is_empty() {
            self.visit_in(self.memory.claim(line, &self.untouched, &self.host), clock, line, newer, stickiness, report);
        }
    }

    /// [`History::visit`] for a caller that has locked the line's cell.
    #[inline(always)]
    fn visit_in(
        &self,
        mut cell: CellGuard<'m>,
        clock: &Clock,
        line: u64,
        newer: Entry,
        stickiness: &mut Stickiness<'_>,
        report: &mut impl FnMut(Race),
    ) {
        if newer.written != 0 {
            if cell.note_write() {
                let bytes = (newer.written, newer.is_free());
                let some = self.sticky_reads.written(clock, line, bytes, |epoch| self.memory.is_below_low_water(epoch));
                cell.set_sticky_reads(some);
            }
            if let Stickiness::IfFrequent(reads) = stickiness {
                reads.wrote(line, clock.epoch().time());
            }
        } else {
            self.maybe_stick(clock.epoch(), line, newer.read, stickiness, &mut cell);
        }
        if !cell.try_insert(newer, |old| self.is_superseded(old, newer, clock), |epoch| clock.happens_after(epoch)) {
            self.visit_all(clock, line, newer, cell, report);
        }
    }

    /// True if `old` can be dropped in favour of `newer`, which has `clock`: either nothing can race with `old` any
    /// more, or everything that does also races with `newer`.
    #[inline(always)]
    fn is_superseded(&self, old: Entry, newer: Entry, clock: &Clock) -> bool {
        !old.is_free()
            && (self.memory.is_below_low_water(old.epoch())
                || old.is_covered_by(newer) && clock.happens_after(old.epoch()))
    }

    /// Handles a segment that reads a line without writing it, which may start a sticky read.
    #[inline]
    fn maybe_stick(
        &self,
        segment: Epoch,
        line: u64,
        bytes: u64,
        stickiness: &mut Stickiness<'_>,
        cell: &mut CellGuard<'_>,
    ) {
        let open = StickyRead { line, bytes };
        match stickiness {
            Stickiness::Never => {}
            Stickiness::IfFrequent(reads) => {
                if reads.should_stick(line, segment.time(), cell.writes())
                    && !self.is_freed(cell, bytes)
                    && self.sticky_reads.begin(segment.thread(), open, |epoch| self.memory.is_below_low_water(epoch))
                {
                    cell.set_sticky_reads(true);
                    reads.begin(open);
                }
            }
            Stickiness::Already => {
                if self.is_freed(cell, bytes) {
                    self.sticky_reads.mark_misspeculated(line);
                }
                self.sticky_reads.extend(segment.thread(), open);
                cell.set_sticky_reads(true);
            }
        }
    }

    /// True if any of `bytes` are freed. Reads of those cannot be sticky: one read may be unordered with the free and a
    /// later one may happen after it, which are two different errors.
    fn is_freed(&self, cell: &mut CellGuard<'_>, bytes: u64) -> bool {
        (0..cell.count())
            .map(|index| self.entry(cell, index).load())
            .any(|old| old.is_free() && old.written & bytes != 0)
    }

    /// The general case of [`History::visit`], for any number of entries. Not inlined, so that the simple case stays in
    /// registers.
    #[inline(never)]
    fn visit_all(
        &self,
        clock: &Clock,
        line: u64,
        newer: Entry,
        mut cell: CellGuard<'m>,
        report: &mut impl FnMut(Race),
    ) {
        let cell = &mut cell;
        let (mut count, mut free_slot, mut joined) = (cell.count(), None, newer);
        let mut index = 0;
        // Expired entries of a long list are dropped when it would have to grow.
        let keeps_others = count > LONG_LIST && !(count - INLINE).is_power_of_two();
        let further = cell.list().map_or(&[][..], |list| self.lists.entries(list));
        while index < count {
            let slot = if index < INLINE { cell.inline(index) } else { &further[index - INLINE] };
            let before = slot.load();
            // In an array of small elements, most entries are about other elements.
            if index >= INLINE && !before.overlaps(newer) && !before.has_same_stamp(newer) && keeps_others {
                index += 1;
                continue;
            }
            let older = before.check_against(newer, clock, line, &mut |race| {
                if before.is_lease() { self.on_lease_race(race) } else { report(race) }
            });
            let goes = older.is_empty() || !older.is_free() && self.memory.is_below_low_water(older.epoch());
            if !goes && !older.has_same_stamp(joined) {
                if older != before {
                    slot.store(older);
                }
                index += 1;
                continue;
            }
            if !goes {
                joined = joined.union(older);
            }
            if free_slot.is_none() {
                free_slot = Some(index);
            } else {
                // Move the last entry into this slot and examine it next.
                count -= 1;
                slot.store(self.entry(cell, count).load());
                continue;
            }
            index += 1;
        }
        if let Some(free_slot) = free_slot {
            self.entry(cell, free_slot).store(joined);
            self.truncate(cell, count);
        } else {
            self.push(cell, count, joined);
        }
    }

    /// Stores `entry` after the first `count` entries and makes it the last.
    #[inline]
    fn push(&self, cell: &mut CellGuard<'_>, count: usize, entry: Entry) {
        if count >= INLINE {
            self.make_room(cell, count);
        }
        self.entry(cell, count).store(entry);
        self.truncate(cell, count + 1);
    }

    #[cold]
    fn make_room(&self, cell: &mut CellGuard<'_>, count: usize) {
        let list = cell.list();
        if list.is_some_and(|list| count - INLINE < capacity(list.class)) {
            return;
        }
        let larger = self.lists.allocate(list.map_or(0, |list| list.class + 1), &self.host);
        if let Some(list) = list {
            for index in 0..count - INLINE {
                self.lists.entry(larger, index).store(self.lists.entry(list, index).load());
            }
            self.lists.free(list, &self.host);
        }
        cell.set_list(Some(larger));
    }

    /// Drops all but the first `count` entries.
    #[inline]
    fn truncate(&self, cell: &mut CellGuard<'_>, count: usize) {
        cell.set_count(count);
        // A line that often has a third entry keeps its list until it is down to one entry.
        if count <= 1
            && let Some(list) = cell.list()
        {
            cell.set_list(None);
            self.lists.free(list, &self.host);
        }
    }

    #[inline]
    fn entry<'s>(&'s self, cell: &CellGuard<'s>, index: usize) -> &'s entry::Slot {
        match index.checked_sub(INLINE) {
            None => cell.inline(index),
            Some(further) => self.lists.entry(cell.list().expect("a cell with over two entries has a list"), further),
        }
    }
}
