//! Overflow lists, for lines that have more than two entries. Lines with fewer, the common case, pay nothing for them.
//!
//! A list is contiguous, in a chunk of 2, 4, 8, … entries. Chunks come from a bump allocator and are reused through one
//! free list per size, linked through each chunk's first word. A briefly held lock guards the free lists. A list in use
//! is guarded by the lock of its line's cell.
//!
//! Lines gain and lose lists all the time. To avoid contention on the lock, each thread keeps a spare chunk of each
//! small size.

use super::entry::Slot;
use super::memory::Host;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};

/// The number of entries in the smallest chunk.
const SMALLEST: usize = 2;
/// The number of size classes.
const CLASSES: usize = 24;

/// Indices of the state words: the lock, the number of slots handed out, how many of those are free, and the head of
/// each class's free list.
const LOCK: usize = 0;
const ALLOCATED: usize = 1;
const UNUSED: usize = 2;
const FREE: usize = 3;
/// The spare chunks of the smallest classes follow: one row per thread number modulo `ROWS`, in separate cache lines.
const SPARE: usize = FREE + CLASSES + ROW_WORDS;
const SPARE_CLASSES: usize = 4;
const ROWS: usize = 64;
const ROW_WORDS: usize = 16;
pub(super) const LISTS_WORDS: usize = SPARE + ROWS * ROW_WORDS;

/// A chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct List {
    pub(super) class: usize,
    /// The index of the chunk's first slot, plus one.
    position: u64,
}

impl List {
    const CLASS_BITS: u32 = 5;
    /// The number of bits in a packed list.
    pub(super) const BITS: u32 = 40;

    pub(super) fn pack(self) -> u64 {
        self.position << Self::CLASS_BITS | self.class as u64
    }

    /// The inverse of `pack`. Returns `None` for zero.
    #[inline]
    pub(super) fn unpack(packed: u64) -> Option<Self> {
        let class = (packed & ((1 << Self::CLASS_BITS) - 1)) as usize;
        (packed != 0).then_some(Self { class, position: packed >> Self::CLASS_BITS })
    }
}

/// The number of entries in a chunk of this class.
#[inline]
pub(super) const fn capacity(class: usize) -> usize {
    SMALLEST << class
}

/// The allocator and storage of overflow lists.
#[derive(Debug)]
pub(super) struct Lists<'m> {
    state: &'m [AtomicU64],
    slots: &'m [Slot],
}

impl<'m> Lists<'m> {
    pub(super) fn new(state: &'m [AtomicU64], slots: &'m [Slot]) -> Self {
        assert_eq!(state.len(), LISTS_WORDS);
        Self { state, slots }
    }

    /// The slot of a list's entry. The caller must hold the cell of the list's line.
    #[inline]
    pub(super) fn entry(&self, list: List, index: usize) -> &'m Slot {
        &self.slots[list.position as usize - 1 + index]
    }

    /// All slots of a list. The caller must hold the cell of the list's line.
    #[inline]
    pub(super) fn entries(&self, list: List) -> &'m [Slot] {
        &self.slots[list.position as usize - 1..][..capacity(list.class)]
    }

    /// Makes the chunk at `position` (0 for none) the calling thread's spare of its class. Returns the chunk that is
    /// left over.
    fn exchange(&self, host: &impl Host, class: usize, position: u64) -> Option<List> {
        let spare = || &self.state[SPARE + host.thread() as usize % ROWS * ROW_WORDS + class];
        let position = if class < SPARE_CLASSES { spare().swap(position, AcqRel) } else { position };
        (position != 0).then_some(List { class, position })
    }

    /// Allocates a chunk of this class. Its entries are not cleared.
    pub(super) fn allocate(&self, class: usize, host: &impl Host) -> List {
        assert!(class < CLASSES, "a line has at most one entry per thread and byte");
        if let Some(spare) = self.exchange(host, class, 0) {
            return spare;
        }
        self.locked(host, |state| {
            let free = state[FREE + class].load(Relaxed);
            if free != 0 {
                let next = self.slots[free as usize - 1].load_word();
                state[FREE + class].store(next, Relaxed);
                add(&state[UNUSED], -(capacity(class) as i64));
                return List { class, position: free };
            }
            let allocated = state[ALLOCATED].load(Relaxed);
            assert!(allocated as usize + capacity(class) <= self.slots.len(), "the race history is out of list memory");
            add(&state[ALLOCATED], capacity(class) as i64);
            List { class, position: allocated + 1 }
        })
    }

    /// Frees a chunk.
    pub(super) fn free(&self, list: List, host: &impl Host) {
        let Some(list) = self.exchange(host, list.class, list.position) else { return };
        self.locked(host, |state| {
            let first = &state[FREE + list.class];
            self.slots[list.position as usize - 1].store_word(first.load(Relaxed));
            first.store(list.position, Relaxed);
            add(&state[UNUSED], capacity(list.class) as i64);
        });
    }

    /// Bytes of the lists in use.
    pub(super) fn used_bytes(&self) -> usize {
        let words = [ALLOCATED, UNUSED].map(|word| self.state[word].load(Relaxed) as usize);
        let spare = self.state[SPARE..].iter().enumerate().filter(|(_, position)| position.load(Relaxed) != 0);
        let spare: usize = spare.map(|(word, _)| capacity(word % ROW_WORDS)).sum();
        words[0].saturating_sub(words[1] + spare) * size_of::<Slot>()
    }

    fn locked<R>(&self, host: &impl Host, action: impl FnOnce(&[AtomicU64]) -> R) -> R {
        let mut times = 0;
        while self.state[LOCK].swap(1, Acquire) != 0 {
            host.pause(times);
            times += 1;
        }
        let result = action(self.state);
        self.state[LOCK].store(0, Release);
        result
    }
}

/// Adds to a state word. The caller holds the state's lock.
fn add(word: &AtomicU64, change: i64) {
    word.store(word.load(Relaxed).wrapping_add_signed(change), Relaxed);
}
