//! What a new thread does right after `clone`, before libc's code runs in it.
//!
//! Most threads come under the runtime later, in the start routine that the interceptor of `pthread_create` has given
//! them. That is too late if other code runs first, and a foreign thread has no such routine.

use crate::lifecycle::{self, Child, Creation};
use crate::state::control;
use crate::state::thread::{self, Thread};
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use relive_sys::abi::tls;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::syscall::number::{FUTEX, SCHED_YIELD};
use relive_sys::linux::syscall_dispatch::CLEAR_REGISTERS;

const CLONE_SETTLS: usize = 0x8_0000;
/// Upper bound on the runtime's use of a new thread's stack: a quarter of the minimum stack size.
pub const WIPED_BYTES: usize = 4096;

static IS_WRAPPED: AtomicBool = AtomicBool::new(false);

/// Notes that another library's `pthread_create` lies between the interceptor and libc. That of gcc's
/// `AddressSanitizer` makes each thread allocate and take locks before its start routine.
pub fn note_wrapper() {
    IS_WRAPPED.store(true, Relaxed);
}

/// Whether a replay may leave out this system call, because it belongs to a thread creation, which may fail. Waits for
/// the locks of a wrapper or of the program's own `malloc` do not count: the context switches there must be replayed.
pub(crate) fn may_skip(thread: &Thread, number: usize) -> bool {
    let keeps_waits = || IS_WRAPPED.load(Relaxed) || !control::quirks().skips_waits_in_creation;
    let is_creating = !thread.newborn.get().is_null();
    is_creating && !(matches!(number, FUTEX | SCHED_YIELD) && keeps_waits())
}

/// The argument for the thread that `clone` creates with these flags and this thread pointer.
pub(super) fn argument(flags: usize, handle: usize) -> usize {
    let Some(creator) = thread::current_if_known() else { return 0 };
    if creator.newborn.get().is_null() {
        return if flags & CLONE_SETTLS != 0 && !creator.passthrough.get() { register_foreign(handle) } else { 0 };
    }
    if control::quirks().inherits_registers {
        return 0;
    }
    // `pthread_create` runs on the runtime stack, whose address may differ in a replay. If the thread inherited its
    // creator's registers, its functions would save that address on their stack.
    CLEAR_REGISTERS | if IS_WRAPPED.load(Relaxed) { creator.newborn.get() as usize } else { 0 }
}

/// Registers a foreign thread: one that libc creates for itself, or that a library creates by bypassing the
/// interceptors. Returns the address of the new thread's state, or 0.
fn register_foreign(handle: usize) -> usize {
    let Creation::Child(child) = lifecycle::before_create(0) else { return 0 };
    // SAFETY: the thread state was just created, and no other thread knows it.
    unsafe {
        (*child).is_foreign.set(true);
        (*child).start.set([handle; 2]);
    }
    child as usize
}

/// Brings the calling thread under the runtime.
///
/// # Safety
/// `child` must be the state that [`argument`] has returned for this thread.
pub(super) unsafe fn started(child: Child) {
    // SAFETY: guaranteed by the caller. Nothing below this frame is in use afterwards.
    unsafe {
        lifecycle::thread_started(child, tls::thread_pointer());
        if !(*child).is_foreign.get() {
            runtime_stack::wipe::<WIPED_BYTES>();
        }
    }
}
