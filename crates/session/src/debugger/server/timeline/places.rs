//! Moves the debugged process to a place that the user names, in whichever direction that lies.

use super::super::ServerError;
use super::super::pass::{Pass, Request};
use super::{Arrival, Interrupt, Timeline};
use relive_trace::control::debugger::{Moment, Reason, Stop};
use std::sync::atomic::Ordering::Relaxed;

/// A destination of `goto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Place {
    /// The first instruction.
    Start,
    /// The crash, the end of the recording, or the last instructions before the process exits.
    End,
    /// The first instruction of a thread after it has completed this many events.
    Event(u32, u64),
    /// A stop that the user has named.
    Stop(Stop),
}

impl Timeline<'_> {
    /// Goes to `place`, past all breakpoints and watchpoints.
    pub(in super::super) fn visit(&mut self, place: Place, interrupt: Interrupt<'_>) -> Result<Arrival, ServerError> {
        let event = match place {
            Place::Start => return self.go_to_start(),
            Place::Stop(stop) => return self.go_to(stop, interrupt),
            Place::End => None,
            Place::Event(thread, count) => Some((thread, count)),
        };
        let is_before =
            |events: &[Option<u64>]| event.is_none_or(|(thread, count)| events[thread as usize] < Some(count));
        self.rewind(self.pass.as_ref().is_some_and(|pass| is_before(&pass.events())), |it| is_before(&it.events))?;
        if self.pass.as_ref().is_some_and(|pass| !is_before(&pass.events())) {
            return Ok(self.now);
        }
        loop {
            match self.run(&Request { event, ..Request::FREE }, interrupt)? {
                Arrival::At(Stop { reason: Reason::Library, .. }) => {}
                Arrival::Gone(_) => return self.go_before_exit(interrupt),
                arrival => return Ok(arrival),
            }
        }
    }

    /// Goes back to the tick in which the process has made its last system call.
    fn go_before_exit(&mut self, interrupt: Interrupt<'_>) -> Result<Arrival, ServerError> {
        let clock = self.pass.as_ref().map(Pass::link).map_or(0, |link| link.last_call[0].load(Relaxed));
        let limit = Moment { clock, ip: 0 };
        self.rewind(false, |it| it.stop.at <= limit)?;
        self.scan(&Request { limit, ..Request::FREE }, interrupt)?;
        Ok(self.now)
    }
}
