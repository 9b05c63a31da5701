//! Maps the addresses of relocated instructions between stubs and the original code.
//!
//! A program's signal handler must see a PC in the program's own code. If it resumes at bytes that a jump overwrote,
//! the thread must go to the stub instead. Signal handlers read the table without a lock while other threads map
//! libraries.

use crate::old_rules;
use crate::rewrite::window::JUMP_BYTES;
use crate::storage::Slots;
use core::ops::Range;
use core::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// The maximum number of stubs in a process under the old rules. Further sites keep their traps.
const OLD_MAX_STUBS: usize = 1024;
/// The maximum number of instructions in a stub.
pub(super) const INSTRUCTIONS: usize = 8;

/// The length of each instruction, in order.
pub(super) type Lengths = [u8; INSTRUCTIONS];

/// The start of a patch window, or 0 for a free entry, and the start of its stub's code.
#[derive(Debug)]
struct Entry {
    window: AtomicUsize,
    stub: AtomicUsize,
    /// The [`Lengths`] of the original instructions, and of their copies.
    own: AtomicU64,
    copies: AtomicU64,
}

// SAFETY: an entry consists of integers.
static ENTRIES: Slots<Entry> = unsafe { Slots::new() };

/// Registers a stub; returns `false` if there is no room. Calls must not overlap.
pub(super) fn register(window: usize, stub: usize, own: Lengths, copies: Lengths) -> bool {
    let free = ENTRIES.iter().find(|entry| entry.window.load(Ordering::Relaxed) == 0);
    if free.is_none() && old_rules::forbid(ENTRIES.len() + 1, OLD_MAX_STUBS) {
        return false;
    }
    let Some(entry) = free.or_else(|| ENTRIES.add()) else { return false };
    entry.stub.store(stub, Ordering::Relaxed);
    entry.own.store(u64::from_le_bytes(own), Ordering::Relaxed);
    entry.copies.store(u64::from_le_bytes(copies), Ordering::Relaxed);
    entry.window.store(window, Ordering::Release);
    true
}

/// Forgets the stubs of code that was unmapped.
pub fn forget(range: &Range<usize>) {
    for entry in ENTRIES.iter().filter(|entry| range.contains(&entry.window.load(Ordering::Relaxed))) {
        entry.window.store(0, Ordering::Release);
    }
}

/// Pairs the range of each instruction in the sequence at `from` with the start of its counterpart in the sequence at
/// `to`.
fn pairs(from: usize, to: usize, lengths: [u64; 2]) -> impl Iterator<Item = (Range<usize>, usize)> {
    let [mut from, mut to] = [from, to];
    let [first, second] = lengths.map(u64::to_le_bytes);
    first.into_iter().zip(second).take_while(|(length, _)| *length != 0).map(move |(length, other)| {
        let pair = (from..from + usize::from(length), to);
        (from, to) = (pair.0.end, to + usize::from(other));
        pair
    })
}

/// The original address of the instruction that runs at `pc` in a stub.
pub fn original(pc: usize) -> Option<usize> {
    ENTRIES.iter().find_map(|entry| {
        let window = entry.window.load(Ordering::Acquire);
        let lengths = [&entry.copies, &entry.own].map(|lengths| lengths.load(Ordering::Relaxed));
        let mut found = pairs(entry.stub.load(Ordering::Relaxed), window, lengths);
        found.find(|(copy, _)| window != 0 && copy.contains(&pc)).map(|(_, own)| own)
    })
}

/// The address of the relocated copy of the instruction at `pc`, if a jump overwrote its bytes.
pub fn copy_of(pc: usize) -> Option<usize> {
    ENTRIES.iter().find_map(|entry| {
        let window = entry.window.load(Ordering::Acquire);
        if window == 0 || !(window + 1..window + JUMP_BYTES).contains(&pc) {
            return None;
        }
        let lengths = [&entry.own, &entry.copies].map(|lengths| lengths.load(Ordering::Relaxed));
        let mut found = pairs(window, entry.stub.load(Ordering::Relaxed), lengths);
        found.find(|(own, _)| own.start == pc).map(|(_, copy)| copy)
    })
}

#[cfg(test)]
mod tests {
    use super::{copy_of, forget, original, register};

    #[test]
    fn each_instruction_has_its_copy() {
        const WINDOW: usize = 0x7000_1000;
        const STUB: usize = 0x7100_0020;
        assert!(register(WINDOW, STUB, [1, 2, 3, 0, 0, 0, 0, 0], [1, 19, 6, 0, 0, 0, 0, 0]));
        assert_eq!(
            [0, 1, 19, 20, 25, 26].map(|at| original(STUB + at)),
            [Some(WINDOW), Some(WINDOW + 1), Some(WINDOW + 1), Some(WINDOW + 3), Some(WINDOW + 3), None]
        );
        assert_eq!([0, 1, 2, 3, 5].map(|at| copy_of(WINDOW + at)), [None, Some(STUB + 1), None, Some(STUB + 20), None]);
        forget(&(WINDOW - 1..WINDOW + 1));
        assert_eq!((original(STUB + 1), copy_of(WINDOW + 1)), (None, None));
    }
}
