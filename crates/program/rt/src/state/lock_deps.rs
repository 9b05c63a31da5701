//! A recording thread's cache of the lock dependencies that it has stored, which lets it omit those that are implied.

use core::cell::Cell;
use core::hint::select_unpredictable;

pub(crate) const TRACKED_THREADS: usize = 32;

/// For one thread, the latest timestamp of each other thread on which its locks already depend.
#[derive(Debug)]
pub(crate) struct LockDeps {
    /// A direct-mapped cache of (thread tag, timestamp), indexed by the tag modulo [`TRACKED_THREADS`].
    pub(crate) until: [Cell<(u64, u64)>; TRACKED_THREADS],
    /// The number of stored dependencies that are old, or that belong to a lock whose clock jumps further.
    pub(crate) old: Cell<u64>,
}

impl LockDeps {
    /// The state at the start of a thread.
    pub(crate) const EMPTY: Self = Self { until: [const { Cell::new((0, 0)) }; TRACKED_THREADS], old: Cell::new(0) };

    /// Forgets all dependencies.
    pub(crate) fn clear(&self) {
        for known in &self.until {
            known.set((0, 0));
        }
        self.old.set(0);
    }

    /// The latest known dependency on the thread with tag `last`, or 0 if that thread is not cached.
    #[inline(always)]
    pub(crate) fn until(&self, last: u64) -> u64 {
        let known = self.until[last as usize % TRACKED_THREADS].get();
        select_unpredictable(known.0 == last, known.1, 0)
    }

    /// Notes a dependency on the event with timestamp `clock` of the thread with tag `last`.
    #[inline(always)]
    pub(crate) fn note(&self, last: u64, clock: u64) {
        self.until[last as usize % TRACKED_THREADS].set((last, clock));
    }
}
