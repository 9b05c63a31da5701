//! The scans of `relive why`: for the last hit before a moment, and for the last steps of a thread.

use super::backward::ANY_DEPTH;
use super::{Arrival, Interrupt, Timeline};
use crate::EngineError;
use crate::pass::{Request, Stepper, Traps};
use relive_control_block::control_block::ControlBlock;
use relive_trace::control::debugger::history::HEAP_FUNCTIONS;
use relive_trace::control::debugger::{Moment, Reason, Stop, Watch};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Each stretch that a search scans is at least this many times as long as the one before, up to a limit. Each
/// has to translate the code again.
const GROWTH: u64 = 4;
const STRETCH_TICKS_MAX: u64 = 1 << 24;
/// A hit is slow. A scan that has had this many skips to the second half of what is left.
const HITS_MAX: u64 = 2000;
/// The strides in which the death of a process is approached.
const STRIDE_TICKS: [u64; 4] = [1 << 20, 1 << 12, 1 << 6, 1];

/// What a search looks for.
#[derive(Clone, Debug, Default)]
pub struct Sought {
    /// Instructions whose executions count.
    pub instructions: Vec<u64>,
    /// The only thread in which they do.
    pub thread: Option<u32>,
    /// The only stack pointer with which they do.
    pub stack: Option<u64>,
    /// Any write to this memory.
    pub writes: Option<Range<u64>>,
    /// The allocation or release of the block around an address, by these [`HEAP_FUNCTIONS`]. It excludes `instructions`.
    pub heap: Option<(u64, [u64; HEAP_FUNCTIONS.len()])>,
    /// The clock value before which nothing counts.
    pub since: u64,
}

/// What it has found.
#[derive(Clone, Copy, Debug)]
pub struct Hit {
    /// The moment and the thread.
    pub stop: Stop,
    /// See [`HeapWatch::found`](relive_trace::control::debugger::history::HeapWatch::found).
    pub block: [u64; 3],
}

impl Sought {
    fn traps(&self) -> Traps {
        let functions = self.heap.iter().flat_map(|(_, functions)| &functions[2..]).filter(|&&start| start != 0);
        let watch = |range: &Range<u64>| Watch {
            address: range.start,
            bytes: (range.end - range.start) as u32,
            on_read: false,
            on_write: true,
            on_equal_write: true,
        };
        Traps {
            breakpoints: self.instructions.iter().chain(functions).copied().collect(),
            watches: self.writes.iter().map(watch).collect(),
            ..Traps::NONE
        }
    }
}

impl Timeline<'_> {
    pub(crate) fn shared(&self) -> Result<Arc<ControlBlock>, EngineError> {
        self.pass.as_ref().map(|pass| Arc::clone(&pass.shared)).ok_or(EngineError::Unrepeatable)
    }

    pub(crate) fn set_heap_functions(&self, functions: [u64; HEAP_FUNCTIONS.len()]) -> Result<(), EngineError> {
        let shared = self.shared()?;
        shared.control().gdb.heap.functions.iter().zip(functions).for_each(|(word, it)| word.store(it, Relaxed));
        Ok(())
    }

    fn moment(&self) -> Moment {
        self.now.stop().map_or(self.start, |stop| stop.at)
    }

    fn scan_all(&mut self, request: &Request<'_>, interrupt: Interrupt<'_>) -> Result<(), EngineError> {
        if self.scan(request, interrupt)? { Ok(()) } else { Err(EngineError::Interrupted) }
    }

    /// Goes to the moment `at`. An address of 0 stands for the first instruction at that clock value.
    pub(crate) fn reach(&mut self, at: Moment, interrupt: Interrupt<'_>) -> Result<(), EngineError> {
        let at = at.max(self.start);
        self.rewind(self.moment() <= at, |it| it.at <= at)?;
        self.scan_all(&Request { limit: at, ..Request::FREE }, interrupt)
    }

    /// Goes forward to `at` without a look at the checkpoints.
    pub(crate) fn scan_to(&mut self, at: Moment, interrupt: Interrupt<'_>) -> Result<(), EngineError> {
        self.scan_all(&Request { limit: at, ..Request::FREE }, interrupt)
    }

    /// Goes forward to the start of the thread run with this `ticket`.
    pub(crate) fn run_to_ticket(&mut self, ticket: u64, interrupt: Interrupt<'_>) -> Result<(), EngineError> {
        let shared = self.shared()?;
        let wanted = &shared.control().gdb.run.wanted;
        wanted.store(ticket + 1, Relaxed);
        let arrival = self.run_out(&[], interrupt);
        wanted.store(0, Relaxed);
        match arrival? {
            Arrival::At(Stop { reason: Reason::Limit, .. }) => Ok(()),
            _ => Err(EngineError::Unrepeatable),
        }
    }

    /// Runs until the process crashes, exits or reaches the end of its recording, and notes the last of `breakpoints`.
    pub(crate) fn run_out(&mut self, breakpoints: &[u64], interrupt: Interrupt<'_>) -> Result<Arrival, EngineError> {
        let traps = &Traps { breakpoints: breakpoints.iter().copied().collect(), ..Traps::NONE };
        match self.run(&Request { traps, is_scan: true, ..Request::FREE }, interrupt)? {
            Arrival::At(Stop { reason: Reason::Interrupt, .. }) => Err(EngineError::Interrupted),
            arrival => Ok(arrival),
        }
    }

    /// Goes to the last instruction of a process that a signal kills without a halt. It approaches that in ever shorter
    /// strides, and the control block keeps the last step of the process.
    pub(crate) fn go_before_death(&mut self, interrupt: Interrupt<'_>) -> Result<(), EngineError> {
        self.rewind(false, |_| true)?;
        for stride in STRIDE_TICKS {
            let mut alive = self.moment();
            loop {
                let limit = Moment { clock: alive.clock + stride, ip: 0 };
                match self.run(&Request { limit, is_scan: true, ..Request::FREE }, interrupt)? {
                    Arrival::At(Stop { reason: Reason::Interrupt, .. }) => return Err(EngineError::Interrupted),
                    Arrival::At(Stop { at, reason: Reason::Limit, .. }) => alive = at,
                    _ => break,
                }
            }
            self.reach(alive, interrupt)?;
        }
        let stepper = self.now.stop().map(|stop| Stepper { thread: stop.thread, from_clock: 0, frames: ANY_DEPTH });
        let limit = Moment::after(self.moment().clock);
        self.run(&Request { limit, stepper, is_scan: true, ..Request::FREE }, interrupt)?;
        let last = self.shared()?.control().gdb.last_step.get().ok_or(EngineError::Unrepeatable)?;
        self.reach(last.at, interrupt)
    }

    /// Finds the last hit before `limit`.
    pub(crate) fn last_hit(
        &mut self,
        sought: &Sought,
        limit: Moment,
        interrupt: Interrupt<'_>,
    ) -> Result<Option<Hit>, EngineError> {
        if let Some(pass) = &mut self.pass {
            pass.checkpoints.keep_near(limit.clock);
        }
        let mut end = limit;
        let mut ticks =
            if sought.since == 0 { 0 } else { limit.clock.saturating_sub(sought.since).min(STRETCH_TICKS_MAX) };
        while end > self.start && end.clock >= sought.since {
            let latest = Moment { clock: end.clock.saturating_sub(ticks), ..end };
            let start = self.start;
            self.rewind(false, |it| it.at < latest || it.at == start)?;
            let begin = self.moment();
            if begin.clock < sought.since {
                self.reach(Moment { clock: sought.since, ip: 0 }, interrupt)?;
            }
            if let Some(hit) = self.last_hit_until(sought, end, limit, interrupt)? {
                return Ok(Some(hit));
            }
            ticks = ((end.clock - begin.clock) * GROWTH).min(STRETCH_TICKS_MAX);
            end = begin;
        }
        Ok(None)
    }

    /// Finds the last hit from the present to `end`. A heap call that is open there may go on until `limit`.
    fn last_hit_until(
        &mut self,
        sought: &Sought,
        mut end: Moment,
        limit: Moment,
        interrupt: Interrupt<'_>,
    ) -> Result<Option<Hit>, EngineError> {
        let mut found = None;
        loop {
            found = self.scan_for(sought, end, limit, interrupt)?.or(found);
            let reached = self.moment();
            if reached >= end {
                return Ok(found);
            }
            if interrupt() {
                return Err(EngineError::Interrupted);
            }
            if end.clock - reached.clock < HITS_MAX {
                continue;
            }
            self.checkpoint()?;
            self.reach(Moment { clock: reached.clock.midpoint(end.clock), ip: 0 }, interrupt)?;
            let middle = self.moment();
            if let Some(hit) = self.last_hit_until(sought, end, limit, interrupt)? {
                return Ok(Some(hit));
            }
            end = middle;
            self.reach(reached, interrupt)?;
        }
    }

    /// Scans towards `end`, and halts early if there are many hits.
    fn scan_for(
        &mut self,
        sought: &Sought,
        end: Moment,
        limit: Moment,
        interrupt: Interrupt<'_>,
    ) -> Result<Option<Hit>, EngineError> {
        let shared = self.shared()?;
        let link = &shared.control().gdb;
        if let Some((address, functions)) = sought.heap {
            link.heap.address.store(address, Relaxed);
            self.set_heap_functions(functions)?;
        }
        link.heap.scan.fetch_add(1, Relaxed);
        link.heap.until.store(end.clock, Relaxed);
        link.heap.open_calls.store(0, Relaxed);
        link.hit_stack.store(sought.stack.unwrap_or(0), Relaxed);
        link.hit_count.store(0, Relaxed);
        let noted = || {
            let block = link.heap.found.each_ref().map(|word| word.load(Relaxed));
            link.last_hit.get().map(|stop| Hit { stop, block })
        };
        let traps = &sought.traps();
        let request = Request { limit: end, traps, hit: sought.thread.map(|thread| (thread, 0)), ..Request::FREE };
        let is_whole = self.scan(&request, &mut || interrupt() || link.hit_count.load(Relaxed) > HITS_MAX)?;
        let mut found = noted();
        let mut ticks = 1;
        while is_whole && link.heap.open_calls.load(Relaxed) > 0 && self.moment() < limit {
            ticks *= GROWTH;
            let further = Moment { clock: end.clock + ticks, ip: 0 }.min(limit);
            self.scan_all(&Request { limit: further, ..request }, interrupt)?;
            found = noted().or(found);
        }
        link.heap.address.store(0, Relaxed);
        Ok(found)
    }

    /// Makes the process log the steps of `thread` in about its last `ticks` ticks before `limit`. Returns their number,
    /// which is 0 only if the thread has not run before.
    pub(crate) fn log_steps(
        &mut self,
        thread: u32,
        mut limit: Moment,
        mut ticks: u64,
        interrupt: Interrupt<'_>,
    ) -> Result<u64, EngineError> {
        /// The log begins at a checkpoint, whose place depends on timing. It never lacks this many last ticks for that reason.
        const WHOLE_TICKS: u64 = 8;
        let start = self.start;
        while limit > start {
            self.rewind(false, |it| it.at <= start || it.at.clock + WHOLE_TICKS < limit.clock)?;
            let begin = self.moment();
            let shared = self.shared()?;
            let link = &shared.control().gdb;
            let has_started = self.pass.as_ref().is_some_and(|pass| pass.events()[thread as usize].is_some());
            let from_clock = limit.clock.saturating_sub(ticks);
            let stepper = Some(Stepper { thread, from_clock, frames: ANY_DEPTH });
            link.step_log.count.store(0, Relaxed);
            link.step_log.is_on.store(1, Relaxed);
            self.scan_all(&Request { limit, stepper, ..Request::FREE }, interrupt)?;
            link.step_log.is_on.store(0, Relaxed);
            let ran_until = link.stepper_ran_until.load(Relaxed);
            let ran_earlier = ran_until > begin.clock && from_clock > begin.clock;
            match link.step_log.count.load(Relaxed) {
                0 if ran_earlier && ran_until > from_clock => ticks = ticks.saturating_mul(GROWTH),
                0 if ran_earlier => limit = Moment { clock: ran_until, ip: 0 },
                0 if has_started => limit = begin,
                count => return Ok(count),
            }
        }
        Ok(0)
    }
}
