//! Waits for a pass that a search runs. Most of those fail, so it writes no report and does not wait for the watchdog.

use super::{POLL, Pass};
use crate::EngineError;
use relive_session::replay::ending::Run;
use relive_session::replay::{Ending, Policy};
use relive_trace::control::claim;
use relive_trace::control::debugger::{HALTED, RUNNING, Stop};
use relive_trace::control::search::EMPTY_RUNS_MAX;
use rustix::thread::futex;
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::time::{Duration, Instant};

/// A process whose threads sleep for this long without a record is stuck.
const SLEEP_MAX: Duration = Duration::from_millis(150);
/// So is one that runs without a record for this many times the recording's duration, plus a second.
const SLOWDOWN_MAX: u32 = 25;

/// How a request of a search has ended.
pub(crate) enum Tried {
    Halted(Stop),
    /// The replay differs from the recording, in this thread if that is known.
    Differs(Option<u32>),
    /// The replay has reached the end of the recording.
    Complete,
    /// The caller has asked to stop.
    Abandoned,
}

/// The number of records that a pass had replayed when that last changed.
pub(crate) struct Standstill {
    records: u64,
    since: Instant,
    asleep_since: Instant,
}

impl Standstill {
    pub(crate) fn new(records: u64) -> Self {
        Self { records, since: Instant::now(), asleep_since: Instant::now() }
    }

    fn is_final(&mut self, run: &Run<'_>) -> bool {
        let records = run.shared.turns().iter().map(|slot| slot.events.load(Relaxed) + slot.calls.load(Relaxed)).sum();
        if records != self.records {
            *self = Self::new(records);
        } else if run.any_runs() {
            // A thread that polls is seen running now and then.
            self.asleep_since += self.asleep_since.elapsed().min(SLEEP_MAX / 20);
        }
        run.shared.control().search.empty_runs.load(Relaxed) > EMPTY_RUNS_MAX
            || self.asleep_since.elapsed() > SLEEP_MAX && !run.any_runs()
            || self.since.elapsed() > run.replayer.duration() * SLOWDOWN_MAX + Duration::from_secs(1)
    }
}

impl Pass<'_> {
    /// Waits for the end of the current request, and asks the process to halt from `halt_at` on.
    pub(crate) fn await_trial(
        &mut self,
        standstill: &mut Standstill,
        halt_at: Instant,
        is_over: &dyn Fn() -> bool,
    ) -> Result<Tried, EngineError> {
        let run = Run::new(self.replayer, &self.shared, &self.root, self.blocked, &self.service, &Policy::Timestamps);
        let control = self.shared.control();
        while !is_over() {
            if control.divergence.claimed.load(Acquire) == claim::COMPLETE {
                return Ok(Tried::Differs(Some(control.divergence.thread.load(Relaxed))));
            }
            if let Some(stop) = (control.gdb.state.load(Acquire) == HALTED).then(|| control.gdb.stop.get()).flatten() {
                return Ok(Tried::Halted(stop));
            }
            if self.root.has_ended()?
                && !self.outlives_root()
                && let Some(outcome) = self.root.try_wait()?
            {
                let ending = run.after_first(outcome, &mut run.watch());
                self.has_ended = true;
                return Ok(if matches!(ending, Ending::AsRecorded(_)) {
                    Tried::Complete
                } else {
                    Tried::Differs(None)
                });
            }
            if standstill.is_final(&run) {
                let is_at_end = run.cut_short() && !run.awaits_crash() && run.watch().complete(self.shared.turns());
                return Ok(if is_at_end { Tried::Complete } else { Tried::Differs(None) });
            }
            if Instant::now() >= halt_at {
                control.gdb.interrupt.store(1, Relaxed);
            }
            let _ = futex::wait(&control.gdb.state, futex::Flags::empty(), RUNNING, Some(&POLL));
        }
        Ok(Tried::Abandoned)
    }
}
