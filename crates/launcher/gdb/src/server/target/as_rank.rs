//! What a job needs to move the debugged process together with other ranks.

use super::{DebugError, Debuggee};
use gdbstub::common::Pid;
use relive_checkpoints::timeline::{Interrupt, Place};
use relive_trace::control::debugger::Reason;

/// A movement that gdb has asked for. A rank that has to wait on the way gets it again.
#[derive(Clone, Copy, Debug, Default)]
pub(in super::super) struct Motion {
    pub(in super::super) stepping: Option<u32>,
    pub(in super::super) is_reverse: bool,
    step_range: [u64; 2],
    is_scheduler_locked: bool,
}

impl Motion {
    /// What the other ranks do meanwhile.
    pub(in super::super) fn of_others(self) -> Self {
        Self { is_reverse: self.is_reverse, ..Self::default() }
    }
}

impl Debuggee<'_> {
    /// gdb's id of the process. That of a rank is also the number of its inferior.
    pub(in super::super) fn pid(&self) -> Pid {
        Pid::MIN.saturating_add(self.rank.unwrap_or(0) as usize)
    }

    pub(in super::super) fn take_motion(&mut self) -> Motion {
        let Self { stepping, is_reverse, step_range, is_scheduler_locked, .. } = *self;
        self.forget_request();
        Motion { stepping, is_reverse, step_range, is_scheduler_locked }
    }

    pub(in super::super) fn set_motion(&mut self, motion: Motion) {
        self.stepping = motion.stepping;
        self.is_reverse = motion.is_reverse;
        self.step_range = motion.step_range;
        self.is_scheduler_locked = motion.is_scheduler_locked;
    }

    pub(in super::super) fn reason(&self) -> Option<Reason> {
        self.timeline.now.stop().map(|stop| stop.reason)
    }

    pub(in super::super) fn is_at_mpi_step(&self, number: u64) -> bool {
        self.reason() == Some(Reason::MpiStep) && self.timeline.mpi_steps() == number
    }

    /// Goes to `place` without a stop that gdb hears of.
    pub(in super::super) fn move_quietly(&mut self, place: Place, interrupt: Interrupt<'_>) -> Result<(), DebugError> {
        self.deferred = None;
        self.discard_changes();
        self.timeline.visit(place, interrupt)?;
        Ok(())
    }
}
