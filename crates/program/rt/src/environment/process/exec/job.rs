//! Hands the MPI launcher that a recorded script starts to another `relive record`, which records the job.
//!
//! As plain processes the ranks would be recorded with the insides of the MPI library, and would rarely replay.

use super::scratch::each_pointer;
use super::{execute_unrecorded, stripped};
use crate::state::control;
use core::ffi::CStr;
use relive_sys::linux::constants::neg_errno::ENOMEM;
use relive_sys::linux::syscall::number::EXECVE;

/// The words of [`relive_trace::control::Control::job_command`].
fn words() -> impl Iterator<Item = &'static [u8]> {
    control::control_block().job_command.split(|&byte| byte == 0).take_while(|word| !word.is_empty())
}

/// How many more arguments the call may need.
pub(super) fn room() -> usize {
    words().count()
}

/// Whether the program at `path` is such a launcher. Its name may have an extension, as in `mpiexec.hydra`.
pub(super) fn is_launcher(path: &CStr) -> bool {
    let name = path.to_bytes().rsplit(|&byte| byte == b'/').next().unwrap_or_default();
    let stem = name.split(|&byte| byte == b'.').next();
    words().next().is_some_and(|names| names.split(|&byte| byte == b' ').any(|known| Some(known) == stem))
}

/// Executes relive with the launcher at `path` and its arguments. `list` is where their addresses are put together.
///
/// # Safety
/// `arguments` and `environment` must be valid as `argv` and `envp`, and `list` must have [`room`] beyond the arguments.
pub(super) unsafe fn execute(path: &CStr, arguments: usize, environment: usize, list: &mut [usize]) -> isize {
    let Some(environment) = stripped::without_session(environment) else { return ENOMEM };
    let mut count = 0;
    let mut push = |address: usize| {
        let fits = count + 1 < list.len();
        if fits {
            list[count] = address;
            count += 1;
        }
        fits
    };
    for word in words().skip(1) {
        push(word.as_ptr().addr());
    }
    push(path.as_ptr().addr());
    each_pointer(arguments, |index, address| index == 0 || push(address));
    list[count] = 0;
    // SAFETY: each word is followed by a zero, and so is the list.
    unsafe { execute_unrecorded(EXECVE, &[list[0], list.as_ptr().addr(), environment, 0, 0, 0]) }
}
