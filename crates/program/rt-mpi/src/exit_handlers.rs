//! The exit handlers that the library registers while a self-contained trace is recorded. MPICH uses one to disconnect
//! from its launcher.
//!
//! Entries in libc's list would change when the program's own registrations allocate, and the replay lacks the library.
//! Only the process that has registered a handler runs it.

use super::{interpose, role};
use alloc::vec::Vec;
use relive_rt::gate::boundary;
use relive_rt::state::control;
use relive_sys::linux::syscall;
use relive_sys::sync::lock::Lock;

struct Handler {
    function: usize,
    argument: usize,
    /// The [tag](control::tag) of the process, for a child that is never reset, such as one of the library's own.
    process: u32,
}

static HANDLERS: Lock<Vec<Handler>> = Lock::new(Vec::new());

fn own_process() -> u32 {
    control::tag(syscall::getpid())
}

/// Registers a handler for this process.
///
/// # Safety
/// `function` must be an exit handler that takes `argument`.
pub(super) unsafe fn keep(function: usize, argument: usize) {
    if releases_iostreams(function) {
        // SAFETY: guaranteed by the caller. The standard streams stay usable.
        return unsafe { core::mem::transmute::<usize, unsafe extern "C" fn(usize)>(function)(argument) };
    }
    HANDLERS.lock().push(Handler { function, argument, process: own_process() });
}

/// Whether `function` is the destructor of `std::ios_base::Init`. The last call of that flushes `std::cout`, so a plug-in
/// must not count as a user of the streams.
fn releases_iostreams(function: usize) -> bool {
    let owner = interpose::loaded_module_at(function).filter(|module| module.name().starts_with(b"libstdc++.so"));
    owner.and_then(|module| module.find(b"_ZNSt8ios_base4InitD1Ev")) == Some(function)
}

/// Runs the handlers, newest first. Skips those of plug-ins that were unloaded.
pub(super) fn run() {
    if !role().is_contained() {
        return;
    }
    let handlers = core::mem::take(&mut *HANDLERS.lock());
    boundary::enter_library();
    for handler in handlers.iter().rev() {
        if handler.process == own_process() && interpose::is_library(handler.function) {
            // SAFETY: a function that was registered with this argument, in a module that is still loaded.
            unsafe { core::mem::transmute::<usize, unsafe extern "C" fn(usize)>(handler.function)(handler.argument) };
        }
    }
    boundary::leave_library();
}

/// Drops the parent's handlers. Its process ID cannot tell them apart: in another PID namespace, any descendant may get
/// the same.
///
/// # Safety
/// Only in a fork child, which has one thread.
pub(super) unsafe fn reset_after_fork() {
    // SAFETY: guaranteed by the caller.
    unsafe { HANDLERS.reset_after_fork() };
    // Another thread of the parent may have been growing the list.
    core::mem::forget(core::mem::take(&mut *HANDLERS.lock()));
}
