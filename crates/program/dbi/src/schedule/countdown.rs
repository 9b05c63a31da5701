//! The counters with which a thread passes a point without leaving the cache.

use core::fmt;
use core::sync::atomic::AtomicU16;

/// A scheduler gives each point a number below this. Points may share one.
pub const COUNTDOWNS: usize = 6 << 10;
/// The low byte of the stack pointer is added to that number. It tells the callers of a function apart.
pub const COUNTDOWN_DEPTHS: usize = 1 << u8::BITS;

/// The state of one point in one thread.
#[derive(Debug, Default)]
#[repr(C)]
pub struct Countdown {
    /// How often the thread still executes the instruction without a stop. A single step counts too.
    pub left: AtomicU16,
    /// For the scheduler's own use.
    pub stops: AtomicU16,
}

/// All countdowns of a thread.
#[repr(transparent)]
pub struct Countdowns([Countdown; COUNTDOWNS + COUNTDOWN_DEPTHS]);

impl Countdowns {
    /// The countdown that translated code uses for the point with this `number`.
    #[inline]
    pub fn get(&self, number: usize, stack_pointer: u64) -> &Countdown {
        &self.0[number + stack_pointer as usize % COUNTDOWN_DEPTHS]
    }
}

impl Default for Countdowns {
    fn default() -> Self {
        Self(core::array::from_fn(|_| Countdown::default()))
    }
}

impl fmt::Debug for Countdowns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Countdowns").finish_non_exhaustive()
    }
}
