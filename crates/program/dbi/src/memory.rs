//! A tool's per-thread memory: its slots in the spill area, which emitted code reaches through gs, and the memory that
//! it has reserved before and after the area.
//!
//! A tool's Rust code accesses that memory only through these bounds-checked types, so it needs no `unsafe` for it.

use crate::spill_area::{AREA_BYTES, TOOL_WORDS, TOOL_WORDS_OFFSET};
use core::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
use core::cell::Cell;
use core::marker::PhantomData;
use core::ptr::NonNull;

/// How much memory a tool needs around each thread's spill area. The memory is readable, writable and zeroed. Untouched
/// parts need not be committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reserve {
    /// Bytes before the area, a multiple of 64.
    pub before: usize,
    /// Bytes after the area's [`AREA_BYTES`].
    pub after: usize,
}

/// The tool's memory of one thread. Offsets are in bytes from the gs base.
#[derive(Debug)]
pub struct ToolMemory<'a> {
    area: NonNull<u8>,
    reserve: Reserve,
    exclusive: PhantomData<&'a mut u8>,
}

/// A view of another thread's tool memory. The owner may be writing to it, so a value may lack the owner's latest
/// access.
#[derive(Clone, Copy, Debug)]
pub struct RemoteToolMemory {
    area: NonNull<u8>,
    reserve: Reserve,
}

// SAFETY: the memory is never unmapped, and every access is a single word.
unsafe impl Send for RemoteToolMemory {}

impl RemoteToolMemory {
    /// # Safety
    /// `area` is a spill area surrounded by `reserve`. It belongs to a whole-process engine, whose areas are never
    /// unmapped.
    pub(crate) unsafe fn new(area: NonNull<u8>, reserve: Reserve) -> Self {
        Self { area, reserve }
    }

    /// The gs base of the owning thread.
    pub fn address(&self) -> u64 {
        self.area.as_ptr().addr() as u64
    }

    /// Like [`ToolMemory::load`].
    ///
    /// # Panics
    /// If the offset is outside the reserve or not a multiple of 8.
    pub fn load(&self, offset: isize) -> u64 {
        // SAFETY: the word is aligned and, by the contract of `new`, mapped. The read is volatile because the owner may
        // be writing.
        unsafe { word_pointer(self.area, self.reserve, offset).read_volatile() }
    }

    /// Zeroes the word at `offset`. The owner may overwrite it right away with a value derived from the old contents.
    ///
    /// # Panics
    /// If the offset is outside the reserve or not a multiple of 8.
    pub fn clear(&self, offset: isize) {
        // SAFETY: as in `load`. The owner's code accepts any value in a word, including zero.
        unsafe { word_pointer(self.area, self.reserve, offset).write_volatile(0) }
    }

    /// Like [`Self::clear`], but sets all bits.
    ///
    /// # Panics
    /// If the offset is outside the reserve or not a multiple of 8.
    pub fn fill(&self, offset: isize) {
        // SAFETY: as in `clear`.
        unsafe { word_pointer(self.area, self.reserve, offset).write_volatile(u64::MAX) }
    }

    /// Like [`ToolMemory::word`].
    ///
    /// # Panics
    /// If there is no such slot.
    pub fn word(&self, index: usize) -> u64 {
        // SAFETY: as in `load`.
        unsafe { slot_pointer(self.area, index).read_volatile() }
    }
}

/// Returns a pointer to the word at `offset` in the reserve. The callers' contracts guarantee that `reserve` surrounds
/// `area`.
#[inline]
fn word_pointer(area: NonNull<u8>, reserve: Reserve, offset: isize) -> NonNull<u64> {
    let after = (offset as usize).wrapping_sub(AREA_BYTES) < reserve.after & !7;
    let before = || offset < 0 && offset.unsigned_abs() <= reserve.before;
    assert!((after || before()) && offset % 8 == 0, "offset must be aligned and in the tool's reserve");
    // SAFETY: just checked against the reserve, which is mapped with the area.
    unsafe { area.byte_offset(offset).cast() }
}

#[inline]
fn slot_pointer(area: NonNull<u8>, index: usize) -> NonNull<u64> {
    assert!(index < TOOL_WORDS, "tool slot index must be less than 72");
    // SAFETY: the words are part of the area.
    unsafe { area.add(TOOL_WORDS_OFFSET + index * 8).cast() }
}

impl ToolMemory<'_> {
    /// # Safety
    /// `area` is a spill area surrounded by `reserve`, and nothing else uses the tool's part of it while the result
    /// exists.
    pub(crate) unsafe fn new(area: NonNull<u8>, reserve: Reserve) -> Self {
        Self { area, reserve, exclusive: PhantomData }
    }

    /// The thread's gs base.
    pub fn address(&self) -> u64 {
        self.area.as_ptr().addr() as u64
    }

    #[inline]
    fn word_pointer(&self, offset: isize) -> NonNull<u64> {
        word_pointer(self.area, self.reserve, offset)
    }

    /// Loads the word at `offset` in the reserve.
    ///
    /// # Panics
    /// If the offset is outside the reserve or not a multiple of 8.
    #[inline]
    pub fn load(&self, offset: isize) -> u64 {
        // SAFETY: the word is in the tool's memory, which `self` borrows exclusively.
        unsafe { self.word_pointer(offset).read() }
    }

    /// Returns the `N` words at `offset`, so that a loop over them needs only one bounds check.
    ///
    /// # Panics
    /// As for [`Self::load`], and if the words are not in the reserve after the area.
    #[inline]
    pub fn words<const N: usize>(&self, offset: isize) -> &[Cell<u64>; N] {
        let first = self.word_pointer(offset);
        assert!(
            offset > 0 && first < self.word_pointer(offset + 8 * (N as isize - 1)),
            "words must follow the spill area"
        );
        // SAFETY: the first and last word lie in the reserve after the area, which `self` borrows. All references to
        // that memory are references to cells.
        unsafe { first.cast().as_ref() }
    }

    /// Prefetches the word at `offset`. An invalid offset has no effect.
    #[inline]
    pub fn prefetch(&self, offset: isize) {
        let word_pointer = self.area.as_ptr().wrapping_byte_offset(offset);
        // SAFETY: every x86-64 processor has the instruction, and it neither faults nor changes any state.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(word_pointer.cast_const().cast()) };
    }

    /// Stores the word at `offset` in the reserve.
    ///
    /// # Panics
    /// If the offset is outside the reserve or not a multiple of 8.
    #[inline]
    pub fn store(&mut self, offset: isize, value: u64) {
        // SAFETY: as in `load`.
        unsafe { self.word_pointer(offset).write(value) };
    }

    /// Loads the tool's slot `index`, which emitted code addresses with [`tool_word`](crate::tool_word).
    ///
    /// # Panics
    /// If there is no such slot.
    #[inline]
    pub fn word(&self, index: usize) -> u64 {
        // SAFETY: as in `load`.
        unsafe { slot_pointer(self.area, index).read() }
    }

    /// Stores `value` in the tool's slot `index`.
    ///
    /// # Panics
    /// If there is no such slot.
    #[inline]
    pub fn set_word(&mut self, index: usize, value: u64) {
        // SAFETY: as in `load`.
        unsafe { slot_pointer(self.area, index).write(value) };
    }
}
