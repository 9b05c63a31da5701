//! One replay under the gdb server: its control block, its present process and its checkpoints.

use super::ServerError;
use super::checkpoints::{Checkpoint, Checkpoints, resident_bytes};
use crate::debugger::run::{Note, poll_watchdog};
use crate::host::procfs;
use crate::launch::signals::BlockedSignals;
use crate::launch::supervise::{Outcome, SupervisedChild};
use crate::replay::ending::Run;
use crate::replay::watchdog::TICK;
use crate::replay::{Ending, Policy, Replayer, kill_all, processes_of};
use crate::service::Service;
use crate::service::control_block::ControlBlock;
use crate::store::data_file::Series;
use relive_trace::control::debugger::{HALTED, Link, Moment, NO_COPY, RUNNING, Stop, Watch, command};
use relive_trace::control::{TurnSlot, claim, flag};
use rustix::process::{getpid, set_child_subreaper};
use rustix::thread::futex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::time::Instant;

/// How often a running replay is checked for its end, and gdb for an interrupt.
const POLL: futex::Timespec = futex::Timespec { tv_sec: 0, tv_nsec: 2_000_000 };

/// The breakpoints and watchpoints that gdb has set.
#[derive(Clone, Debug, Default)]
pub(super) struct Traps {
    pub(super) breakpoints: BTreeSet<u64>,
    pub(super) watches: Vec<Watch>,
}

/// A thread that is to step. See the fields of [`Link`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Stepper {
    pub(super) thread: u32,
    pub(super) from_clock: u64,
    pub(super) frames: u64,
}

/// How far the process is to run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request<'a> {
    /// One of [`command`].
    pub(super) command: u32,
    pub(super) limit: Moment,
    /// Whether it passes `traps` and steps, and only notes the last of them.
    pub(super) is_scan: bool,
    pub(super) traps: &'a Traps,
    pub(super) stepper: Option<Stepper>,
    /// A thread and its number of completed events, at which the process halts too.
    pub(super) event: Option<(u32, u64)>,
    /// The only thread whose breakpoint hits count, and the number of the hit at which it halts.
    pub(super) hit: Option<(u32, u64)>,
}

impl Request<'static> {
    /// Runs to the end without a halt.
    pub(super) const FREE: Self = Self {
        command: command::RUN,
        limit: Moment::NEVER,
        is_scan: false,
        traps: &Traps { breakpoints: BTreeSet::new(), watches: Vec::new() },
        stepper: None,
        event: None,
        hit: None,
    };
}

/// How a request has ended.
#[derive(Clone, Debug)]
pub(super) enum Event {
    /// The process waits for the next request.
    Halted(Stop),
    /// The process lives, but the replay cannot go on.
    Stuck(Note),
    /// The process is gone. The note says if that is a divergence.
    Ended(Outcome, Option<Note>),
}

/// A running replay. Dropping it kills its processes.
pub(super) struct Pass<'a> {
    replayer: &'a Replayer,
    blocked: &'a BlockedSignals,
    pub(super) shared: Arc<ControlBlock>,
    service: Service,
    /// The first process, or the copy of a checkpoint.
    root: SupervisedChild,
    has_ended: bool,
    pub(super) checkpoints: Checkpoints,
}

impl<'a> Pass<'a> {
    /// Starts a replay that halts at the first instruction of process `image`. It does not repeat the first `echoed`
    /// bytes of standard output and standard error.
    pub(super) fn start(
        replayer: &'a Replayer,
        blocked: &'a BlockedSignals,
        image: u32,
        echoed: [u64; 2],
    ) -> Result<Self, ServerError> {
        let shared = replayer.prepare(&Policy::Timestamps, flag::DRIVEN)?;
        shared.control().gdb.process.store(image + 1, Relaxed);
        skip_output(&shared, echoed);
        if replayer.selection.only().is_some() {
            // A checkpoint is a sibling of the debugged process, and outlives the ancestors.
            set_child_subreaper(Some(getpid())).map_err(std::io::Error::from)?;
        }
        let service = Service::start(Arc::clone(&shared), replayer.folder.clone(), Series::Derived, None)?;
        let root = SupervisedChild::new(replayer.start(&shared, blocked, false)?)?;
        Ok(Self { replayer, blocked, shared, service, root, has_ended: false, checkpoints: Checkpoints::default() })
    }

    pub(super) fn link(&self) -> &Link {
        &self.shared.control().gdb
    }

    /// The numbers of bytes that the program has written to standard output and standard error.
    pub(super) fn echoed(&self) -> [u64; 2] {
        self.shared.control().output_bytes.each_ref().map(|bytes| bytes.load(Relaxed))
    }

    /// For each recorded thread, the number of events that it has completed, or `None` if it has not run yet.
    pub(super) fn events(&self) -> Vec<Option<u64>> {
        let events = |slot: &TurnSlot| {
            Some(slot.events.load(Relaxed)).filter(|&count| count > 0 || slot.view.load(Relaxed) != 0)
        };
        self.shared.turns().iter().map(events).collect()
    }

    /// Forgets what the last scan has noted.
    pub(super) fn clear_notes(&self) {
        self.link().last_hit.clear();
        self.link().last_step.clear();
        self.link().stepper_ran_until.store(0, Relaxed);
    }

    /// Lets the halted process work on `request`.
    pub(super) fn resume(&self, request: &Request<'_>) {
        let link = self.link();
        link.limit.set(request.limit);
        link.is_scan.store(request.is_scan.into(), Relaxed);
        link.stepper.store(request.stepper.map_or(0, |it| it.thread + 1), Relaxed);
        link.steps_from.store(request.stepper.map_or(0, |it| it.from_clock), Relaxed);
        link.step_frames.store(request.stepper.map_or(0, |it| it.frames), Relaxed);
        for (words, wanted) in [(&link.event, request.event), (&link.hit, request.hit)] {
            words[0].store(wanted.map_or(0, |(thread, _)| u64::from(thread) + 1), Relaxed);
            words[1].store(wanted.map_or(0, |(_, count)| count), Relaxed);
        }
        link.breakpoints.set(request.traps.breakpoints.iter().copied());
        link.watches.set(request.traps.watches.iter().copied());
        self.send(request.command);
    }

    /// Lets the halted process carry out `command` with the last request.
    pub(super) fn send(&self, command: u32) {
        let link = self.link();
        link.command.store(command, Relaxed);
        link.interrupt.store(0, Relaxed);
        link.state.store(RUNNING, Release);
        let _ = futex::wake(&link.state, futex::Flags::empty(), 1);
    }

    /// Takes a checkpoint of the process, which has halted at `stop`, unless it cannot be copied or is too large for
    /// `budget` bytes.
    pub(super) fn checkpoint(&mut self, stop: Stop, budget: u64) -> Result<(), ServerError> {
        let bytes = resident_bytes(self.shared.turns()[stop.thread as usize].tid.load(Relaxed));
        // With `--process` the other processes are ancestors that only wait.
        let is_alone = || self.replayer.selection.only().is_some() || processes_of(&self.shared).len() == 1;
        if bytes >= budget || self.checkpoints.has(stop.at) || !is_alone() {
            return Ok(());
        }
        self.link().copy.store(0, Relaxed);
        self.send(command::CHECKPOINT);
        let Event::Halted(_) = self.wait(&mut || false, &mut |_| {})? else { return Err(ServerError::Checkpoint) };
        if let Some(pid) = self.new_copy() {
            let (process, shared, events) = (SupervisedChild::adopt(pid)?, self.shared.snapshot()?, self.events());
            self.checkpoints.add(Checkpoint { stop, process, bytes: bytes + shared.bytes(), shared, events }, budget);
        }
        Ok(())
    }

    fn new_copy(&self) -> Option<u32> {
        Some(self.link().copy.load(Acquire)).filter(|pid| !matches!(*pid, 0 | NO_COPY))
    }

    /// Replaces the processes by a copy of the checkpoint at the moment `at`. Returns `false` if that has failed.
    pub(super) fn restore(&mut self, at: Moment, echoed: [u64; 2]) -> Result<bool, ServerError> {
        self.kill();
        let Some(checkpoint) = self.checkpoints.last(|it| it.stop.at == at) else { return Ok(false) };
        self.shared.restore(&checkpoint.shared)?;
        skip_output(&self.shared, echoed);
        let link = self.link();
        link.state.store(RUNNING, Relaxed);
        link.copy.store(0, Relaxed);
        link.restore.store(checkpoint.process.pid(), Release);
        let _ = futex::wake(&link.restore, futex::Flags::empty(), i32::MAX as u32);
        while link.copy.load(Acquire) == 0 && procfs::alive(checkpoint.process.pid()) {
            let _ = futex::wait(&link.copy, futex::Flags::empty(), 0, Some(&POLL));
        }
        let Some(pid) = self.new_copy() else { return Ok(false) };
        (self.root, self.has_ended) = (SupervisedChild::adopt(pid)?, false);
        Ok(matches!(self.wait(&mut || false, &mut |_| {})?, Event::Halted(_)))
    }

    /// Kills the processes, but not the checkpoints, and waits until none can write to the control block.
    fn kill(&mut self) {
        let others = processes_of(&self.shared);
        kill_all(&self.shared);
        if !std::mem::replace(&mut self.has_ended, true) {
            self.root.kill();
        }
        while others.iter().any(|&pid| self.shared.is_mapped_by(pid)) {
            std::thread::yield_now();
        }
    }

    /// Waits for the end of the current request. `is_interrupted` is polled meanwhile. Non-fatal divergences go to
    /// `notify`.
    pub(super) fn wait(
        &mut self,
        is_interrupted: &mut dyn FnMut() -> bool,
        notify: &mut dyn FnMut(Note),
    ) -> Result<Event, ServerError> {
        let policy = Policy::Timestamps;
        let run = Run::new(self.replayer, &self.shared, &self.root, self.blocked, &self.service, &policy);
        let (control, mut watchdog, mut next_tick) = (self.shared.control(), None, Instant::now() + TICK);
        loop {
            let _ = futex::wait(&control.gdb.state, futex::Flags::empty(), RUNNING, Some(&POLL));
            if let Some(report) = run.poll_nonfatal() {
                notify(Note::NonFatal(Box::new(report.clone())));
            }
            if let Some(stop) = (control.gdb.state.load(Acquire) == HALTED).then(|| control.gdb.stop.get()).flatten() {
                return Ok(Event::Halted(stop));
            }
            if control.divergence.claimed.load(Acquire) == claim::COMPLETE {
                return Ok(Event::Stuck(Note::Diverged(Box::new(run.report_context().reported(&control.divergence)))));
            }
            if let Some(outcome) = self.root.try_wait()? {
                let note = match run.after_first(outcome, &mut run.watch()) {
                    Ending::Diverged(report) => Some(Note::Diverged(report)),
                    _ => None,
                };
                self.has_ended = true;
                return Ok(Event::Ended(outcome, note));
            }
            if is_interrupted() {
                control.gdb.interrupt.store(1, Relaxed);
            }
            if Instant::now() >= next_tick {
                next_tick = Instant::now() + TICK;
                if let Some(note) = poll_watchdog(&run, watchdog.get_or_insert_with(|| run.watch())) {
                    return Ok(Event::Stuck(note));
                }
            }
        }
    }
}

/// Keeps the replay from showing the first `echoed` bytes of standard output and standard error.
pub(super) fn skip_output(shared: &ControlBlock, echoed: [u64; 2]) {
    shared.control().output_bytes_before.iter().zip(echoed).for_each(|(word, bytes)| word.store(bytes, Relaxed));
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        self.kill();
    }
}
