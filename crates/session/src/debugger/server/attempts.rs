//! Replays one process again and again with other holds, each time from the last checkpoint that they leave valid.

use super::ServerError;
use super::checkpoints::Checkpoint;
use super::pass::trying::{Standstill, Tried};
use super::pass::{Event, Pass, Request};
use crate::launch::signals::BlockedSignals;
use crate::replay::Replayer;
use crate::service::control_block::ControlBlock;
use relive_trace::control::cause;
use relive_trace::control::debugger::{Moment, Reason};
use relive_trace::control::search::{Hold, mode};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

const NO_OUTPUT: [u64; 2] = [u64::MAX; 2];
const BUDGET_BYTES: u64 = 1 << 30;
/// The process runs this long between two checkpoints, and at least [`COST_FACTOR`] times as long as the last one took.
const INTERVAL: Duration = Duration::from_millis(20);
const COST_FACTOR: u32 = 10;
/// A new hold needs no checkpoint that is nearer than this many ticks.
const NEAR_TICKS: u64 = 1 << 15;

/// An attempt that has ended.
pub(crate) struct Attempt {
    /// Whether it has reached the end of the recording.
    pub(crate) is_complete: bool,
    /// The thread that has diverged or crashed, if one has.
    pub(crate) thread: Option<u32>,
    /// Its control block, which the next attempt overwrites.
    pub(crate) shared: Arc<ControlBlock>,
}

/// The checkpoints of a process, and the holds with which they were taken.
pub(crate) struct Attempts<'a> {
    replayer: &'a Replayer,
    blocked: &'a BlockedSignals,
    image: u32,
    pass: Option<Pass<'a>>,
    holds: BTreeSet<[u64; 8]>,
}

impl<'a> Attempts<'a> {
    /// The racing instructions are those of the replayer's solution.
    pub(crate) fn new(replayer: &'a Replayer, blocked: &'a BlockedSignals, image: u32) -> Self {
        Self { replayer, blocked, image, pass: None, holds: BTreeSet::new() }
    }

    /// Replays with `holds`, the newest of which lies at about the clock value `near`. Returns `None` once the search
    /// `is_over`.
    pub(crate) fn run(
        &mut self,
        holds: &BTreeSet<[u64; 8]>,
        near: u64,
        is_over: &dyn Fn() -> bool,
    ) -> Result<Option<Attempt>, ServerError> {
        let budget = self.replayer.checkpoint_bytes.unwrap_or(BUDGET_BYTES);
        let (pass, mut now) = match self.go_back(holds)? {
            Some(restored) => restored,
            None => self.start(budget)?,
        };
        let pass = self.pass.insert(pass);
        self.holds.clone_from(holds);
        pass.shared.control().search.holds.set(holds.iter().copied());
        pass.shared.control().search.mode.store(mode::TRIES, Relaxed);
        // The next holds tend to lie a little before this one.
        let goal = near.checked_sub(now).filter(|&distance| distance > NEAR_TICKS).map(|distance| near - distance / 8);
        let mut standstill = Standstill::new(0);
        let mut interval = INTERVAL;
        let mut crashed = None;
        let (is_complete, thread) = loop {
            let limit = goal.filter(|&clock| clock > now).map_or(Moment::NEVER, |clock| Moment { clock, ip: 0 });
            pass.resume(&Request { limit, ..Request::FREE });
            let stop = match pass.await_trial(&mut standstill, Instant::now() + interval, is_over)? {
                Tried::Halted(stop) => stop,
                Tried::Differs(thread) => break (false, thread.or(crashed)),
                Tried::Complete => break (true, crashed),
                Tried::Abandoned => return Ok(None),
            };
            now = stop.at.clock;
            match stop.reason {
                Reason::Signal(_) => crashed = Some(stop.thread),
                Reason::Limit | Reason::Interrupt => {
                    let start = Instant::now();
                    pass.checkpoint(stop, budget)?;
                    interval = INTERVAL.max(start.elapsed() * COST_FACTOR);
                }
                _ => {}
            }
        };
        if pass.shared.control().divergence.cause.load(Relaxed) == cause::SHARED {
            return Err(ServerError::NeverStarts(self.image));
        }
        Ok(Some(Attempt { is_complete, thread, shared: Arc::clone(&pass.shared) }))
    }

    /// Restores the last checkpoint before any hold that has changed. Returns the pass and its clock.
    fn go_back(&mut self, holds: &BTreeSet<[u64; 8]>) -> Result<Option<(Pass<'a>, u64)>, ServerError> {
        let Some(mut pass) = self.pass.take() else { return Ok(None) };
        let changed: Vec<_> = holds.symmetric_difference(&self.holds).map(|&row| Hold::of(row).access).collect();
        pass.checkpoints.retain(|checkpoint: &Checkpoint| {
            changed.iter().all(|access| checkpoint.reached.get(access.thread as usize) < Some(&access.step(false)))
        });
        let Some(at) = pass.checkpoints.last(|_| true).map(|checkpoint| checkpoint.stop.at) else { return Ok(None) };
        Ok(pass.restore(at, NO_OUTPUT)?.then_some((pass, at.clock)))
    }

    fn start(&self, budget: u64) -> Result<(Pass<'a>, u64), ServerError> {
        let mut pass = Pass::start(self.replayer, self.blocked, self.image, NO_OUTPUT)?;
        let Event::Halted(stop) = pass.wait(&mut || false, &mut |_| {})? else {
            return Err(ServerError::NeverStarts(self.image));
        };
        pass.checkpoint(stop, budget)?;
        Ok((pass, stop.at.clock))
    }
}
