//! The program's seccomp filters. The runtime evaluates them, because the kernel would apply them to its calls too.

mod bpf;

use super::memory::{Outcome, load};
use super::task::Task;
use super::{calls, delivery, exiting, follows_kernel_rules, recorded, vdso};
use crate::environment::dispatch::denied;
use crate::state::{checked_memory, control, log};
use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use relive_dbi::Context;
use relive_sys::linux::constants::neg_errno::{EACCES, EFAULT, EINVAL, ENOSYS};
use relive_sys::linux::constants::{SIGKILL, SIGSYS};
use relive_sys::linux::signal::Info;
use relive_sys::linux::syscall::number::{EXIT, READ, RT_SIGRETURN, WRITE};
use relive_sys::linux::syscall::syscall6;
use relive_trace::interference::Kind;

pub(super) const CALL: usize = 317;
pub(super) const PR_GET: usize = 21;
pub(super) const PR_SET: usize = 22;
const AUDIT_ARCH_X86_64: u32 = 0xC000_003E;
/// The actions, in the upper half of a filter's result. The smallest as a signed number wins.
const KILL_THREAD: u32 = 0;
const TRAP: u32 = 3;
const ERRNO: u32 = 5;
const NOTIFY: u32 = 0x7FC0;
const TRACE: u32 = 0x7FF0;
const LOG: u32 = 0x7FFC;
const ALLOW: u32 = 0x7FFF;

/// A filter, and those that were installed before it. The strict mode has no instructions.
pub(super) struct Filter {
    code: Vec<bpf::Instruction>,
    earlier: Option<&'static Filter>,
}

fn read_filter(address: usize) -> Outcome<Vec<bpf::Instruction>> {
    let [length, start]: [usize; 2] = load(address)?;
    // The kernel checks the caller's right before it reads the instructions.
    let unreadable = [1usize, 0];
    // SAFETY: this call fails in any case.
    if recorded(CALL, || unsafe { syscall6(CALL, 1, 0, unreadable.as_ptr().addr(), 0, 0, 0) }) == EACCES {
        return Err(EACCES);
    }
    let mut code = vec![[0; 8]; usize::from(length as u16)];
    checked_memory::read(start, code.as_flattened_mut()).then_some(()).ok_or(EFAULT)?;
    if bpf::is_valid(&code) { Ok(code) } else { Err(EINVAL) }
}

/// Emulates `seccomp`, as on a kernel without notifications to user space.
pub(super) fn install(task: &Task, operation: u32, flags: u32, address: usize) -> Outcome {
    const STRICT: u32 = 0;
    const FILTER: u32 = 1;
    const HAS_ACTION: u32 = 2;
    const ALL_THREADS: u32 = 1;
    /// With `LOG`, `SPEC_ALLOW` and `TSYNC_ESRCH`.
    const KNOWN_FLAGS: u32 = 0b1_0111;
    let code = match (operation, flags) {
        (STRICT, 0) => Vec::new(),
        (FILTER, _) if flags & !KNOWN_FLAGS == 0 => read_filter(address)?,
        (HAS_ACTION, 0) if follows_kernel_rules() => return Ok(denied::has_seccomp_action(address)),
        (HAS_ACTION, 0) => return Ok(0),
        _ => return Err(EINVAL),
    };
    let filter: &Filter = Box::leak(Box::new(Filter { code, earlier: task.state.filter.get() }));
    task.state.filter.set(Some(filter));
    if flags & ALL_THREADS != 0 && !crate::state::vfork_child::is_child() {
        Task::live().for_each(|other| other.state.filter.set(Some(filter)));
    }
    Ok(0)
}

/// The instructions of the task's filters, the newest first.
pub(super) fn filters(task: &Task) -> Vec<&'static [u8]> {
    core::iter::successors(task.state.filter.get(), |filter| filter.earlier)
        .map(|filter| filter.code.as_flattened())
        .collect()
}

/// Gives a restored task one of them again. Returns whether it is valid.
pub(super) fn restore(task: &Task, code: &[u8]) -> bool {
    let filter = Box::leak(Box::new(Filter { code: code.as_chunks().0.to_vec(), earlier: task.state.filter.get() }));
    task.state.filter.set(Some(filter));
    code.is_empty() || bpf::is_valid(&filter.code)
}

pub(super) fn warn_at_exec(task: &Task) {
    if task.state.filter.get().is_some() {
        log::interferes(Kind::RefusedCall, format_args!("it has dropped a seccomp filter at an execve"));
        log::line(format_args!(
            "process {}: its seccomp filter is not in force in the program that it executes",
            control::pid()
        ));
    }
}

/// Whether the task's process has other threads.
fn has_siblings(task: &Task) -> bool {
    if follows_kernel_rules() { exiting::has_siblings(task) } else { Task::live().nth(1).is_some() }
}

/// Whether the call is to be made. If not, this function has taken the filter's action.
pub(super) fn allows(task: &Task, context: &mut Context, number: usize, arguments: &[usize; 6]) -> bool {
    let Some(last) = task.state.filter.get() else { return true };
    if vdso::answers(context.ip, number, arguments) {
        return true;
    }
    let mut after = *context;
    calls::complete(&mut after, number as isize);
    let mut data = [u64::from(AUDIT_ARCH_X86_64) << 32 | number as u64, after.ip, 0, 0, 0, 0, 0, 0];
    data[2..].copy_from_slice(&arguments.map(|argument| argument as u64));
    let is_strict = last.code.is_empty();
    if is_strict && matches!(number, READ | WRITE | EXIT | RT_SIGRETURN) {
        return true;
    }
    let verdicts =
        core::iter::successors(Some(last), |filter| filter.earlier).map(|filter| bpf::run(&filter.code, &data));
    let verdict = verdicts.min_by_key(|verdict| verdict.cast_signed() >> 16).unwrap_or(0);
    let mut info = Info::new(if is_strict { SIGKILL } else { SIGSYS } as i32, 1);
    info.error = i32::from(verdict as u16);
    info.value = data[0];
    info.set_address(after.ip as usize);
    match verdict >> 16 {
        ALLOW | LOG => return true,
        ERRNO => calls::complete(context, -(info.error.min(4095) as isize)),
        NOTIFY | TRACE => calls::complete(context, ENOSYS),
        TRAP => {
            *context = after;
            delivery::force(task, context, &info);
        }
        KILL_THREAD if has_siblings(task) => exiting::exit(task, context, EXIT),
        _ => exiting::die(task, context, &info),
    }
    false
}
