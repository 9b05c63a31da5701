//! The store-load fence that two threads need in order not to miss each other's stores (Dekker's pattern).
//!
//! If one side is hot, the cold side can fence for both: `membarrier` makes every running thread execute a full fence.
//! The hot side then needs only a compiler fence. [`crate::sync::progress`] and the biased lock are built on this.

use crate::sync::primitive::{Ordering, compiler_fence, fence};
use core::sync::atomic::AtomicBool;

/// Which side executes the full fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreLoadFence {
    /// Each side executes its own fence.
    Symmetric,
    /// The cold side fences for both, with `membarrier`.
    Asymmetric,
}

static REGISTERED: AtomicBool = AtomicBool::new(false);

/// Registers this process for `membarrier`. Returns `false` if the kernel does not support it.
#[cfg(not(loom))]
pub fn register() -> bool {
    let registered = crate::linux::syscall::membarrier_register();
    REGISTERED.store(registered, Ordering::Relaxed);
    registered
}

impl StoreLoadFence {
    /// The fence to use among the threads of this process. Registration happens before they start.
    #[inline(always)]
    pub fn of_process() -> Self {
        if REGISTERED.load(Ordering::Relaxed) { Self::Asymmetric } else { Self::Symmetric }
    }

    /// The hot side's fence, between its store and its load.
    #[inline(always)]
    pub fn light(self) {
        match self {
            Self::Asymmetric => compiler_fence(Ordering::SeqCst),
            Self::Symmetric => fence(Ordering::SeqCst),
        }
    }

    /// The cold side's fence, between its store and its load.
    pub fn heavy(self) {
        match self {
            #[cfg(not(loom))]
            Self::Asymmetric => {
                crate::linux::syscall::membarrier();
            }
            _ => fence(Ordering::SeqCst),
        }
    }
}
