//! Runs a command without relive, and obeys the user's signals meanwhile.

use super::files::RunFiles;
use super::job::kill_descendants;
use super::wait;
use crate::experiments::Stop;
use crate::experiments::identity::Identity;
use crate::{Failure, HuntOptions};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::{Outcome, SupervisedChild};
use relive_processes::syscalls::cpu_time;
use relive_processes::wrapper;
use rustix::process::{Pid, Signal, kill_process_group};
use std::fs::File;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// How a native run has ended, and what it has cost.
#[derive(Clone, Debug)]
pub(crate) struct NativeRun {
    pub(crate) identity: Identity,
    pub(crate) cpu_time: Duration,
    pub(crate) elapsed: Duration,
}

/// Runs the hunt's program, and judges it as a recorded run is judged.
pub(crate) fn run_program(
    options: &HuntOptions<'_>,
    time_left: Duration,
    blocked: &BlockedSignals,
) -> Result<NativeRun, Stop> {
    let judge = |command: &mut Command, failure: fn(Outcome) -> Failure| match run(
        command,
        options.timeout.min(time_left),
        blocked,
    ) {
        Err(Stop::OutOfTime) if options.timeout <= time_left => Ok(Some(Failure::Timeout)),
        ended => ended.map(|outcome| (outcome != Outcome::Exited(0)).then_some(failure(outcome))),
    };
    let files = RunFiles(options.scratch.join("native"));
    let [stdout, stderr] = files.output().map(File::create);
    let mut command = Command::new(&options.command[0]);
    command.args(&options.command[1..]).stdin(Stdio::null()).stdout(stdout?).stderr(stderr?);
    options.test_programs.inspect(|programs| programs.prepare(&mut command));
    let (start, cpu_time_before) = (Instant::now(), cpu_time());
    let mut failure = judge(&mut command, Failure::Ended)?;
    let (cpu_time, elapsed) = (cpu_time().saturating_sub(cpu_time_before), start.elapsed());
    if let (Some(check), None) = (options.check, failure) {
        failure = judge(&mut files.check(check)?, Failure::Check)?;
    }
    let identity = Identity::read(failure, &files.trace(), &files.output())?;
    files.remove();
    Ok(NativeRun { identity, cpu_time, elapsed })
}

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
    // This fails if no process is left.
    let _ = Pid::from_raw(child.pid().cast_signed()).map(|group| kill_process_group(group, Signal::KILL));
    ended
}
