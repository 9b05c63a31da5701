//! One replay under the serial scheduler: its control block, its present process and its checkpoints.

mod copying;
mod strays;
pub(crate) mod trying;

use crate::EngineError;
use crate::checkpoint::Checkpoints;
use crate::error::ensure;
use crate::note::{Note, poll_watchdog};
use relive_control_block::Service;
use relive_control_block::control_block::ControlBlock;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::{Outcome, SupervisedChild};
use relive_session::replay::ending::Run;
use relive_session::replay::watchdog::{TICK, records};
use relive_session::replay::{Ending, Policy, Replayer, kill_all, processes_of};
use relive_store::data_file::Series;
use relive_trace::control::debugger::{HALTED, Link, Moment, RUNNING, SYSCALL_WORDS, Stop, Watch, command};
use relive_trace::control::{TurnSlot, claim, flag};
use relive_trace::recording::Snapshot;
use rustix::process::{getpid, set_child_subreaper};
use rustix::thread::futex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::time::{Duration, Instant};

/// How often a running replay is checked for its end, and the user for an interrupt.
const POLL: futex::Timespec = futex::Timespec { tv_sec: 0, tv_nsec: 2_000_000 };
/// The way to the next breakpoint often takes less than this, which is about the cost of a sleep.
const SPIN: Duration = Duration::from_micros(30);
/// A replay that has not halted this long after a termination signal is killed, which is reported.
const HALT_TIMEOUT: Duration = Duration::from_secs(2);

/// With this much of standard output and standard error echoed before, a pass shows nothing.
pub(crate) const NO_OUTPUT: [u64; 2] = [u64::MAX; 2];

/// The breakpoints and watchpoints that the client has set.
#[derive(Clone, Debug, Default)]
pub struct Traps {
    /// The addresses of the breakpoints.
    pub breakpoints: BTreeSet<u64>,
    /// The watchpoints.
    pub watches: Vec<Watch>,
    /// See [`Link::intercepted`].
    pub intercepted: BTreeSet<u64>,
    /// See [`Link::entries`].
    pub entries: BTreeSet<u64>,
    /// The address and the bytecode of each condition.
    pub conditions: Vec<(u64, Vec<u8>)>,
    /// See [`Link::caught_syscalls`].
    pub syscalls: [u64; SYSCALL_WORDS],
    /// See [`Link::caught_signals`].
    pub signals: u64,
    /// Whether the process halts when it has created another.
    pub forks: bool,
    /// See [`Link::step_range`].
    pub step_range: [u64; 2],
}

impl Traps {
    /// No trap at all.
    pub const NONE: Self = Self {
        breakpoints: BTreeSet::new(),
        watches: Vec::new(),
        intercepted: BTreeSet::new(),
        entries: BTreeSet::new(),
        conditions: Vec::new(),
        syscalls: [0; SYSCALL_WORDS],
        signals: 0,
        forks: false,
        step_range: [0; 2],
    };
}

/// A thread that is to step.
#[derive(Clone, Copy, Debug)]
pub struct Stepper {
    /// Its index.
    pub thread: u32,
    /// See [`Link::steps_from`].
    pub from_clock: u64,
    /// See [`Link::step_frames`].
    pub frames: u64,
}

/// How far the process is to run.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// One of [`command`].
    pub command: u32,
    /// It halts at the first moment that is not before this one.
    pub limit: Moment,
    /// Whether it passes `traps` and steps, and only notes the last of them.
    pub is_scan: bool,
    /// Where it halts on the way.
    pub traps: &'a Traps,
    /// The thread that steps.
    pub stepper: Option<Stepper>,
    /// A thread and its number of completed events, at which the process halts too.
    pub event: Option<(u32, u64)>,
    /// The only thread whose breakpoint hits count, and the number of the hit at which it halts.
    pub hit: Option<(u32, u64)>,
    /// If not 0, the MPI step at which it halts too.
    pub mpi_step: u64,
}

impl Request<'static> {
    /// Runs to the end without a halt.
    pub const FREE: Self = Self {
        command: command::RUN,
        limit: Moment::NEVER,
        is_scan: false,
        traps: &Traps::NONE,
        stepper: None,
        event: None,
        hit: None,
        mpi_step: 0,
    };
}

/// The last system call of the debugged process.
pub(crate) struct LastCall {
    pub(crate) clock: u64,
    pub(crate) thread: u32,
}

impl LastCall {
    pub(crate) fn of(link: &Link) -> Self {
        let [clock, thread] = link.last_call.each_ref().map(|word| word.load(Relaxed));
        Self { clock, thread: thread as u32 }
    }
}

/// How a request has ended.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// The process waits for the next request.
    Halted(Stop),
    /// The process lives, but the replay cannot go on.
    Stuck(Note),
    /// The process is gone. The note says if that is a divergence.
    Ended(Outcome, Option<Note>),
}

/// A running replay. Dropping it kills its processes.
pub(crate) struct Pass<'a> {
    replayer: &'a Replayer,
    blocked: &'a BlockedSignals,
    pub(crate) shared: Arc<ControlBlock>,
    service: Service,
    /// The first process, or the copy of a checkpoint.
    root: SupervisedChild,
    has_ended: bool,
    /// The time of the snapshot at which it has begun, or 0 for the start of the trace.
    pub(crate) origin: u64,
    /// The moment of the last halt.
    halted_at: Moment,
    /// The other copies.
    copies: Vec<SupervisedChild>,
    pub(crate) checkpoints: Checkpoints,
}

impl<'a> Pass<'a> {
    /// Starts a replay that halts at the first instruction of process `image`, or after the snapshot `origin`. It does
    /// not repeat the first `echoed` bytes of standard output and standard error.
    pub(crate) fn start(
        replayer: &'a Replayer,
        blocked: &'a BlockedSignals,
        image: u32,
        echoed: [u64; 2],
        origin: Option<&Snapshot>,
    ) -> Result<Self, EngineError> {
        let shared = replayer.prepare_from(&Policy::Timestamps, flag::DRIVEN, origin)?;
        shared.control().gdb.process.store(image + 1, Relaxed);
        skip_output(&shared, echoed);
        // A frozen fork is a sibling of its process, and outlives that one's parent.
        set_child_subreaper(Some(getpid())).map_err(std::io::Error::from)?;
        let service = Service::start(Arc::clone(&shared), replayer.folder().to_owned(), Series::Derived, None)?;
        let root = SupervisedChild::new(replayer.start_from(&shared, blocked, false, origin)?)?;
        log::debug!("a pass starts as pid {}, and halts in process {image}", root.pid());
        Ok(Self {
            replayer,
            blocked,
            shared,
            service,
            root,
            has_ended: false,
            origin: origin.map_or(0, |snapshot| snapshot.mark.time),
            halted_at: Moment::START,
            copies: Vec::new(),
            checkpoints: Checkpoints::default(),
        })
    }

    pub(crate) fn link(&self) -> &Link {
        &self.shared.control().gdb
    }

    /// The stop at which the process waits for a request, if it does.
    fn halt(&self) -> Option<Stop> {
        let link = self.link();
        if link.state.load(Acquire) == HALTED { link.stop.get() } else { None }
    }

    /// Notes that a request has ended at `stop`.
    fn arrive(&mut self, stop: Stop) -> Result<Stop, EngineError> {
        ensure(stop.at.clock >= self.halted_at.clock, "the clock of a process has gone back")?;
        self.halted_at = stop.at;
        Ok(stop)
    }

    /// The numbers of bytes that the program has written to standard output and standard error.
    pub(crate) fn echoed(&self) -> [u64; 2] {
        self.shared.control().output_bytes.each_ref().map(|bytes| bytes.load(Relaxed))
    }

    /// For each recorded thread, the number of events that it has completed, or `None` if it has not run yet.
    pub(crate) fn events(&self) -> Vec<Option<u64>> {
        let events = |slot: &TurnSlot| {
            Some(slot.events.load(Relaxed)).filter(|&count| count > 0 || slot.view.load(Relaxed) != 0)
        };
        self.shared.turns().iter().map(events).collect()
    }

    /// A number that grows with each event and system call.
    pub(crate) fn progress(&self) -> u64 {
        records(self.shared.turns())
    }

    /// The note for the end of a recording that was killed, if the replay has run all its records.
    pub(crate) fn note_of_kill(&self) -> Option<Note> {
        let run = Run::new(self.replayer, &self.shared, &self.root, self.blocked, &self.service, &Policy::Timestamps);
        run.has_reached_kill().then(|| Note::RecordingEnds(run.recorded()))
    }

    /// Forgets what the last scan has noted.
    pub(crate) fn clear_notes(&self) {
        self.link().last_hit.clear();
        self.link().last_step.clear();
        self.link().stepper_ran_until.store(0, Relaxed);
    }

    /// Lets the halted process work on `request`.
    pub(crate) fn resume(&self, request: &Request<'_>) -> Result<(), EngineError> {
        let link = self.link();
        link.limit.set(request.limit);
        link.mpi_goal.store(request.mpi_step, Relaxed);
        link.is_scan.store(request.is_scan.into(), Relaxed);
        link.stepper.store(request.stepper.map_or(0, |it| it.thread + 1), Relaxed);
        link.steps_from.store(request.stepper.map_or(0, |it| it.from_clock), Relaxed);
        link.step_frames.store(request.stepper.map_or(0, |it| it.frames), Relaxed);
        for ([thread, count], wanted) in [(&link.event, request.event), (&link.hit, request.hit)] {
            thread.store(wanted.map_or(0, |(thread, _)| u64::from(thread) + 1), Relaxed);
            count.store(wanted.map_or(0, |(_, count)| count), Relaxed);
        }
        link.breakpoints.set(request.traps.breakpoints.iter().copied());
        link.intercepted.set(request.traps.intercepted.iter().copied());
        link.entries.set(request.traps.entries.iter().copied());
        link.conditions.set(request.traps.conditions.iter().map(|(address, code)| (*address, &code[..])));
        let words = link
            .caught_syscalls
            .iter()
            .zip(request.traps.syscalls)
            .chain(link.step_range.iter().zip(request.traps.step_range));
        words.for_each(|(word, value)| word.store(value, Relaxed));
        link.caught_signals.store(request.traps.signals, Relaxed);
        link.catches_forks.store(request.traps.forks.into(), Relaxed);
        link.watches.set(request.traps.watches.iter().copied());
        self.send(request.command)
    }

    /// Lets the halted process carry out `command` with the last request.
    pub(crate) fn send(&self, command: u32) -> Result<(), EngineError> {
        let link = self.link();
        ensure(self.halt().is_some(), "a process that has not halted gets a request")?;
        link.command.store(command, Relaxed);
        link.interrupt.store(0, Relaxed);
        link.state.store(RUNNING, Release);
        let _ = futex::wake(&link.state, futex::Flags::empty(), 1);
        Ok(())
    }

    /// Kills the processes, but not the checkpoints, and waits until none can write to the control block.
    pub(crate) fn kill(&mut self) {
        let others = processes_of(&self.shared);
        let groups = self.groups(&others);
        kill_all(&self.shared);
        if !std::mem::replace(&mut self.has_ended, true) {
            self.root.kill();
        }
        self.copies.drain(..).for_each(|copy| copy.kill());
        while others.iter().any(|&pid| self.shared.is_mapped_by(pid)) {
            std::thread::yield_now();
        }
        self.kill_strays(&groups);
    }

    /// Whether the debugged process runs, or may still start, apart from the first one.
    fn outlives_root(&self) -> bool {
        match self.link().pid.load(Relaxed) {
            0 => !processes_of(&self.shared).is_empty(),
            pid => pid != self.root.pid() && self.shared.is_mapped_by(pid),
        }
    }

    /// Waits for the end of the current request. `is_interrupted` is polled meanwhile. Non-fatal divergences go to
    /// `notify`.
    pub(crate) fn wait(
        &mut self,
        is_interrupted: &mut dyn FnMut() -> bool,
        notify: &mut dyn FnMut(Note),
    ) -> Result<Event, EngineError> {
        let policy = Policy::Timestamps;
        let run = Run::new(self.replayer, &self.shared, &self.root, self.blocked, &self.service, &policy);
        let (control, mut watchdog, mut next_tick) = (self.shared.control(), None, Instant::now() + TICK);
        let start = Instant::now();
        while self.halt().is_none() && start.elapsed() < SPIN {
            std::hint::spin_loop();
        }
        let mut asked_to_end = None;
        loop {
            if self.halt().is_none() {
                let _ = futex::wait(&control.gdb.state, futex::Flags::empty(), RUNNING, Some(&POLL));
            }
            if let Some(report) = run.poll_nonfatal() {
                notify(Note::NonFatal(Box::new(report.clone())));
            }
            if let Some(stop) = self.halt() {
                return self.arrive(stop).map(Event::Halted);
            }
            if control.divergence.claimed.load(Acquire) == claim::COMPLETE {
                return Ok(Event::Stuck(Note::Diverged(Box::new(run.report_context().reported(&control.divergence)))));
            }
            if self.root.has_ended()?
                && !self.outlives_root()
                && let Some(outcome) = self.root.try_wait()?
            {
                let note = match run.after_first(outcome, &mut run.watch()) {
                    Ending::Diverged(report) => Some(Note::Diverged(report)),
                    _ => None,
                };
                self.has_ended = true;
                log::debug!("the pass has ended: {outcome:?}");
                if note.is_some() {
                    return Ok(Event::Ended(outcome, note));
                }
                let own = self.replayer.selection().outcome_of_chosen(self.replayer.recording());
                return Ok(Event::Ended(own.unwrap_or(outcome), None));
            }
            if is_interrupted() {
                control.gdb.interrupt.store(1, Relaxed);
                let is_ending = self.blocked.termination_signal().is_some();
                if is_ending && asked_to_end.get_or_insert_with(Instant::now).elapsed() > HALT_TIMEOUT {
                    return Err(EngineError::Interrupted);
                }
            } else {
                asked_to_end = None;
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
pub(crate) fn skip_output(shared: &ControlBlock, echoed: [u64; 2]) {
    shared.control().output_bytes_before.iter().zip(echoed).for_each(|(word, bytes)| word.store(bytes, Relaxed));
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        self.kill();
    }
}
