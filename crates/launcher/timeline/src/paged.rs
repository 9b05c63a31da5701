//! A list that keeps only a few pages in memory, and the others in a temporary file.
//!
//! What grows with the number of events is such a list. It is fast while its reader stays near a few places, so a pass
//! over all events should take them by their indices, and not track by track. Pages stay in memory if the file cannot be
//! written.

mod scratch;
mod stored;

use rustc_hash::FxHashMap;
use scratch::Scratch;
use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::Range;
pub(crate) use stored::{Stored, Word, stored};

const PAGE_ITEMS: usize = 512;
/// The pages in memory of a list that each track or object has, and of one that the whole timeline has.
const FEW_PAGES: usize = 4;
const MANY_PAGES: usize = 128;
/// So many consecutive items of a [`Paged::large`] list can be used in any order at little cost.
pub(crate) const NEAR_ITEMS: usize = PAGE_ITEMS * MANY_PAGES / 2;

#[derive(Debug)]
struct Page<T> {
    number: usize,
    items: Vec<T>,
    is_changed: bool,
}

#[derive(Debug)]
struct Cache<T> {
    pages: Vec<Page<T>>,
    pages_max: usize,
    /// The index of each of `pages`, by its number.
    slots: FxHashMap<usize, usize>,
    /// The slot that was used last, and the one that is emptied next.
    recent: usize,
    oldest: usize,
    scratch: Scratch,
}

impl<T: Stored> Cache<T> {
    /// The page with this number, in a list of `length` items.
    #[inline]
    fn page(&mut self, number: usize, length: usize) -> &mut Page<T> {
        if length == 0 || self.pages[self.recent].number != number {
            self.recent = self.slots.get(&number).copied().unwrap_or_else(|| self.load(number, length));
        }
        &mut self.pages[self.recent]
    }

    #[cold]
    fn load(&mut self, number: usize, length: usize) -> usize {
        let count = (length - number * PAGE_ITEMS).min(PAGE_ITEMS);
        let page = Page { number, items: self.scratch.read(number, count), is_changed: false };
        let slot = if let Some(slot) = self.evict() {
            self.pages[slot] = page;
            slot
        } else {
            self.pages.push(page);
            self.pages.len() - 1
        };
        self.slots.insert(number, slot);
        slot
    }

    /// Frees a slot of a full cache.
    fn evict(&mut self) -> Option<usize> {
        if self.pages.len() < self.pages_max {
            return None;
        }
        let slot = self.oldest;
        let page = &self.pages[slot];
        if page.is_changed && self.scratch.write(page.number, &page.items).is_none() {
            self.pages_max = usize::MAX;
            return None;
        }
        self.slots.remove(&page.number);
        self.oldest = (slot + 1) % self.pages.len();
        Some(slot)
    }
}

#[derive(Debug)]
pub(crate) struct Paged<T> {
    length: usize,
    cache: RefCell<Cache<T>>,
}

impl<T: Stored> Default for Paged<T> {
    fn default() -> Self {
        Self::with_pages(FEW_PAGES)
    }
}

impl<T: Stored> Paged<T> {
    fn with_pages(pages_max: usize) -> Self {
        let slots = FxHashMap::default();
        let cache = Cache { pages: Vec::new(), pages_max, slots, recent: 0, oldest: 0, scratch: Scratch::default() };
        Self { length: 0, cache: cache.into() }
    }

    /// An empty list of which a timeline has only one.
    pub(crate) fn large() -> Self {
        Self::with_pages(MANY_PAGES)
    }

    /// Makes room for a reader that moves along so many more places at once.
    pub(crate) fn widen(&self, places: usize) {
        let pages_max = &mut self.cache.borrow_mut().pages_max;
        *pages_max = pages_max.saturating_add(places.saturating_mul(FEW_PAGES));
    }

    /// Lets no more page leave memory.
    pub(crate) fn keep_in_memory(&self) {
        self.widen(usize::MAX);
    }

    pub(crate) fn len(&self) -> usize {
        self.length
    }

    #[inline]
    pub(crate) fn at(&self, index: usize) -> T {
        assert!(index < self.length, "the list has this item");
        self.cache.borrow_mut().page(index / PAGE_ITEMS, self.length).items[index % PAGE_ITEMS]
    }

    #[inline]
    pub(crate) fn at_mut(&mut self, index: usize) -> &mut T {
        assert!(index < self.length, "the list has this item");
        let page = self.cache.get_mut().page(index / PAGE_ITEMS, self.length);
        page.is_changed = true;
        &mut page.items[index % PAGE_ITEMS]
    }

    #[inline]
    pub(crate) fn get(&self, index: usize) -> Option<T> {
        (index < self.length).then(|| self.at(index))
    }

    pub(crate) fn first(&self) -> Option<T> {
        self.get(0)
    }

    pub(crate) fn last(&self) -> Option<T> {
        self.get(self.length.checked_sub(1)?)
    }

    #[inline]
    pub(crate) fn push(&mut self, item: T) {
        let page = self.cache.get_mut().page(self.length / PAGE_ITEMS, self.length);
        page.is_changed = true;
        page.items.push(item);
        self.length += 1;
    }

    pub(crate) fn range(&self, indices: Range<usize>) -> impl DoubleEndedIterator<Item = T> {
        indices.map(|index| self.at(index))
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = T> {
        self.range(0..self.length)
    }

    /// As for a slice. The search starts at the end, so that it reads no old page to find a recent item.
    pub(crate) fn partition_point(&self, is_before: impl Fn(T) -> bool) -> usize {
        let mut open = 0..self.length;
        let mut stride = 1;
        while !open.is_empty() {
            let probe = open.end.saturating_sub(stride).max(open.start.midpoint(open.end));
            if is_before(self.at(probe)) {
                open.start = probe + 1;
            } else {
                open.end = probe;
                stride = stride.saturating_mul(2);
            }
        }
        open.start
    }
}

impl<T: Stored + Ord> Paged<T> {
    /// Sorts as many `items` at a time as a list has in memory, and then merges these runs.
    pub(crate) fn sorted(items: impl Iterator<Item = T>) -> Self {
        Self::sorted_with_pages(items, MANY_PAGES)
    }

    fn sorted_with_pages(mut items: impl Iterator<Item = T>, pages: usize) -> Self {
        let mut run_items = PAGE_ITEMS * pages;
        let mut list = Self::with_pages(pages);
        loop {
            let mut run: Vec<T> = items.by_ref().take(run_items).collect();
            run.sort_unstable();
            for &item in &run {
                list.push(item);
            }
            if run.len() < run_items {
                break;
            }
        }
        while run_items < list.length {
            let group_items = run_items * pages;
            let mut merged = Self::with_pages(pages);
            for start in (0..list.length).step_by(group_items) {
                list.merge(start..list.length.min(start + group_items), run_items, &mut merged);
            }
            list = merged;
            run_items = group_items;
        }
        list
    }

    /// Merges the sorted runs at `indices`, of which all but the last have `run_items`.
    fn merge(&self, indices: Range<usize>, run_items: usize, into: &mut Self) {
        let head = |index: usize| Reverse((self.at(index), index));
        let mut heads: BinaryHeap<_> = indices.clone().step_by(run_items).map(head).collect();
        while let Some(mut least) = heads.peek_mut() {
            let Reverse((item, index)) = *least;
            into.push(item);
            if index + 1 == indices.end || (index + 1).is_multiple_of(run_items) {
                PeekMut::pop(least);
            } else {
                *least = head(index + 1);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{FEW_PAGES, PAGE_ITEMS, Paged};

    #[test]
    fn lists_that_share_the_file_behave_like_vectors() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut lists: [(Paged<u64>, Vec<u64>); 2] = Default::default();
        for round in 0..40 * PAGE_ITEMS {
            let (list, vector) = &mut lists[random.usize(..2)];
            let item = random.u64(..);
            list.push(item);
            vector.push(item);
            if round % 16 == 0 {
                let index = random.usize(..vector.len());
                *list.at_mut(index) ^= item;
                vector[index] ^= item;
            }
        }
        for (list, vector) in lists {
            assert!(list.iter().eq(vector));
            assert_eq!(list.cache.borrow().pages.len(), FEW_PAGES);
        }
    }

    #[test]
    fn sorting_and_searching_agree_with_those_of_a_vector() {
        let mut random = fastrand::Rng::with_seed(1);
        for length in [0, 1, 2 * PAGE_ITEMS, 4 * PAGE_ITEMS + 1, 19 * PAGE_ITEMS + 7] {
            let mut vector: Vec<u32> = (0..length).map(|_| random.u32(..100)).collect();
            let list = Paged::sorted_with_pages(vector.iter().copied(), 2);
            vector.sort_unstable();
            for limit in 0..=100 {
                assert_eq!(list.partition_point(|it| it < limit), vector.partition_point(|&it| it < limit));
            }
            assert!(list.iter().eq(vector));
        }
    }
}
