//! Ends a run under `--chaos` that deadlocks or takes too long.

use super::Chaos;
use super::probe::Probe;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::sampler::Sampler;
use relive_processes::{procfs, syscalls};
use relive_sys::linux::clock;
use relive_trace::control::scheduler::{Scheduler, member, signalled};
use relive_trace::manifest::{Hang, Manifest};
use std::path::Path;
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::time::{Duration, Instant};

/// How often the launcher looks for a deadlock.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long every thread must wait in a process that handles signals, before the probe decides whether one may come.
/// If none can, a deadlock is reported.
const SIGNAL_GRACE: Duration = Duration::from_secs(1);
/// The first probe comes after twice the time of the longest run that has passed, or else after this time.
const FIRST_PROBE: Duration = Duration::from_millis(300);
/// A run counts as busy if a thread could run at one poll in this many.
const BUSY_SHARE: u64 = 4;

/// What a [`HangWatch`] has seen of its run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Ending {
    /// Why the program was killed, if it was.
    pub(super) hang: Option<Hang>,
    /// The run has reached its timeout, and may only have been slow.
    pub(super) was_busy: bool,
    pub(super) cpu_time: Duration,
}

/// Watches one run for a hang.
#[derive(Debug)]
pub(super) struct HangWatch {
    started: Instant,
    deadline: Option<Instant>,
    overtime: Duration,
    delays_threads: bool,
    polls: u64,
    busy_polls: u64,
    /// Follows the scheduler's count of state changes while every thread of some process waits.
    waiting: Sampler<Option<u64>>,
    /// That count when the launcher last looked for other processes, which takes too long for every poll.
    searched_at: Option<u64>,
    /// `None` once the run has hung.
    probe: Option<Probe>,
    cpu_time_before: Duration,
    ending: Ending,
}

/// Whether a stall of the run goes on, or has ended less than `time` ago.
pub(super) fn has_stalled_within(scheduler: &Scheduler, time: Duration) -> bool {
    let end_ns = scheduler.chaos.stalled_until_ns.load(Relaxed);
    end_ns != 0 && Duration::from_nanos(clock::monotonic_ns().saturating_sub(end_ns)) < time
}

impl HangWatch {
    pub(super) fn start(chaos: &Chaos, folder: &Path, manifest: &Manifest) -> Self {
        let now = Instant::now();
        let due = chaos.plan.longest_run.map_or(FIRST_PROBE, |longest| longest * 2) + chaos.plan.stall_time;
        let timeout = chaos.timeout.map(|timeout| {
            timeout.saturating_add(chaos.plan.stall_time).saturating_mul(chaos.plan.clock_divisor.unwrap_or(1))
        });
        Self {
            started: now,
            deadline: timeout.and_then(|timeout| now.checked_add(timeout)),
            overtime: chaos.plan.overtime,
            delays_threads: chaos.delays_threads(),
            polls: 0,
            busy_polls: 0,
            waiting: Sampler::new(now),
            searched_at: None,
            probe: Some(Probe::new(&chaos.probe, folder, manifest, due)),
            cpu_time_before: syscalls::cpu_time(),
            ending: Ending::default(),
        }
    }

    /// Called when the program has ended.
    pub(super) fn finish(self) -> Ending {
        Ending { cpu_time: syscalls::cpu_time().saturating_sub(self.cpu_time_before), ..self.ending }
    }

    /// Returns `true`, once, when the program is to be killed.
    pub(super) fn poll(&mut self, scheduler: &Scheduler, blocked: &BlockedSignals) -> bool {
        if self.ending.hang.is_some() {
            return false;
        }
        if self.is_deadlocked(scheduler, blocked) {
            self.ending.hang = Some(Hang::Deadlock);
        } else if self.is_overdue(scheduler) {
            self.ending.hang = Some(Hang::Timeout);
        } else {
            return false;
        }
        self.probe = None;
        true
    }

    fn is_deadlocked(&mut self, scheduler: &Scheduler, blocked: &BlockedSignals) -> bool {
        let now = Instant::now();
        let pid = scheduler.deadlock.load(Acquire);
        let changes = scheduler.arrivals.load(Relaxed);
        // A process may end while all its threads wait, as when its parent kills it.
        // A stall may have held that parent up.
        let all_wait = pid != 0 && procfs::alive(pid) && !has_stalled_within(scheduler, SIGNAL_GRACE);
        self.waiting.sample(all_wait.then_some(changes), now);
        if all_wait && !self.may_be_signalled(scheduler, pid, changes) {
            return true;
        }
        let may_probe = !all_wait || self.waiting.standstill(now) >= SIGNAL_GRACE;
        may_probe && self.probe.as_mut().is_some_and(|probe| probe.poll(scheduler, blocked))
    }

    /// Whether a handler may still run in the process `pid`, all of whose threads wait.
    fn may_be_signalled(&mut self, scheduler: &Scheduler, pid: u32, changes: u64) -> bool {
        let is_other = |&(other, _): &(u32, _)| other != pid && procfs::alive(other);
        match scheduler.may_be_signalled.load(Relaxed) {
            signalled::NEVER => false,
            signalled::BY_OTHER_PROCESS if self.searched_at.replace(changes) != Some(changes) => {
                let probe = self.probe.as_ref().and_then(Probe::pid);
                procfs::descendants(std::process::id(), probe.as_slice()).iter().any(is_other)
            }
            _ => true,
        }
    }

    /// A run that its strategy has only slowed ends in its overtime, and a livelock does not.
    fn is_overdue(&mut self, scheduler: &Scheduler) -> bool {
        let now = Instant::now();
        self.polls += 1;
        self.busy_polls += u64::from(super::probe::has_member(scheduler, member::RUNNABLE));
        if !self.overtime.is_zero() && now - self.started >= self.overtime {
            scheduler.chaos.spares_all.store(1, Relaxed);
        }
        if self.deadline.is_none_or(|deadline| now < deadline) {
            return false;
        }
        // A process with one thread has no entry in the run queue.
        let is_any_running = || procfs::descendants(std::process::id(), &[]).iter().any(|(_, it)| it.is_runnable());
        let may_be_slow = self.delays_threads || self.busy_polls * BUSY_SHARE >= self.polls || is_any_running();
        if self.ending.was_busy || !may_be_slow {
            return true;
        }
        self.ending.was_busy = true;
        scheduler.chaos.spares_all.store(1, Relaxed);
        self.deadline = now.checked_add(self.overtime);
        self.overtime.is_zero()
    }
}
