//! Ends processes with all that they have started.

use super::launchers::GRACE;
use relive_processes::procfs;
use rustix::process::{Pid, Signal, kill_process_group};
use std::collections::BTreeSet;
use std::time::Instant;

/// Kills what is left of the process group that `pid` has led.
pub(super) fn kill_group(pid: u32) {
    // This fails if no process is left.
    let _ = Pid::from_raw(pid.cast_signed()).map(|group| kill_process_group(group, Signal::KILL));
}

/// Kills the process `pid` with all that it has started, and gives it the time to release its locks and ports.
pub fn end_process(pid: u32) {
    kill_descendants(pid, Signal::KILL);
    let start = Instant::now();
    while procfs::alive(pid) && start.elapsed() < GRACE {
        std::thread::yield_now();
    }
}

/// Sends `signal` to the process `pid`, and kills all that it has started.
pub(super) fn kill_descendants(pid: u32, signal: Signal) {
    const SCANS_MAX: usize = 8;
    // The children of a process that has ended could not be found, so none may end or fork before all are known.
    procfs::signal(pid, Signal::STOP);
    let mut stopped = BTreeSet::new();
    for _ in 0..SCANS_MAX {
        let before = stopped.len();
        for (other, _) in procfs::descendants(pid, &[]) {
            procfs::signal(other, Signal::STOP);
            stopped.insert(other);
        }
        if stopped.len() == before {
            break;
        }
    }
    procfs::signal(pid, signal);
    for other in stopped {
        procfs::signal(other, Signal::KILL);
    }
    if signal != Signal::STOP {
        procfs::signal(pid, Signal::CONT);
    }
}
