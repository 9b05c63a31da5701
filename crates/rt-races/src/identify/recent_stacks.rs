//! Remembers a thread's last few saved stacks, so that a loop does not read and hash its stack in each round.
//!
//! A stack is the same as before if the instruction and the stack pointer are, and all its return addresses are still in
//! place.

use super::stacks::{RSP, Stack, pointer_of_program};
use alloc::vec::Vec;

const ENTRIES_MAX: usize = 32;

/// Where a stack is saved: the instruction, the stack pointer, that of the program, and the limit on saved words.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Position([u64; 4]);

impl Position {
    pub(super) fn new(general: &[u64; 16], ip: u64, words: usize) -> Self {
        Self([ip, general[RSP], pointer_of_program(general[RSP]), words as u64])
    }
}

struct Entry {
    position: Position,
    /// The address and value of each word that points into code.
    callers: Vec<(u64, u64)>,
    stack: Stack,
}

/// The recent stacks of one thread. Only that thread may use them.
#[derive(Default)]
pub(super) struct RecentStacks {
    entries: Vec<Entry>,
    /// The number of insertions.
    count: usize,
}

impl RecentStacks {
    pub(super) fn find(&self, position: Position) -> Option<Stack> {
        // SAFETY: by the contract of `insert`, the word is mapped. Other threads may write there.
        let is_unchanged = |&(address, word): &(u64, u64)| unsafe { (address as *const u64).read_volatile() } == word;
        let mut candidates = self.entries.iter().filter(|entry| entry.position == position);
        candidates.find(|entry| entry.callers.iter().all(is_unchanged)).map(|entry| entry.stack.clone())
    }

    /// # Safety
    /// The addresses in `callers` must be aligned, and in the calling thread's own stack or runtime stack.
    pub(super) unsafe fn insert(&mut self, position: Position, callers: Vec<(u64, u64)>, stack: Stack) {
        let entry = Entry { position, callers, stack };
        match self.entries.get_mut(self.count % ENTRIES_MAX) {
            Some(oldest) => *oldest = entry,
            None => self.entries.push(entry),
        }
        self.count += 1;
    }
}
