//! What the watchdog asks the kernel.

use relive_processes::procfs::{self, SystemCall, ThreadState};
use relive_sys::linux::constants::futex::PRIVATE_FLAG;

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
        let (Some(call), Some(threads)) = (self.call(pid, tid), procfs::threads(pid)) else { return false };
        let [_, operation, _, timeout] = call.arguments;
        let is_endless_private_wait =
            call.number == super::FUTEX && operation & PRIVATE_FLAG as u64 != 0 && timeout == 0;
        // A thread that is starting or exiting has no running slot, but may hold a lock.
        let mut states = threads.filter_map(|thread| self.state(pid, thread));
        is_endless_private_wait && states.all(|state| matches!(state.letter, 'S' | 'Z'))
    }

    fn is_output_full(&self) -> bool {
        relive_processes::own_output::is_full()
    }
}
