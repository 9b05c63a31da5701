//! Moves the debugged process forwards in time, and takes checkpoints on the way.

mod backward;
pub(crate) mod history;
mod places;
mod rewinding;

use crate::EngineError;
use crate::note::Note;
use crate::pass::{Event, LastCall, NO_OUTPUT, Pass, Request, Stepper, Traps, skip_output};
pub use backward::ANY_DEPTH;
pub use places::Place;
use relive_control_block::control_block::ControlBlock;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::Outcome;
use relive_session::replay::{Replayer, StatusLine};
use relive_trace::control::debugger::{Link, Moment, Reason, Stop, command};
use rustix::process::Signal;
use std::time::{Duration, Instant};

/// The process runs at least this long between two checkpoints, and at least [`COST_FACTOR`] times as long as the last
/// one took. Most of its cost comes later, when the process writes to the pages that they share.
pub const INTERVAL: Duration = Duration::from_millis(100);
const COST_FACTOR: u32 = 40;
/// On the way to a distant moment, a checkpoint is taken this many ticks before it. Further steps back start there.
const NEAR_TICKS: u64 = 1 << 12;
/// A trace does not show where a running thread was killed. So a request without a limit ends after the last record, once it
/// has taken this many times as long as the recording, plus the margin.
const KILLED_FACTOR: u32 = 3;
/// The margin of that limit. The program stops there, and a note reports it.
const KILLED_MARGIN: Duration = Duration::from_secs(2);

/// Where a movement has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrival {
    /// At a stop of a thread.
    At(Stop),
    /// At the first instruction.
    Start(Stop),
    /// Where the recording ends, or the replay has diverged.
    End(Stop),
    /// After the end of the process.
    Gone(Outcome),
}

/// What differs between the clients of a [`Timeline`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Settings {
    /// The most memory that checkpoints may take.
    pub budget: u64,
    /// The least time between two checkpoints.
    pub interval: Duration,
    /// Whether the user sees the program's output.
    pub shows_output: bool,
}

/// The debugged process, and the moment at which it is.
pub struct Timeline<'a> {
    /// The trace.
    pub replayer: &'a Replayer,
    blocked: &'a BlockedSignals,
    /// The index of the process image.
    pub image: u32,
    /// The most memory that checkpoints may take.
    budget: u64,
    /// Gets what the user should hear of.
    pub notify: &'a mut dyn FnMut(Note),
    /// Where the process halts.
    pub traps: Traps,
    /// Further moments at which a forward run halts, in their order, with the message for each.
    pub halts: Vec<(Moment, String)>,
    /// If not 0, the MPI step at which a forward run halts.
    pub mpi_goal: u64,
    pub(crate) pass: Option<Pass<'a>>,
    /// The passes that have begun at other snapshots. Only their checkpoints live.
    parked: Vec<Pass<'a>>,
    /// The later snapshots of the process in the trace.
    stored: Vec<rewinding::Stored<'a>>,
    /// The [origin](Pass::origin) of the passes whose output the user sees.
    shown_origin: u64,
    /// The present.
    pub now: Arrival,
    /// The moment of the first instruction.
    start: Moment,
    /// The process is not in the state that the replay has at `now`, and must be replaced before the replay goes on.
    pub is_dirty: bool,
    /// The user hears nothing of this pass.
    is_trial: bool,
    /// Why the replay could not go on, if a silent scan has found that.
    withheld: Option<Note>,
    /// How much of the program's output the user has seen.
    echoed: [u64; 2],
    /// The least time between two checkpoints.
    interval: Duration,
    until_checkpoint: Duration,
}

/// Says whether the user has asked to stop.
pub type Interrupt<'a> = &'a mut dyn FnMut() -> bool;

impl Arrival {
    /// The stop, unless the process is gone.
    pub fn stop(self) -> Option<Stop> {
        match self {
            Self::At(stop) | Self::Start(stop) | Self::End(stop) => Some(stop),
            Self::Gone(_) => None,
        }
    }
}

impl<'a> Timeline<'a> {
    /// Replays up to the first instruction of process `image`.
    pub fn new(
        replayer: &'a Replayer,
        blocked: &'a BlockedSignals,
        image: u32,
        settings: Settings,
        notify: &'a mut dyn FnMut(Note),
    ) -> Result<Self, EngineError> {
        let Settings { budget, interval, shows_output } = settings;
        let mut timeline = Self {
            replayer,
            blocked,
            image,
            budget,
            notify,
            traps: Traps::default(),
            halts: Vec::new(),
            mpi_goal: 0,
            pass: None,
            parked: Vec::new(),
            stored: rewinding::Stored::all(replayer, image),
            shown_origin: 0,
            now: Arrival::Gone(Outcome::Exited(0)),
            start: Moment::START,
            is_dirty: false,
            is_trial: false,
            withheld: None,
            echoed: if shows_output { [0; 2] } else { NO_OUTPUT },
            interval,
            until_checkpoint: interval,
        };
        timeline.restart(None)?;
        Ok(timeline)
    }

    /// The control block of the present pass, unless the process has been killed.
    pub fn control_block(&self) -> Option<&ControlBlock> {
        self.pass.as_ref().map(|pass| &*pass.shared)
    }

    /// The part of it through which the process is driven.
    pub fn link(&self) -> Option<&Link> {
        self.pass.as_ref().map(Pass::link)
    }

    /// The number of MPI steps that the process has made.
    #[must_use]
    pub fn mpi_steps(&self) -> u64 {
        self.link().map_or(0, |link| link.mpi_steps.load(std::sync::atomic::Ordering::Relaxed))
    }

    /// The number of checkpoints.
    pub fn checkpoint_count(&self) -> usize {
        self.pass.as_ref().map_or(0, |pass| pass.checkpoints.count())
    }

    /// The memory that they take.
    pub fn checkpoint_bytes(&self) -> u64 {
        self.pass.as_ref().map_or(0, |pass| pass.checkpoints.measure())
    }

    /// Kills the process.
    pub fn kill(&mut self) {
        self.pass = None;
        self.parked.clear();
        self.now = Arrival::Gone(Outcome::Killed(Signal::KILL.as_raw()));
    }

    /// Begins again as a new run, whose output is shown again.
    pub fn run_again(&mut self) -> Result<(), EngineError> {
        if !matches!(self.now, Arrival::Start(_)) || self.is_dirty {
            self.kill();
            self.echoed = [0; 2];
            self.shown_origin = 0;
            self.restart(None)?;
        }
        Ok(())
    }

    fn note_output(&mut self) {
        if let Some(echoed) = self.pass.as_ref().filter(|pass| pass.origin == self.shown_origin).map(Pass::echoed)
            && !self.is_dirty
        {
            self.echoed = [0, 1].map(|stream| self.echoed[stream].max(echoed[stream]));
        }
    }

    /// The stop from which the process can go on as the replay does.
    fn live(&self) -> Option<Stop> {
        let (Arrival::At(stop) | Arrival::Start(stop)) = self.now else { return None };
        (!self.is_dirty && !matches!(stop.reason, Reason::Signal(_))).then_some(stop)
    }

    /// Takes a checkpoint of the present, if that is possible.
    fn checkpoint(&mut self) -> Result<(), EngineError> {
        let start = Instant::now();
        if let Some((stop, pass)) = self.live().zip(self.pass.as_mut()) {
            pass.checkpoint(stop, self.budget / (1 + self.stored.len().min(rewinding::PARKED_MAX)) as u64)?;
        }
        self.until_checkpoint = self.interval.max(start.elapsed() * COST_FACTOR);
        Ok(())
    }

    /// Carries out one request, and interrupts it for checkpoints. A scan with a limit reports no notes, because the
    /// user has already seen them.
    fn run(&mut self, request: &Request<'_>, interrupt: Interrupt<'_>) -> Result<Arrival, EngineError> {
        match &self.pass {
            Some(pass) if !matches!(self.now, Arrival::End(_)) => pass.resume(request)?,
            _ => return Ok(self.now),
        }
        let is_open_ended = request.limit == Moment::NEVER && !request.is_scan && !self.is_dirty;
        let resumed = Instant::now();
        let shared = self.shared()?;
        let mut status_line = StatusLine::begin(self.replayer, &shared);
        loop {
            let progress = self.pass.as_ref().map(Pass::progress);
            let (start, mut is_wanted) = (Instant::now(), false);
            let allowed = if self.is_dirty { Duration::MAX } else { self.until_checkpoint };
            let mut halts = || {
                status_line.update();
                is_wanted = is_wanted || interrupt();
                is_wanted || start.elapsed() > allowed
            };
            self.now = self.wait(request.is_scan && request.limit != Moment::NEVER || self.is_dirty, &mut halts)?;
            self.until_checkpoint = self.until_checkpoint.saturating_sub(start.elapsed());
            self.note_output();
            if is_wanted || !matches!(self.now, Arrival::At(Stop { reason: Reason::Interrupt, .. })) {
                return Ok(self.now);
            }
            if is_open_ended
                && resumed.elapsed() > self.replayer.duration() * KILLED_FACTOR + KILLED_MARGIN
                && let Some(pass) = self.pass.as_ref().filter(|pass| Some(pass.progress()) == progress)
                && let Some((note, stop)) = pass.note_of_kill().zip(self.now.stop())
            {
                (self.notify)(note);
                self.now = Arrival::At(Stop { reason: Reason::Limit, ..stop });
                return Ok(self.now);
            }
            self.checkpoint()?;
            self.pass.iter().try_for_each(|pass| pass.send(command::RUN))?;
        }
    }

    fn wait(&mut self, is_silent: bool, interrupt: Interrupt<'_>) -> Result<Arrival, EngineError> {
        let Some(pass) = self.pass.as_mut() else { return Ok(self.now) };
        let mut notify = |note| {
            if !is_silent && !self.is_trial {
                (self.notify)(note);
            } else if !matches!(note, Note::NonFatal(_)) {
                self.withheld = Some(note);
            }
        };
        Ok(match pass.wait(interrupt, &mut notify)? {
            Event::Halted(stop) => Arrival::At(stop),
            Event::Stuck(note) => {
                notify(note);
                let LastCall { clock, thread } = LastCall::of(pass.link());
                let at = Moment::after(clock);
                Arrival::End(Stop { at, thread, reason: Reason::Limit, access: None })
            }
            Event::Ended(outcome, note) => {
                note.into_iter().for_each(notify);
                Arrival::Gone(outcome)
            }
        })
    }

    /// The first of [`Self::halts`] that lies ahead.
    pub fn next_halt(&self) -> Option<Moment> {
        let now = self.now.stop()?.at;
        self.halts.iter().map(|&(at, _)| at).find(|&at| now < at)
    }

    /// Runs to the next trap, or until `stepper` has made a step.
    pub fn forward(&mut self, stepper: Option<Stepper>, interrupt: Interrupt<'_>) -> Result<Arrival, EngineError> {
        if let Arrival::Gone(_) = self.now {
            return Ok(self.now);
        }
        if self.until_checkpoint.is_zero() {
            self.checkpoint()?;
        }
        let traps = self.traps.clone();
        let limit = self.next_halt().unwrap_or(Moment::NEVER);
        self.run(&Request { limit, traps: &traps, stepper, mpi_step: self.mpi_goal, ..Request::FREE }, interrupt)
    }

    /// Runs to the next of `traps`, or to `limit`.
    pub(crate) fn run_to_trap(
        &mut self,
        traps: &Traps,
        limit: Moment,
        interrupt: Interrupt<'_>,
    ) -> Result<Arrival, EngineError> {
        if self.until_checkpoint.is_zero() && self.budget > 0 {
            self.checkpoint()?;
        }
        self.run(&Request { limit, traps, ..Request::FREE }, interrupt)
    }

    /// Prepares for a change that the replay does not make.
    pub fn mark_dirty(&mut self) -> Result<(), EngineError> {
        if !self.is_dirty {
            self.checkpoint()?;
            self.is_dirty = true;
        }
        Ok(())
    }

    /// Carries out a request that makes the process dirty. Returns its stop, unless the process has ended or is stuck. The
    /// present stays what it is.
    pub fn run_dirty(&mut self, request: &Request<'_>, interrupt: Interrupt<'_>) -> Result<Option<Stop>, EngineError> {
        self.mark_dirty()?;
        // The user sees the replay's output when the replay itself gets there.
        self.pass.iter().for_each(|pass| skip_output(&pass.shared, NO_OUTPUT));
        let now = self.now;
        let arrival = self.run(request, interrupt)?;
        self.now = now;
        Ok(if let Arrival::At(stop) = arrival { Some(stop) } else { None })
    }

    /// Replaces a dirty process.
    pub fn undo_changes(&mut self) -> Result<(), EngineError> {
        if self.is_dirty
            && let Some(stop) = self.now.stop()
        {
            self.go_to(stop, &mut || false)?;
        }
        Ok(())
    }

    /// Scans from the present to the limit of `request`. Returns `false` if the user has interrupted that.
    fn scan(&mut self, request: &Request<'_>, interrupt: Interrupt<'_>) -> Result<bool, EngineError> {
        let (limit, now) = (request.limit, self.now.stop().map_or(Moment::START, |stop| stop.at));
        log::debug!("scanning from clock {} to {}", now.clock, limit.clock);
        self.pass.iter().for_each(Pass::clear_notes);
        let near = Moment { clock: limit.clock.saturating_sub(NEAR_TICKS), ip: 0 };
        for leg in [near, limit].into_iter().filter(|leg| *leg == limit || leg.clock > now.clock + NEAR_TICKS) {
            if self.now.stop().is_some_and(|stop| stop.at >= leg) {
                continue;
            }
            match self.run(&Request { limit: leg, is_scan: true, ..*request }, interrupt)?.stop() {
                Some(stop) if stop.reason == Reason::Interrupt => return Ok(false),
                Some(stop) if leg.ip == 0 && stop.at >= leg => {}
                // Each pass has the same moments. The end of a recording is only known to the tick.
                Some(stop) if stop.at == leg || leg == Moment::after(stop.at.clock) => {}
                _ => return Err(EngineError::Unrepeatable),
            }
            if leg != limit {
                self.checkpoint()?;
            }
        }
        Ok(true)
    }

    /// Goes to the moment of `stop`.
    fn go_to(&mut self, stop: Stop, interrupt: Interrupt<'_>) -> Result<Arrival, EngineError> {
        self.rewind(self.now.stop().is_some_and(|now| now.at <= stop.at), |it| it.at <= stop.at)?;
        if self.scan(&Request { limit: stop.at, ..Request::FREE }, interrupt)? && !matches!(self.now, Arrival::End(_)) {
            self.now = Arrival::At(stop);
        }
        Ok(self.now)
    }
}
