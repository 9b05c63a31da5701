//! The block for a new thread's dynamic thread vector, which `pthread_create` allocates.
//!
//! A replay skips a creation that failed, so such a creation must leave the heaps unchanged. The creator therefore
//! allocates the block beforehand, and keeps it until a creation succeeds.

use super::{caller, is_used};
use crate::environment::memory::heap;
use crate::state::thread;
use core::ptr::null_mut;

/// Enough for a process in which 112 libraries have thread-local variables.
const BYTES: usize = 2048;

#[derive(Debug)]
pub(super) struct Reserved {
    block: *mut u8,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Unused,
    /// The thread is in `pthread_create`, which has not allocated yet.
    Offered,
    Taken,
}

impl Reserved {
    pub(super) const NONE: Self = Self { block: null_mut(), state: State::Unused };

    /// Returns whether a failing creation is freeing the reserved block.
    #[inline]
    pub(super) fn take_back(&mut self, freed: *mut u8) -> bool {
        if freed == self.block {
            self.state = State::Unused;
        }
        freed == self.block
    }
}

/// Called before the event of a thread creation.
pub fn begin_creation() {
    let Some(thread) = caller().filter(|_| is_used()) else { return };
    let mut block = thread.malloc.reserved.block;
    if block.is_null() {
        let Some(allocated) = heap::allocate(BYTES) else { return };
        block = allocated.address;
    }
    thread::current().malloc.reserved = Reserved { block, state: State::Offered };
}

/// Returns the reserved block, zeroed, if this `calloc` is that of `pthread_create`.
#[inline]
pub fn take(bytes: usize) -> Option<*mut u8> {
    let thread = caller()?;
    let reserved = &mut thread.malloc.reserved;
    if reserved.state != State::Offered || thread.newborn.is_null() || bytes > BYTES {
        return None;
    }
    reserved.state = State::Taken;
    // SAFETY: the block is unused and large enough.
    unsafe { reserved.block.write_bytes(0, bytes) };
    Some(reserved.block)
}

/// Called when `pthread_create` has returned.
pub fn end_creation() {
    let Some(thread) = caller() else { return };
    let reserved = &mut thread.malloc.reserved;
    if reserved.state == State::Taken {
        reserved.block = null_mut();
    }
    reserved.state = State::Unused;
}
