//! System calls that never reach the kernel: those that relive refuses.
//!
//! Their results follow from their arguments, so they have no records. The recorded program behaves differently from a
//! native run here, so the user is warned.

use super::probes;
use crate::environment::seccomp;
use crate::state::control::{self, Mode};
use crate::state::log;
use crate::state::program_memory::Program;
use crate::state::thread::Thread;
use crate::stream::writer;
use core::sync::atomic::{AtomicUsize, Ordering};
use relive_sys::linux::constants::neg_errno::{EFAULT, EINVAL};
use relive_sys::linux::constants::{CLONE_VM, PR_SET_TSC};
use relive_sys::linux::syscall::number::{CLONE3, COPY_FILE_RANGE, PRCTL, SECCOMP};
use relive_syscall_table::{Denied, Errno, Memory};
use relive_trace::interference::Kind;

/// Whether this recorded process has not reported the call with this name yet.
fn is_first_refusal(name: &'static str) -> bool {
    /// The addresses of the names; the table has fewer refusals than this.
    static REPORTED: [AtomicUsize; 96] = [const { AtomicUsize::new(0) }; 96];
    let key = name.as_ptr().addr();
    let claim = |slot: &AtomicUsize| match slot.compare_exchange(0, key, Ordering::Relaxed, Ordering::Relaxed) {
        Ok(_) => Some(true),
        Err(found) => (found == key).then_some(false),
    };
    control::mode() == Mode::Record && REPORTED.iter().find_map(claim).unwrap_or(true)
}

/// The result of a call that the table refuses. The user gets one line unless the refusal makes no difference.
#[cold]
pub(crate) fn refuse(number: usize, arguments: &[usize; 6], errno: u16) -> isize {
    // libc tries `clone3` with `CLONE_VM` in `pthread_create` and `posix_spawn`, and falls back to `clone`.
    let is_harmless = number == CLONE3 && Program.try_u64(arguments[0]).is_some_and(|flags| flags & CLONE_VM != 0);
    if !is_harmless
        && let Some(denied) = Denied::of(number, arguments, &Program)
        && control::mode() == Mode::Record
        && !probes::defer(number, denied, errno)
    {
        report(denied, errno);
    }
    -(errno as isize)
}

/// Gives the user the line for a refusal, once in each process.
pub(super) fn report(denied: Denied, errno: u16) {
    if is_first_refusal(denied.name()) {
        let (id, errno) = (control::pid(), Errno(errno));
        log::interferes(Kind::RefusedCall, format_args!("it has refused a call of {denied}"));
        log::line(format_args!(
            "process {id}: its call of {denied} can't be recorded and fails with {errno}; --order-only allows it"
        ));
    }
}

/// The result of a call that would move data to the session's output without passing the program's memory.
#[cold]
pub(crate) fn refuse_transfer(thread: &Thread, number: usize) -> isize {
    // The kernel fails `copy_file_range` for pipes, terminals and many file systems, so its callers have a fallback.
    if number != COPY_FILE_RANGE && writer::is_recorded(thread) {
        report_once(number, "to standard output or error", "EINVAL");
    }
    EINVAL
}

/// The result of a call that would make `rdtsc` fault, or `None` for another call. The runtime has replaced the program's
/// instructions, so the fault would come from the runtime. Unlike the other refusals, this one has a record.
#[inline]
pub(crate) fn refuse_tsc_trap(number: usize, arguments: &[usize; 6]) -> Option<isize> {
    const PR_TSC_SIGSEGV: u32 = 2;
    let is_trap =
        number == PRCTL && arguments[0] as u32 as usize == PR_SET_TSC && arguments[1] as u32 == PR_TSC_SIGSEGV;
    if !is_trap {
        return None;
    }
    report_once(number, "with PR_TSC_SIGSEGV", "EINVAL");
    Some(EINVAL)
}

/// Reports that `dup2` or `dup3` was kept from replacing a descriptor of the trace.
#[cold]
pub(crate) fn report_reserved_descriptor(number: usize) {
    report_once(number, "onto a descriptor that holds the trace", "EBADF");
}

/// Reports that `seccomp` was refused a descriptor for notifications. Only the kernel can serve that.
#[cold]
pub(crate) fn report_listener() {
    report_once(SECCOMP, "with SECCOMP_FILTER_FLAG_NEW_LISTENER", "EINVAL");
}

fn report_once(number: usize, case: &str, errno: &str) {
    if let Some(name) = relive_syscall_table::find(number).map(|call| call.name).filter(|name| is_first_refusal(name)) {
        let id = control::pid();
        log::interferes(Kind::RefusedCall, format_args!("it has refused a call of {name} {case}"));
        log::line(format_args!(
            "process {id}: its call of {name} {case} can't be recorded and fails with {errno}; --order-only allows it"
        ));
    }
}

/// The result of `seccomp` or `PR_SET_SECCOMP`, as from a kernel whose filters allow everything and have no listener.
/// Only traces with [`relive_trace::Quirks::loses_seccomp_filters`] need it.
#[cold]
pub(crate) fn pretend_filter(number: usize, arguments: &[usize; 6]) -> isize {
    const STRICT: u32 = 0;
    const FILTER: u32 = 1;
    const HAS_ACTION: u32 = 2;
    /// `TSYNC`, `LOG`, `SPEC_ALLOW`, `TSYNC_ESRCH`.
    const FLAGS: u32 = 0b1_0111;
    let (operation, flags) = match (number, arguments[1] as u32) {
        (PRCTL, mode @ (1 | 2)) => (mode - 1, 0),
        (PRCTL, _) => return EINVAL,
        (_, flags) => (arguments[0] as u32, flags),
    };
    match (operation, flags) {
        (FILTER, _) if flags & !FLAGS != 0 => EINVAL,
        // libseccomp probes for supported flags with a null filter.
        (FILTER, _) if arguments[2] == 0 => EFAULT,
        (HAS_ACTION, 0) => seccomp::has_action(arguments[2]),
        (STRICT, 0) | (FILTER, _) => 0,
        _ => EINVAL,
    }
}

/// Called when the program has set a resource limit. What the runtime takes counts against that.
pub(super) fn note_tight_limit() {
    if let Some(limit) = relive_sys::linux::tight_limit::TightLimit::current() {
        log::interferes(Kind::RefusedCall, format_args!("the program has lowered a limit, and {limit}"));
    }
}
