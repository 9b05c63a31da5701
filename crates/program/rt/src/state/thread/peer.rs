//! What one thread may see of another's state while both run.

use super::registry::REGISTRY;
use super::{FORGOTTEN, Thread};
use crate::state::filters::Newest;
use crate::state::level;
use crate::state::signal_masks::Masks;
use crate::upcalls::ThreadName;
use core::sync::atomic::Ordering;

/// The state of any thread. It gives access only to what is atomic.
#[derive(Clone, Copy)]
pub struct Peer<'a>(&'a Thread);

impl<'a> Peer<'a> {
    /// See [`Thread::index`].
    pub fn index(self) -> u32 {
        self.0.index.get()
    }

    /// See [`Thread::tid`].
    pub fn tid(self) -> u32 {
        self.0.tid.get()
    }

    /// See [`Thread::libc_tid`].
    pub fn libc_tid(self) -> u32 {
        self.0.libc_tid.get()
    }

    /// See [`Thread::recorded_tid`].
    pub fn recorded_tid(self) -> u32 {
        self.0.recorded_tid.get()
    }

    /// See [`Thread::finished`].
    pub fn finished(self) -> bool {
        self.0.finished.get()
    }

    /// See [`Thread::clock`].
    pub fn clock(self) -> u64 {
        self.0.clock()
    }

    /// The number of events so far, in a recording.
    pub fn recorded_events(self) -> u64 {
        self.0.recorded_events()
    }

    /// Its name under the gdb server.
    pub(crate) fn name(self) -> &'a ThreadName {
        &self.0.serial.name
    }

    /// The thread's own seccomp filter.
    pub(crate) fn filter(self) -> &'a Newest {
        &self.0.filter
    }

    /// See [`Thread::masks`].
    pub fn masks(self) -> &'a Masks {
        &self.0.masks
    }
}

/// Calls `visit` for each known thread of this process until it returns `false`.
pub fn each(mut visit: impl FnMut(Peer<'_>) -> bool) {
    let r = REGISTRY.lock();
    for first in r.firsts() {
        let mut at = first;
        while !at.is_null() {
            // SAFETY: states in the registry are live.
            unsafe {
                if !visit(Peer(&*at)) {
                    return;
                }
                at = (*at).next.get();
            }
        }
    }
}

/// Takes the chunks from the threads that have ended, because another file will be mapped there. The `live` ones are
/// sorted by index.
pub(crate) fn forget_chunks_except(live: &[&Thread]) {
    each(|peer| {
        if live.binary_search_by_key(&peer.index(), |thread| thread.index.get()).is_err() {
            peer.0.header.set(core::ptr::null_mut());
        }
        true
    });
}

/// Applies `read` to the thread with this index, if it is registered.
fn of_index<R>(index: u32, read: impl Fn(Peer<'_>) -> R) -> Option<R> {
    let mut found = None;
    each(|t| {
        if t.index() == index {
            found = Some(read(t));
        }
        t.index() != index
    });
    found
}

/// The clock of a thread of this process. If the thread has ended, the result is at least its final clock.
pub fn clock_of(index: u32) -> u64 {
    of_index(index, |peer| peer.0.clock_base()).unwrap_or_else(|| FORGOTTEN.load(Ordering::Acquire))
}

/// The `pthread_self()` of a live thread, or 0 if it is not known.
pub fn handle_of(index: u32) -> usize {
    of_index(index, |thread| program_handle(thread.0)).unwrap_or(0)
}

/// At the syscall level the runtime has thread pointers of its own.
fn program_handle(thread: &Thread) -> usize {
    if level::is_syscall_level() { thread.serial.thread_pointer() } else { thread.handle.get() }
}

/// The live thread whose static TLS may contain `address`. glibc puts that just below the `pthread_self()` address.
pub fn tls_owner(address: usize) -> Option<u32> {
    /// Enough for the thread-local variables of all libraries loaded at start-up.
    const STATIC_TLS_BYTES: usize = 1 << 16;
    let mut found = None;
    each(|t| {
        if (program_handle(t.0).saturating_sub(STATIC_TLS_BYTES)..program_handle(t.0)).contains(&address) {
            found = Some(t.index());
        }
        found.is_none()
    });
    found
}

/// Whether a thread of this process has announced this value as the line that it uses.
pub(crate) fn is_announced(line: u32) -> bool {
    let mut is_found = false;
    each(|t| {
        is_found |= t.0.ordered_operation.announced.load(Ordering::SeqCst) == line;
        !is_found
    });
    is_found
}

/// The largest clock of any thread of this process, including those that have ended.
pub fn clock_of_all() -> u64 {
    let mut clock = FORGOTTEN.load(Ordering::Acquire);
    each(|t| {
        clock = clock.max(t.0.clock_base());
        true
    });
    clock
}
