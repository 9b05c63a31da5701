//! Runs an MPI launcher to the end of its job.

use super::{Limit, Output, Ran};
use crate::Board;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::{Outcome, SupervisedChild, Woken};
use relive_processes::procfs;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Signal, getpid, set_child_subreaper};
use std::fs::{self, File};
use std::io::{self, Read, Seek};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// How long a launcher or a rank may take to end after `SIGTERM`. Then it is killed. Only the trace shows that.
const TERMINATION_TIME: Duration = Duration::from_secs(5);
/// How long the launcher of a replay may stay after its last rank. Then it is killed, and relive says so.
const LAUNCHER_TIMEOUT: Duration = Duration::from_secs(10);
/// How often relive checks whether a launcher still has ranks.
const RANKS_INTERVAL: Duration = Duration::from_secs(1);
/// How often relive checks whether the ranks have ended after `SIGTERM`.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) fn run(command: &mut Command, output: Output, limit: &Limit) -> io::Result<Ran> {
    let mut kept = File::from(memfd_create("relive-errors", MemfdFlags::CLOEXEC)?);
    if output == Output::Hidden {
        command.stdout(Stdio::null()).stderr(kept.try_clone()?);
    }
    // Ranks that outlive their launcher must stay descendants of this process.
    set_child_subreaper(Some(getpid()))?;
    let held = BlockedSignals::new()?;
    let watched = SupervisedChild::new(held.with_original_state(|| command.spawn())?)?;
    let mut timeout = match limit {
        Limit::None => None,
        Limit::Time(time) => Some(*time),
        Limit::AfterRanks(_) => Some(RANKS_INTERVAL),
    };
    let (mut has_timed_out, mut was_stuck) = (false, false);
    let mut alone_for = Duration::ZERO;
    let outcome = loop {
        if let Woken::Ended(outcome) = watched.wait(&held, None, timeout)? {
            // A launcher's own status after a signal varies, and may be 0.
            break if has_timed_out { Outcome::Killed(Signal::TERM.as_raw()) } else { outcome };
        }
        if let Limit::AfterRanks(board) = limit {
            alone_for =
                if have_ranks_ended(watched.pid(), board) { alone_for + RANKS_INTERVAL } else { Duration::ZERO };
            if alone_for >= LAUNCHER_TIMEOUT {
                procfs::signal(watched.pid(), Signal::KILL);
                was_stuck = true;
            }
            continue;
        }
        procfs::signal(watched.pid(), if has_timed_out { Signal::KILL } else { Signal::TERM });
        has_timed_out = true;
        timeout = Some(TERMINATION_TIME);
    };
    if outcome.exit_status() != 0 || held.termination_signal().is_some() {
        end_ranks();
    }
    let mut errors = Vec::new();
    kept.rewind()?;
    kept.read_to_end(&mut errors)?;
    Ok(Ran {
        outcome,
        interrupted: held.last().and(held.termination_signal()),
        has_timed_out,
        was_stuck,
        errors: String::from_utf8_lossy(&errors).into_owned(),
    })
}

/// Whether the ranks have started, and the `launcher` is all that is left of the job.
fn have_ranks_ended(launcher: u32, board: &Board) -> bool {
    let is_live = |&(pid, _): &(u32, _)| pid != launcher && procfs::alive(pid);
    !board.is_unused() && !procfs::descendants(std::process::id(), &[]).iter().any(is_live)
}

/// Ends the ranks that the launcher has left behind, and waits until their relive processes have closed the traces.
fn end_ranks() {
    let Ok(relive) = fs::read_link("/proc/self/exe") else { return };
    let descendants = |pid| procfs::descendants(pid, &[]).into_iter().map(|(pid, _)| pid);
    let is_relive = |pid: &u32| procfs::link(*pid, "exe").is_some_and(|path| path == relive);
    let mut left: Vec<u32> = descendants(std::process::id()).filter(is_relive).collect();
    for &pid in &left {
        procfs::signal(pid, Signal::TERM);
    }
    let deadline = Instant::now() + TERMINATION_TIME;
    while !left.is_empty() {
        std::thread::sleep(POLL_INTERVAL);
        left.retain(|&pid| procfs::alive(pid));
        if Instant::now() >= deadline {
            left.iter().copied().flat_map(descendants).for_each(|program| procfs::signal(program, Signal::KILL));
        }
    }
}
