//! Looks for a deadlock in a run in which some thread still wakes up now and then.
//!
//! The scheduler sees a deadlock only when every thread waits without a time limit. A test harness or the runtime of a
//! language has threads that never do. So once a run has been idle for a while, another process replays what has been
//! recorded so far, and judges that as `relive locks` does. The program goes on meanwhile.

use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::{Outcome, SupervisedChild};
use relive_processes::procfs;
use relive_sys::linux::clock;
use relive_trace::control::scheduler::{Scheduler, member};
use relive_trace::manifest::Manifest;
use rustix::process::Signal;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// A run counts as idle if a thread could run at fewer than one in `BUSY_SHARE` of the last `SAMPLES` polls.
const SAMPLES: u32 = 32;
const BUSY_SHARE: u32 = 4;
/// How the command ends if the program cannot go on.
const IS_STUCK: Outcome = Outcome::Exited(66);
/// The time that the command gets to remove its files. It is then killed.
const GRACE: Duration = Duration::from_secs(1);

/// Whether a thread under the scheduler is in `state`.
pub(super) fn has_member(scheduler: &Scheduler, state: u32) -> bool {
    let mut members = scheduler.members.iter().take(scheduler.used.load(Relaxed) as usize);
    // The entry of a process that has ended stays until the table is swept.
    members.any(|it| it.state.load(Relaxed) == state && procfs::exists(it.pid.load(Relaxed)))
}

#[derive(Debug)]
pub(super) struct Probe {
    command: Vec<OsString>,
    folder: PathBuf,
    /// The run of a hunt has none on disk until it ends.
    manifest: Manifest,
    started: Instant,
    /// The age of the run from which the next replay may begin. It doubles, which bounds their total cost.
    due: Duration,
    /// A bit for each of the last polls, which is set if the run was busy.
    busy: u32,
    /// The monotonic time of the poll before the last replay began.
    idle_at_ns: u64,
    running: Option<SupervisedChild>,
}

impl Probe {
    /// `command` gets the trace's `folder` as its last argument.
    pub(super) fn new(command: &[OsString], folder: &Path, manifest: &Manifest, due: Duration) -> Self {
        Self {
            command: command.to_vec(),
            folder: folder.to_owned(),
            manifest: manifest.clone(),
            started: Instant::now(),
            due,
            busy: u32::MAX,
            idle_at_ns: 0,
            running: None,
        }
    }

    /// Returns whether the run is known to be deadlocked. If the command fails, the run simply goes on to its timeout.
    pub(super) fn poll(&mut self, scheduler: &Scheduler, blocked: &BlockedSignals) -> bool {
        if let Some(child) = &self.running {
            let Some(outcome) = child.try_wait().transpose() else { return false };
            self.running = None;
            self.due = self.started.elapsed() * 2;
            return outcome.is_ok_and(|outcome| outcome == IS_STUCK) && !self.has_stall(scheduler);
        }
        self.busy = self.busy << 1 | u32::from(has_member(scheduler, member::RUNNABLE));
        self.idle_at_ns = clock::monotonic_ns();
        if self.has_stall(scheduler) {
            self.busy = u32::MAX;
        }
        let is_idle = self.busy.count_ones() < SAMPLES / BUSY_SHARE;
        if is_idle && self.started.elapsed() >= self.due && has_member(scheduler, member::WAITING) {
            self.start(blocked);
        }
        false
    }

    /// The process that replays the run now.
    pub(super) fn pid(&self) -> Option<u32> {
        self.running.as_ref().map(SupervisedChild::pid)
    }

    /// In a trace that ends there, a stalled thread may look blocked.
    fn has_stall(&self, scheduler: &Scheduler) -> bool {
        scheduler.chaos.stalled_until_ns.load(Relaxed) >= self.idle_at_ns
    }

    fn start(&mut self, blocked: &BlockedSignals) {
        let Some((program, arguments)) = self.command.split_first() else { return };
        log::debug!("the run is idle after {:?}, so a replay looks for a deadlock", self.started.elapsed());
        let mut command = Command::new(program);
        command.args(arguments).arg(&self.folder).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        self.running = self
            .manifest
            .write(&self.folder)
            .and_then(|()| blocked.with_original_state(|| command.spawn()))
            .and_then(SupervisedChild::new)
            .ok();
        self.due *= 2;
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        let Some(child) = self.running.take() else { return };
        procfs::signal(child.pid(), Signal::TERM);
        for (pid, _) in procfs::descendants(child.pid(), &[]) {
            procfs::signal(pid, Signal::KILL);
        }
        child.kill_after(GRACE);
    }
}
