//! Applies the program's seccomp filters at the syscall level. [`crate::environment::seccomp`] installs them.

use super::task::Task;
use super::{calls, delivery, exiting, follows_kernel_rules};
use crate::state::filters;
use alloc::boxed::Box;
use alloc::vec::Vec;
use relive_dbi::Context;
use relive_sys::linux::seccomp::{self, Call, Denial, Filter};
use relive_sys::linux::syscall::number::EXIT;

/// The instructions of the task's filters, the newest first.
pub(super) fn filters(task: &Task) -> Vec<&'static [u8]> {
    let chain = task.thread().filter.in_force().into_iter().flat_map(Filter::chain);
    chain.map(|filter| filter.code().as_flattened()).collect()
}

/// Gives a restored task one of them again. Returns whether it is valid.
pub(super) fn restore(task: &Task, code: &[u8]) -> bool {
    let (own, code) = (&task.thread().filter, &*code.as_chunks().0.to_vec().leak());
    own.set(Some(Box::leak(Box::new(Filter::new(code, own.get())))));
    code.is_empty() || seccomp::is_valid(code)
}

/// Whether the task's process has other threads.
fn has_siblings(task: &Task) -> bool {
    if follows_kernel_rules() { exiting::has_siblings(task) } else { Task::live().nth(1).is_some() }
}

/// Whether the call is to be made. If not, this function has taken the filter's action.
pub(super) fn allows(task: &Task, context: &mut Context, number: usize, arguments: &[usize; 6]) -> bool {
    let call = Call::new(number, arguments, (context.ip + calls::SYSCALL_BYTES) as usize);
    let Some(denial) = filters::current().and_then(|filter| filter.denial(&call)) else { return true };
    match denial {
        Denial::Returns(result) => calls::complete(context, result),
        Denial::Traps(info) => {
            calls::complete(context, number as isize);
            delivery::force(task, context, &info);
        }
        Denial::KillsThread(_) if has_siblings(task) => exiting::exit(task, context, EXIT),
        Denial::KillsThread(info) | Denial::KillsProcess(info) => exiting::die(task, context, &info),
    }
    false
}
