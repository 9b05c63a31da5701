//! Moves the debugged process forwards and backwards in time.
//!
//! To go back, a new pass *scans* up to the present moment and notes the last breakpoint, watch or step on its way.
//! A further pass then runs to that moment.

use super::ServerError;
use super::pass::{Event, Pass, Request, Stepper, Traps};
use crate::debugger::run::Note;
use crate::launch::signals::BlockedSignals;
use crate::launch::supervise::Outcome;
use crate::replay::Replayer;
use relive_trace::control::debugger::{Moment, Reason, Stop};
use std::sync::atomic::Ordering::Relaxed;

/// A backward step first looks this many ticks back, and then [`WIDENING`] times as far, and so on.
const FIRST_WINDOW: u64 = 64;
const WIDENING: u64 = 16;
/// The value of [`Stepper::frames`] with which a step passes over nothing.
const ANY_DEPTH: u64 = 1;

/// Where a movement has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    /// At a stop of a thread.
    At(Stop),
    /// At the first instruction.
    Start(Stop),
    /// Where the recording ends, or the replay has diverged.
    End(Stop),
    /// After the end of the process.
    Gone(Outcome),
}

/// The debugged process, and the moment at which it is.
pub(super) struct Timeline<'a> {
    replayer: &'a Replayer,
    blocked: &'a BlockedSignals,
    image: u32,
    notify: &'a mut dyn FnMut(Note),
    pub(super) traps: Traps,
    pub(super) pass: Option<Pass<'a>>,
    pub(super) now: Arrival,
    /// How much of the program's output the user has seen.
    echoed: [u64; 2],
}

/// Says whether the user has asked to stop.
pub(super) type Interrupt<'a> = &'a mut dyn FnMut() -> bool;

impl Arrival {
    /// The stop, unless the process is gone.
    pub(super) fn stop(self) -> Option<Stop> {
        match self {
            Self::At(stop) | Self::Start(stop) | Self::End(stop) => Some(stop),
            Self::Gone(_) => None,
        }
    }
}

impl<'a> Timeline<'a> {
    /// Replays up to the first instruction of process `image`.
    pub(super) fn new(
        replayer: &'a Replayer,
        blocked: &'a BlockedSignals,
        image: u32,
        notify: &'a mut dyn FnMut(Note),
    ) -> Result<Self, ServerError> {
        let (traps, now) = (Traps::default(), Arrival::Gone(Outcome::Exited(0)));
        let mut timeline = Self { replayer, blocked, image, notify, traps, pass: None, now, echoed: [0; 2] };
        timeline.restart()?;
        Ok(timeline)
    }

    /// Kills the process.
    pub(super) fn kill(&mut self) {
        (self.pass, self.now) = (None, Arrival::Gone(Outcome::Killed(9)));
    }

    /// Begins again as a new run, whose output is shown again.
    pub(super) fn run_again(&mut self) -> Result<(), ServerError> {
        if !matches!(self.now, Arrival::Start(_)) {
            self.kill();
            self.echoed = [0; 2];
            self.restart()?;
        }
        Ok(())
    }

    fn restart(&mut self) -> Result<(), ServerError> {
        if let Some(pass) = self.pass.take() {
            let echoed = pass.echoed();
            self.echoed = [0, 1].map(|stream| self.echoed[stream].max(echoed[stream]));
        }
        let mut pass = Pass::start(self.replayer, self.blocked, self.image, self.echoed)?;
        match pass.wait(&mut || false, self.notify)? {
            Event::Halted(stop) => (self.pass, self.now) = (Some(pass), Arrival::Start(stop)),
            Event::Stuck(note) | Event::Ended(_, Some(note)) => {
                (self.notify)(note);
                return Err(ServerError::NeverStarts(self.image));
            }
            Event::Ended(_, None) => return Err(ServerError::NeverStarts(self.image)),
        }
        Ok(())
    }

    /// Carries out one request. A scan reports no notes, because the user has already seen them.
    fn run(&mut self, request: &Request<'_>, interrupt: Interrupt<'_>) -> Result<Arrival, ServerError> {
        let Some(pass) = self.pass.as_mut().filter(|_| !matches!(self.now, Arrival::End(_))) else {
            return Ok(self.now);
        };
        let mut notify = |note| {
            if !request.is_scan {
                (self.notify)(note);
            }
        };
        pass.resume(request);
        self.now = match pass.wait(interrupt, &mut notify)? {
            Event::Halted(stop) => Arrival::At(stop),
            Event::Stuck(note) => {
                notify(note);
                let [clock, thread] = pass.link().last_call.each_ref().map(|word| word.load(Relaxed));
                let at = Moment::after(clock);
                Arrival::End(Stop { at, thread: thread as u32, reason: Reason::Limit, access: None })
            }
            Event::Ended(outcome, note) => {
                note.into_iter().for_each(notify);
                self.pass = None;
                Arrival::Gone(outcome)
            }
        };
        Ok(self.now)
    }

    /// Runs to the next trap, or until `stepper` has made a step.
    pub(super) fn forward(
        &mut self,
        stepper: Option<Stepper>,
        interrupt: Interrupt<'_>,
    ) -> Result<Arrival, ServerError> {
        let traps = self.traps.clone();
        self.run(&Request { limit: Moment::NEVER, is_scan: false, traps: &traps, stepper }, interrupt)
    }

    /// Runs a new pass up to `limit`. Returns the last trap and the last step on the way, or `None` if the user has
    /// interrupted it.
    fn scan(
        &mut self,
        request: &Request<'_>,
        interrupt: Interrupt<'_>,
    ) -> Result<Option<[Option<Stop>; 2]>, ServerError> {
        self.restart()?;
        if self.now.stop().is_some_and(|start| start.at >= request.limit) {
            return Ok(Some([None; 2]));
        }
        match self.run(request, interrupt)?.stop() {
            Some(stop) if stop.reason == Reason::Interrupt => Ok(None),
            // Each pass has the same moments. The end of a recording is only known to the tick.
            Some(stop) if stop.at == request.limit || request.limit == Moment::after(stop.at.clock) => {
                Ok(self.pass.as_ref().map(|pass| [pass.link().last_hit.get(), pass.link().last_step.get()]))
            }
            _ => Err(ServerError::Unrepeatable),
        }
    }

    /// Goes to the moment of `stop`, or to the start.
    fn go_to(&mut self, stop: Option<Stop>, interrupt: Interrupt<'_>) -> Result<Arrival, ServerError> {
        let limit = stop.map_or(Moment::START, |stop| stop.at);
        let request = Request { limit, is_scan: true, traps: &Traps::default(), stepper: None };
        if let (Some(_), Some(stop)) = (self.scan(&request, interrupt)?, stop) {
            self.now = Arrival::At(stop);
        }
        Ok(self.now)
    }

    /// Finds the last trap before `limit`, and the last step of `thread`.
    fn last_step(
        &mut self,
        limit: Moment,
        (thread, frames): (u32, u64),
        traps: &Traps,
        interrupt: Interrupt<'_>,
    ) -> Result<Option<[Option<Stop>; 2]>, ServerError> {
        let mut window = FIRST_WINDOW;
        loop {
            let from_clock = limit.clock.saturating_sub(window);
            let stepper = Some(Stepper { thread, from_clock, frames });
            match self.scan(&Request { limit, is_scan: true, traps, stepper }, interrupt)? {
                Some([_, None]) if from_clock > 0 => window = window.saturating_mul(WIDENING),
                found => return Ok(found),
            }
        }
    }

    /// Runs backwards to the previous trap, or until `stepper` has made a step.
    pub(super) fn backward(
        &mut self,
        stepper: Option<Stepper>,
        interrupt: Interrupt<'_>,
    ) -> Result<Arrival, ServerError> {
        let Some(Stop { at: limit, .. }) = self.now.stop() else { return Ok(self.now) };
        let traps = self.traps.clone();
        let found = match stepper {
            Some(stepper) => self.last_step(limit, (stepper.thread, stepper.frames), &traps, interrupt)?,
            None => self.scan(&Request { limit, is_scan: true, traps: &traps, stepper: None }, interrupt)?,
        };
        let Some([hit, step]) = found else { return Ok(self.now) };
        let is_later = |hit: &Stop| {
            step.is_none_or(|step| hit.at > step.at || hit.at == step.at && hit.reason == Reason::Breakpoint)
        };
        let mut goal = hit.filter(is_later).or(step);
        // Backwards, a watchpoint triggers when the access has been undone.
        if let Some(hit) = goal.as_mut().filter(|hit| matches!(hit.reason, Reason::Watch(_))) {
            hit.at = match hit.access {
                Some(access) => access,
                None => match self.last_step(hit.at, (hit.thread, ANY_DEPTH), &Traps::default(), interrupt)? {
                    Some([_, step]) => step.map_or(hit.at, |step| step.at),
                    None => return Ok(self.now),
                },
            };
        }
        self.go_to(goal, interrupt)
    }
}
