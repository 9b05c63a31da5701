//! What the watchdog asks the kernel.

use relive_host::procfs::{self, SystemCall, ThreadState};

/// The kernel's view of threads. This is a trait so that tests need no real processes.
pub trait Kernel {
    /// Returns the thread's state, or `None` if it is gone.
    fn state(&self, pid: u32, tid: u32) -> Option<ThreadState>;
    /// Returns the system call in which the thread is blocked.
    fn call(&self, pid: u32, tid: u32) -> Option<SystemCall>;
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

    fn is_output_full(&self) -> bool {
        relive_host::own_output::is_full()
    }
}
