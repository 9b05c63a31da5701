//! Waits for a recorded program to end, and acts on the limits and hangs that come first.

use super::hangs::{self, HangWatch};
use super::{Cut, RecordOptions, closing};
use relive_control_block::Service;
use relive_control_block::control_block::ControlBlock;
use relive_control_block::limits::{self, Limit, Limits};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::{Outcome, SupervisedChild, Woken};
use relive_processes::{procfs, syscalls};
use relive_trace::manifest::Manifest;
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::os::unix::process::parent_id;
use std::path::Path;
use std::sync::atomic::Ordering::Acquire;
use std::time::{Duration, Instant};
use std::{io, thread};

/// The launcher's state while the recorded program runs.
pub(super) struct Session<'a> {
    shared: &'a ControlBlock,
    service: &'a Service,
    folder: &'a Path,
    limits: Limits,
    /// Whether to wait for all processes.
    waits_for_all: bool,
    /// Whether this is a flight recording, which stands in for a server until that ends.
    is_flight: bool,
    /// The limit that ended the recording, if any.
    reached: Option<Limit>,
    pub(super) cut: Cut,
    pub(super) hang_watch: Option<HangWatch>,
    /// The process id of the hunt for which this run is made.
    hunt: Option<u32>,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        shared: &'a ControlBlock,
        service: &'a Service,
        options: &RecordOptions<'a>,
        folder: &'a Path,
        manifest: &Manifest,
    ) -> Self {
        let RecordOptions { limits, wait, .. } = *options;
        Self {
            shared,
            service,
            folder,
            limits,
            waits_for_all: wait,
            is_flight: options.flight.keep_last.is_some(),
            reached: None,
            cut: Cut::default(),
            hang_watch: options.chaos.map(|chaos| HangWatch::start(chaos, folder, manifest)),
            hunt: options.chaos.and_then(|chaos| chaos.hunt),
        }
    }

    /// Waits for the program to end. Calls `on_limit` if the recording reaches a limit first.
    pub(super) fn wait(
        &mut self,
        watched: &SupervisedChild,
        blocked: &BlockedSignals,
        on_limit: &mut dyn FnMut(Limit),
    ) -> io::Result<Outcome> {
        let mut start = Instant::now();
        loop {
            let alarm = self.reached.is_none().then(|| self.service.alarm());
            let left = |session: &Self, start| limits::time_left(&session.limits, start, session.reached);
            let poll = self.hang_watch.as_ref().map(|_| hangs::POLL_INTERVAL);
            let limit = match watched.wait(blocked, alarm, left(self, start).into_iter().chain(poll).min())? {
                Woken::Ended(outcome) => {
                    self.wait_for_others(blocked, outcome, start, on_limit);
                    // The program ended so soon after the size limit that the limit has not been reported yet.
                    if self.reached.is_none() && limits::is_reached(self.shared.control()) {
                        self.reach(Limit::Bytes, on_limit);
                    }
                    return Ok(outcome);
                }
                Woken::Alarm => Limit::Bytes,
                Woken::Tick if self.end_with_hunt(watched) => continue,
                Woken::Tick if self.end_if_hung(watched, blocked) => continue,
                Woken::Tick if left(self, start).is_none_or(|left| !left.is_zero()) => continue,
                // The duration counts from when the runtime has registered the first process.
                Woken::Tick if self.shared.control().next_process.load(Acquire) == 0 => {
                    start = Instant::now();
                    continue;
                }
                Woken::Tick => Limit::Duration,
            };
            self.reach(limit, on_limit);
        }
    }

    /// Under `--chaos`, kills all processes of a program that has deadlocked or has run for too long.
    fn end_if_hung(&mut self, watched: &SupervisedChild, blocked: &BlockedSignals) -> bool {
        let has_hung =
            self.hang_watch.as_mut().is_some_and(|watch| watch.poll(&self.shared.control().scheduler, blocked));
        if has_hung {
            self.kill_all(watched);
        }
        has_hung
    }

    /// Kills all processes if the hunt has ended, which it cannot do itself after `SIGKILL`.
    fn end_with_hunt(&self, watched: &SupervisedChild) -> bool {
        let has_ended = self.hunt.is_some_and(|hunt| hunt != parent_id());
        if has_ended {
            self.kill_all(watched);
        }
        has_ended
    }

    fn kill_all(&self, watched: &SupervisedChild) {
        // Parents go first, so that none of them records the death of a child.
        let family = procfs::descendants(watched.pid(), &[]).into_iter().map(|(pid, _)| pid);
        let others: Vec<u32> = family.chain(closing::survivors(self.shared)).collect();
        procfs::signal(watched.pid(), Signal::KILL);
        for pid in others {
            procfs::signal(pid, Signal::KILL);
        }
    }

    /// With `--wait`, waits until the other processes have ended, a limit is reached, or a signal asks for the end.
    fn wait_for_others(
        &mut self,
        blocked: &BlockedSignals,
        first: Outcome,
        start: Instant,
        report: &mut dyn FnMut(Limit),
    ) {
        /// How often the launcher checks whether the other processes have ended.
        const POLL: Duration = Duration::from_millis(20);
        let has_ended_all = |signal| self.ends_wait(signal) || first == Outcome::Killed(signal);
        if !self.waits_for_all || blocked.termination_signal().is_some_and(has_ended_all) {
            return;
        }
        while !limits::is_reached(self.shared.control()) {
            let survivors = closing::survivors(self.shared);
            if survivors.is_empty() || !self.forward(blocked, &survivors) {
                return;
            }
            if limits::time_left(&self.limits, start, None) == Some(Duration::ZERO) {
                return self.reach(Limit::Duration, report);
            }
            thread::sleep(POLL);
        }
    }

    /// Whether this termination signal is meant for the recorder. To a daemon `SIGHUP` means that it should reload.
    fn ends_wait(&self, signal: i32) -> bool {
        signal == Signal::INT.as_raw() || !self.is_flight && signal != Signal::HUP.as_raw()
    }

    /// Passes the pending signals on to the `survivors` whose parents have ended. Returns whether to go on waiting.
    fn forward(&self, blocked: &BlockedSignals, survivors: &BTreeSet<u32>) -> bool {
        blocked.forget_termination_signal();
        let signals = blocked.to_forward();
        // A signal from the terminal does not reach a daemon.
        if blocked.termination_signal().is_some_and(|signal| self.ends_wait(signal) || !signals.contains(&signal)) {
            return false;
        }
        for signal in signals {
            let is_orphan = |pid: &u32| procfs::parent(*pid).is_some_and(|parent| !survivors.contains(&parent));
            // The signal may make more orphans.
            let orphans: Vec<u32> = survivors.iter().copied().filter(is_orphan).collect();
            for pid in orphans {
                syscalls::kill(pid, signal);
            }
        }
        true
    }

    fn reach(&mut self, limit: Limit, report: &mut dyn FnMut(Limit)) {
        self.reached = Some(limit);
        self.cut.living = limits::recording_now(self.shared).collect();
        limits::reach(self.shared, self.folder);
        // The runtime ends the recording in the same way at a broken invariant, and reports that itself.
        if !self.shared.control().broken.is_set() {
            report(limit);
        }
    }
}
