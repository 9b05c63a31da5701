//! Takes the debugged process to the nearest state from which it can run to a moment: a checkpoint, a snapshot in the
//! trace, or the start.

use super::{Arrival, Timeline};
use crate::EngineError;
use crate::pass::{Event, NO_OUTPUT, Pass};
use relive_session::replay::Replayer;
use relive_trace::control::debugger::{Moment, Stop};
use relive_trace::recording::Snapshot;
use std::sync::atomic::Ordering::Relaxed;

/// The most passes besides the present one. They share the memory for checkpoints.
pub(super) const PARKED_MAX: usize = 1;

/// Where a checkpoint or a snapshot lies.
#[derive(Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) at: Moment,
    /// See [`Pass::events`].
    pub(super) events: &'a [Option<u64>],
    pub(super) mpi_steps: u64,
}

/// A snapshot in the trace.
pub(super) struct Stored<'a> {
    snapshot: &'a Snapshot,
    /// Its first moment, and the events then. Both are estimates until a pass has begun there.
    at: Moment,
    events: Vec<Option<u64>>,
}

impl<'a> Stored<'a> {
    pub(super) fn all(replayer: &'a Replayer, image: u32) -> Vec<Self> {
        let recording = replayer.recording();
        let describe = |snapshot: &'a Snapshot| Self {
            snapshot,
            at: Moment::after(snapshot.mark.clock.saturating_add(1)),
            events: (0..recording.thread_count()).map(|index| snapshot.events_of(recording, index)).collect(),
        };
        replayer.later_snapshots(image).into_iter().map(describe).collect()
    }
}

impl Timeline<'_> {
    /// Goes to the last checkpoint or snapshot for which `is_early_enough` holds, or to the start. If the present `may_stay`,
    /// it counts as a checkpoint.
    pub(super) fn rewind(
        &mut self,
        may_stay: bool,
        is_early_enough: impl Fn(Candidate<'_>) -> bool,
    ) -> Result<(), EngineError> {
        let last_of = |pass: &Pass<'_>| {
            let found = pass.checkpoints.last(|it| {
                is_early_enough(Candidate { at: it.stop.at, events: &it.events, mpi_steps: it.mpi_steps })
            })?;
            Some((pass.origin, found.stop))
        };
        let checkpoint = self.parked.iter().chain(&self.pass).filter_map(last_of).max_by_key(|(_, stop)| stop.at);
        let present = if may_stay { self.live().map(|now| now.at) } else { None };
        let nearest = present.max(checkpoint.map(|(_, stop)| stop.at));
        let stored = self
            .stored
            .iter()
            .rposition(|it| is_early_enough(Candidate { at: it.at, events: &it.events, mpi_steps: 0 }));
        if let Some(index) = stored.filter(|&index| Some(self.stored[index].at) > nearest) {
            self.restart(Some(index))?;
            let is_there = self.stored.get(index).is_some_and(|it| {
                self.live().map(|now| now.at) == Some(it.at)
                    && is_early_enough(Candidate { at: it.at, events: &it.events, mpi_steps: 0 })
            });
            return if is_there { Ok(()) } else { self.rewind(false, is_early_enough) };
        }
        if present.is_some() && present == nearest {
            return Ok(());
        }
        if let Some((origin, stop)) = checkpoint
            && self.restore(origin, stop)?
        {
            return Ok(());
        }
        self.restart(None)
    }

    /// Goes to the last snapshot of the process, if that lies ahead. Returns whether the trace has one.
    pub(crate) fn skip_ahead(&mut self) -> Result<bool, EngineError> {
        let Some(last) = self.stored.last().map(|last| last.at) else { return Ok(false) };
        self.rewind(true, |it| it.at <= last)?;
        Ok(true)
    }

    /// Whether the process has run before the first moment that the trace has.
    pub fn lacks_start(&self) -> bool {
        self.replayer.recording().restored_from(self.image).is_some()
    }

    /// The first moment that the trace has.
    pub fn first_moment(&self) -> Moment {
        self.start
    }

    /// How much of its output a pass with this origin does not show. Output never comes after later output.
    fn echoed_from(&mut self, origin: u64) -> [u64; 2] {
        if origin > self.shown_origin && self.echoed != NO_OUTPUT {
            self.shown_origin = origin;
            self.echoed = [0; 2];
        }
        if origin == self.shown_origin { self.echoed } else { NO_OUTPUT }
    }

    /// Makes the pass with this origin the present one, or leaves none.
    fn switch_to(&mut self, origin: u64) {
        if let Some(mut left) = self.pass.take_if(|pass| pass.origin != origin) {
            left.kill();
            self.parked.insert(0, left);
        }
        if let Some(index) = self.parked.iter().position(|pass| pass.origin == origin) {
            self.pass = Some(self.parked.remove(index));
        }
        self.parked.truncate(PARKED_MAX);
    }

    fn restore(&mut self, origin: u64, stop: Stop) -> Result<bool, EngineError> {
        self.switch_to(origin);
        let echoed = self.echoed_from(origin);
        if !self.pass.as_mut().expect("a pass has the checkpoint").restore(stop.at, echoed)? {
            return Ok(false);
        }
        self.now = if stop.at == self.start { Arrival::Start(stop) } else { Arrival::At(stop) };
        self.is_dirty = false;
        self.until_checkpoint = self.until_checkpoint.max(self.interval);
        Ok(true)
    }

    /// Begins a new pass at the stored snapshot with this index, or at the start. A snapshot after which the process executes
    /// nothing is forgotten, and there is no pass then.
    pub(super) fn restart(&mut self, index: Option<usize>) -> Result<(), EngineError> {
        let snapshot = index.map(|index| self.stored[index].snapshot);
        let origin = snapshot.map_or(0, |snapshot| snapshot.mark.time);
        let earlier = self.shared().ok();
        self.switch_to(origin);
        self.pass = None;
        self.is_dirty = true;
        let mut pass = Pass::start(self.replayer, self.blocked, self.image, self.echoed_from(origin), snapshot)?;
        match (pass.wait(&mut || false, self.notify)?, index) {
            (Event::Halted(stop), None) => {
                self.now = Arrival::Start(stop);
                self.start = stop.at;
            }
            (Event::Halted(stop), Some(index)) => {
                self.now = Arrival::At(stop);
                log::debug!("starting at the snapshot of {origin} microseconds");
                self.stored[index].at = stop.at;
                self.stored[index].events = pass.events();
            }
            (event, Some(index)) => {
                log::debug!("no pass can begin at the snapshot of {origin} microseconds: {event:?}");
                self.stored.remove(index);
                return Ok(());
            }
            (Event::Stuck(note) | Event::Ended(_, Some(note)), None) => {
                (self.notify)(note);
                return Err(EngineError::NeverStarts(self.image));
            }
            (Event::Ended(_, None), None) => return Err(EngineError::NeverStarts(self.image)),
        }
        if let Some(earlier) = earlier {
            // A client sets these once, before the process runs.
            let [from, to] = [&earlier.control().gdb, pass.link()]
                .map(|link| link.heap.functions.iter().chain([&link.ignores_dead_values]));
            from.zip(to).for_each(|(from, to)| to.store(from.load(Relaxed), Relaxed));
        }
        self.pass = Some(pass);
        self.is_dirty = false;
        self.note_output();
        self.checkpoint()
    }
}
