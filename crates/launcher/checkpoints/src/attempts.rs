//! Replays one process again and again with other holds, each time from the last checkpoint that they leave valid.

use crate::EngineError;
use crate::checkpoint::Checkpoint;
use crate::pass::trying::Tried;
use crate::pass::{Event, NO_OUTPUT, Pass, Request};
use relive_control_block::control_block::ControlBlock;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::sampler::Sampler;
use relive_session::replay::Replayer;
use relive_trace::control::cause;
use relive_trace::control::debugger::{Moment, Reason};
use relive_trace::control::search::{Hold, mode};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

const BUDGET_BYTES: u64 = 1 << 30;
/// The process runs this long between two checkpoints, and at least [`COST_FACTOR`] times as long as the last one took.
const INTERVAL: Duration = Duration::from_millis(20);
const COST_FACTOR: u32 = 10;
/// A new hold needs no checkpoint that is nearer than this many ticks.
const NEAR_TICKS: u64 = 1 << 15;
/// Its checkpoint lies before it by this fraction of the way there, because the next holds tend to lie a little earlier.
const NEAR_SHARE: u64 = 8;

/// An attempt that has ended.
pub struct Attempt {
    /// Whether it has reached the end of the recording.
    pub is_complete: bool,
    /// The thread that has diverged or crashed, if one has.
    pub thread: Option<u32>,
    /// Its control block, which the next attempt overwrites.
    pub shared: Arc<ControlBlock>,
}

/// The checkpoints of a process, and the holds with which they were taken.
pub struct Attempts<'a> {
    replayer: &'a Replayer,
    blocked: &'a BlockedSignals,
    image: u32,
    /// The most memory that checkpoints may take.
    budget: u64,
    pass: Option<Pass<'a>>,
    holds: BTreeSet<Hold>,
}

impl<'a> Attempts<'a> {
    /// The racing instructions are those of the replayer's solution.
    pub fn new(replayer: &'a Replayer, blocked: &'a BlockedSignals, image: u32, checkpoint_bytes: Option<u64>) -> Self {
        let budget = checkpoint_bytes.unwrap_or(BUDGET_BYTES);
        Self { replayer, blocked, image, budget, pass: None, holds: BTreeSet::new() }
    }

    /// Replays with `holds`, the newest of which lies at about the clock value `near`. Returns `None` once the search
    /// `is_over`.
    pub fn run(
        &mut self,
        holds: &BTreeSet<Hold>,
        near: u64,
        is_over: &dyn Fn() -> bool,
    ) -> Result<Option<Attempt>, EngineError> {
        let budget = self.budget;
        let (pass, mut now) = match self.go_back(holds)? {
            Some(restored) => restored,
            None => self.start(budget)?,
        };
        let pass = self.pass.insert(pass);
        self.holds.clone_from(holds);
        pass.shared.control().search.holds.set(holds.iter().map(Hold::row));
        pass.shared.control().search.mode.store(mode::TRIES, Relaxed);
        let goal = near
            .checked_sub(now)
            .filter(|&distance| distance > NEAR_TICKS)
            .map(|distance| near - distance / NEAR_SHARE);
        let mut sampler = Sampler::new(Instant::now());
        let mut interval = INTERVAL;
        let mut crashed = None;
        let (is_complete, thread) = loop {
            let limit = goal.filter(|&clock| clock > now).map_or(Moment::NEVER, |clock| Moment { clock, ip: 0 });
            pass.resume(&Request { limit, ..Request::FREE })?;
            let stop = match pass.await_trial(&mut sampler, Instant::now() + interval, is_over)? {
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
            return Err(EngineError::NeverStarts(self.image));
        }
        Ok(Some(Attempt { is_complete, thread, shared: Arc::clone(&pass.shared) }))
    }

    /// Restores the last checkpoint before any hold that has changed. Returns the pass and its clock.
    fn go_back(&mut self, holds: &BTreeSet<Hold>) -> Result<Option<(Pass<'a>, u64)>, EngineError> {
        let Some(mut pass) = self.pass.take() else { return Ok(None) };
        let changed: Vec<_> = holds.symmetric_difference(&self.holds).map(|hold| hold.access).collect();
        pass.checkpoints.retain(|checkpoint: &Checkpoint| {
            changed.iter().all(|access| checkpoint.reached.get(access.thread as usize) < Some(&access.step(false)))
        });
        let Some(at) = pass.checkpoints.last(|_| true).map(|checkpoint| checkpoint.stop.at) else { return Ok(None) };
        Ok(pass.restore(at, NO_OUTPUT)?.then_some((pass, at.clock)))
    }

    fn start(&self, budget: u64) -> Result<(Pass<'a>, u64), EngineError> {
        let mut pass = Pass::start(self.replayer, self.blocked, self.image, NO_OUTPUT, None)?;
        let Event::Halted(stop) = pass.wait(&mut || false, &mut |_| {})? else {
            return Err(EngineError::NeverStarts(self.image));
        };
        pass.checkpoint(stop, budget)?;
        Ok((pass, stop.at.clock))
    }
}
