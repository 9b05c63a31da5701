//! Which seccomp filters each thread has. [`crate::environment::seccomp`] installs and applies them.
//!
//! A filter that was installed with `SECCOMP_FILTER_FLAG_TSYNC` is kept once for the process, so it also reaches a thread
//! that is being created. A thread's own filter is either one of its earlier ones, or was installed on top of it.

use super::{opaque, thread};
use core::sync::atomic::AtomicPtr;
use core::sync::atomic::Ordering::{Acquire, Release};
use relive_sys::linux::seccomp::Filter;

/// The newest filter of a chain, or none.
#[derive(Debug, Default)]
pub(crate) struct Newest(AtomicPtr<Filter>);

impl Newest {
    pub(crate) fn get(&self) -> Option<&'static Filter> {
        // SAFETY: the pointer is null, or was a `&'static Filter`.
        unsafe { self.0.load(Acquire).as_ref() }
    }

    pub(crate) fn set(&self, filter: Option<&'static Filter>) {
        self.0.store(filter.map_or(core::ptr::null(), core::ptr::from_ref).cast_mut(), Release);
    }

    /// The filter that is in force for a thread that has this one as its own.
    pub(crate) fn in_force(&self) -> Option<&'static Filter> {
        longer(self.get(), OF_ALL_THREADS.get())
    }
}

/// The filter that the image has inherited, or the last one that was installed for all threads.
pub(crate) static OF_ALL_THREADS: Newest = Newest(AtomicPtr::new(core::ptr::null_mut()));
/// Threads without a state share this one: those of the MPI library, and those created after the recording has ended.
static OF_UNKNOWN_THREADS: Newest = Newest(AtomicPtr::new(core::ptr::null_mut()));

fn longer(one: Option<&'static Filter>, other: Option<&'static Filter>) -> Option<&'static Filter> {
    [one, other].into_iter().flatten().max_by_key(|filter| filter.weight())
}

/// The calling thread's own filter.
pub(crate) fn own() -> &'static Newest {
    thread::current_if_known().or_else(opaque::hidden_thread).map_or(&OF_UNKNOWN_THREADS, |thread| &thread.filter)
}

/// The filter that is in force for the calling thread.
pub(crate) fn current() -> Option<&'static Filter> {
    own().in_force()
}

/// Gives the calling thread's filter to the thread that it is about to create, which may have no state.
pub(crate) fn bequeath(child: Option<&thread::Thread>) {
    match child {
        Some(child) => child.filter.set(current()),
        None => OF_UNKNOWN_THREADS.set(longer(OF_UNKNOWN_THREADS.get(), current())),
    }
}
