//! The scheduling policy of one process: a strategy, and what all strategies share. It keeps to the budget, and moves
//! switches a few instructions away from their points.

use crate::budget::{self, Budget};
use crate::change_points::ChangePoints;
use crate::decision::{Decision, Planned};
use crate::random::Random;
use crate::runnable::{Candidate, Runnable};
use crate::slice::Slice;
use crate::strategies::Strategy;
use crate::strategies::delayed_access::DelayedAccess;
use crate::strategies::delayed_stores::DelayedStores;
use crate::strategies::driven::Driven;
use crate::strategies::few_objects::FewObjects;
use crate::strategies::fixed_order::FixedOrder;
use crate::strategies::hold_back::HoldBack;
use crate::strategies::pct::Pct;
use crate::strategies::race_order::RaceOrder;
use crate::strategies::racing_accesses::RacingAccesses;
use crate::strategies::round_robin::RoundRobin;
use crate::strategies::scripted::Scripted;
use crate::strategies::slow_threads::SlowThreads;
use crate::strategies::starvation::Starvation;
use crate::strategies::uniform::Uniform;
use crate::strategies::woken_first::WokenFirst;
use crate::{Probe, priority};

/// A slice ends at most this many instructions after its last tick, so that a switch can come before any instruction.
const STEPS_AFTER_SLICE_MAX: u64 = 24;
/// How many lengths of slices a run draws from, and how many distances a late switch does. Each is twice the last.
const SLICE_SCALES: u64 = 12;
const LATE_SWITCH_SCALES: u64 = 6;
const PROMPT_SWITCHES_IN_FIVE: u64 = 2;
/// While the budget is used up, each slice has at least this many ticks.
const SAVING_TICKS: u64 = 1 << 17;
/// After this many slices without a new thread, some ends of slices let a random thread run. Lowered priorities keep one
/// order for ever, in which a thread may never find the work that it polls for.
const ORDERED_SLICES: u64 = 64;
/// Taking turns keeps one order too. It changes later and more rarely, so that it stays nearly fair.
const ORDERED_TURNS: u64 = 256;
const TURNS_PER_RANDOM_TURN: u64 = 8;

/// Names a strategy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Threads take turns, in slices of random length.
    RoundRobin,
    /// Threads take turns, in slices of a fixed length.
    Driven,
    /// Random priorities, lowered at the change points.
    Pct,
    /// A random thread runs after a point.
    Uniform,
    /// Like [`Self::Uniform`], and a thread sleeps at each change point.
    Starvation,
    /// Random priorities, lowered at named accesses.
    RacingAccesses,
    /// Random priorities, lowered for every thread at a few places.
    HoldBack,
    /// One thread sleeps at a named access, after [`Parameters::changes`] arrivals there.
    DelayedAccess,
    /// The caller sets the priorities and preempts threads.
    Scripted,
    /// Random priorities, lowered at random around the operations on a few objects.
    FewObjects,
    /// Like [`Self::Uniform`], and after a change point all threads but one sleep often.
    SlowThreads,
    /// Random priorities, lowered while a thread has buffered stores.
    DelayedStores,
    /// The named accesses are pairs, and the second of each waits for the first.
    RaceOrder,
    /// Like [`Self::Uniform`], and a thread that has woken another one often sleeps.
    WokenFirst,
    /// Random priorities, which only the caller lowers.
    FixedOrder,
}

/// Everything that determines a policy.
#[derive(Clone, Copy, Debug)]
pub struct Parameters {
    /// The strategy.
    pub kind: Kind,
    /// The seed of the whole run.
    pub seed: u64,
    /// The index of the process, which gives it random numbers of its own.
    pub process: u32,
    /// The number of change points. More than three count as three.
    pub changes: u32,
    /// How many points the process is expected to have, or 0 if that is unknown.
    pub expected_points: u64,
    /// How many switches are to be spread over those points, or 0 for the number of a short run.
    pub switches: u64,
    /// The length of the sleep under [`Kind::DelayedAccess`].
    pub delay_us: u64,
}

/// Holds any strategy in place, because the runtime has no heap for a `Box`.
#[derive(Debug)]
enum AnyStrategy {
    RoundRobin(RoundRobin),
    Driven(Driven),
    Pct(Pct),
    Uniform(Uniform),
    Starvation(Starvation),
    RacingAccesses(RacingAccesses),
    HoldBack(HoldBack),
    DelayedAccess(DelayedAccess),
    Scripted(Scripted),
    FewObjects(FewObjects),
    SlowThreads(SlowThreads),
    DelayedStores(DelayedStores),
    RaceOrder(RaceOrder),
    WokenFirst(WokenFirst),
    FixedOrder(FixedOrder),
}

impl AnyStrategy {
    fn new(random: &mut Random, parameters: Parameters) -> Self {
        // No one rate of switching suits every bug, so each run draws its own.
        let slice_doublings = random.below(SLICE_SCALES);
        let switch_rarity = slice_doublings % 4;
        let changes = ChangePoints::draw(random, parameters.changes, parameters.expected_points);
        let walk = Uniform { slice_doublings, points_per_offer: 1 << switch_rarity };
        match parameters.kind {
            Kind::RoundRobin => Self::RoundRobin(RoundRobin::NEW),
            Kind::Driven => Self::Driven(Driven),
            Kind::Pct => Self::Pct(Pct { slice_doublings, changes }),
            Kind::Uniform => Self::Uniform(walk),
            Kind::Starvation => Self::Starvation(Starvation { walk, changes }),
            Kind::SlowThreads => Self::SlowThreads(SlowThreads::new(random, walk, changes)),
            Kind::WokenFirst => Self::WokenFirst(WokenFirst::new(random, walk)),
            Kind::HoldBack => Self::HoldBack(HoldBack::new(random)),
            Kind::DelayedAccess => {
                Self::DelayedAccess(DelayedAccess { passing: Some(parameters.changes), delay_us: parameters.delay_us })
            }
            Kind::DelayedStores => Self::DelayedStores(DelayedStores::new(random)),
            Kind::RaceOrder => Self::RaceOrder(RaceOrder::new(random)),
            Kind::FixedOrder => Self::FixedOrder(FixedOrder { offers: random.one_in(2) }),
            Kind::Scripted => Self::Scripted(Scripted),
            Kind::FewObjects => Self::FewObjects(FewObjects::new(random)),
            Kind::RacingAccesses => {
                Self::RacingAccesses(RacingAccesses { slice_doublings, hits_offset: 1 + switch_rarity })
            }
        }
    }

    fn get(&mut self) -> &mut dyn Strategy {
        match self {
            Self::RoundRobin(strategy) => strategy,
            Self::Driven(strategy) => strategy,
            Self::Pct(strategy) => strategy,
            Self::Uniform(strategy) => strategy,
            Self::Starvation(strategy) => strategy,
            Self::SlowThreads(strategy) => strategy,
            Self::WokenFirst(strategy) => strategy,
            Self::HoldBack(strategy) => strategy,
            Self::DelayedAccess(strategy) => strategy,
            Self::FixedOrder(strategy) => strategy,
            Self::Scripted(strategy) => strategy,
            Self::DelayedStores(strategy) => strategy,
            Self::RaceOrder(strategy) => strategy,
            Self::FewObjects(strategy) => strategy,
            Self::RacingAccesses(strategy) => strategy,
        }
    }
}

/// Makes the scheduling decisions of one process.
#[derive(Debug)]
pub struct Policy {
    strategy: AnyStrategy,
    random: Random,
    budget: Budget,
    slices_ended: u64,
    chooses_at_random: bool,
    /// Its parameters, while it may start afresh.
    restart: Option<Parameters>,
}

impl Policy {
    /// The policy of a process that has no parameters yet.
    pub const UNSEEDED: Self = Self {
        strategy: AnyStrategy::RoundRobin(RoundRobin::NEW),
        random: Random::new(0),
        budget: Budget::new(0, 0, 0),
        slices_ended: 0,
        chooses_at_random: false,
        restart: None,
    };

    /// Makes the random choices that hold for the whole run.
    pub fn new(parameters: Parameters) -> Self {
        let mut random = Random::new(parameters.seed ^ u64::from(parameters.process) << 48);
        let strategy = AnyStrategy::new(&mut random, parameters);
        Self {
            strategy,
            random,
            budget: Budget::new(parameters.seed, parameters.switches, parameters.expected_points),
            restart: (parameters.kind != Kind::DelayedAccess).then_some(parameters),
            ..Self::UNSEEDED
        }
    }

    /// The number of points so far, from which a later run gets its [`Parameters::expected_points`].
    pub fn points(&self) -> u64 {
        self.budget.points()
    }

    /// Adds to the budget for `ticks` of the program's own work.
    pub fn add_work(&mut self, ticks: u64) {
        self.budget.add_work(ticks);
    }

    /// Called when the last decision has let another thread run.
    pub fn pay_for_switch(&mut self) {
        self.budget.pay(budget::SWITCH);
    }

    /// Called at each single step of a [`Probe`].
    pub fn pay_for_step(&mut self) {
        self.budget.pay(budget::STEP);
    }

    /// Called before a thread is added. If hot loops have used up the change points and the budget, the policy starts
    /// afresh for what follows, once. Returns whether it has, so that [`Self::points`] is 0 again.
    pub fn restart_after_hot_loops(&mut self) -> bool {
        let Some(parameters) = self.restart.take_if(|_| self.budget.has_only_hot_loops()) else { return false };
        *self = Self { restart: None, ..Self::new(parameters) };
        // The first priority is that of the main thread.
        self.first_priority();
        true
    }

    /// The priority of a new thread.
    pub fn first_priority(&mut self) -> u64 {
        self.budget.add_thread();
        self.slices_ended = 0;
        priority::initial(&mut self.random)
    }

    /// Returns the [index](Candidate::index) of the thread that runs next, or `None` if no thread can run.
    pub fn choose(&mut self, runnable: &(impl Iterator<Item = Candidate> + Clone)) -> Option<u32> {
        if core::mem::take(&mut self.chooses_at_random) {
            return Some(runnable.at_random(&mut self.random)?.index);
        }
        let chosen = self.strategy.get().choose(&mut self.random, runnable)?;
        Some(chosen.index)
    }

    /// Names the thread that reaches the next points. One that wakes while no other runs is never chosen.
    pub fn set_running(&mut self, index: u32) {
        self.strategy.get().set_running(index);
    }

    /// The next slice of a thread that has made `now` ticks.
    pub fn slice(&mut self, now: u64) -> Slice {
        let length = self.strategy.get().slice_length(&mut self.random);
        Slice::new(now, if self.budget.allows_short_slice() { length } else { length.max(SAVING_TICKS) })
    }

    /// Decides when a recorded thread has used up its slice while another one could run.
    pub fn at_slice_end(&mut self) -> Planned {
        self.budget.leave_point();
        self.slices_ended += 1;
        self.chooses_at_random = match self.strategy {
            AnyStrategy::Driven(_) | AnyStrategy::Scripted(_) | AnyStrategy::RaceOrder(_) => false,
            AnyStrategy::RoundRobin(_) => {
                self.slices_ended > ORDERED_TURNS && self.random.one_in(TURNS_PER_RANDOM_TURN)
            }
            _ => self.slices_ended > ORDERED_SLICES && self.random.one_in(2),
        };
        self.strategy.get().slice_ended();
        Planned::new(Decision::Yield, 1 + self.random.below(STEPS_AFTER_SLICE_MAX))
    }

    /// Decides after a synchronisation call or before an atomic instruction. `place` identifies the code. `object`
    /// gives the same, or for [`Kind::FewObjects`] the object.
    pub fn at_synchronisation(&mut self, place: u64, object: impl FnOnce() -> u64) -> Planned {
        let decision = self.at_point(place);
        if self.budget.allows_switch()
            && let Some(steps) = self.strategy.get().yields_at(&mut self.random, object())
        {
            return Planned::new(Decision::Yield, steps);
        }
        let is_switch = match decision {
            Decision::Continue => false,
            Decision::Offer => self.strategy.get().switches_at_offers(),
            Decision::Yield | Decision::Delay(_) => true,
        };
        if !is_switch || self.random.below(5) < PROMPT_SWITCHES_IN_FIVE {
            return Planned::new(decision, 0);
        }
        // Many windows open just after an atomic instruction, or between a test that follows one call and the next
        // call. So three switches in five come later, and short distances are the likeliest.
        let steps_max = 1 << self.random.below(LATE_SWITCH_SCALES);
        Planned::new(decision, 1 + self.random.below(steps_max))
    }

    /// Decides in place of [`Self::at_synchronisation`] if that has woken another thread, and the strategy cares.
    pub fn after_wake(&mut self, place: u64) -> Option<Decision> {
        self.strategy.get().after_wake(&mut self.random, place)
    }

    /// Decides before an access that the launcher has named. `hits` is how often the thread has reached one.
    pub fn at_access(&mut self, place: u64, hits: u64) -> Planned {
        let decision = match self.strategy.get().at_access(&mut self.random, hits) {
            Some(decision) => decision,
            None => self.at_point(place),
        };
        // The window may as well open after the access as before it.
        let steps = if decision == Decision::Yield { self.random.below(2) } else { 0 };
        Planned::new(decision, steps)
    }

    /// Decides in place of [`Self::at_access`] if the named accesses are pairs. `named` has a bit for each place of the
    /// access in the launcher's list.
    pub fn at_pair(&mut self, named: u64) -> Option<Planned> {
        self.strategy.get().at_pair(named)
    }

    /// Decides whether a thread that has stopped at `place` looks for stores to delay.
    pub fn probe(&mut self, place: u64) -> Option<Probe> {
        self.budget.visit(!place);
        if !self.budget.allows_switch() {
            return None;
        }
        self.strategy.get().probe(&mut self.random, place)
    }

    fn at_point(&mut self, place: u64) -> Decision {
        let point = self.budget.visit(place);
        let strategy = self.strategy.get();
        match strategy.at_point(&mut self.random, point) {
            Decision::Yield if strategy.yields_rarely() => Decision::Yield,
            Decision::Yield | Decision::Offer if !self.budget.allows_switch() => Decision::Continue,
            decision => decision,
        }
    }
}
