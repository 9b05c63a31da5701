//! The block for a new thread's dynamic thread vector, which `pthread_create` allocates.
//!
//! A replay skips a creation that failed, so such a creation must leave the heaps unchanged. The creator therefore
//! allocates the block beforehand, and keeps it until a creation succeeds.

use super::{caller, is_used};
use crate::environment::memory::heap;
use core::cell::Cell;
use core::ptr::null_mut;

/// Enough for a process in which 112 libraries have thread-local variables.
const BYTES: usize = 2048;

#[derive(Debug)]
pub(super) struct Reserved {
    block: Cell<*mut u8>,
    state: Cell<State>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Unused,
    /// The thread is in `pthread_create`, which has not allocated yet.
    Offered,
    Taken,
}

impl Reserved {
    pub(super) const NONE: Self = Self { block: Cell::new(null_mut()), state: Cell::new(State::Unused) };

    /// Returns whether a failing creation is freeing the reserved block.
    #[inline]
    pub(super) fn take_back(&self, freed: *mut u8) -> bool {
        if freed == self.block.get() {
            self.state.set(State::Unused);
        }
        freed == self.block.get()
    }
}

/// Called before the event of a thread creation.
pub fn begin_creation() {
    let Some(thread) = caller().filter(|_| is_used()) else { return };
    let mut block = thread.malloc.reserved.block.get();
    if block.is_null() {
        let Some(allocated) = heap::allocate(BYTES) else { return };
        block = allocated.address;
    }
    thread.malloc.reserved.block.set(block);
    thread.malloc.reserved.state.set(State::Offered);
}

/// Returns the reserved block, zeroed, if this `calloc` is that of `pthread_create`.
#[inline]
pub fn take(bytes: usize) -> Option<*mut u8> {
    let thread = caller()?;
    let reserved = &thread.malloc.reserved;
    if reserved.state.get() != State::Offered || thread.newborn.get().is_null() || bytes > BYTES {
        return None;
    }
    reserved.state.set(State::Taken);
    // SAFETY: the block is unused and large enough.
    unsafe { reserved.block.get().write_bytes(0, bytes) };
    Some(reserved.block.get())
}

/// Called when `pthread_create` has returned.
pub fn end_creation() {
    let Some(thread) = caller() else { return };
    let reserved = &thread.malloc.reserved;
    if reserved.state.get() == State::Taken {
        reserved.block.set(null_mut());
    }
    reserved.state.set(State::Unused);
}
