//! The memory of a history: the table that maps lines to cells, and the interface to the host process.

use super::cell::{Cell, CellGuard};
use super::entry::{Entry, Slot};
use super::lists::LISTS_WORDS;
use super::untouched::Untouched;
use crate::epoch::Epoch;
use crate::lines::PAGE_LINES;
use core::sync::atomic::Ordering::{Relaxed, SeqCst};
use core::sync::atomic::{AtomicU64, fence};

/// The services that the history needs from its host process.
pub trait Host {
    /// Hints that `place` will soon be read and written.
    fn prefetch<T>(&self, place: &T) {
        let _ = place;
    }

    /// A number for the calling thread. Duplicate numbers only cause contention.
    fn thread(&self) -> u32 {
        0
    }

    /// Backs off while another thread holds a lock. `times` counts the earlier calls during this wait.
    fn pause(&self, times: u32);
}

/// The storage of a history. All of it must be zero when the history is created.
///
/// Only the parts that are touched need backing memory. The cells touched take as much as the program touches, so it is
/// best to reserve plenty.
#[derive(Clone, Copy, Debug)]
pub struct Memory<'m> {
    /// The cells. Their number is a power of two, at least 64, and greater than the number of lines that the program
    /// touches.
    pub cells: &'m [Cell],
    /// One bit per page of 64 cells, set if the page is in use.
    pub used: &'m [AtomicU64],
    /// The low-water mark, one word per thread. The mark of threads beyond the end of the slice stays at zero.
    pub low_water: &'m [AtomicU64],
    /// The slots of the overflow lists.
    pub lists: &'m [Slot],
    /// The state of the list allocator, and a flag for collisions between lines.
    pub state: &'m [AtomicU64; STATE_WORDS],
}

/// The number of state words: one for the collision flag, the rest for the list allocator.
pub const STATE_WORDS: usize = 1 + LISTS_WORDS;
pub(super) const COLLISION: usize = 0;

/// The probe stride, in pages of cells. It is odd, so that probing reaches every page.
const PROBE_STRIDE_PAGES: u64 = 0x9E_3779_B97F;

impl<'m> Memory<'m> {
    /// The length of `used` that this number of cells needs.
    pub const fn used_words(cells: usize) -> usize {
        cells.div_ceil(PAGE_LINES as usize * 64)
    }

    pub(super) fn assert_fits(&self) {
        let cells = self.cells.len();
        assert!(cells.is_power_of_two() && cells as u64 >= PAGE_LINES, "cell count must be a power of two >= 64");
        assert!(self.used.len() >= Self::used_words(cells), "`used` needs one bit per page of cells");
    }

    fn index(&self, line: u64, attempt: u64) -> usize {
        let further = attempt.wrapping_mul(PROBE_STRIDE_PAGES).wrapping_mul(PAGE_LINES);
        line.wrapping_add(further) as usize & (self.cells.len() - 1)
    }

    /// A line's home cell: the first one probed.
    #[inline]
    pub(super) fn home(&self, line: u64) -> &'m Cell {
        &self.cells[line as usize & (self.cells.len() - 1)]
    }

    /// Locks the line's cell, claiming an unowned cell if the line has none. A new cell inherits a free from
    /// `untouched`.
    #[inline]
    pub(super) fn claim(&self, line: u64, untouched: &Untouched, host: &impl Host) -> CellGuard<'m> {
        self.claim_from(self.home(line).lock(host), line, untouched, host)
    }

    /// Like `claim`, for a caller that has locked the line's home cell.
    #[inline]
    pub(super) fn claim_from(
        &self,
        home: CellGuard<'m>,
        line: u64,
        untouched: &Untouched,
        host: &impl Host,
    ) -> CellGuard<'m> {
        if home.line() == Some(line) { home } else { self.probe(line, home, untouched, host) }
    }

    #[cold]
    fn probe(&self, line: u64, home: CellGuard<'m>, untouched: &Untouched, host: &impl Host) -> CellGuard<'m> {
        let (mut cell, mut attempt) = (home, 0);
        loop {
            match cell.line() {
                None => {
                    cell.set_line(line);
                    self.mark_used(self.index(line, attempt), attempt != 0);
                    fence(SeqCst);
                    if let Some(by) = untouched.freed_by(line) {
                        cell.inline(0).store(Entry::free(by, u64::MAX));
                        cell.set_count(1);
                    }
                    return cell;
                }
                Some(owner) if owner == line => return cell,
                Some(_) => {
                    attempt += 1;
                    assert!(attempt * PAGE_LINES <= self.cells.len() as u64, "the race history is out of cells");
                    drop(cell);
                    cell = self.cells[self.index(line, attempt)].lock(host);
                }
            }
        }
    }

    /// Locks the line's cell, if it has one.
    pub(super) fn find(&self, line: u64, host: &impl Host) -> Option<CellGuard<'m>> {
        for attempt in 0..=self.cells.len() as u64 / PAGE_LINES {
            let cell = self.cells[self.index(line, attempt)].lock(host);
            match cell.line() {
                Some(owner) if owner == line => return Some(cell),
                Some(_) => {}
                None => return None,
            }
        }
        None
    }

    /// Marks a newly claimed cell's page as used. `away` is true if the cell is not its line's home cell.
    fn mark_used(&self, index: usize, away: bool) {
        let page = index / PAGE_LINES as usize;
        let (word, bit) = (&self.used[page / 64], 1 << (page % 64));
        if word.load(Relaxed) & bit == 0 {
            word.fetch_or(bit, Relaxed);
        }
        if away {
            self.state[COLLISION].store(1, Relaxed);
        }
    }

    /// True if every line that has a cell is in its home cell.
    pub(super) fn all_at_home(&self) -> bool {
        self.state[COLLISION].load(Relaxed) == 0
    }

    /// True if some line of this line's page may have a cell. A displaced line implies that its home page is in use.
    pub(super) fn has_page(&self, line: u64) -> bool {
        let page = self.index(line, 0) / PAGE_LINES as usize;
        self.used[page / 64].load(Relaxed) >> (page % 64) & 1 != 0
    }

    /// Iterates over the pages of cells that are in use.
    pub(super) fn used_pages(&self) -> impl Iterator<Item = &'m [Cell]> {
        let words = self.used.iter().enumerate().filter(|(_, word)| word.load(Relaxed) != 0);
        let pages = words.flat_map(|(number, word)| {
            let bits = word.load(Relaxed);
            (0..64).filter(move |bit| bits >> bit & 1 != 0).map(move |bit| number * 64 + bit)
        });
        let lines = PAGE_LINES as usize;
        let cells = self.cells;
        pages.map(move |page| &cells[page * lines..(page + 1) * lines])
    }

    /// Bytes of the pages of cells that are in use.
    pub(super) fn used_bytes(&self) -> usize {
        self.used_pages().map(size_of_val).sum()
    }

    /// True if the low-water mark has passed the segment `epoch`.
    #[inline]
    pub(super) fn is_below_low_water(&self, epoch: Epoch) -> bool {
        self.low_water.get(epoch.thread() as usize).is_some_and(|known| epoch.time() <= known.load(Relaxed))
    }
}
