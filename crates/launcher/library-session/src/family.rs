//! The processes that a recording or replay has started, so that the launcher can watch and end them.

use relive_processes::procfs::{self, ThreadState};
use rustix::process::{Pid, Signal, WaitOptions, getpid, set_child_subreaper, waitpid};
use std::time::Duration;

/// The descendants of the launcher, except children inherited from a shell that ran it with `exec`.
#[derive(Debug)]
pub(crate) struct Family {
    inherited: Vec<u32>,
}

impl Family {
    /// Notes the inherited descendants. Call this before the first command starts.
    pub(crate) fn new() -> Self {
        Self { inherited: procfs::descendants(std::process::id(), &[]).into_iter().map(|(pid, _)| pid).collect() }
    }

    /// Like [`Family::new`], but also makes the launcher a child subreaper, so that orphans remain its descendants.
    pub(crate) fn with_orphans() -> Self {
        let _ = set_child_subreaper(Some(getpid()));
        Self::new()
    }

    pub(crate) fn members(&self) -> Vec<(u32, ThreadState)> {
        procfs::descendants(std::process::id(), &self.inherited)
    }

    /// Kills and reaps all members.
    pub(crate) fn kill(&self) {
        /// A process that has switched to another user cannot be killed, so give up after this many rounds of 2 ms. The
        /// survivors silently keep running.
        const KILL_ROUNDS_MAX: u32 = 500;
        for _ in 0..KILL_ROUNDS_MAX {
            let left = self.members();
            if left.is_empty() {
                return;
            }
            // Parents come first, so a script cannot report the death of its children.
            for &(pid, _) in &left {
                procfs::signal(pid, Signal::KILL);
            }
            // A killed process needs a moment before it can be reaped.
            std::thread::sleep(Duration::from_millis(2));
            for (pid, _) in left {
                reap(pid);
            }
        }
    }
}

/// Reaps a child if it has exited.
pub(crate) fn reap(pid: u32) {
    if let Some(pid) = Pid::from_raw(pid as i32) {
        let _ = waitpid(Some(pid), WaitOptions::NOHANG);
    }
}
