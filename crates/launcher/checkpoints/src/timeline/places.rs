//! Moves the debugged process to a place that the user names, in whichever direction that lies.

use super::{Arrival, Interrupt, Timeline};
use crate::EngineError;
use crate::pass::{LastCall, NO_OUTPUT, Request, Traps, skip_output};
use crate::race_stops::RaceStops;
use relive_trace::control;
use relive_trace::control::debugger::{Moment, Reason, Stop};
use std::sync::atomic::Ordering::Relaxed;

/// A destination of `goto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The first instruction.
    Start,
    /// The crash, the end of the recording, or the last instructions before the process exits.
    End,
    /// The first instruction of a thread after it has completed this many events.
    Event(u32, u64),
    /// The start or the end of an MPI call, by the number of that step.
    MpiStep(u64),
    /// A stop that the user has named.
    Stop(Stop),
    /// A position that `relive why` has printed. If the replay has no such moment, the next one, or the end.
    Moment(Moment),
}

impl Timeline<'_> {
    /// Goes to `place`, past all breakpoints and watchpoints.
    pub fn visit(&mut self, place: Place, interrupt: Interrupt<'_>) -> Result<Arrival, EngineError> {
        let event = match place {
            Place::Start => return self.go_to_start(),
            Place::Stop(stop) => return self.go_to(stop, interrupt),
            Place::Moment(at) => return self.go_to_moment(at, interrupt),
            Place::MpiStep(number) => return self.go_to_mpi_step(number, interrupt),
            Place::End => None,
            Place::Event(thread, count) => Some((thread, count)),
        };
        let is_before =
            |events: &[Option<u64>]| event.is_none_or(|(thread, count)| events[thread as usize] < Some(count));
        self.rewind(self.pass.as_ref().is_some_and(|pass| is_before(&pass.events())), |it| is_before(it.events))?;
        if self.pass.as_ref().is_some_and(|pass| !is_before(&pass.events())) {
            return Ok(self.now);
        }
        match self.run_past_libraries(&Request { event, ..Request::FREE }, interrupt)? {
            Arrival::Gone(_) => self.go_before_exit(interrupt),
            arrival => Ok(arrival),
        }
    }

    fn go_to_moment(&mut self, at: Moment, interrupt: Interrupt<'_>) -> Result<Arrival, EngineError> {
        self.withheld = None;
        match self.reach(at, interrupt) {
            Ok(()) | Err(EngineError::Interrupted) => return Ok(self.now),
            Err(EngineError::Unrepeatable) => {}
            Err(error) => return Err(error),
        }
        // Unlike other scans, this one may have covered a part of the replay that the user has not seen.
        if let Some(note) = self.withheld.take() {
            (self.notify)(note);
        }
        if self.now.stop().is_none() { self.go_before_exit(interrupt) } else { Ok(self.now) }
    }

    fn go_to_mpi_step(&mut self, number: u64, interrupt: Interrupt<'_>) -> Result<Arrival, EngineError> {
        if self.mpi_steps() == number && self.live().is_some_and(|stop| stop.reason == Reason::MpiStep) {
            return Ok(self.now);
        }
        self.rewind(self.mpi_steps() < number, |it| it.mpi_steps < number)?;
        match self.run_past_libraries(&Request { mpi_step: number, ..Request::FREE }, interrupt)? {
            Arrival::Gone(_) => self.go_before_exit(interrupt),
            arrival => Ok(arrival),
        }
    }

    /// Runs until the process begins the system call `number` for the `count`-th time from now.
    pub(crate) fn run_to_call(&mut self, number: u64, count: u64, interrupt: Interrupt<'_>) -> Result<(), EngineError> {
        let mut traps = Traps::NONE;
        *traps.syscalls.get_mut(number as usize / 64).ok_or(EngineError::Unrepeatable)? = 1 << (number % 64);
        let mut begun = 0;
        while begun < count {
            match self.run_past_libraries(&Request { traps: &traps, ..Request::FREE }, interrupt)? {
                Arrival::At(Stop { reason: Reason::Syscall, .. }) => {}
                Arrival::At(Stop { reason: Reason::Interrupt, .. }) => return Err(EngineError::Interrupted),
                _ => return Err(EngineError::Unrepeatable),
            }
            let shared = self.shared()?;
            let [.., has_returned, _] = &shared.control().gdb.syscall;
            begun += u64::from(has_returned.load(Relaxed) == 0);
        }
        Ok(())
    }

    fn run_past_libraries(&mut self, request: &Request<'_>, interrupt: Interrupt<'_>) -> Result<Arrival, EngineError> {
        let mut request = *request;
        while let Arrival::At(Stop { reason: Reason::Library, .. }) = self.run(&request, interrupt)? {
            let left = self.pass.as_ref().map_or(0, |pass| pass.link().hit[1].load(Relaxed));
            request.hit = request.hit.map(|(thread, _)| (thread, left));
        }
        Ok(self.now)
    }

    /// Finds the stop before an access of a race, without showing the program's output.
    fn find_access(&mut self, access: &control::Stop, interrupt: Interrupt<'_>) -> Result<Option<Stop>, EngineError> {
        let thread = access.thread as u32 - 1;
        self.visit(Place::Event(thread, access.event), interrupt)?;
        let last = u64::from(access.counted != access.instruction);
        for (address, count) in [(access.counted, access.count), (access.instruction, last)] {
            // A breakpoint is not hit where the thread already is.
            let count = count.saturating_sub(self.now.stop().is_some_and(|stop| stop.at.ip == address).into());
            if count > 0 {
                let traps = &Traps { breakpoints: [address].into(), ..Traps::NONE };
                self.run_past_libraries(&Request { traps, hit: Some((thread, count)), ..Request::FREE }, interrupt)?;
            }
        }
        Ok(self.live().filter(|stop| stop.thread == thread && stop.reason != Reason::Interrupt))
    }

    /// Makes every later run halt at the two accesses of `race`, and starts such a run.
    pub fn halt_at(&mut self, race: &RaceStops, interrupt: Interrupt<'_>) -> Result<(), EngineError> {
        self.echoed = NO_OUTPUT;
        self.pass.iter().for_each(|pass| skip_output(&pass.shared, self.echoed));
        self.is_trial = true;
        let mut found = Vec::new();
        for (which, access) in race.stops.iter().enumerate() {
            found.push((self.find_access(access, interrupt)?.ok_or(EngineError::RaceMissed)?.at, which));
            // The hits were counted in a parallel replay, in which earlier races may have ended otherwise.
            let events = self.pass.as_ref().and_then(|pass| pass.events()[access.thread as usize - 1]);
            if !self.replayer.recording().is_serial() && !race.after_call[which] && events != Some(access.event) {
                return Err(EngineError::RaceMissed);
            }
        }
        self.is_trial = false;
        found.sort_unstable();
        self.halts =
            found.into_iter().enumerate().map(|(nth, (at, which))| (at, race.message(which, nth == 0))).collect();
        self.kill();
        self.run_again()
    }

    /// Goes back to the tick in which the process has made its last system call.
    pub fn go_before_exit(&mut self, interrupt: Interrupt<'_>) -> Result<Arrival, EngineError> {
        let clock = self.link().map_or(0, |link| LastCall::of(link).clock);
        let limit = Moment { clock, ip: 0 };
        self.rewind(false, |it| it.at <= limit)?;
        self.scan(&Request { limit, ..Request::FREE }, interrupt)?;
        Ok(self.now)
    }
}
