//! The cells that a thread's state needs besides those of `core`. [`super::thread`] says which field gets which.

use core::cell::UnsafeCell;
use core::marker::PhantomData;
use core::ops::Deref;
use core::sync::atomic::{AtomicU64, Ordering};

/// A word that one thread writes and any thread may read. It orders no other memory.
#[derive(Debug)]
#[repr(transparent)]
pub struct Shared<T>(AtomicU64, PhantomData<fn() -> T>);

impl<T: Word> Shared<T> {
    /// A cell that holds `value`.
    pub fn new(value: T) -> Self {
        Self(AtomicU64::new(value.into_word()), PhantomData)
    }

    /// The value.
    #[inline(always)]
    pub fn get(&self) -> T {
        T::from_word(self.0.load(Ordering::Relaxed))
    }

    /// Stores `value`.
    #[inline(always)]
    pub fn set(&self, value: T) {
        self.0.store(value.into_word(), Ordering::Relaxed);
    }

    /// Stores `value` and returns the previous one. Only the writing thread may call it.
    #[inline(always)]
    pub fn replace(&self, value: T) -> T {
        let previous = self.get();
        self.set(value);
        previous
    }
}

/// A value that fits into a [`Shared`].
pub trait Word: Copy {
    /// The value as a word.
    fn into_word(self) -> u64;
    /// The inverse of [`Word::into_word`].
    fn from_word(word: u64) -> Self;
}

macro_rules! word_by_cast {
    ($($type:ty),*) => {$(
        impl Word for $type {
            #[inline(always)]
            fn into_word(self) -> u64 {
                self as u64
            }

            #[inline(always)]
            fn from_word(word: u64) -> Self {
                word as Self
            }
        }
    )*};
}

word_by_cast!(u32, u64, usize, *mut relive_trace::layout::ChunkHeader);

impl Word for bool {
    #[inline(always)]
    fn into_word(self) -> u64 {
        self.into()
    }

    #[inline(always)]
    fn from_word(word: u64) -> Self {
        word != 0
    }
}

/// A struct that a shared reference can change in every byte, and that lends out no reference to a cell's contents.
///
/// # Safety
/// Each field must be a `Cell`, or an array or struct of which the same holds.
pub unsafe trait OnlyCells {}

/// A struct of cells that can also be replaced as a whole, as a fork child does.
#[derive(Debug)]
#[repr(transparent)]
pub struct Replaceable<T>(UnsafeCell<T>);

impl<T: OnlyCells> Replaceable<T> {
    /// A cell that holds `value`.
    pub const fn new(value: T) -> Self {
        Self(UnsafeCell::new(value))
    }

    /// Sets every cell to its value in `value`, and returns the previous values.
    pub fn replace(&self, value: T) -> T {
        // SAFETY: by `OnlyCells`, this does what a `replace` of each cell would do. The type is not `Sync`.
        unsafe { self.0.get().replace(value) }
    }
}

impl<T> Deref for Replaceable<T> {
    type Target = T;

    #[inline(always)]
    fn deref(&self) -> &T {
        // SAFETY: no exclusive reference to the contents is ever made.
        unsafe { &*self.0.get() }
    }
}
