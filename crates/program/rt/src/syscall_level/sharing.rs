//! The death of a child that shares its parent's memory (`CLONE_VM` without `CLONE_THREAD` and `CLONE_VFORK`).
//!
//! A recording has a real process, so that its parent sees what it would natively. A replay has a thread in its place.
//! When `SIGKILL` has ended the child, another task does what the kernel would do to the program's memory, after one of its
//! own system calls. A record of `exit` marks that moment.

use super::task::Task;
use super::{exiting, follows_kernel_rules, is_replay};
use crate::gate::replay::syscalls as replayed;
use crate::scheduler::direct;
use crate::state::{control, log, thread, vfork_child};
use crate::stream::writer;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use relive_sys::linux::constants::{SIGKILL, futex};
use relive_sys::linux::syscall::number::{EXIT, KILL, RT_SIGQUEUEINFO, RT_TGSIGQUEUEINFO, TGKILL, TKILL};
use relive_sys::linux::syscall::syscall6;

/// The process has had such a child. Otherwise no blocking call need look at all threads.
pub(super) static HAS_HAD_ONE: AtomicBool = AtomicBool::new(false);

fn sharers() -> impl Iterator<Item = &'static Task> {
    Task::live().filter(|task| task.state.is_process.get())
}

/// Whether the calling process has such a child.
pub(super) fn exist() -> bool {
    HAS_HAD_ONE.load(Relaxed) && follows_kernel_rules() && !vfork_child::is_child() && sharers().next().is_some()
}

/// The child to which this system call sends `SIGKILL`.
pub(super) fn victim(number: usize, &[first, second, third, ..]: &[usize; 6]) -> Option<&'static Task> {
    let signal = match number {
        KILL | TKILL | RT_SIGQUEUEINFO => second,
        TGKILL | RT_TGSIGQUEUEINFO if first as u32 == second as u32 => third,
        _ => return None,
    };
    if signal as u32 != SIGKILL || !exist() {
        return None;
    }
    sharers().find(|task| task.state.tid.get() == first as u32)
}

/// Waits until a child that has been sent `SIGKILL` is dead, so that the kernel writes to no memory during a later run.
pub(super) fn await_death(task: &Task) {
    let Some(sharer) = task.sharer.get() else { return };
    while !sharer.has_died() {
        let word = sharer.is_alive.as_ptr().addr();
        // SAFETY: the kernel reads the word, which is never freed.
        unsafe { syscall6(relive_sys::linux::syscall::number::FUTEX, word, futex::WAIT, 1, 0, 0, 0) };
    }
}

/// Releases the futexes of the children that were killed. Called after a system call that has a record.
pub(super) fn release_killed() {
    if is_replay() {
        while replayed::is_next(EXIT) {
            let tid = replayed::take(EXIT).result as u32;
            let Some(task) = sharers().find(|task| task.state.tid.get() == tid) else { replayed::diverge(EXIT) };
            exiting::release(task);
        }
        return;
    }
    for task in sharers().filter(|task| task.sharer.get().is_some_and(direct::Sharer::has_died)) {
        direct::check_sharers(thread::current());
        // SAFETY: the record has no data.
        unsafe { writer::append_syscall(thread::current(), EXIT, task.state.tid.get() as isize, &|_| {}) };
        exiting::release(task);
    }
}

/// Kills the children of a process whose image ends. Their recording would have no process to belong to.
pub(super) fn end_all() {
    for task in sharers().filter(|task| task.sharer.get().is_some_and(|sharer| !sharer.has_died())) {
        let tid = task.state.tid.get();
        log::line(format_args!(
            "process {}: its child {tid} shares its memory (CLONE_VM), so it can't outlive it in a recording and is killed",
            control::pid()
        ));
        // SAFETY: the call has no pointers. The id is still the child's, because it has not died.
        if unsafe { syscall6(KILL, tid as usize, SIGKILL as usize, 0, 0, 0, 0) } == 0 {
            await_death(task);
        }
    }
}
