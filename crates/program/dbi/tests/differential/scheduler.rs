//! The host of a translated run, and its scheduler, which chooses budgets, steps and flushes at random.

use crate::random::Random;
use crate::sandbox::{is_counted, suspend_offset};
use relive_dbi::{Cause, Context, Error, Host, Pace, PointKind, Progress, Scheduler, SyscallAction};
use std::ops::Range;
use std::sync::{Mutex, OnceLock};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Counting {
    /// There is no scheduler.
    Off,
    Always,
    /// The scheduler has a suspend word.
    Suspendable,
}

/// Whether an instruction at `address` is a point if it accesses memory.
pub(crate) fn may_be_point(address: u64) -> bool {
    address.is_multiple_of(13)
}

/// The countdown of the points at which no thread stops. That of the others stays at zero.
const LONG_COUNTDOWN: usize = relive_dbi::COUNTDOWN_DEPTHS;

/// Called before each run.
pub(crate) fn start_long_countdown(progress: &Progress) {
    for depth in 0..relive_dbi::COUNTDOWN_DEPTHS as u64 {
        progress.countdowns.get(LONG_COUNTDOWN, depth).left.store(u16::MAX, std::sync::atomic::Ordering::Relaxed);
    }
}

/// How far a thread may go.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Order {
    /// This budget.
    Run(u64),
    Step,
}

pub(crate) struct Stop {
    pub(crate) context: Context,
    pub(crate) ticks: u64,
    pub(crate) cause: Cause,
}

/// The scheduler's state for one run.
#[derive(Default)]
pub(crate) struct Script {
    pub(crate) random: Random,
    /// The program's functions, for flushes.
    pub(crate) code: Vec<Range<u64>>,
    /// The first order precedes the first stop.
    pub(crate) orders: Vec<Order>,
    pub(crate) stops: Vec<Stop>,
}

impl Script {
    /// A random part of a function, or all code.
    pub(crate) fn range_to_flush(&mut self) -> Range<u64> {
        if self.random.one_in(16) {
            return 0..1 << 47;
        }
        let function = &self.code[self.random.below(self.code.len() as u64) as usize];
        let start = function.start + self.random.below(function.end - function.start);
        start..start + self.random.pick(&[1, 16, 4096])
    }

    fn choose(&mut self, steps: bool) -> Order {
        let is_stepping = matches!(self.orders.last(), Some(Order::Step));
        if steps && self.random.below(8) < if is_stepping { 6 } else { 2 } {
            return Order::Step;
        }
        let limit = self.random.pick(&[1, 2, 3, 3, 8, 20]);
        Order::Run(self.random.below(limit))
    }
}

type Flush = Box<dyn Fn(&Range<u64>) + Send + Sync>;

pub(crate) struct RandomHost {
    pub(crate) counting: Counting,
    /// Whether there are steps and points.
    pub(crate) steps: bool,
    pub(crate) script: Mutex<Script>,
    /// Calls the engine, which owns the host.
    pub(crate) flush: OnceLock<Flush>,
    pub(crate) lost: Mutex<Vec<(u64, Error)>>,
}

impl Host for RandomHost {
    fn read(&self, address: u64, into: &mut [u8]) -> usize {
        relive_dbi::read_own_memory(address, into)
    }

    fn is_outside(&self, _address: u64) -> bool {
        false
    }

    fn scheduler(&self) -> Option<&dyn Scheduler> {
        if self.counting == Counting::Off { None } else { Some(self) }
    }

    fn lost(&self, ip: u64, why: Error) {
        self.lost.lock().unwrap().push((ip, why));
    }
}

impl Scheduler for RandomHost {
    fn counts(&self, address: u64) -> bool {
        is_counted(address)
    }

    fn suspend_word(&self) -> Option<i32> {
        (self.counting == Counting::Suspendable).then(suspend_offset)
    }

    fn is_point(&self, address: u64, kind: PointKind) -> bool {
        self.steps && kind != PointKind::Pause && (may_be_point(address) || address.is_multiple_of(7))
    }

    fn is_breakpoint(&self, _address: u64) -> bool {
        false
    }

    fn countdown(&self, address: u64) -> Option<usize> {
        if may_be_point(address) { address.is_multiple_of(2).then_some(0) } else { Some(LONG_COUNTDOWN) }
    }

    fn names_instructions(&self, _code: &std::ops::Range<u64>) -> bool {
        self.steps
    }

    fn stop(&self, progress: &Progress, context: &mut Context, cause: Cause) -> Pace {
        let mut script = self.script.lock().unwrap();
        script.stops.push(Stop { context: *context, ticks: progress.ticks(), cause });
        if script.random.one_in(4) {
            self.flush.get().expect("the engine exists")(&script.range_to_flush());
        }
        let order = script.choose(self.steps);
        script.orders.push(order);
        // A step that takes an indirect branch stops only through its tick.
        let (budget, pace) = match order {
            Order::Run(budget) => (budget, Pace::Run),
            Order::Step => (0, Pace::Step),
        };
        progress.allow(budget);
        pace
    }

    // The programs make no system calls, and the translator does not see their signals.

    fn before_syscall(&self, _progress: &Progress, _context: &mut Context) -> SyscallAction {
        SyscallAction::Execute
    }

    fn after_syscall(&self, _progress: &Progress, _has_signal: bool) {}

    fn thread_prepared(&self, _parent: &Progress, _child: &'static Progress) -> bool {
        false
    }

    fn thread_refused(&self, _child: &Progress) {}

    fn thread_starts(&self, _progress: &Progress) {}

    fn handles(&self, _progress: &Progress, _signal: u32, _has_returned: bool) {}

    fn thread_ends(&self, _progress: &Progress) {}

    fn forked(&self, _progress: &Progress) {}
}
