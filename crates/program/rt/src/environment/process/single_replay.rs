//! Replay of a single process of a process tree (`--process`).
//!
//! A process inherits its memory from its ancestors, so each ancestor is replayed, without output, up to the fork or
//! spawn that leads to the selected process. From then on the ancestor only forwards its child's exit status, so the
//! launcher sees how the selected process ended. All other processes are absent: they are never created. What they
//! contributed (data, exit statuses, signals) is in the selected process's own stream.

use crate::environment::process;
use crate::gate::divergence::{self, DivergenceInfo};
use crate::gate::replay::{self, syscalls as replayed};
use crate::state::control::{self};
use crate::state::parent_link::ParentLink;
use crate::state::replay_options::{has_one_process, is_absent};
use crate::state::{log, thread};
use core::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use relive_order::Kind;
use relive_sys::linux::constants::{CLD_EXITED, P_PID, PR_SET_PTRACER, SIGCHLD, SIGSYS, WEXITED, neg_errno};
use relive_sys::linux::syscall::number::{EXECVE, PRCTL, RT_SIGACTION, WAITID};
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::control::{cause, debugger, flag, turn as state};
use relive_trace::layout::end;
use relive_trace::plan::role;

/// The thread of this ancestor that has created the next process on the path and now only waits for its exit, or 0.
static FORWARDING_THREAD: AtomicU32 = AtomicU32::new(0);
/// The process has, or had, writable memory that it would share with fork children.
static SHARES_MEMORY: AtomicBool = AtomicBool::new(false);

/// The role that the plan gives the calling process.
fn own_role() -> u32 {
    control::plan().process(control::process()).role
}

/// Whether the process that the calling thread is about to fork is absent from this replay.
pub(crate) fn forks_absent() -> bool {
    has_one_process()
        && thread::current_if_known()
            .and_then(|thread| thread.forking.get())
            .is_some_and(|child_id| is_absent(child_id.index))
}

/// If the child of a `posix_spawn` is absent from this replay, skips the records of its start and returns its recorded
/// pid, or the error with which the call failed.
pub fn spawned_absent(link: ParentLink) -> Option<Result<u32, i32>> {
    if !has_one_process()
        || control::plan().child(link.parent, link.child_number).is_some_and(|index| !is_absent(index))
    {
        return None;
    }
    while replayed::is_next(EXECVE) {
        replayed::take(EXECVE);
    }
    if let Some(error) = replay::failure_of_last(Kind::Spawn) {
        return Some(Err(error));
    }
    let seen = process::translate_child_pid(-1);
    crate::scheduler::at_fork(seen, true);
    Some(Ok(seen as u32))
}

/// Whether the image that the calling thread has just announced is absent from this replay.
pub(crate) fn is_last_child_absent() -> bool {
    has_one_process() && last_child().is_none_or(is_absent)
}

/// Whether the calling thread's vfork child, with the recorded id `pid`, has executed a program that this replay needs.
pub(crate) fn has_spawned_wanted_process(pid: isize) -> bool {
    let is_that_child = |thread| control::plan().process(control::plan().thread(thread).process).pid as isize == pid;
    has_one_process() && last_child().is_some_and(|thread| !is_absent(thread) && is_that_child(thread))
}

fn last_child() -> Option<u32> {
    let thread = thread::current();
    control::plan().child(thread.index.get(), thread.children.get().checked_sub(1)?)
}

/// Notes that the process mapped memory that fork children share.
pub(crate) fn note_shared_memory() {
    SHARES_MEMORY.store(true, Ordering::Relaxed);
}

/// Called before a fork. Ends a single-process replay if the child would share memory: the other processes' writes
/// would be missing.
pub(crate) fn check_sharing() {
    if has_one_process() && SHARES_MEMORY.load(Ordering::Relaxed) {
        refuse();
    }
}

/// Called for `shmat`. Ends a single-process replay, because any other process may write to a System V segment.
pub(crate) fn check_attachment() {
    if has_one_process() {
        refuse();
    }
}

fn refuse() -> ! {
    let thread = thread::current();
    divergence::diverge(DivergenceInfo {
        cause: cause::SHARED,
        thread: thread.index.get(),
        did: Some(Kind::Fork),
        event: thread.replay.events(),
        expected: 0,
        found: 0,
        pc: 0,
        object: 0,
    })
}

/// The launcher's descriptor that echoes writes to `descriptor`, given that `shown` did in the recording. A
/// single-process replay echoes all of the process's standard output and error, even if they were redirected, and
/// nothing of its ancestors.
pub(crate) fn echo_target(descriptor: usize, shown: Option<u32>) -> Option<u32> {
    if !has_one_process() {
        return shown;
    }
    let standard = u32::try_from(descriptor).ok().filter(|number| matches!(number, 1 | 2));
    shown.or(standard).filter(|_| own_role() != role::ANCESTOR)
}

/// Called at the start of each thread. If the selected process is to be debugged, its first thread waits here for the
/// debugger to attach.
pub fn begin() {
    const PR_SET_PTRACER_ANY: usize = usize::MAX;
    if !has_one_process() || !control::has_flag(flag::DEBUGGER) || own_role() != role::TARGET {
        return;
    }
    // SAFETY: no pointers.
    unsafe { syscall6(PRCTL, PR_SET_PTRACER, PR_SET_PTRACER_ANY, 0, 0, 0, 0) };
    let word = &control::control_block().debugger;
    let _ = word.compare_exchange(debugger::NONE, debugger::WANTED, Ordering::AcqRel, Ordering::Relaxed);
    while word.load(Ordering::Acquire) == debugger::WANTED {
        // The wait for gdb has no limit. The thread wakes only to check that the launcher is alive.
        syscall::futex_wait(word, debugger::WANTED, Some(200));
        log::exit_if_orphaned();
    }
}

/// Called after a real child was created. In an ancestor of the selected process this never returns: only the child's
/// exit status remains to be forwarded.
pub(crate) fn child_created(live_pid: isize) {
    if live_pid > 0 && has_one_process() && own_role() == role::ANCESTOR {
        forward_exit_of(live_pid as u32);
    }
}

/// Whether this process is an ancestor that only waits for its child's exit.
pub(crate) fn is_forwarding_exit() -> bool {
    FORWARDING_THREAD.load(Ordering::Relaxed) != 0
}

/// Parks a thread of such an ancestor forever, except the waiting one. That one gets `SIGSYS` from the launcher at the end
/// of a race analysis, and must still exit with its child.
#[cold]
pub(crate) fn park_unless_forwarding() {
    if syscall::gettid() == FORWARDING_THREAD.load(Ordering::Relaxed) {
        return;
    }
    if let Some(thread) = thread::current_if_known() {
        thread.replay.slot().state.store(state::ENDED, Ordering::Release);
    }
    log::hold()
}

#[cold]
fn forward_exit_of(child: u32) -> ! {
    // This comes first: while `SIGCHLD` is ignored, the kernel discards the child's exit status.
    set_default(SIGCHLD);
    FORWARDING_THREAD.store(syscall::gettid(), Ordering::Release);
    let own = thread::current();
    thread::each(|other| {
        if other.tid() != 0 && other.tid() != own.tid.get() {
            syscall::tgkill(control::pid(), other.tid(), SIGSYS);
        }
        true
    });
    own.replay.slot().state.store(state::ENDED, Ordering::Release);
    // The other threads are parked, so none would switch back to this one.
    crate::scheduler::drop_switches(own);
    // Let the signals that are sent to end the replay terminate this process.
    (1..=64).filter(|&number| number != SIGSYS).for_each(set_default);
    syscall::set_signal_mask(0);
    match wait_for_exit(child) {
        Some(End::Exited(code)) => syscall::exit_group(code),
        Some(End::Killed(signal)) => end_by(signal),
        // The child exited before `SIGCHLD` was reset. The launcher checks that it replayed all its records.
        None => syscall::exit_group(recorded_code()),
    }
}

/// How a child ended.
enum End {
    Exited(u32),
    Killed(u32),
}

/// Waits for `child` to end. Returns `None` if its status is lost.
fn wait_for_exit(child: u32) -> Option<End> {
    /// The indexes of `si_code` and `si_status`, in 32-bit words.
    const CODE: usize = 2;
    const STATUS: usize = 6;
    let mut info = [0u32; 32];
    loop {
        // SAFETY: the buffer holds the 128 bytes of a `siginfo_t`.
        let result = unsafe { syscall6(WAITID, P_PID, child as usize, info.as_mut_ptr().addr(), WEXITED, 0, 0) };
        match (result, info[CODE]) {
            (0, CLD_EXITED) => return Some(End::Exited(info[STATUS])),
            (0, _) => return Some(End::Killed(info[STATUS])),
            (neg_errno::EINTR, _) => {}
            _ => return None,
        }
    }
}

/// The recorded exit code of the selected process.
fn recorded_code() -> u32 {
    let plan = control::plan();
    let mut wanted = plan.processes().iter().rev().filter(|process| matches!(process.role, role::TARGET | role::WHOLE));
    wanted.find(|process| process.end == end::EXITED).map_or(0, |process| process.exit_code)
}

fn end_by(signal: u32) -> ! {
    const PR_SET_DUMPABLE: usize = 4;
    // The process that really died of this signal has already dumped core.
    // SAFETY: no pointers.
    unsafe { syscall6(PRCTL, PR_SET_DUMPABLE, 0, 0, 0, 0, 0) };
    syscall::tgkill(control::pid(), syscall::gettid(), signal);
    syscall::exit_group(128 + signal)
}

fn set_default(signal: u32) {
    let default = [0usize; 4];
    // SAFETY: the kernel reads an action of four words.
    unsafe { syscall6(RT_SIGACTION, signal as usize, default.as_ptr().addr(), 0, 8, 0, 0) };
}
