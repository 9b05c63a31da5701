//! The translator's allocator: fixed-capacity arrays, carved once out of a range that the caller provides.
//!
//! The program's heap cannot be used, because the translator may run at any point in the program, including inside its
//! allocator. Capacities are derived from the size of the code cache. When an array fills up, translation fails with a
//! typed error. Memory that is reserved but not committed costs nothing until it is touched.

use core::marker::PhantomData;
use core::ops::{Deref, DerefMut, Range};
use core::ptr::NonNull;

/// A bump allocator over a range of memory. Nothing is ever freed.
#[derive(Debug)]
pub(crate) struct Arena {
    next: NonNull<u8>,
    left: usize,
}

impl Arena {
    /// # Safety
    /// The `bytes` bytes at `start` are mapped, writable and zeroed, and nothing else uses them while any array from
    /// this arena is in use.
    pub(crate) const unsafe fn new(start: NonNull<u8>, bytes: usize) -> Self {
        Self { next: start, left: bytes }
    }

    /// Skips to the next multiple of `to`. Returns `None` if the arena is exhausted.
    pub(crate) fn align(&mut self, to: usize) -> Option<()> {
        self.array::<u8>(self.next.as_ptr().align_offset(to)).map(drop)
    }

    /// Allocates an empty array with room for `capacity` elements. Returns `None` if the arena is exhausted.
    pub(crate) fn array<T: Copy>(&mut self, capacity: usize) -> Option<Array<T>> {
        let gap = self.next.as_ptr().align_offset(align_of::<T>());
        let bytes = capacity.checked_mul(size_of::<T>())?;
        if gap.checked_add(bytes)? > self.left {
            return None;
        }
        // SAFETY: gap + bytes lie within what is left of the range.
        let (start, next) = unsafe { (self.next.add(gap), self.next.add(gap + bytes)) };
        self.next = next;
        self.left -= gap + bytes;
        Some(Array { start: start.cast(), length: 0, capacity, elements: PhantomData })
    }
}

/// A fixed-capacity vector allocated from an [`Arena`].
#[derive(Debug)]
pub(crate) struct Array<T> {
    start: NonNull<T>,
    length: usize,
    capacity: usize,
    elements: PhantomData<T>,
}

// SAFETY: the array owns its part of the arena, as `Box<[T]>` would.
unsafe impl<T: Send> Send for Array<T> {}

/// Error: the array is at its capacity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Full;

impl<T: Copy> Array<T> {
    /// Appends `element` and returns its index.
    pub(crate) fn push(&mut self, element: T) -> Result<u32, Full> {
        if self.length == self.capacity {
            return Err(Full);
        }
        // SAFETY: `length < capacity`, and the allocation is aligned and large enough for `capacity` elements.
        unsafe { self.start.add(self.length).write(element) };
        self.length += 1;
        Ok((self.length - 1) as u32)
    }

    /// The number of elements that still fit.
    pub(crate) fn room(&self) -> usize {
        self.capacity - self.length
    }

    /// The addresses of the first `length` elements, written or not. Returns `None` if they exceed the capacity.
    pub(crate) fn addresses(&self, length: usize) -> Option<Range<usize>> {
        let start = self.start.as_ptr().expose_provenance();
        (length <= self.capacity).then(|| start..start + length * size_of::<T>())
    }

    /// # Safety
    /// The first `length` elements have been written at their [`Self::addresses`].
    pub(crate) unsafe fn set_length(&mut self, length: usize) {
        assert!(length <= self.capacity, "an array cannot exceed its capacity");
        self.length = length;
    }

    /// Drops the elements from index `length` on.
    pub(crate) fn truncate(&mut self, length: usize) {
        self.length = self.length.min(length);
    }

    /// Grows the array to its capacity without writing to it, relying on the arena's memory being zeroed. `zero` is the
    /// value whose bytes are all zero.
    pub(crate) fn adopt_zeroed(&mut self, zero: T)
    where
        T: PartialEq + core::fmt::Debug,
    {
        self.length = self.capacity;
        assert!(self.first().is_none_or(|first| *first == zero), "the arena's memory must be zeroed");
    }

    /// Fills the array to its capacity with `element`.
    pub(crate) fn fill_up(&mut self, element: T) {
        self.length = self.capacity;
        self.fill(element);
    }
}

impl<T> Deref for Array<T> {
    type Target = [T];
    fn deref(&self) -> &[T] {
        // SAFETY: the first `length` elements were written, and only this array reaches them.
        unsafe { NonNull::slice_from_raw_parts(self.start, self.length).as_ref() }
    }
}

impl<T> DerefMut for Array<T> {
    fn deref_mut(&mut self) -> &mut [T] {
        // SAFETY: as in `deref`, and `self` is borrowed mutably.
        unsafe { NonNull::slice_from_raw_parts(self.start, self.length).as_mut() }
    }
}

#[cfg(test)]
mod tests {
    use super::{Arena, Full};
    use std::ptr::NonNull;

    #[test]
    fn arrays_are_aligned_disjoint_and_bounded() {
        let mut memory = [0u64; 16];
        let start = NonNull::new(memory.as_mut_ptr().cast::<u8>()).unwrap();
        // SAFETY: the memory outlives the arrays of this test.
        let mut arena = unsafe { Arena::new(start, 128) };
        let mut bytes = arena.array::<u8>(3).unwrap();
        let mut words = arena.array::<u64>(2).unwrap();
        assert_eq!((bytes.push(1), bytes.push(2), bytes.push(3), bytes.push(4)), (Ok(0), Ok(1), Ok(2), Err(Full)));
        words.fill_up(7);
        assert_eq!((&*bytes, &*words), (&[1, 2, 3][..], &[7, 7][..]));
        assert_eq!(words.as_ptr().align_offset(8), 0);
        words.truncate(1);
        assert_eq!((words.push(9), words[1]), (Ok(1), 9));
        assert!(arena.array::<u64>(14).is_none());
        assert!(arena.array::<u64>(usize::MAX).is_none());
    }
}
