//! Moves an [`Inspector`] forwards from one trap to the next. Nothing here goes back.

use super::{Inspector, Step, must_stop};
use crate::EngineError;
use crate::note::Note;
use crate::pass::Traps;
use crate::threads::Thread;
use crate::timeline::{Arrival, INTERVAL, Settings, Timeline};
use relive_processes::launch::signals::BlockedSignals;
use relive_session::replay::Replayer;
use relive_trace::control::debugger::{Moment, Reason, Stop};
use std::sync::atomic::Ordering::Relaxed;

/// A system call that has returned.
#[derive(Clone, Copy, Debug)]
pub struct Returned {
    /// Its number.
    pub number: usize,
    /// Its arguments.
    pub arguments: [u64; 6],
    /// Its result, or the negated error number.
    pub result: i64,
}

impl<'a> Inspector<'a> {
    /// Like [`Self::start`], but the process takes no checkpoints, and keeps the registers that it no longer needs.
    pub fn start_walk(
        replayer: &'a Replayer,
        blocked: &'a BlockedSignals,
        image: u32,
        notify: &'a mut dyn FnMut(Note),
    ) -> Result<Self, EngineError> {
        let settings = Settings { budget: 0, interval: INTERVAL, shows_output: false };
        Ok(Self::on(Timeline::new(replayer, blocked, image, settings, notify)?, blocked))
    }

    /// Runs to the next of `traps`, to a new library, or to `limit`. `None` if the process or its recording ends first.
    pub fn next_stop(&mut self, traps: &Traps, limit: Moment) -> Result<Option<Stop>, EngineError> {
        let arrival = self.timeline.run_to_trap(traps, limit, &mut || must_stop(self.blocked, self.deadline))?;
        let Arrival::At(stop) = arrival else { return Ok(None) };
        match stop.reason {
            Reason::Interrupt => return Err(EngineError::Interrupted),
            Reason::Signal(_) => return Ok(None),
            Reason::Limit if stop.at < limit => return Ok(None),
            Reason::Library => self.memory = None,
            _ => {}
        }
        Ok(Some(stop))
    }

    /// Goes on to the next execution of one of `instructions`. `None` if there is none before `limit`.
    pub fn next_hit(&mut self, instructions: &[u64], limit: Moment) -> Result<Option<Step>, EngineError> {
        let traps = Traps { breakpoints: instructions.iter().copied().collect(), ..Traps::NONE };
        while self.stop()?.at < limit {
            if self.next_stop(&traps, limit)?.ok_or(EngineError::Unrepeatable)?.reason == Reason::Breakpoint {
                return self.present().map(Some);
            }
        }
        Ok(None)
    }

    /// Fails if the user has asked to stop. [`Self::next_stop`] checks that only while it waits.
    pub fn check_interrupt(&self) -> Result<(), EngineError> {
        if must_stop(self.blocked, self.deadline) { Err(EngineError::Interrupted) } else { Ok(()) }
    }

    /// The present stop.
    pub fn present_stop(&self) -> Result<Stop, EngineError> {
        self.stop()
    }

    /// The running thread. At a system call its registers are those of the runtime.
    pub fn running_thread(&mut self) -> Result<Thread, EngineError> {
        let index = self.stop()?.thread;
        let view = self.timeline.shared()?.turns()[index as usize].view.load(Relaxed);
        let memory = self.memory()?;
        let view = memory.view_at(view).ok_or(EngineError::Unrepeatable)?;
        let context = memory.words(view.context).ok_or(EngineError::Unrepeatable)?;
        Ok(Thread { index, context, fs_base: view.fs_base, vectors: view.vectors })
    }

    /// At a stop for a system call: that call, unless this is its entry.
    pub fn returned_call(&self) -> Option<Returned> {
        let [number, arguments @ .., has_returned, result] =
            self.timeline.link()?.syscall.each_ref().map(|word| word.load(Relaxed));
        (has_returned != 0).then_some(Returned { number: number as usize, arguments, result: result.cast_signed() })
    }

    /// Whether the program was killed from outside, and the replay has run all its records. It may then run for ever.
    pub fn is_past_last_record(&self) -> bool {
        self.timeline.pass.as_ref().is_some_and(|pass| pass.note_of_kill().is_some())
    }
}
