//! Changes where a jump in the cache leads, while other threads may be executing it.
//!
//! The jump's 32-bit displacement lies within one aligned word, so a running thread sees the old target or the new one.

use core::sync::atomic::{AtomicU64, Ordering};

/// The displacement of a jump from [`Assembler::linkable_branch`](crate::Assembler::linkable_branch).
#[derive(Clone, Copy)]
pub(crate) struct Displacement {
    word: &'static AtomicU64,
    /// The displacement's offset in that word.
    within: usize,
    /// The address after the jump.
    end: u64,
}

impl Displacement {
    /// # Safety
    /// The word around `address` lies in the cache, and no other thread writes to it while the result exists.
    pub(crate) unsafe fn at(address: u64) -> Self {
        let within = address as usize % 8;
        assert!(within <= 4, "a linkable displacement must lie within one aligned word");
        // SAFETY: guaranteed by the caller, and the word is aligned.
        let word = unsafe { AtomicU64::from_ptr((address as usize - within) as *mut u64) };
        Self { word, within, end: address + 4 }
    }

    /// The address to which the jump leads.
    pub(crate) fn target(self) -> u64 {
        let distance = (self.word.load(Ordering::Relaxed) >> (8 * self.within)) as i32;
        self.end.wrapping_add_signed(distance.into())
    }

    /// Makes the jump lead to `target`, which lies in the cache too.
    pub(crate) fn aim(self, target: u64) {
        let mut bytes = self.word.load(Ordering::Relaxed).to_le_bytes();
        bytes[self.within..][..4].copy_from_slice(&(target.wrapping_sub(self.end) as u32).to_le_bytes());
        self.word.store(u64::from_le_bytes(bytes), Ordering::Release);
    }
}
