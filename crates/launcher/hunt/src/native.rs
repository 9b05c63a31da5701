//! Runs a command without relive, and obeys the user's signals meanwhile.

use super::files::RunFiles;
use super::job::kill_descendants;
use super::trials::Stop;
use super::{HuntOptions, TICK};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::{Outcome, SupervisedChild};
use relive_processes::syscalls::cpu_time;
use relive_processes::wrapper;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::Signal;
use std::fs::File;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// What a native run has cost.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    pub(super) cpu_time: Duration,
    pub(super) elapsed: Duration,
}

/// Runs the hunt's program, and judges it as a recorded run is judged. Returns `None` if it fails.
pub(super) fn run_program(
    options: &HuntOptions<'_>,
    deadline: Option<Instant>,
    blocked: &BlockedSignals,
) -> Result<Option<Cost>, Stop> {
    let passes = |command: &mut Command| {
        let time_left = deadline.map_or(Duration::MAX, |deadline| deadline.saturating_duration_since(Instant::now()));
        match run(command, options.timeout.min(time_left), blocked) {
            Err(Stop::OutOfTime) if options.timeout <= time_left => Ok(false),
            ended => ended.map(|outcome| outcome == Outcome::Exited(0)),
        }
    };
    let files = RunFiles(options.scratch.join("native"));
    let [stdout, stderr] = files.output().map(File::create);
    let mut command = Command::new(&options.command[0]);
    command.args(&options.command[1..]).stdin(Stdio::null()).stdout(stdout?).stderr(stderr?);
    options.test_programs.inspect(|programs| programs.prepare(&mut command));
    let (start, cpu_time_before) = (Instant::now(), cpu_time());
    let mut has_passed = passes(&mut command)?;
    let cost = Cost { cpu_time: cpu_time().saturating_sub(cpu_time_before), elapsed: start.elapsed() };
    if let (Some(check), true) = (options.check, has_passed) {
        has_passed = passes(&mut files.check(check)?)?;
    }
    files.remove();
    Ok(has_passed.then_some(cost))
}

/// Returns how `command` has ended. It is killed, with all that it has started, after `time`.
pub(super) fn run(command: &mut Command, time: Duration, blocked: &BlockedSignals) -> Result<Outcome, Stop> {
    let start = Instant::now();
    wrapper::tie(command);
    let child = SupervisedChild::new(blocked.with_original_state(|| command.spawn())?)?;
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
