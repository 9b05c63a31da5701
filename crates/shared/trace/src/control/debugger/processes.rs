//! The processes of a checkpoint. All of them pause and fork, because each may affect the debugged one later.

use core::sync::atomic::{AtomicU32, Ordering::Acquire};

/// A replay with more live processes gets no checkpoint.
pub const PROCESSES_MAX: usize = 256;

/// A process of the last checkpoint that was taken or restored.
#[derive(Debug)]
#[repr(C)]
pub struct CopiedProcess {
    /// The id under which its parent knows it, or 0 for an unused entry.
    pub first_pid: AtomicU32,
    /// Its present id.
    pub pid: AtomicU32,
    /// Once it has paused: the id of its frozen fork, or [`NO_COPY`](super::NO_COPY). The server clears it first.
    pub answer: AtomicU32,
}

/// The table, which the server fills.
#[derive(Debug)]
#[repr(C)]
pub struct CopiedProcesses {
    /// Futex: counts the beginnings and ends of pauses, so it is odd while the processes are to pause.
    pub pause: AtomicU32,
    /// The entries.
    pub entries: [CopiedProcess; PROCESSES_MAX],
}

impl CopiedProcesses {
    /// The entry of the process whose present id is `pid`.
    pub fn find(&self, pid: u32) -> Option<&CopiedProcess> {
        self.entries.iter().find(|entry| entry.pid.load(Acquire) == pid)
    }

    /// The id of the copy that has replaced the process `first_pid`, if there is one.
    pub fn copy_of(&self, first_pid: u32) -> Option<u32> {
        let entry = self.entries.iter().find(|entry| entry.first_pid.load(Acquire) == first_pid)?;
        Some(entry.pid.load(Acquire)).filter(|&pid| pid != first_pid)
    }
}
