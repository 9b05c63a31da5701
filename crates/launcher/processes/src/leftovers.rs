//! Ends the processes of a hunt's run with all that they have started, and removes the files that they have made.

use crate::procfs;
use relive_trace::footprint::file_key;
use relive_trace::footprint::reader::Footprint;
use rustix::fs::{AtFlags, CWD, FileType, StatxFlags, statx};
use rustix::process::{Pid, Signal, kill_process_group};
use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// How long a relive process may take to remove its files after a request to exit. It is then killed.
pub const GRACE: Duration = Duration::from_secs(2);

/// Kills what is left of the process group that `pid` has led.
pub fn kill_group(pid: u32) {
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
pub fn kill_descendants(pid: u32, signal: Signal) {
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

/// Removes what one of these runs has created at `path`. Errors are ignored, since the run may have moved it elsewhere.
pub fn remove_own(path: &Path, runs: &[Footprint]) {
    let Ok(file) = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::BASIC_STATS | StatxFlags::BTIME) else {
        return;
    };
    let has_birth = file.stx_mask & StatxFlags::BTIME.bits() != 0;
    let birth = if has_birth { (file.stx_btime.tv_sec, file.stx_btime.tv_nsec) } else { (0, 0) };
    let key = file_key([file.stx_dev_major, file.stx_dev_minor], file.stx_ino, birth);
    if !runs.iter().any(|run| run.owns(key)) {
        return;
    }
    if FileType::from_raw_mode(file.stx_mode.into()) == FileType::Directory {
        let _ = fs::set_permissions(path, Permissions::from_mode(u32::from(file.stx_mode) | 0o700));
        let entries: Vec<_> = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
        for entry in entries {
            remove_own(&entry, runs);
        }
        let _ = fs::remove_dir(path);
    } else {
        let _ = fs::remove_file(path);
    }
}
