//! Runs a command without relive, and obeys the user's signals meanwhile.

use super::TICK;
use super::job::kill_descendants;
use super::trials::Stop;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::{Outcome, SupervisedChild};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::Signal;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Returns how `command` has ended. It is killed, with all that it has started, after `time`.
pub(super) fn run(command: &mut Command, time: Duration, blocked: &BlockedSignals) -> Result<Outcome, Stop> {
    let start = Instant::now();
    let child = SupervisedChild::new(blocked.with_original_state(|| command.stdin(Stdio::null()).spawn())?)?;
    let stop = loop {
        let mut sources =
            [child.descriptor(), blocked.descriptor()].map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN));
        // After any error the process is simply looked at again.
        let _ = poll(&mut sources, Some(&TICK));
        if let Some(signal) = blocked.poll_termination() {
            break Stop::Interrupted(signal);
        }
        if let Some(outcome) = child.try_wait()? {
            return Ok(outcome);
        }
        if start.elapsed() >= time {
            break Stop::OutOfTime;
        }
    };
    kill_descendants(child.pid(), Signal::STOP);
    child.kill();
    Err(stop)
}
