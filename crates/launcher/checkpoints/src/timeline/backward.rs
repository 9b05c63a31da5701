//! Moves the debugged process backwards.
//!
//! A copy of the last checkpoint *scans* up to the present and notes the last breakpoint, watch or step on its way. If
//! there is none, the stretch before that checkpoint is scanned, and so on. A further copy then runs to that moment.

use super::{Arrival, Interrupt, Timeline};
use crate::EngineError;
use crate::pass::{Request, Stepper, Traps};
use relive_trace::control::debugger::{Moment, Reason, Stop};
use std::sync::atomic::Ordering::Relaxed;

/// A backward step first looks this many ticks back, and then [`WIDENING`] times as far, and so on.
const FIRST_WINDOW: u64 = 16;
const WIDENING: u64 = 16;
/// The value of [`Stepper::frames`] with which a step passes over nothing.
pub const ANY_DEPTH: u64 = 1;

/// The result of a search.
enum Found {
    Stop(Stop),
    Nothing,
    Interrupted,
}

impl Timeline<'_> {
    /// Finds the last trap or step before `limit`.
    fn search(
        &mut self,
        mut limit: Moment,
        stepper: Option<Stepper>,
        traps: &Traps,
        interrupt: Interrupt<'_>,
    ) -> Result<Found, EngineError> {
        let mut window = FIRST_WINDOW;
        let has_checkpoints = self.pass.as_ref().is_some_and(|pass| pass.checkpoints.count() > 0);
        if stepper.is_none() && has_checkpoints && limit > self.start {
            // Each hit costs a scan microseconds, and there may be millions. This leaves a checkpoint just before the last ones.
            self.rewind(false, |it| it.at < limit)?;
            if !self.scan(&Request { limit, ..Request::FREE }, interrupt)? {
                return Ok(Found::Interrupted);
            }
        }
        while limit > self.start {
            let from_clock = limit.clock.saturating_sub(window);
            self.rewind(false, |it| it.at < limit)?;
            let begin = self.now.stop().map_or(self.start, |stop| stop.at);
            let stepper = stepper.map(|it| Stepper { from_clock, ..it });
            if !self.scan(&Request { limit, traps, stepper, ..Request::FREE }, interrupt)? {
                return Ok(Found::Interrupted);
            }
            let Some(link) = self.link() else { break };
            let (hit, step) = (link.last_hit.get(), link.last_step.get());
            // The stepping thread may also have run before the window, where its steps were not noted.
            let ran_until = link.stepper_ran_until.load(Relaxed);
            let may_step = step.is_none() && ran_until > begin.clock && from_clock > begin.clock;
            let is_later = |hit: &Stop| match step {
                Some(step) => hit.at > step.at || hit.at == step.at && hit.reason == Reason::Breakpoint,
                None => !may_step || hit.at.clock >= ran_until.min(from_clock),
            };
            match hit.filter(is_later).or(step) {
                Some(stop) => return Ok(Found::Stop(stop)),
                None if !may_step => limit = begin,
                None if ran_until > from_clock => window = window.saturating_mul(WIDENING),
                None => limit = Moment { clock: ran_until, ip: 0 },
            }
        }
        Ok(Found::Nothing)
    }

    /// Runs backwards to the previous trap, or until `stepper` has made a step.
    pub fn backward(&mut self, stepper: Option<Stepper>, interrupt: Interrupt<'_>) -> Result<Arrival, EngineError> {
        let Some(Stop { at: limit, .. }) = self.now.stop() else { return Ok(self.now) };
        let traps = self.traps.clone();
        let has_passed_catch = self.link().is_some_and(|link| {
            link.handled_signals.load(Relaxed) & traps.signals != 0 || traps.forks && link.has_forked.load(Relaxed) != 0
        });
        let is_aimless = stepper.is_none()
            && !has_passed_catch
            && traps.breakpoints.is_empty()
            && traps.watches.is_empty()
            && traps.syscalls == Traps::NONE.syscalls;
        let found = if is_aimless { Found::Nothing } else { self.search(limit, stepper, &traps, interrupt)? };
        let mut goal = match found {
            Found::Stop(stop) => stop,
            Found::Nothing => return self.go_to_start(),
            Found::Interrupted => return Ok(self.now),
        };
        // Backwards, a watchpoint triggers when the access has been undone.
        if let Some(access) = goal.access {
            goal.at = access;
        } else if let Reason::Watch(_) = goal.reason {
            let stepper = Stepper { thread: goal.thread, from_clock: 0, frames: ANY_DEPTH };
            match self.search(goal.at, Some(stepper), &Traps::default(), interrupt)? {
                Found::Stop(step) => goal.at = step.at,
                Found::Nothing => {}
                Found::Interrupted => return Ok(self.now),
            }
        }
        self.go_to(goal, interrupt)
    }

    pub(super) fn go_to_start(&mut self) -> Result<Arrival, EngineError> {
        let start = self.start;
        self.rewind(false, |it| it.at == start)?;
        Ok(self.now)
    }
}
