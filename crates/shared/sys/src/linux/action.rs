//! Reads and sets signal dispositions with the raw `rt_sigaction` system call.

use crate::linux::constants::{SA_RESTORER, SA_SIGINFO};
use crate::linux::syscall::number::RT_SIGACTION;
use crate::linux::syscall::syscall6;
use crate::linux::syscall_dispatch::Handler;

/// The kernel's `struct sigaction`: handler, flags, restorer, mask.
pub type Action = [usize; 4];

unsafe extern "C" {
    fn relive_sigaction_restorer();
}

/// Returns the disposition of a signal, or `None` for an invalid number.
pub fn get(signal: u32) -> Option<Action> {
    let mut action = Action::default();
    // SAFETY: without a new action, the kernel only writes the four words of the old one.
    let result = unsafe { syscall6(RT_SIGACTION, signal as usize, 0, action.as_mut_ptr().addr(), 8, 0, 0) };
    (result == 0).then_some(action)
}

/// Installs a handler that runs with all signals blocked.
pub fn install(signal: u32, handler: Handler, flags: usize) {
    let restorer = relive_sigaction_restorer as *const () as usize;
    let action: Action = [handler as usize, flags | SA_SIGINFO | SA_RESTORER, restorer, usize::MAX];
    // SAFETY: the kernel reads the four words of the action, whose handler has the type that SA_SIGINFO requires.
    unsafe { syscall6(RT_SIGACTION, signal as usize, action.as_ptr().addr(), 0, 8, 0, 0) };
}
