//! Deferred real-time signals that don't fit into a thread's own table.
//!
//! When a call unblocks a real-time signal, the kernel delivers all queued instances before the call returns. They wait
//! here, oldest first, so that their handlers run in the order in which they were sent.

use core::cell::Cell;
use relive_sys::linux::signal::Info;
use relive_sys::linux::syscall;

/// The maximum number of signals. The memory is mapped on demand, and only touched pages are resident.
const CAPACITY: usize = 1 << 16;
const BYTES: usize = CAPACITY * size_of::<Info>();

/// A queue of signals.
#[derive(Debug)]
pub(super) struct Backlog {
    /// Null while the queue is empty.
    signals: Cell<*mut Info>,
    taken: Cell<usize>,
    added: Cell<usize>,
}

impl Backlog {
    pub(super) const EMPTY: Self =
        Self { signals: Cell::new(core::ptr::null_mut()), taken: Cell::new(0), added: Cell::new(0) };

    fn is_empty(&self) -> bool {
        self.signals.get().is_null()
    }

    /// Appends a signal. Returns `false` if there is no room.
    pub(super) fn push(&self, info: &Info) -> bool {
        if self.is_empty() {
            let Ok(mapped) = usize::try_from(syscall::mmap(BYTES, syscall::MAP_PRIVATE_ANONYMOUS, -1, 0)) else {
                return false;
            };
            self.signals.set(mapped as *mut Info);
        }
        if self.added.get() == CAPACITY {
            return false;
        }
        // SAFETY: an element of the queue's own mapping.
        unsafe { self.signals.get().add(self.added.get()).write(*info) };
        self.added.set(self.added.get() + 1);
        true
    }

    /// Removes the oldest signal.
    pub(super) fn pop(&self) -> Option<Info> {
        if self.is_empty() {
            return None;
        }
        // SAFETY: the queue is not empty, so `push` has written this element.
        let info = unsafe { self.signals.get().add(self.taken.get()).read() };
        self.taken.set(self.taken.get() + 1);
        if self.taken.get() == self.added.get() {
            let signals = self.signals.take();
            self.taken.set(0);
            self.added.set(0);
            // SAFETY: the queue's own mapping, which nothing points to any more.
            unsafe { syscall::munmap(signals.addr(), BYTES) };
        }
        Some(info)
    }
}
