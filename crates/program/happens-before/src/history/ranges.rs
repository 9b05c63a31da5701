//! History operations on address ranges: freeing memory, and resetting it when it is allocated again.

use super::cell::CellGuard;
use super::entry::Entry;
use super::{History, Host, Stickiness};
use crate::clock::Clock;
use crate::epoch::Epoch;
use crate::finding::Race;
use crate::lines::{LINE_BYTES, PAGE_LINES, split_lines};
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::Ordering::SeqCst;
use core::sync::atomic::fence;

/// The size of a page.
const PAGE_BYTES: u64 = PAGE_LINES * LINE_BYTES;
/// After a collision, a range of up to this many lines is reset line by line. A larger range scans all used cells.
const LOOKUP_LINES_MAX: u64 = 1 << 12;

impl<H: Host> History<'_, H> {
    /// Records that a segment frees a range. This counts as a write of the whole range, whose bytes then stay freed
    /// until they are [reset](History::reset_range). An access that is unordered with the free races with it, and one
    /// that happens after it is a use after free.
    ///
    /// The thread's earlier accesses to the range must have been submitted.
    pub fn free(&self, clock: &Clock, range: Range<u64>, report: &mut impl FnMut(Race)) {
        let whole = whole_pages(&range);
        let (mut from, mut page) = (range.start, whole.start);
        while page < whole.end {
            if self.memory.has_page(page * PAGE_LINES) {
                page += 1;
                continue;
            }
            let start = page;
            while page < whole.end && !self.memory.has_page(page * PAGE_LINES) {
                page += 1;
            }
            if self.untouched.add(start..page, clock.epoch()) {
                self.free_each(clock, from..start * PAGE_BYTES, report);
                fence(SeqCst);
                for used in (start..page).filter(|used| self.memory.has_page(used * PAGE_LINES)) {
                    self.free_each(clock, used * PAGE_BYTES..(used + 1) * PAGE_BYTES, report);
                }
                from = page * PAGE_BYTES;
            }
        }
        self.free_each(clock, from..range.end, report);
    }

    /// Frees a range line by line.
    fn free_each(&self, clock: &Clock, range: Range<u64>, report: &mut impl FnMut(Race)) {
        for (line, bytes) in split_lines(range) {
            self.visit(clock, line, Entry::free(clock.epoch(), bytes), &mut Stickiness::Never, report);
        }
    }

    /// Forgets the pages in the range that were freed untouched. If the range covers only part of such a page, the free
    /// is first copied to each of the page's lines.
    fn forget_untouched(&self, range: &Range<u64>) {
        let ends = [range.start, range.end - 1].map(|byte| byte / PAGE_BYTES);
        for page in ends.into_iter().filter(|page| self.untouched.freed_by(page * PAGE_LINES).is_some()) {
            for line in page * PAGE_LINES..(page + 1) * PAGE_LINES {
                drop(self.memory.claim(line, &self.untouched, &self.host));
            }
        }
        self.untouched.remove(ends[0]..ends[1] + 1);
    }

    /// Forgets all accesses to a range: a new heap block, stack or mapping, or one that has been unmapped.
    pub fn reset_range(&self, range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        self.forget_untouched(&range);
        let (first, last) = (range.start / LINE_BYTES, (range.end - 1) / LINE_BYTES);
        let everywhere = last - first >= self.memory.cells.len() as u64;
        if everywhere || !self.memory.all_at_home() && last - first > LOOKUP_LINES_MAX {
            self.forget_by_scan(&range);
            return;
        }
        for page in first / PAGE_LINES..=last / PAGE_LINES {
            let start = page * PAGE_LINES;
            if self.memory.all_at_home() && !self.memory.has_page(start) {
                continue;
            }
            for line in start.max(first)..(start + PAGE_LINES).min(last + 1) {
                if let Some(cell) = self.memory.find(line, &self.host) {
                    self.forget(cell, line, &range);
                }
            }
        }
    }

    fn forget_by_scan(&self, range: &Range<u64>) {
        for cell in self.memory.used_pages().flatten() {
            let cell = cell.lock(&self.host);
            if let Some(line) = cell.line() {
                self.forget(cell, line, range);
            }
        }
    }

    /// Forgets the accesses to the part of a line that lies in `range`.
    fn forget(&self, mut cell: CellGuard<'_>, line: u64, range: &Range<u64>) {
        let (start, end) = (line * LINE_BYTES, (line * LINE_BYTES).saturating_add(LINE_BYTES));
        let bytes = split_lines(range.start.max(start)..range.end.min(end)).fold(0, |all, (_, bytes)| all | bytes);
        if bytes == 0 {
            return;
        }
        if cell.has_sticky_reads() {
            let some = self.sticky_reads.reset_bytes(line, bytes);
            cell.set_sticky_reads(some);
        }
        let mut kept = 0;
        for index in 0..cell.count() {
            let mut entry = self.entry(&cell, index).load();
            // The leasing thread would not log its accesses to the new object.
            if entry.is_active_lease() {
                self.sticky_reads.mark_misspeculated(line);
            }
            entry.forget(bytes);
            if !entry.is_empty() {
                self.entry(&cell, kept).store(entry);
                kept += 1;
            }
        }
        self.truncate(&mut cell, kept);
    }

    /// The segments that are remembered to have read a line, each with those bytes.
    pub fn reads(&self, line: u64) -> Vec<(Epoch, u64)> {
        let Some(cell) = self.memory.find(line, &self.host) else { return Vec::new() };
        let entries = (0..cell.count()).map(|index| self.entry(&cell, index).load());
        entries.filter(|entry| entry.read != 0).map(|entry| (entry.epoch(), entry.read)).collect()
    }

    /// The freed bytes of a line.
    pub fn freed(&self, line: u64) -> u64 {
        let Some(cell) = self.memory.find(line, &self.host) else {
            return self.untouched.freed_by(line).map_or(0, |_| u64::MAX);
        };
        let entries = (0..cell.count()).map(|index| self.entry(&cell, index).load());
        entries.filter(|entry| entry.is_free()).fold(0, |freed, entry| freed | entry.written)
    }
}

/// The pages that lie entirely within a range.
fn whole_pages(range: &Range<u64>) -> Range<u64> {
    range.start.div_ceil(PAGE_BYTES)..range.end / PAGE_BYTES
}
