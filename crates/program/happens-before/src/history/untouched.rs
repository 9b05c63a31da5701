//! Tracks pages that were freed without ever being touched.
//!
//! A free is a write of every byte, which each line remembers. A program that allocates a gigabyte and uses a tenth of
//! it would pay time and memory for all of it. For whole pages without any history, only the page range and the freeing
//! segment are stored. A line that is touched later starts with that free as its entry.
//!
//! A freeing thread first adds the pages here and then checks whether any has become used. A thread that claims a cell
//! first marks its page as used and then checks here. Both have a fence between the two steps, so at least one sees the
//! other.

use crate::epoch::Epoch;
use crate::lines::PAGE_LINES;
use alloc::collections::BTreeMap;
use core::ops::Range;
use core::sync::atomic::AtomicBool;
use core::sync::atomic::Ordering::Relaxed;
use relive_sys::sync::lock::Lock;

/// Pages that were freed untouched.
#[derive(Debug, Default)]
pub(super) struct Untouched {
    /// False if there are certainly no runs.
    maybe_nonempty: AtomicBool,
    /// Maps the first page of each run to its end and the segment that freed it.
    runs: Lock<BTreeMap<u64, (u64, Epoch)>>,
}

impl Untouched {
    /// Records that the segment `by` freed `pages`. Returns false and does nothing if some of them are already freed.
    pub(super) fn add(&self, pages: Range<u64>, by: Epoch) -> bool {
        let mut runs = self.runs.lock();
        self.maybe_nonempty.store(true, Relaxed);
        let before = runs.range(..pages.end).next_back();
        if before.is_some_and(|(_, &(end, _))| end > pages.start) {
            return false;
        }
        runs.insert(pages.start, (pages.end, by));
        true
    }

    /// The segment that freed this line's page, if any.
    pub(super) fn freed_by(&self, line: u64) -> Option<Epoch> {
        if !self.maybe_nonempty.load(Relaxed) {
            return None;
        }
        let page = line / PAGE_LINES;
        let runs = self.runs.lock();
        let (_, &(end, by)) = runs.range(..=page).next_back()?;
        (page < end).then_some(by)
    }

    /// Forgets that these pages were freed.
    pub(super) fn remove(&self, pages: Range<u64>) {
        if pages.is_empty() || !self.maybe_nonempty.load(Relaxed) {
            return;
        }
        let mut runs = self.runs.lock();
        while let Some((&start, &(end, by))) = runs.range(..pages.end).next_back()
            && end > pages.start
        {
            runs.remove(&start);
            if end > pages.end {
                runs.insert(pages.end, (end, by));
            }
            if start < pages.start {
                runs.insert(start, (pages.start, by));
            }
        }
        self.maybe_nonempty.store(!runs.is_empty(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::Untouched;
    use crate::epoch::Epoch;

    #[test]
    fn runs_are_cut_where_something_is_removed() {
        let (untouched, by) = (Untouched::default(), Epoch::new(1, 5));
        let at = |page: u64| untouched.freed_by(page * 64 + 63);
        assert!(untouched.add(10..20, by) && untouched.add(30..40, by));
        assert!(!untouched.add(19..21, by) && !untouched.add(5..31, by));
        assert_eq!([9, 10, 19, 20, 30].map(|page| at(page).is_some()), [false, true, true, false, true]);
        untouched.remove(15..16);
        untouched.remove(18..35);
        let left: std::vec::Vec<u64> = (0..50).filter(|&page| at(page).is_some()).collect();
        assert_eq!(left, [10, 11, 12, 13, 14, 16, 17, 35, 36, 37, 38, 39]);
        untouched.remove(0..100);
        assert!((0..50).all(|page| at(page).is_none()) && untouched.add(0..1, by));
    }
}
