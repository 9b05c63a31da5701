//! What the watchdog asks the kernel.

use relive_processes::procfs::{self, SystemCall, ThreadState};
use relive_sys::linux::constants::futex::PRIVATE_FLAG;
use std::fs;

/// The kernel's view of threads. This is a trait so that tests need no real processes.
pub trait Kernel {
    /// Returns the thread's state, or `None` if it is gone.
    fn state(&self, pid: u32, tid: u32) -> Option<ThreadState>;
    /// Returns the system call in which the thread is blocked.
    fn call(&self, pid: u32, tid: u32) -> Option<SystemCall>;
    /// Whether the thread waits on a private futex without a timeout, while all threads of its process sleep.
    fn awaits_sleeping_threads(&self, _pid: u32, _tid: u32) -> bool {
        false
    }
    /// Whether the replay has to wait for the reader of its output.
    fn is_output_full(&self) -> bool {
        false
    }
}

/// The implementation of [`Kernel`] that reads `/proc`.
#[derive(Clone, Copy, Debug)]
pub struct Proc;

impl Kernel for Proc {
    fn state(&self, pid: u32, tid: u32) -> Option<ThreadState> {
        procfs::thread_state(pid, tid)
    }

    fn call(&self, pid: u32, tid: u32) -> Option<SystemCall> {
        procfs::system_call(pid, tid)
    }

    fn awaits_sleeping_threads(&self, pid: u32, tid: u32) -> bool {
        let call = fs::read_to_string(format!("/proc/{pid}/task/{tid}/syscall")).unwrap_or_default();
        let Ok(tasks) = fs::read_dir(format!("/proc/{pid}/task")) else { return false };
        // A thread that is starting or exiting has no running slot, but may hold a lock.
        let mut states = tasks.filter_map(|task| self.state(pid, task.ok()?.file_name().to_str()?.parse().ok()?));
        is_endless_private_wait(&call) && states.all(|state| matches!(state.letter, 'S' | 'Z'))
    }

    fn is_output_full(&self) -> bool {
        relive_processes::own_output::is_full()
    }
}

/// `call` has the number and the arguments of a system call, as `/proc` shows them.
fn is_endless_private_wait(call: &str) -> bool {
    let fields: Vec<&str> = call.split(' ').map(|field| field.trim_start_matches("0x")).collect();
    let [number, _, operation, _, timeout, ..] = fields[..] else { return false };
    let is_private = usize::from_str_radix(operation, 16).is_ok_and(|operation| operation & PRIVATE_FLAG != 0);
    number.parse() == Ok(super::FUTEX) && is_private && timeout == "0"
}
