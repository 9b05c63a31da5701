//! The runtime's handler of `SIGCANCEL`, which runs before libc's.
//!
//! Before 2.41 glibc makes cancellation asynchronous around each cancellable system call. The signal could then unwind the
//! runtime while it holds a lock, or act after the call has got its record. So a recording lets it through only in a call that has
//! had no effect, as later versions do. Elsewhere a timer repeats it. A thread that has left the cancellation point by then
//! waits there for the signal, and is cancelled at the next one.

use crate::state::control::{self, Mode};
use crate::state::thread;
use core::sync::atomic::{AtomicUsize, Ordering};
use relive_patch::syscalls::cancellable::{self, SIGCANCEL};
use relive_patch::syscalls::program_call::is_program_syscall;
use relive_sys::linux::constants::{SI_TIMER, SIG_IGN};
use relive_sys::linux::signal::{Context, Info, Timer};
use relive_sys::linux::syscall::number::RT_SIGACTION;
use relive_sys::linux::syscall::{self, syscall6};
use relive_sys::linux::syscall_dispatch::Handler;

/// How long a request waits until its signal comes again. That repeats until the signal can act, so nothing is lost.
const REPEAT_MS: u32 = 1;

static LIBC_HANDLER: AtomicUsize = AtomicUsize::new(0);

/// Puts [`on_signal`] before libc's handler. Call it before each `SIGCANCEL` is sent: libc installs its handler in
/// `pthread_cancel`, and threads that race to do so may install it more than once.
pub(crate) fn wrap_handler() {
    const MASK_BYTES: usize = 8;
    if !cancellable::is_active() && !is_recorded_in_parallel() {
        return;
    }
    // The kernel's `struct sigaction` begins with the handler.
    let mut action = [0usize; 4];
    // SAFETY: the kernel writes and then reads one action; the new handler has the signature of the old one.
    unsafe {
        syscall6(RT_SIGACTION, SIGCANCEL, 0, action.as_mut_ptr() as usize, MASK_BYTES, 0, 0);
        if action[0] > SIG_IGN && action[0] != own_handler() {
            LIBC_HANDLER.store(core::mem::replace(&mut action[0], own_handler()), Ordering::Release);
            syscall6(RT_SIGACTION, SIGCANCEL, action.as_ptr() as usize, 0, MASK_BYTES, 0, 0);
        }
    }
}

/// Also the value of the signals that repeat a request. libc's own timers use the same signal number.
fn own_handler() -> usize {
    on_signal as *const () as usize
}

fn is_recorded_in_parallel() -> bool {
    control::process_mode() == Mode::Record && thread::current_if_known().is_some_and(|thread| !thread.serial.is_on())
}

unsafe extern "C" fn on_signal(number: i32, info: *mut Info, context: *mut Context) {
    // SAFETY: these are the kernel's arguments, and the handler that `wrap_handler` has replaced.
    unsafe {
        if (*info).code == SI_TIMER && (*info).value == own_handler() as u64 {
            Timer::of(&*info).delete();
            *info = Info::from_us(number, control::pid());
        }
        if cancellable::is_active() {
            cancellable::repeat_test(&mut *context);
        } else if is_too_early(&*context)
            && let Some(timer) = Timer::new(syscall::gettid(), SIGCANCEL as u32, own_handler() as u64)
        {
            return timer.set(REPEAT_MS);
        }
        core::mem::transmute::<usize, Handler>(LIBC_HANDLER.load(Ordering::Acquire))(number, info, context);
    }
}

/// Whether a replay could not repeat a cancellation that acts in `context`.
///
/// # Safety
/// The kernel must have made the context for the calling thread.
unsafe fn is_too_early(context: &Context) -> bool {
    // A thread that has asked for asynchronous cancellation may never make a call.
    let is_deferred = |thread: &thread::Thread| !thread.ending.get() && !thread.cancellation.is_async_cancelled();
    // SAFETY: guaranteed by the caller.
    let waits = is_program_syscall(context.pc()) && unsafe { context.system_call() }.is_some_and(|call| !call.finished);
    !waits && is_recorded_in_parallel() && thread::current_if_known().is_some_and(is_deferred)
}
