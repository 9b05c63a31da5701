//! The cell that stores one line's history.
//!
//! A cell is eight words, one cache line. The first word holds the lock, the number of entries and the location of the
//! overflow list. The second holds the line number and the state for sticky reads (`sticky_reads.rs`). The rest holds
//! two entries. A cell is accessed only under its lock, and needs no initialisation beyond being zero.

use super::entry::{Entry, Slot};
use super::lists::List;
use super::memory::Host;
use crate::epoch::Epoch;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};

/// The number of entries stored in the cell itself.
pub(super) const INLINE: usize = 2;

/// The history of one line. All zero means empty.
#[derive(Debug, Default)]
#[repr(C, align(64))]
pub struct Cell {
    /// The lock, the number of entries and the overflow list.
    head: AtomicU64,
    /// The line number plus one (0 while the cell is unclaimed), the sticky-read flag and a count of writes.
    line: AtomicU64,
    entries: [Slot; INLINE],
}

/// The value of `head` while the cell is locked; the guard holds the real value. This bit is clear otherwise.
const LOCKED: u64 = 1;
const COUNT_SHIFT: u32 = 1;
const COUNT_BITS: u32 = 23;
const LIST_SHIFT: u32 = COUNT_SHIFT + COUNT_BITS;

/// The layout of the `line` word.
const LINE_BITS: u32 = 59;
const STICKY: u64 = 1 << LINE_BITS;
/// The lowest bit of the write count, which may wrap around.
const WRITE: u64 = STICKY << 1;

/// A locked cell. Dropping the guard unlocks it.
#[derive(Debug)]
pub(super) struct CellGuard<'m> {
    cell: &'m Cell,
    head: u64,
}

impl Cell {
    /// Locks the cell, spinning until it is free.
    #[inline]
    pub(super) fn lock(&self, host: &impl Host) -> CellGuard<'_> {
        let head = self.head.swap(LOCKED, Acquire);
        if head == LOCKED { self.wait(host) } else { CellGuard { cell: self, head } }
    }

    /// Reads the overflow list without locking, or returns `None` if the cell is locked. The result may be stale at
    /// once.
    #[inline]
    pub(super) fn peek_list(&self) -> Option<List> {
        let head = self.head.load(Relaxed);
        if head == LOCKED { None } else { List::unpack(head >> LIST_SHIFT) }
    }

    #[cold]
    fn wait(&self, host: &impl Host) -> CellGuard<'_> {
        let mut times = 0;
        loop {
            host.pause(times);
            times += 1;
            if self.head.load(Relaxed) == LOCKED {
                continue;
            }
            let head = self.head.swap(LOCKED, Acquire);
            if head != LOCKED {
                return CellGuard { cell: self, head };
            }
        }
    }
}

impl<'m> CellGuard<'m> {
    /// The line that owns the cell, if any.
    #[inline]
    pub(super) fn line(&self) -> Option<u64> {
        (self.cell.line.load(Relaxed) & (STICKY - 1)).checked_sub(1)
    }

    /// Assigns the cell to `line` permanently.
    pub(super) fn set_line(&mut self, line: u64) {
        self.cell.line.store(line + 1, Relaxed);
    }

    /// The number of writes to the line, modulo a power of two.
    #[inline]
    pub(super) fn writes(&self) -> u32 {
        (self.cell.line.load(Relaxed) / WRITE) as u32
    }

    /// Counts a write. Returns true if the line has sticky reads.
    #[inline]
    pub(super) fn note_write(&mut self) -> bool {
        let word = self.cell.line.load(Relaxed);
        self.cell.line.store(word.wrapping_add(WRITE), Relaxed);
        word & STICKY != 0
    }

    /// True if the line has sticky reads.
    pub(super) fn has_sticky_reads(&self) -> bool {
        self.cell.line.load(Relaxed) & STICKY != 0
    }

    pub(super) fn set_sticky_reads(&mut self, sticky: bool) {
        let word = self.cell.line.load(Relaxed) & !STICKY;
        self.cell.line.store(if sticky { word | STICKY } else { word }, Relaxed);
    }

    /// The number of entries of the line.
    #[inline]
    pub(super) fn count(&self) -> usize {
        (self.head >> COUNT_SHIFT) as usize & ((1 << COUNT_BITS) - 1)
    }

    #[inline]
    pub(super) fn set_count(&mut self, count: usize) {
        // The count fits, given the limit on threads and 64 bytes per line.
        assert!(count < 1 << COUNT_BITS, "a line has at most one entry per thread and byte");
        self.head = self.head >> LIST_SHIFT << LIST_SHIFT | (count as u64) << COUNT_SHIFT;
    }

    /// The fastest way to remember an access. It applies if the cell belongs to `line`, has no sticky reads, and has
    /// one entry, for which `ends` returns true. Nothing branches on read versus write, because that is hard to
    /// predict.
    #[inline(always)]
    pub(super) fn try_overwrite(&self, line: u64, newer: Entry, ends: impl FnOnce(Entry) -> bool) -> bool {
        let (word, first) = (self.cell.line.load(Relaxed), &self.cell.entries[0]);
        let applies = self.head == 1 << COUNT_SHIFT && word % WRITE == line + 1 && ends(first.load());
        if applies {
            first.store(newer);
            self.cell.line.store(word.wrapping_add(WRITE * u64::from(newer.written != 0)), Relaxed);
        }
        applies
    }

    /// Remembers an access if all entries are inline and either there is room or `ends` drops one. Each remaining entry
    /// must not conflict with the access, or must have happened before it. Such an entry may stay even if it is
    /// covered: whatever races with a covered entry also races with the new access. Returns false if the general path
    /// is needed.
    #[inline]
    pub(super) fn try_insert(
        &mut self,
        newer: Entry,
        ends: impl Fn(Entry) -> bool,
        happens_after: impl Fn(Epoch) -> bool,
    ) -> bool {
        let [first, second] = &self.cell.entries;
        let is_past = |old: Entry| !old.is_free() && happens_after(old.epoch());
        let stays = |old: Entry| !old.has_same_stamp(newer) && (!old.may_conflict(newer) || is_past(old));
        match self.count() {
            0 => {
                first.store(newer);
                self.set_count(1);
            }
            1 => {
                let old = first.load();
                if ends(old) {
                    first.store(newer);
                } else if stays(old) {
                    second.store(newer);
                    self.set_count(2);
                } else if old.has_same_stamp(newer) && !old.is_free() {
                    first.store(newer.union(old));
                } else {
                    return false;
                }
            }
            2 => {
                let (one, two) = (first.load(), second.load());
                match (ends(one), ends(two)) {
                    // The general path has to free the list when the second entry goes.
                    (true, true) if self.list().is_none() => {
                        first.store(newer);
                        self.set_count(1);
                    }
                    (true, false) if stays(two) => first.store(newer),
                    (false, true) if stays(one) => second.store(newer),
                    _ => return false,
                }
            }
            _ => return false,
        }
        true
    }

    /// The overflow list, which holds the entries that do not fit in the cell.
    #[inline]
    pub(super) fn list(&self) -> Option<List> {
        List::unpack(self.head >> LIST_SHIFT)
    }

    pub(super) fn set_list(&mut self, list: Option<List>) {
        self.head = self.head & ((1 << LIST_SHIFT) - 1) | list.map_or(0, List::pack) << LIST_SHIFT;
    }

    #[inline]
    pub(super) fn inline(&self, index: usize) -> &'m Slot {
        &self.cell.entries[index]
    }
}

impl Drop for CellGuard<'_> {
    #[inline]
    fn drop(&mut self) {
        self.cell.head.store(self.head, Release);
    }
}

const _: () = assert!(size_of::<Cell>() == 64 && LIST_SHIFT + List::BITS <= u64::BITS);
