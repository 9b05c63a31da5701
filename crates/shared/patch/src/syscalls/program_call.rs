//! Executes a system call for the program, and recognises a thread that a signal has interrupted in such a call.
//!
//! The call is made from one of three places: the runtime's own instruction, a patched site, or the cancellable stub.

use crate::syscalls;
use core::sync::atomic::{AtomicPtr, Ordering::Relaxed};
use relive_sys::linux::syscall_dispatch::{is_plain_call, plain_call};

/// A replacement of [`program_syscall`].
pub type Route = unsafe fn(usize, &[usize; 6]) -> isize;

static ROUTE: AtomicPtr<()> = AtomicPtr::new(core::ptr::null_mut());

/// Passes all later calls to `route`. A runtime that is not translated shows them to the scheduler in this way.
pub fn route_through(route: Route) {
    ROUTE.store(route as *mut (), Relaxed);
}

/// Makes a system call on behalf of the program. A signal that interrupts it sees a PC that [`is_program_syscall`]
/// recognises.
///
/// # Safety
/// As for the system call.
pub unsafe fn program_syscall(number: usize, arguments: &[usize; 6]) -> isize {
    let route = ROUTE.load(Relaxed);
    if !route.is_null() {
        // SAFETY: the pointer was made from a function of this type, which has the same requirements.
        return unsafe { core::mem::transmute::<*mut (), Route>(route)(number, arguments) };
    }
    if syscalls::cancellable::is_selected(number) {
        // SAFETY: forwarded; only calls of the patched stub are selected.
        return unsafe { syscalls::cancellable::call(number, arguments) };
    }
    // SAFETY: forwarded.
    unsafe { plain_call(number, arguments) }
}

/// Whether `pc` is in, or just after, a system call made by [`program_syscall`] or by the routine of a patched site.
pub fn is_program_syscall(pc: usize) -> bool {
    is_plain_call(pc) || syscalls::is_syscall(pc)
}
