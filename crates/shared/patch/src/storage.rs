//! Collections that grow without a heap, which the starter lacks. They keep the patchers free of size limits.

use core::ops::{Deref, DerefMut};
use core::ptr::{self, NonNull};
use core::sync::atomic::{AtomicPtr, AtomicUsize, Ordering};
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::syscall::{self, MAP_PRIVATE_ANONYMOUS};

/// Maps zeroed memory for `count` values.
pub(crate) fn map_zeroed<T>(count: usize) -> Option<NonNull<T>> {
    const { assert!(size_of::<T>() > 0 && align_of::<T>() <= PAGE) };
    let address = usize::try_from(syscall::mmap(count * size_of::<T>(), MAP_PRIVATE_ANONYMOUS, -1, 0)).ok()?;
    NonNull::new(address as *mut T)
}

/// A vector in a mapping of its own. An empty one maps nothing.
#[derive(Debug)]
pub(crate) struct List<T: Copy> {
    items: NonNull<T>,
    length: usize,
    capacity: usize,
}

impl<T: Copy> List<T> {
    pub(crate) const fn new() -> Self {
        Self { items: NonNull::dangling(), length: 0, capacity: 0 }
    }

    /// Appends `item`. Returns `None` if memory runs out.
    pub(crate) fn push(&mut self, item: T) -> Option<()> {
        if self.length == self.capacity {
            let capacity = (2 * self.capacity).max(4 * PAGE / size_of::<T>());
            let items = map_zeroed::<T>(capacity)?;
            // SAFETY: the new mapping is larger than the old one, whose first `length` items are initialised.
            unsafe { items.copy_from_nonoverlapping(self.items, self.length) };
            *self = Self { items, length: self.length, capacity };
        }
        assert!(self.length < self.capacity);
        // SAFETY: the index lies in the mapping.
        unsafe { self.items.add(self.length).write(item) };
        self.length += 1;
        Some(())
    }

    pub(crate) fn retain(&mut self, mut is_wanted: impl FnMut(&T) -> bool) {
        let mut kept = 0;
        for index in 0..self.length {
            if is_wanted(&self[index]) {
                self[kept] = self[index];
                kept += 1;
            }
        }
        self.length = kept;
    }
}

impl<T: Copy> Deref for List<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        // SAFETY: `self` owns the mapping, and its first `length` items are initialised.
        unsafe { core::slice::from_raw_parts(self.items.as_ptr(), self.length) }
    }
}

impl<T: Copy> DerefMut for List<T> {
    fn deref_mut(&mut self) -> &mut [T] {
        // SAFETY: as above, and `self` is borrowed mutably.
        unsafe { core::slice::from_raw_parts_mut(self.items.as_ptr(), self.length) }
    }
}

impl<T: Copy> Drop for List<T> {
    fn drop(&mut self) {
        if self.capacity > 0 {
            // SAFETY: `self` owns the mapping, and no borrow of it is left.
            unsafe { syscall::munmap(self.items.addr().get(), self.capacity * size_of::<T>()) };
        }
    }
}

const BLOCK_SLOTS: usize = 127;

/// A table that only grows. Its slots never move, so a signal handler or a fork child can read it without a lock.
///
/// A reader may see a new slot while it is still zero, so zero must mean "free".
pub(crate) struct Slots<T> {
    used: AtomicUsize,
    first: Block<T>,
}

struct Block<T> {
    next: AtomicPtr<Block<T>>,
    slots: [T; BLOCK_SLOTS],
}

impl<T> Block<T> {
    fn next(&self) -> Option<&Self> {
        // SAFETY: null, or a block that is never unmapped.
        unsafe { self.next.load(Ordering::Acquire).as_ref() }
    }

    fn next_or_new(&self) -> Option<&Self> {
        if self.next().is_none() {
            let new = map_zeroed::<Self>(1)?.as_ptr();
            // If another thread was first, its block serves as well.
            let _ = self.next.compare_exchange(ptr::null_mut(), new, Ordering::AcqRel, Ordering::Acquire);
        }
        self.next()
    }
}

impl<T> Slots<T> {
    /// # Safety
    /// Zero bytes must be a valid `T`.
    pub(crate) const unsafe fn new() -> Self {
        // SAFETY: guaranteed by the caller, and the other fields are counts and raw pointers.
        unsafe { core::mem::zeroed() }
    }

    /// The slots that were ever added.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        let blocks = core::iter::successors(Some(&self.first), |block| block.next());
        blocks.flat_map(|block| &block.slots).take(self.len())
    }

    pub(crate) fn len(&self) -> usize {
        self.used.load(Ordering::Acquire)
    }

    /// Adds a zeroed slot. Returns `None` if memory runs out.
    pub(crate) fn add(&self) -> Option<&T> {
        let index = self.used.fetch_add(1, Ordering::AcqRel);
        let mut block = &self.first;
        for _ in 0..index / BLOCK_SLOTS {
            block = block.next_or_new()?;
        }
        Some(&block.slots[index % BLOCK_SLOTS])
    }
}

#[cfg(test)]
mod tests {
    use super::{List, Slots};
    use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    #[test]
    fn a_list_keeps_its_items_as_it_grows() {
        let mut list = List::new();
        assert!(list.is_empty());
        (0..10_000u64).for_each(|item| list.push(item).unwrap());
        list.retain(|item| item % 2 == 0);
        assert!(list.iter().copied().eq((0..10_000).step_by(2)));
    }

    #[test]
    fn slots_stay_where_they_are() {
        // SAFETY: zero is a valid integer.
        let slots: Slots<AtomicUsize> = unsafe { Slots::new() };
        let added: Vec<&AtomicUsize> = (0..1000).map(|_| slots.add().unwrap()).collect();
        added.iter().enumerate().for_each(|(index, slot)| assert_eq!(slot.swap(index, Relaxed), 0));
        assert!(slots.iter().map(|slot| slot.load(Relaxed)).eq(0..1000));
    }
}
