//! The thread registry: a hash table of thread states by `pthread_t`, and a list of free states.
//!
//! Only here does a state pass from one thread to another, always under the registry's lock.

use super::{FORGOTTEN, Thread};
use core::ptr::null_mut;
use core::sync::atomic::Ordering;
use relive_sys::linux::syscall;
use relive_sys::sync::lock::Lock;

const BUCKETS: usize = 1024;

pub(super) struct Registry {
    pub(super) buckets: [*const Thread; BUCKETS],
    /// A bit for each non-empty bucket. It speeds up the walk over all threads that a server causes at each request.
    used: [u64; BUCKETS / 64],
    pub(super) free: *const Thread,
    /// The number of threads that were detached since the last sweep, and of those that it has left.
    pub(super) unclaimed: u32,
    pub(super) left: u32,
}

// SAFETY: the pointers lead to arena memory, and are followed only under the lock.
unsafe impl Send for Registry {}

pub(super) static REGISTRY: Lock<Registry> = Lock::new(Registry::EMPTY);

pub(super) fn bucket(handle: usize) -> usize {
    (handle as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15) as usize >> (usize::BITS - BUCKETS.trailing_zeros())
}

impl Registry {
    pub(super) const EMPTY: Self =
        Self { buckets: [null_mut(); BUCKETS], used: [0; BUCKETS / 64], free: null_mut(), unclaimed: 0, left: 0 };

    /// The first thread state of each non-empty bucket.
    pub(super) fn firsts(&self) -> impl Iterator<Item = *const Thread> {
        self.used.iter().zip(self.buckets.as_chunks::<64>().0.iter()).flat_map(|(&bits, buckets)| {
            let rests = core::iter::successors(Some(bits), |rest| Some(rest & rest.wrapping_sub(1)));
            rests.take_while(|&rest| rest != 0).map(|rest| buckets[rest.trailing_zeros() as usize])
        })
    }

    pub(super) unsafe fn link(&mut self, state: *const Thread, handle: usize) {
        let index = bucket(handle);
        // SAFETY: the caller guarantees that the state is live and in no list.
        unsafe {
            (*state).handle.set(handle);
            (*state).next.set(self.buckets[index]);
        }
        self.buckets[index] = state;
        self.used[index / 64] |= 1 << (index % 64);
    }

    pub(super) unsafe fn unlink(&mut self, state: *const Thread) {
        // SAFETY: the caller guarantees that the state is live; the registry owns the list.
        unsafe {
            let index = bucket((*state).handle.get());
            let mut at = &raw mut self.buckets[index];
            while !(*at).is_null() {
                if *at == state {
                    *at = (*state).next.get();
                    self.used[index / 64] &= !(u64::from(self.buckets[index].is_null()) << (index % 64));
                    return;
                }
                at = (**at).next.as_ptr();
            }
        }
    }

    pub(super) unsafe fn put_free(&mut self, state: *const Thread) {
        // SAFETY: the caller guarantees that no other thread uses the state.
        unsafe {
            (*state).locals.clear();
            (*state).handle.set(0);
            (*state).next.set(self.free);
        }
        self.free = state;
    }

    /// Frees the states of detached threads that the kernel no longer knows.
    pub(super) fn sweep(&mut self) {
        let pid = crate::state::control::pid();
        let mut left = 0;
        for i in 0..BUCKETS {
            let mut at = self.buckets[i];
            while !at.is_null() {
                // SAFETY: states in the registry are live; a detached thread that has exited no longer uses its state.
                unsafe {
                    let next = (*at).next.get();
                    if (*at).detached.get() && (*at).tid.get() != 0 && !syscall::thread_exists(pid, (*at).tid.get()) {
                        FORGOTTEN.fetch_max((*at).clock_base(), Ordering::AcqRel);
                        self.unlink(at);
                        self.put_free(at);
                    } else if (*at).detached.get() {
                        left += 1;
                    }
                    at = next;
                }
            }
        }
        (self.unclaimed, self.left) = (0, left);
    }
}
