//! Finds the instructions that access watched bytes so often that each access must be cheap.
//!
//! A hot instruction is saved without its value, which takes system calls to read safely. Its repeats at one address are
//! skipped for the rest of the segment. It is still checked in each segment, so none of its racing bytes is missed.

use alloc::collections::BTreeMap;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;

/// An instruction is hot after this many accesses.
const HOT_ACCESSES: u32 = 10_000;
/// Unrolled code spreads its accesses over thousands of instructions. So after this many counted accesses in all, an
/// instruction is hot after [`LATE_HOT_ACCESSES`].
const EARLY_ACCESSES: u64 = 100_000;
const LATE_HOT_ACCESSES: u32 = 4;
const SLOTS: usize = 1 << 17;

/// The hot instructions, by their low bits. Threads read this without the lock of the identification pass.
static HOT: [AtomicU64; SLOTS] = [const { AtomicU64::new(0) }; SLOTS];

/// The number of accesses of each instruction.
#[derive(Default)]
pub(super) struct AccessCounts {
    by_instruction: BTreeMap<u64, u32>,
    total: u64,
}

impl AccessCounts {
    /// Counts an access of the instruction at `ip`, which is not hot. It may replace another that is.
    pub(super) fn count(&mut self, ip: u64) {
        let count = self.by_instruction.entry(ip).or_default();
        *count += 1;
        self.total += 1;
        let limit = if self.total > EARLY_ACCESSES { LATE_HOT_ACCESSES } else { HOT_ACCESSES };
        if *count >= limit {
            *count = 0;
            HOT[ip as usize % SLOTS].store(ip, Relaxed);
        }
    }
}

pub(crate) fn is_hot(ip: u64) -> bool {
    HOT[ip as usize % SLOTS].load(Relaxed) == ip
}

#[cfg(test)]
mod tests {
    use super::{AccessCounts, HOT_ACCESSES, SLOTS, is_hot};

    #[test]
    fn only_the_counted_instruction_becomes_hot() {
        let mut counts = AccessCounts::default();
        for _ in 0..HOT_ACCESSES {
            assert!(!is_hot(7));
            counts.count(7);
        }
        assert!(is_hot(7) && !is_hot(8) && !is_hot(7 + SLOTS as u64));
    }
}
