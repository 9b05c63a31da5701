//! Runs a command without relive, and obeys the user's signals meanwhile.

use super::wait;
use crate::experiments::Stop;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::{Outcome, SupervisedChild};
use relive_processes::leftovers::{kill_descendants, kill_group};
use relive_processes::wrapper;
use rustix::process::Signal;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::{Duration, Instant};

/// Returns how `command` has ended. It is killed after `time`, and what it has started ends with it.
pub(crate) fn run(command: &mut Command, time: Duration, blocked: &BlockedSignals) -> Result<Outcome, Stop> {
    let start = Instant::now();
    wrapper::tie(command.process_group(0));
    let child = SupervisedChild::new(blocked.with_original_state(|| command.spawn())?)?;
    let ended = loop {
        if let Err(stop) = wait([child.descriptor()].into_iter(), blocked) {
            break Err(stop);
        } else if let Some(outcome) = child.try_wait()? {
            break Ok(outcome);
        } else if start.elapsed() >= time {
            break Err(Stop::OutOfTime);
        }
    };
    if ended.is_err() {
        kill_descendants(child.pid(), Signal::STOP);
        child.kill();
    }
    kill_group(child.pid());
    ended
}
