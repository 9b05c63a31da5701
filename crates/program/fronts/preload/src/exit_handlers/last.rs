//! The last phase of `exit`: the dynamic linker's handler, and registrations by other threads from then on.
//!
//! libc reads its handler list in two more places here, where relive's lock cannot be held:
//!
//! - Each library's destructor runs the handlers registered for that library (`__cxa_finalize`). So a handler that
//!   another thread registers during this phase is given no module. `exit` then runs it after the destructors, as if it
//!   had been registered a moment later.
//! - Once the list is empty, libc rejects registrations. No relive code runs at that point, and the lock cannot be held
//!   forever, because flushing a stream may wait for another thread. So a sentinel handler is placed at the bottom of
//!   the list. Once it has been chosen, in order like any other, relive rejects registrations itself.
//!
//! [`EXITING_TID`] and [`IS_CLOSED`] change only under the list's lock.

use super::{CHOSEN, EXIT_PC, after, call, holds, leave, multithreaded_mode, own_id};
use crate::stdio::closing;
use core::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering::Relaxed};
use relive_rt::gate::steering::steering;
use relive_rt::state::control;
use relive_rt::{Mode, lifecycle};
use relive_sys::interpose::trampoline::Frame;
use relive_sys::trampoline;

static LOADER_HANDLER: AtomicUsize = AtomicUsize::new(0);
/// The id of the thread that has reached the dynamic linker's handler, or 0.
static EXITING_TID: AtomicU32 = AtomicU32::new(0);
static IS_CLOSED: AtomicBool = AtomicBool::new(false);

/// Saves the dynamic linker's exit handler and returns the wrapper to register instead.
pub(crate) fn wrap_loader_handler(loaders: usize) -> usize {
    LOADER_HANDLER.store(loaders, Relaxed);
    if loaders == 0 { 0 } else { run_loaders as *const () as usize }
}

/// Whether `exit` will still reach the sentinel handler. If so, that handler marks the end of the process, because a
/// waiting parent must be ordered after its events.
pub(crate) fn is_sentinel_pending() -> bool {
    EXITING_TID.load(Relaxed) != 0
}

fn another_thread_ends() -> bool {
    ![0, own_id()].contains(&EXITING_TID.load(Relaxed))
}

/// The module to pass to libc for a handler of `module`. No library is unloaded once the dynamic linker's handler runs.
pub(super) fn module_for(module: usize) -> usize {
    if another_thread_ends() { 0 } else { module }
}

/// Whether a registration by the calling thread must be rejected.
pub(super) fn is_too_late() -> bool {
    IS_CLOSED.load(Relaxed) && another_thread_ends()
}

trampoline!(private run_loaders, before_loaders, after);

unsafe extern "C" fn before_loaders(frame: *mut Frame) -> usize {
    steering().run_exit_handlers();
    let goes_on_in_order = multithreaded_mode() != Mode::Off && holds();
    if goes_on_in_order {
        EXITING_TID.store(own_id(), Relaxed);
        // SAFETY: the sentinel handler ignores its argument.
        let error = unsafe { call::register(close as *const () as usize, 0, 0) };
        assert!(error == 0, "cannot register the last exit handler in the slot that the dynamic linker's freed");
    }
    leave();
    // SAFETY: `frame` is the trampoline's live frame.
    unsafe { (*frame).scratch[CHOSEN] = usize::from(goes_on_in_order) };
    if !steering().is_self_contained() || control::quirks().moves_stack_of_destructors {
        return LOADER_HANDLER.load(Relaxed);
    }
    let array_bytes = (steering().loaded_modules().len() * size_of::<usize>()).next_multiple_of(16);
    PADDING_BYTES.store(ARRAY_BYTES_MAX.saturating_sub(array_bytes), Relaxed);
    run_padded as *const () as usize
}

/// The dynamic linker's handler has an array on the stack, with a word for each module. The replay of an MPI rank lacks the
/// library's plug-ins. So the array is padded to this size, which gives the destructors the same addresses.
const ARRAY_BYTES_MAX: usize = 8 << 10;
static PADDING_BYTES: AtomicUsize = AtomicUsize::new(0);

#[unsafe(naked)]
unsafe extern "C" fn run_padded() {
    core::arch::naked_asm!(
        ".cfi_startproc",
        "push rbp",
        ".cfi_def_cfa_offset 16",
        ".cfi_offset rbp, -16",
        "mov rbp, rsp",
        ".cfi_def_cfa_register rbp",
        "sub rsp, [rip + {padding}]",
        "call qword ptr [rip + {handler}]",
        "leave",
        ".cfi_def_cfa rsp, 8",
        "ret",
        ".cfi_endproc",
        padding = sym PADDING_BYTES,
        handler = sym LOADER_HANDLER,
    )
}

trampoline!(private close, before_closing, after);

unsafe extern "C" fn before_closing(frame: *mut Frame) -> usize {
    extern "C" fn nothing() {}
    IS_CLOSED.store(true, Relaxed);
    leave();
    closing::close_all(EXIT_PC.load(Relaxed));
    lifecycle::exit_handlers_ran();
    // SAFETY: `frame` is the trampoline's live frame.
    unsafe { (*frame).scratch[CHOSEN] = 0 };
    nothing as *const () as usize
}
