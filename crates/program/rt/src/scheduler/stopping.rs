//! Stops another process of a recording at a moment at which it holds up no other one.
//!
//! A process that is stopped during a run keeps its domain, and one that is stopped while it has the queue's lock keeps every
//! domain from switching. The sender could then never run again to continue it. So the sender keeps its own run and the lock
//! until its target has stopped.

use super::queue::Queue;
use crate::state::control;
use crate::state::thread::Thread;
use core::sync::atomic::Ordering::Relaxed;
use relive_sys::linux::clock::Deadline;
use relive_sys::linux::constants::SIGSTOP;
use relive_sys::linux::syscall::number::KILL;
use relive_sys::linux::{procfs, syscall};
use relive_trace::control::timeout::Timeout;

/// How long the target may take. A thread in `vfork` or in a slow device stops only later, and the sender then goes on.
/// The target may then stop during a run, so the expiry is counted.
const STOP_TIMEOUT_NS: u64 = 1_000_000_000;

/// Makes a `kill` that sends `SIGSTOP` to one other process, and returns its result. Returns `None` for any other `kill`.
pub(super) fn stop_other(thread: &Thread, &[target, signal, ..]: &[usize; 6]) -> Option<isize> {
    let pid = u32::try_from(target as i32).ok()?;
    // In a nested PID namespace the queue has other ids than the program. `kill` also takes the id of any thread of a process.
    if signal as u32 != SIGSTOP || pid == 0 || syscall::thread_exists(syscall::getpid(), pid) || procfs::is_nested() {
        return None;
    }
    let queue = Queue::lock(thread.tid.get());
    // SAFETY: the program's own call, which has no pointers.
    let result = unsafe { syscall::syscall6(KILL, target, signal, 0, 0, 0, 0) };
    if result < 0 {
        return Some(result);
    }
    let named = queue.all().find(|(_, member)| member.tid.load(Relaxed) == pid);
    let pid = named.map_or(pid, |(_, member)| member.pid.load(Relaxed));
    let deadline = Deadline::after(STOP_TIMEOUT_NS);
    for (_, member) in queue.all() {
        let tid = member.tid.load(Relaxed);
        while syscall::thread_exists(pid, tid) && !procfs::is_stopped(tid) && !procfs::is_zombie(tid) {
            if deadline.nanoseconds_left() == 0 {
                control::expired(Timeout::Stop);
                return Some(result);
            }
            syscall::sched_yield();
        }
    }
    Some(result)
}
