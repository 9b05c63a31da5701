//! Moves an [`Inspector`] forwards from one breakpoint to the next.

use super::{Inspector, Step, must_stop};
use crate::EngineError;
use crate::pass::Traps;
use crate::timeline::Arrival;
use relive_trace::control::debugger::{Moment, Reason, Stop};

impl Inspector<'_> {
    /// Goes on to the next execution of one of `instructions`. `None` if there is none before `limit`.
    pub fn next_hit(&mut self, instructions: &[u64], limit: Moment) -> Result<Option<Step>, EngineError> {
        self.timeline.traps = Traps { breakpoints: instructions.iter().copied().collect(), ..Traps::NONE };
        self.timeline.halts = vec![(limit, String::new())];
        let hit = self.run_to_breakpoint(limit);
        self.timeline.traps = Traps::NONE;
        self.timeline.halts.clear();
        hit
    }

    fn run_to_breakpoint(&mut self, limit: Moment) -> Result<Option<Step>, EngineError> {
        while self.stop()?.at < limit {
            self.memory = None;
            match self.timeline.forward(None, &mut || must_stop(self.blocked, self.deadline))? {
                Arrival::At(Stop { reason: Reason::Breakpoint, .. }) => return self.present().map(Some),
                Arrival::At(Stop { reason: Reason::Interrupt, .. }) => return Err(EngineError::Interrupted),
                Arrival::At(_) => {}
                _ => return Err(EngineError::Unrepeatable),
            }
        }
        Ok(None)
    }
}
