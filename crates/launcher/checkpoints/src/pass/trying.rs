//! Waits for a pass that a search runs. Most of those fail, so it writes no report and does not wait for the watchdog.

use super::{POLL, Pass};
use crate::EngineError;
use relive_processes::sampler::Sampler;
use relive_session::replay::ending::Run;
use relive_session::replay::watchdog::records;
use relive_session::replay::{Ending, Policy};
use relive_trace::control::claim;
use relive_trace::control::debugger::{RUNNING, Stop};
use relive_trace::control::search::EMPTY_RUNS_MAX;
use rustix::thread::futex;
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::time::{Duration, Instant};

/// A process whose threads sleep for this long without a record is stuck. Its attempt has then failed, unless it has
/// run all events of a recording that was cut short. Only the search's result is reported.
const SLEEP_MAX: Duration = Duration::from_millis(150);
/// A thread that polls is seen running now and then, so that takes only this much off the sleep.
const RUNNING_CREDIT: Duration = Duration::from_micros(7500);
/// A process is also stuck if it runs without a record for this many times the recording's duration, plus the margin.
const SLOWDOWN_MAX: u32 = 25;
/// The margin of that limit, for short recordings.
const SLOWDOWN_MARGIN: Duration = Duration::from_secs(1);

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

/// Samples the replay, and says whether it has come as far as it will.
fn is_stuck(sampler: &mut Sampler, run: &Run<'_>) -> bool {
    let now = Instant::now();
    if !sampler.sample(records(run.shared.turns()), now).has_progressed && run.any_runs() {
        sampler.note_brief_activity(RUNNING_CREDIT, now);
    }
    run.shared.control().search.empty_runs.load(Relaxed) > EMPTY_RUNS_MAX
        || sampler.idle(now) > SLEEP_MAX && !run.any_runs()
        || sampler.standstill(now) > run.replayer.duration() * SLOWDOWN_MAX + SLOWDOWN_MARGIN
}

impl Pass<'_> {
    /// Waits for the end of the current request, and asks the process to halt from `halt_at` on.
    pub(crate) fn await_trial(
        &mut self,
        sampler: &mut Sampler,
        halt_at: Instant,
        is_over: &dyn Fn() -> bool,
    ) -> Result<Tried, EngineError> {
        let run = Run::new(self.replayer, &self.shared, &self.root, self.blocked, &self.service, &Policy::Timestamps);
        let control = self.shared.control();
        while !is_over() {
            if control.divergence.claimed.load(Acquire) == claim::COMPLETE {
                return Ok(Tried::Differs(Some(control.divergence.thread.load(Relaxed))));
            }
            if let Some(stop) = self.halt() {
                return self.arrive(stop).map(Tried::Halted);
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
            if is_stuck(sampler, &run) {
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
