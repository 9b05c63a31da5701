//! Halts in code whose ticks are not counted: where the program calls an interceptor or the unwinder, at system calls, and
//! after a fork.
//!
//! The next counted instruction has a new tick, so these moments can follow all others of the present one. The scheduler does
//! not see these stops.

use super::super::code;
use super::{
    RUNNER_INDEX, SEEN, clock, conditions, diversion, divert, halt, is_on, is_runner, libc_ids, link, names, natively,
    plan, runner, runner_state,
};
use crate::state::control;
use crate::state::thread::Thread;
use crate::tools::dbi;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use relive_dbi::{Context, Pace, Progress};
use relive_trace::control::debugger::{Moment, Reason, Stop};
use relive_trace::control::flag;

/// The function at whose call the request ends, or 0.
static GOAL: AtomicU64 = AtomicU64::new(0);
/// The clock at the last [`next_moment`], and the number of those moments at that value.
static IN_KERNEL: [AtomicU64; 2] = [AtomicU64::new(0), AtomicU64::new(0)];

pub(super) fn is_goal(address: u64) -> bool {
    GOAL.load(Relaxed) == address
}

pub(super) fn set_goal(limit: Moment) {
    let entry = limit.called().unwrap_or(0);
    if GOAL.swap(entry, Relaxed) != entry && entry != 0 {
        dbi::flush(&(entry..entry + 1));
    }
}

/// Halts at the moment `at`, or notes it, if the request says so. Returns new registers if the server diverts the thread.
pub(super) fn arrive(at: Moment, reason: Reason, is_wanted: impl Fn() -> bool) -> Option<Context> {
    let link = link();
    let stop = Stop { at, thread: RUNNER_INDEX.load(Relaxed), reason, access: None };
    let is_scan = || link.is_scan.load(Relaxed) != 0;
    let mut diverted = None;
    if at == link.limit.get() || !is_scan() && is_wanted() {
        libc_ids::await_rest();
        diverted = halt(stop);
    }
    // A scan includes the moment at which it begins.
    if is_scan() && is_wanted() {
        link.last_hit.set(stop);
    }
    diverted
}

/// Whether the process has reached its first instruction, and follows the recording.
fn has_moments() -> bool {
    SEEN.get() != Moment::START && !diversion::is_on()
}

/// Handles a breakpoint at the first instruction of a function that is not counted.
pub(in crate::scheduler) fn at_call(progress: &Progress, context: &mut Context) -> Pace {
    if !is_runner(progress) {
        return Pace::Run;
    }
    let is_entry = link().entries.contains(context.ip) || is_goal(context.ip);
    if has_moments() && is_entry && code::is_counted(conditions::caller(context)) {
        let at = Moment::of_call(clock(progress), context.ip);
        if let Some(diverted) = arrive(at, Reason::Breakpoint, || conditions::is_hit(context)) {
            return divert(progress, context, diverted);
        }
    }
    plan(progress)
}

/// Called before each system call of the program, and after it with its `result`.
#[inline]
pub(crate) fn at_syscall(thread: &Thread, number: usize, arguments: &[usize; 6], result: Option<isize>) {
    crate::scheduler::membarrier::at_syscall(thread, number, arguments, result);
    if result.is_none() {
        crate::scheduler::store_buffer::before_syscall(number);
        crate::scheduler::stalls::calls::begins(thread, number, arguments);
    }
    let saves_names = control::process_mode() == control::Mode::Replay && control::takes_snapshots();
    if !is_on() && !control::has_flag(flag::DEBUGGER) && !saves_names || thread.vfork.is_running() {
        return;
    }
    if let Some(result @ 0..) = result {
        names::after_syscall(thread, number, arguments, result.cast_unsigned());
    }
    if thread.index.get() == RUNNER_INDEX.load(Relaxed) {
        count_syscall(number, arguments, result);
    }
}

/// Called in the parent when a call that creates a process has the `result` that the program will see.
#[inline]
pub(crate) fn at_fork(result: isize, is_vfork: bool) {
    if is_on() && result > 0 {
        natively(|| {
            // SAFETY: this runs natively in a translated thread.
            let progress = unsafe { Progress::current() };
            if let Some(at) = is_runner(progress).then(|| next_moment(progress)).flatten() {
                let reason = if is_vfork { Reason::Vfork(result as u32) } else { Reason::Fork(result as u32) };
                link().has_forked.store(1, Relaxed);
                arrive(at, reason, || link().catches_forks.load(Relaxed) != 0);
                plan(progress);
            }
        });
    }
}

/// The moment of what the runner does now in the kernel, unless it has left the recording, or a `vfork` child does that.
pub(super) fn next_moment(runner: &Progress) -> Option<Moment> {
    if !has_moments() || runner_state().vfork.is_running() {
        return None;
    }
    let now = clock(runner);
    if IN_KERNEL[0].swap(now, Relaxed) != now {
        IN_KERNEL[1].store(0, Relaxed);
    }
    Some(Moment::in_kernel(now, IN_KERNEL[1].fetch_add(1, Relaxed)))
}

#[cold]
fn count_syscall(number: usize, arguments: &[usize; 6], result: Option<isize>) {
    let Some(runner) = runner() else { return };
    let Some(at) = next_moment(runner) else { return };
    let is_caught =
        || link().caught_syscalls.get(number / 64).is_some_and(|bits| bits.load(Relaxed) >> (number % 64) & 1 != 0);
    if !is_caught() && at != link().limit.get() {
        return;
    }
    let words =
        [number].into_iter().chain(*arguments).chain([result.is_some().into(), result.unwrap_or(0).cast_unsigned()]);
    for (word, value) in link().syscall.iter().zip(words) {
        word.store(value as u64, Relaxed);
    }
    natively(|| {
        arrive(at, Reason::Syscall, is_caught);
        plan(runner);
    });
}

/// Called at the start and at the end of each MPI call, with the number of that step.
pub fn at_mpi_step(number: u64) {
    let Some(runner) = runner() else { return };
    let Some(at) = next_moment(runner) else { return };
    link().mpi_steps.store(number, Relaxed);
    if number == link().mpi_goal.load(Relaxed) {
        link().limit.set(at);
    }
    if at == link().limit.get() {
        natively(|| {
            arrive(at, Reason::MpiStep, || false);
            plan(runner);
        });
    }
}

/// Called when the runtime restores `range` from the trace. The kernel may do that, and with the bytes that are there.
pub fn at_restored_write(range: core::ops::Range<u64>) {
    if let Some(runner) = runner() {
        crate::tools::dbi::watch_tool::note_write(&range, runner);
    }
}
