//! Gives the program's `membarrier` its effect on the threads that the scheduler has suspended: a fence in each.

use super::direct;
use crate::state::control;
use crate::state::thread::Thread;
use crate::upcalls::Action;
use relive_sys::linux::syscall::{self, number::MEMBARRIER};

/// The commands that are barriers. The others register a process, ask a question or restart `rseq` sections.
const GLOBAL: u32 = 1;
const GLOBAL_EXPEDITED: u32 = 1 << 1;
const PRIVATE_EXPEDITED: u32 = 1 << 3;
const PRIVATE_EXPEDITED_SYNC_CORE: u32 = 1 << 5;

/// Called before each system call of the program, and after it with its `result`.
#[inline]
pub(super) fn at_syscall(thread: &Thread, number: usize, arguments: &[usize; 6], result: Option<isize>) {
    if number != MEMBARRIER || !thread.serial.is_on() {
        return;
    }
    match (arguments[0] as u32, result) {
        // Only its own process can drain a thread's store buffer. A yield puts the caller behind each thread that was
        // preempted with one, and that drains when its thread runs again.
        (GLOBAL | GLOBAL_EXPEDITED, None) if !control::quirks().runs_past_global_barriers => end_run(),
        (GLOBAL | GLOBAL_EXPEDITED | PRIVATE_EXPEDITED | PRIVATE_EXPEDITED_SYNC_CORE, Some(0)) => {
            Action::FencesAllThreads.report();
        }
        _ => {}
    }
}

fn end_run() {
    if !direct::let_others_run(0) {
        syscall::sched_yield();
    }
}
