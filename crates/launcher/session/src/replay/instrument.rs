//! The instrumentation of a replay: the translator, the race detector, the serial scheduler and the event log.

use super::{Ending, OUT_OF_TIME, ReplayError, Replayer};
use relive_store::event_log::EventLogs;
use relive_store::solution::{Solution, Unusable};
use relive_trace::call_log;
use relive_trace::control::flag;
use relive_trace::control::scheduler::{Scheduler, option};
use relive_trace::races::HAS_RACES;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The instrumentation of a replay.
#[derive(Clone, Debug, Default)]
pub struct Instrument {
    /// Bits of `control::flag`.
    pub flags: u32,
    /// The folder in which the race detector writes its results.
    pub races: Option<PathBuf>,
    /// How many bytes the identification pass watches.
    pub watched: u64,
    /// The thread and event count at which an earlier replay got stuck; see
    /// [`Report::stuck_spin`](super::divergence::Report::stuck_spin).
    pub stuck_spin: Option<(u32, u64)>,
    /// The race analysis serves `relive replay --search`.
    pub serves_search: bool,
    /// The thread that such an analysis slows down.
    pub slow_thread: Option<u32>,
    /// The path of the event log that the replay writes.
    pub event_log: Option<PathBuf>,
    /// What that log has besides the events.
    pub inspection: Option<Inspection>,
    /// The file that gets the program's standard output and standard error.
    pub output: Option<std::sync::Arc<std::fs::File>>,
    /// The folder that gets a snapshot of each process, and the time of that cut.
    pub cut: Option<(PathBuf, u64)>,
    /// The process images that the race detector leaves out.
    pub unanalysed: Vec<u32>,
    /// The file that gets a [log of system calls](relive_trace::call_log), and the mode of that log.
    pub call_log: Option<(PathBuf, u32)>,
}

/// The context switches around which a replay logs accesses; see [`relive_trace::control::scheduler::Inspection`].
#[derive(Clone, Debug, Default)]
pub struct Inspection {
    /// The process image.
    pub process: u32,
    /// Where each of those runs ends.
    pub switches: Vec<[u64; 5]>,
    /// The memory whose accesses are logged.
    pub ranges: Vec<Range<u64>>,
}

impl Inspection {
    fn install(&self, scheduler: &Scheduler) {
        let shared = &scheduler.inspection;
        scheduler.chaos.options.fetch_or(option::INSPECTS, Relaxed);
        shared.process.store(self.process, Relaxed);
        shared.switch_count.store(self.switches.len() as u32, Relaxed);
        shared.range_count.store(self.ranges.len() as u32, Relaxed);
        for (word, &value) in shared.switches.as_flattened().iter().zip(self.switches.as_flattened()) {
            word.store(value, Relaxed);
        }
        for ([start, end], range) in shared.ranges.iter().zip(&self.ranges) {
            start.store(range.start, Relaxed);
            end.store(range.end, Relaxed);
        }
    }
}

impl Replayer {
    pub(super) fn configure_call_log(&self, request: &call_log::Request) {
        let Some((path, mode)) = &self.instrument.call_log else { return };
        // The last byte stays zero. A longer path cannot have been created.
        for (stored, &byte) in request.path[..request.path.len() - 1].iter().zip(path.as_os_str().as_bytes()) {
            stored.store(byte, Relaxed);
        }
        request.mode.store(*mode, Relaxed);
    }

    pub(super) fn configure_scheduler(&self, scheduler: &Scheduler) {
        if self.recording.manifest.chaos.as_ref().is_some_and(|chaos| chaos.poisons) {
            scheduler.chaos.options.store(option::POISONS, Relaxed);
        }
        if let Some(inspection) = &self.instrument.inspection {
            inspection.install(scheduler);
        }
        for &process in &self.instrument.unanalysed {
            if let Some(bits) = scheduler.unanalysed.get(process as usize / 64) {
                bits.fetch_or(1 << (process % 64), Relaxed);
            }
        }
    }

    /// The instrumentation of the next replays.
    pub fn instrument(&self) -> &Instrument {
        &self.instrument
    }

    /// Lets an analysis choose the instrumentation of its next replay.
    pub fn instrument_mut(&mut self) -> &mut Instrument {
        &mut self.instrument
    }

    /// Makes the replay follow `solution` in place of the stored one.
    #[must_use]
    pub fn following(self, solution: Solution) -> Self {
        Self { solution: Ok(Some(solution)), ..self }
    }

    /// Makes the replay run under binary translation, with a tool that inserts no code.
    #[must_use]
    pub fn translated(self) -> Self {
        Self { instrument: Instrument { flags: flag::TRANSLATED, ..Instrument::default() }, ..self }
    }

    /// Makes the serial scheduler drive the replay: one thread of a process runs at a time, in timestamp order.
    ///
    /// # Errors
    /// [`ReplayError::SerialNeedsInputs`] if the trace has no recorded inputs.
    pub fn driven(mut self) -> Result<Self, ReplayError> {
        if !self.recording.manifest.environment_recorded {
            return Err(ReplayError::SerialNeedsInputs { folder: self.folder });
        }
        self.instrument.flags |= flag::DRIVEN;
        Ok(self)
    }

    /// Makes a serial or solved trace replay in parallel, from its events alone.
    #[must_use]
    pub fn without_schedules(mut self) -> Self {
        self.recording.drop_schedules();
        self.solution = Ok(None);
        self
    }

    /// Whether the replay follows a solution of `relive replay --search`.
    pub fn is_solved(&self) -> bool {
        matches!(self.solution, Ok(Some(_)))
    }

    /// Why the trace's stored solution is ignored, if it is.
    pub fn ignored_solution(&self) -> Option<Unusable> {
        self.solution.as_ref().err().copied()
    }

    /// Interrupts any replay that still runs at `deadline`.
    #[must_use]
    pub fn until(self, deadline: Instant) -> Self {
        Self { deadline: Some(deadline), ..self }
    }

    /// Limits a race analysis to `time`.
    #[must_use]
    pub fn within(self, time: Duration) -> Self {
        let now = Instant::now();
        Self { deadline: now.checked_add(time), half_time: now.checked_add(time / 2), ..self }
    }

    /// Whether an analysis may start another replay after one that ended so.
    pub fn goes_on_after(&self, ending: &Ending) -> bool {
        match ending {
            Ending::Interrupted(signal) => *signal == OUT_OF_TIME && !has_passed(self.deadline),
            _ => true,
        }
    }

    pub(super) fn is_out_of_time(&self) -> bool {
        let is_detection = self.instrument.flags & flag::RACES != 0;
        let has_races = |folder: &PathBuf| folder.join(HAS_RACES).exists();
        has_passed(self.deadline)
            || has_passed(self.half_time) && is_detection && self.instrument.races.as_ref().is_some_and(has_races)
    }

    /// Makes the replay discard the program's standard error.
    #[must_use]
    pub fn silent(mut self) -> Self {
        self.instrument.flags |= flag::SILENT;
        self
    }

    /// Makes each replay write the event log of this trace or rank into `logs`.
    pub fn log_events(&mut self, logs: &EventLogs) {
        self.instrument.event_log = Some(logs.log(self.recording.manifest.mpi.as_ref().map_or(0, |rank| rank.rank)));
    }
}

fn has_passed(time: Option<Instant>) -> bool {
    time.is_some_and(|time| Instant::now() >= time)
}
