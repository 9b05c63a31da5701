//! Remembers a thread's recently saved stacks, so that a loop does not read and hash its stack in each round.
//!
//! A stack is the same as before if the instruction and the stack pointer are, and all its return addresses are still in
//! place.

use super::stacks::{RSP, Stack, pointer_of_program};
use alloc::sync::{Arc, Weak};
use alloc::vec::Vec;
use relive_happens_before::Table;

/// The table is cleared at this size. Unrolled code has thousands of positions in one loop.
const POSITIONS_MAX: usize = 8192;
/// The number of stacks that are kept for one position.
const ENTRIES_MAX: usize = 8;

/// Where a stack is saved: the instruction, the stack pointer, that of the program, and the limit on saved words.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Position(u64, u64, u64, usize);

impl Position {
    pub(super) fn new(general: &[u64; 16], ip: u64, words: usize) -> Self {
        Self(ip, general[RSP], pointer_of_program(general[RSP]), words)
    }
}

struct Entry {
    /// The address and value of each word that points into code.
    callers: Vec<(u64, u64)>,
    /// Weak, so that a sweep can free the stack.
    stack: Weak<Vec<u64>>,
}

/// The recent stacks of one thread. Only that thread may use them.
#[derive(Default)]
pub(super) struct RecentStacks {
    /// The newest entry of a position comes first.
    entries: Table<Vec<Entry>, Position>,
}

impl RecentStacks {
    pub(super) fn find(&self, position: Position) -> Option<Stack> {
        // SAFETY: by the contract of `insert`, the word is mapped. Other threads may write there.
        let is_unchanged = |&(address, word): &(u64, u64)| unsafe { (address as *const u64).read_volatile() } == word;
        self.entries.get(&position)?.iter().find(|entry| entry.callers.iter().all(is_unchanged))?.stack.upgrade()
    }

    /// # Safety
    /// The addresses in `callers` must be aligned, and in the calling thread's own stack or runtime stack.
    pub(super) unsafe fn insert(&mut self, position: Position, callers: Vec<(u64, u64)>, stack: &Stack) {
        if self.entries.len() >= POSITIONS_MAX {
            self.entries.clear();
        }
        let entries = self.entries.entry(position).or_default();
        entries.truncate(ENTRIES_MAX - 1);
        entries.insert(0, Entry { callers, stack: Arc::downgrade(stack) });
    }
}
