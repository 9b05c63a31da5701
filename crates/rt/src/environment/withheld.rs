//! Calls that the kernel never sees: refused ones, and seccomp filters.
//!
//! Their answers follow from their arguments, so nothing of them is recorded. Apart from the
//! other ways of a call because here the recorded program differs from a plain run, which its
//! user must hear of where the program has nothing to fall back to.

use crate::report;
use crate::runtime::{self, Mode};
use core::sync::atomic::{AtomicBool, Ordering};
use relive_sys::syscall::number::PRCTL;
use relive_trace::layout::FILTERS_SINCE;

const EPERM: u16 = 1;
const EFAULT: isize = -14;
const EINVAL: isize = -22;

/// Whether a recording has to say now what it says once a process.
fn is_news(said: &AtomicBool) -> bool {
    runtime::mode() == Mode::Record && !said.swap(true, Ordering::Relaxed)
}

/// The result of a call that is refused. What is missing (`ENOSYS`) programs do without; what is forbidden makes them fail.
#[cold]
pub(super) fn refuse(number: usize, errno: u16) -> isize {
    static SAID: AtomicBool = AtomicBool::new(false);
    if errno == EPERM && is_news(&SAID) {
        let (id, name) = (runtime::pid(), relive_calls::find(number).map_or("", |call| call.name));
        report::line(format_args!(
            "process {id}: its call of {name} can't be recorded and fails with EPERM; with --order-only it is made"
        ));
    }
    -(errno as isize)
}

/// The result of `seccomp` or `PR_SET_SECCOMP`, as of a kernel whose filters let everything pass and have no listener.
#[cold]
pub(super) fn pretend_filter(number: usize, arguments: &[usize; 6]) -> isize {
    const STRICT: u32 = 0;
    const FILTER: u32 = 1;
    const HAS_ACTION: u32 = 2;
    /// `TSYNC`, `LOG`, `SPEC_ALLOW`, `TSYNC_ESRCH`.
    const FLAGS: u32 = 0b1_0111;
    static SAID: AtomicBool = AtomicBool::new(false);
    let (operation, flags) = match (number, arguments[1] as u32) {
        _ if !runtime::is_since(FILTERS_SINCE) => return EINVAL,
        (PRCTL, mode @ (1 | 2)) => (mode - 1, 0),
        (PRCTL, _) => return EINVAL,
        (_, flags) => (arguments[0] as u32, flags),
    };
    match (operation, flags) {
        (FILTER, _) if flags & !FLAGS != 0 => EINVAL,
        // So libseccomp asks which flags there are.
        (FILTER, _) if arguments[2] == 0 => EFAULT,
        (HAS_ACTION, 0) => 0,
        (STRICT, 0) | (FILTER, _) => {
            if is_news(&SAID) {
                let id = runtime::pid();
                report::line(format_args!(
                    "process {id}: its seccomp filter is not in force while it is recorded; with --order-only it is"
                ));
            }
            0
        }
        _ => EINVAL,
    }
}
