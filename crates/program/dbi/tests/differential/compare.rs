//! Compares what a translated run has shown with the oracle.

use crate::oracle::{Oracle, Step};
use crate::runner::Frame;
use crate::sandbox::Sandbox;
use crate::scheduler::{Counting, Order, Stop, may_be_point};
use crate::translator::{Observed, Recovered, Setup};
use relive_dbi::{Cause, Context};

/// How many steps an interruption may be ahead of the previous one. A translation may leave out a few jumps.
const STEPS_AHEAD_MAX: usize = 4;
const NAMES: [&str; 16] =
    ["rax", "rcx", "rdx", "rbx", "rsp", "rbp", "rsi", "rdi", "r8", "r9", "r10", "r11", "r12", "r13", "r14", "r15"];

pub(crate) struct Mismatch {
    /// The index of the oracle's step at which it showed.
    pub(crate) step: usize,
    pub(crate) what: String,
}

/// A stop in the oracle's run.
#[derive(Clone, Copy, Debug)]
struct Position {
    step: usize,
    cause: Cause,
}

pub(crate) struct Comparison<'a> {
    pub(crate) oracle: &'a Oracle,
    pub(crate) observed: &'a Observed,
    pub(crate) setup: Setup,
}

fn differ(name: &str, found: u64, expected: u64) -> Result<(), String> {
    if found == expected { Ok(()) } else { Err(format!("{name} is {found:#x} instead of {expected:#x}")) }
}

impl Comparison<'_> {
    /// Returns the mismatch that showed first.
    pub(crate) fn first_mismatch(&self) -> Option<Mismatch> {
        if let Some((ip, why)) = self.observed.lost.first() {
            let step = self.oracle.steps.iter().position(|step| step.frame.context.ip == *ip).unwrap_or(0);
            return Some(Mismatch { step, what: format!("the thread left the cache at {ip:#x}: {why}") });
        }
        let results = [self.interruptions(), self.stops(), self.faults(), self.outcome()];
        results.into_iter().filter_map(Result::err).min_by_key(|mismatch| mismatch.step)
    }

    /// Compares a position, and what is live at `step`.
    fn state(&self, found: &Context, ticks: u64, expected: &Context, step: &Step) -> Result<(), String> {
        differ("rip", found.ip, expected.ip)?;
        for (number, name) in NAMES.into_iter().enumerate() {
            if step.dead_registers >> number & 1 == 0 {
                differ(name, found.general[number], expected.general[number])?;
            }
        }
        differ("the live part of the flags", found.flags & !step.dead_flags, expected.flags & !step.dead_flags)?;
        differ("the number of ticks", ticks, if self.setup.counting == Counting::Off { 0 } else { step.ticks })
    }

    fn recovered(&self, found: &Recovered, expected: &Frame, step: &Step) -> Result<(), String> {
        if let Some(address) = found.unknown {
            return Err(format!("nothing can be recovered at {address:#x}"));
        }
        self.state(&found.frame.context, found.ticks, &expected.context, step)?;
        let (found, _) = found.frame.xmm.as_chunks::<16>();
        let (expected, _) = expected.xmm.as_chunks::<16>();
        match (0..found.len()).find(|&number| found[number] != expected[number]) {
            None => Ok(()),
            Some(number) => Err(format!("xmm{number} is {:02x?} instead of {:02x?}", found[number], expected[number])),
        }
    }

    /// The interruptions must find states of the native run, in their order.
    fn interruptions(&self) -> Result<(), Mismatch> {
        let mut at = 0;
        for found in &self.observed.interruptions {
            let candidates = || self.oracle.steps.iter().enumerate().skip(at).take(STEPS_AHEAD_MAX + 1);
            let is_here = |(_, step): &(usize, &Step)| step.frame.context.ip == found.frame.context.ip;
            let mut results =
                candidates().filter(is_here).map(|(index, step)| (index, self.recovered(found, &step.frame, step)));
            if let Some((index, _)) = results.clone().find(|(_, result)| result.is_ok()) {
                at = index;
                continue;
            }
            let next = &self.oracle.steps[at];
            let (step, result) = results.next().unwrap_or_else(|| (at, self.recovered(found, &next.frame, next)));
            return result.map_err(|what| Mismatch { step, what: format!("in an interruption, {what}") });
        }
        Ok(())
    }

    /// The stop to which `order` leads from the stop `last`, or from the start.
    fn next_stop(&self, last: Option<Position>, order: Order) -> Option<Position> {
        let steps = &self.oracle.steps;
        let is_point = |step: &Step| self.setup.steps && step.is_access && may_be_point(step.frame.context.ip);
        // A thread that runs on from a stop at its budget has yet to pass the point there.
        if let (Some(Position { step, cause: Cause::Due }), Order::Run(_)) = (last, order)
            && is_point(&steps[step])
        {
            return Some(Position { step, cause: Cause::Point });
        }
        let ticks = last.map_or(0, |last| steps[last.step].ticks);
        let later = steps.iter().enumerate().skip(last.map_or(0, |last| last.step + 1));
        later.filter(|(_, step)| step.is_counted && !step.is_repetition).find_map(|(index, step)| match order {
            Order::Run(budget) if step.ticks <= ticks + budget => {
                is_point(step).then_some(Position { step: index, cause: Cause::Point })
            }
            _ => Some(Position { step: index, cause: Cause::Due }),
        })
    }

    fn stop(&self, found: &Stop, expected: Position) -> Result<(), String> {
        let step = &self.oracle.steps[expected.step];
        self.state(&found.context, found.ticks, &step.frame.context, step)?;
        if found.cause == expected.cause { Ok(()) } else { Err(format!("the cause is {:?}", found.cause)) }
    }

    /// Each order must lead to the stop that it names, or to the end if there is no such stop.
    fn stops(&self) -> Result<(), Mismatch> {
        if self.setup.counting == Counting::Off {
            return Ok(());
        }
        let script = &self.observed.script;
        let mut last: Option<Position> = None;
        for (number, &order) in script.orders.iter().enumerate() {
            let found = script.stops.get(number);
            if let (Some(last), Some(found)) = (&mut last, found)
                && self.is_made_again(found, *last, order)
            {
                last.cause = found.cause;
                continue;
            }
            let expected = self.next_stop(last, order);
            let result = match (found, expected) {
                (None, None) => return Ok(()),
                (Some(found), None) => Err(format!("there is a stop too many, at {:#x}", found.context.ip)),
                (None, Some(_)) => Err("the stop is missing".into()),
                (Some(found), Some(expected)) => self.stop(found, expected),
            };
            let step = expected.map_or(self.oracle.steps.len() - 1, |expected| expected.step);
            result.map_err(|what| Mismatch { step, what: format!("after {order:?} from {last:?}, {what}") })?;
            last = expected;
        }
        Ok(())
    }

    /// Whether `found` repeats the last stop. That happens if the self-check of a single step finds an earlier program.
    fn is_made_again(&self, found: &Stop, last: Position, order: Order) -> bool {
        let cause = match (order, last.cause) {
            (Order::Step, _) => Cause::Due,
            (Order::Run(_), Cause::Point) => Cause::Point,
            (Order::Run(_), Cause::Due) => return false,
        };
        self.setup.is_watched(found.context.ip) && self.stop(found, Position { cause, ..last }).is_ok()
    }

    /// Compares the faults. The last one has the final registers and ticks.
    fn faults(&self) -> Result<(), Mismatch> {
        for (number, expected) in self.oracle.faults.iter().enumerate() {
            let result = match self.observed.faults.get(number) {
                None => Err("the run has not got here".into()),
                Some((signal, found)) if *signal != expected.signal => {
                    Err(format!("there is {signal:x?} at {:#x}", found.frame.context.ip))
                }
                Some((_, found)) => self.recovered(found, &expected.frame, &self.oracle.steps[expected.step]),
            };
            let signal = expected.signal;
            result.map_err(|what| Mismatch { step: expected.step, what: format!("for {signal:x?}, {what}") })?;
        }
        Ok(())
    }

    fn outcome(&self) -> Result<(), Mismatch> {
        let found = &self.observed.outcome;
        let expected = &self.oracle.outcome;
        let bytes = |name: &str, start: u64, found: &[u8], expected: &[u8]| {
            if found == expected {
                return Ok(());
            }
            let at = found.iter().zip(expected).take_while(|(found, expected)| found == expected).count();
            differ(&format!("the byte at {:#x} of {name}", start + at as u64), found[at].into(), expected[at].into())
                .map_err(|what| Mismatch { step: self.oracle.steps.len() - 1, what: format!("at the end, {what}") })
        };
        for (number, range) in Sandbox::writable().into_iter().enumerate() {
            bytes("memory", range.start, &found.memory[number], &expected.memory[number])?;
        }
        bytes("the xsave image", 0, &found.vectors, &expected.vectors)
    }
}
