//! Synthetic `EINTR` for blocking calls at whose entry a deferred signal was delivered.
//!
//! A program that checks a stop flag and then blocks misses a signal that arrives in between. Natively that window
//! lasts nanoseconds. With deferred delivery, any signal that arrives since the previous intercepted call is handled on
//! entry to the blocking call, which would then wait for a signal that has already come. So the call ends as if the
//! signal had arrived a moment later, inside it. The result is recorded like that of a real interruption.

use super::was_interrupted;
use crate::real::set_errno;
use relive_rt::state::thread;
use relive_rt::{Mode, mode};
use relive_sys::interpose::trampoline::Frame;
use relive_sys::linux::constants::errno::EINTR;
use relive_sys::linux::constants::open::S_IFMT;
use relive_sys::linux::syscall;

/// `MSG_DONTWAIT`
const DO_NOT_WAIT: usize = 0x40;

/// How a call ends when a signal interrupts it.
#[derive(Clone, Copy, Debug)]
pub(super) enum OnSignal {
    /// The call is not interrupted, or its partial effect cannot be skipped.
    Never,
    /// Returns -1 with `EINTR`, regardless of `SA_RESTART`.
    Fails,
    /// Returns -1 with `EINTR` if the argument with this index, which receives the remaining time, is null.
    FailsWithout(usize),
    /// Returns `EINTR` itself if the argument with this index is null.
    ReturnsWithout(usize),
    /// Returns the remaining sleep time, which is all of it.
    ReturnsRemaining,
    /// Returns -1 with `EINTR` if the call would block on its descriptor and the handler lacks `SA_RESTART`. The
    /// argument with this index may hold `MSG_DONTWAIT`.
    FailsIfBlocking(Option<usize>),
}

/// Returns true if a signal handler ran when the call was [entered](super::enter) and that ends the call. The result is
/// then in the frame.
///
/// # Safety
/// `frame` must have been passed to `enter`.
pub(super) unsafe fn ends_call(frame: *mut Frame, how: OnSignal) -> bool {
    // SAFETY: guaranteed by the caller.
    unsafe {
        if mode() != Mode::Record || !was_interrupted(frame) {
            return false;
        }
        let arguments = &(*frame).args;
        let result = match how {
            OnSignal::Never => None,
            OnSignal::Fails => Some(usize::MAX),
            OnSignal::FailsWithout(rest) => (arguments[rest] == 0).then_some(usize::MAX),
            OnSignal::ReturnsWithout(rest) => (arguments[rest] == 0).then_some(EINTR as usize),
            OnSignal::ReturnsRemaining => {
                Some((arguments[0] as u32).min(i16::MAX as u32) as usize).filter(|&left| left != 0)
            }
            OnSignal::FailsIfBlocking(flags) => {
                let waits = flags.is_none_or(|flags| arguments[flags] & DO_NOT_WAIT == 0);
                let restarts = thread::current_if_known().is_none_or(|thread| thread.signals.restarts.get());
                (waits && !restarts && would_block(arguments[0] as u32)).then_some(usize::MAX)
            }
        };
        let Some(result) = result else { return false };
        if result == usize::MAX {
            set_errno(EINTR);
        }
        (*frame).result = result;
        true
    }
}

/// Whether a read from the descriptor would block right now.
fn would_block(descriptor: u32) -> bool {
    const PIPE: u32 = 0o010_000;
    const DEVICE: u32 = 0o020_000;
    const SOCKET: u32 = 0o140_000;
    let waits = syscall::file_mode(descriptor).is_some_and(|mode| matches!(mode & S_IFMT, PIPE | DEVICE | SOCKET));
    waits && syscall::is_blocking(descriptor) && !syscall::is_readable(descriptor)
}
