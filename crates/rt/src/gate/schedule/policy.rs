//! The scheduling policy of a recording: which thread runs next, and for how long.
//!
//! Normally threads take turns, in slices of random length. Under `--chaos` a strategy also switches threads at
//! *points*: after each synchronisation call, before each atomic instruction, and around the accesses that the launcher
//! names. Every such schedule could also occur natively, because a kernel may delay any thread at any instruction.

use super::is_driven;
use crate::state::control;
use crate::state::random::{self, STEP};
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use relive_trace::control::scheduler::{Chaos, Member, strategy};

/// The first slices of a process have at most this many ticks, so that the recordings of a short program differ.
const FIRST_SLICE: u64 = 1 << 12;
/// The longest slice: about a millisecond of a tight loop, and a hundred times the cost of a switch.
const SLICE_MAX: u64 = 1 << 21;
/// The slice in a replay that the scheduler drives. Only a thread that spins gains from a preemption there.
const DRIVEN_SLICE: u64 = 1 << 18;
/// The slices double after this many of them.
const SLICES_PER_DOUBLING: u64 = 4;
/// Priorities that were never lowered are at least this.
const HIGH: u64 = 1 << 63;
const CHANGES_MAX: usize = 3;

/// The state of the random number generator. Only the thread that runs, or that holds the queue's lock, uses it.
static RANDOM: AtomicU64 = AtomicU64::new(0);
static SLICES: AtomicU64 = AtomicU64::new(0);
static POINTS: AtomicU64 = AtomicU64::new(0);
/// The numbers of the points at which this run lowers a priority or holds a thread back.
static CHANGES: [AtomicU64; CHANGES_MAX] = [const { AtomicU64::new(0) }; CHANGES_MAX];
/// A number that this run draws once: the scale of its slices and of its switching probability.
static TEMPER: AtomicU64 = AtomicU64::new(0);

/// What a thread does at a point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Continue,
    /// It stays runnable, and the policy chooses again.
    Offer,
    /// It lets every other runnable thread go first.
    Yield,
    /// It sleeps for this many microseconds.
    Delay(u64),
}

fn chaos() -> &'static Chaos {
    &control::control_block().scheduler.chaos
}

fn current() -> u32 {
    chaos().strategy.load(Relaxed)
}

pub(super) fn is_chaotic() -> bool {
    current() != strategy::ROUND_ROBIN
}

/// Draws a number below `bound`.
pub(super) fn below(bound: u64) -> u64 {
    random::output(RANDOM.fetch_add(STEP, Relaxed).wrapping_add(STEP)) % bound
}

/// Makes this process's random choices for the whole run.
pub(super) fn begin() {
    RANDOM.store(chaos().seed.load(Relaxed) ^ u64::from(control::process()) << 48, Relaxed);
    TEMPER.store(below(12), Relaxed);
    POINTS.store(0, Relaxed);
    SLICES.store(0, Relaxed);
    // Without an earlier run to go by, any order of magnitude is as likely as another.
    let expected = match chaos().expected_points.load(Relaxed) {
        0 => 4 << below(12),
        known => known,
    };
    for (index, change) in (0..).zip(&CHANGES) {
        change.store(if index < chaos().changes.load(Relaxed) { 1 + below(expected) } else { 0 }, Relaxed);
    }
}

/// The number of ticks in a thread's next slice.
pub(super) fn slice() -> u64 {
    if is_driven() {
        return DRIVEN_SLICE;
    }
    let doublings = if is_chaotic() { TEMPER.load(Relaxed) } else { SLICES.load(Relaxed) / SLICES_PER_DOUBLING };
    1 + below((FIRST_SLICE << doublings.min(12)).min(SLICE_MAX))
}

/// Called when a thread has used up its slice while another one could run.
pub(super) fn slice_ended() {
    SLICES.fetch_add(1, Relaxed);
}

pub(super) fn first_priority() -> u64 {
    HIGH + below(HIGH)
}

/// Gives a member a priority below all others.
pub(super) fn lower(member: &Member) {
    member.priority.store(HIGH - 1 - member.arrival.load(Relaxed), Relaxed);
}

/// Gives a member that has received a signal a priority above all others: the signal may be meant to end the process.
pub(super) fn raise(member: &Member) {
    member.priority.store(u64::MAX, Relaxed);
}

/// Chooses the next holder.
pub(super) fn choose(mut runnable: impl Iterator<Item = (u32, &'static Member)> + Clone) -> Option<u32> {
    let chosen = match current() {
        strategy::PRIORITIES | strategy::ACCESSES => runnable.max_by_key(|(_, member)| member.priority.load(Relaxed)),
        strategy::UNIFORM | strategy::STARVATION => {
            let count = runnable.clone().count().max(1);
            runnable.nth(below(count as u64) as usize)
        }
        _ => runnable.min_by_key(|(_, member)| member.arrival.load(Relaxed)),
    };
    chosen.map(|(index, _)| index)
}

/// Whether the launcher has named the instruction at `address`.
pub(super) fn is_named(address: u64) -> bool {
    chaos().accesses.iter().map(|access| access.load(Relaxed)).take_while(|&it| it != 0).any(|it| it == address)
}

/// Decides at a point after a synchronisation call or before an atomic instruction.
pub(super) fn at_synchronisation() -> Decision {
    let point = POINTS.fetch_add(1, Relaxed) + 1;
    chaos().points.fetch_max(point, Relaxed);
    let is_change = CHANGES.iter().any(|change| change.load(Relaxed) == point);
    match current() {
        strategy::PRIORITIES if is_change => Decision::Yield,
        // From 0.1 ms to 25 ms.
        strategy::STARVATION if is_change => Decision::Delay(100 << below(9)),
        strategy::UNIFORM | strategy::STARVATION if below(1 << (TEMPER.load(Relaxed) % 4)) != 0 => Decision::Continue,
        _ => Decision::Offer,
    }
}

/// How many instructions a thread runs before it acts on a decision of [`at_synchronisation`]. Many windows open just
/// after an atomic instruction, or between a test that follows one call and the next call.
pub(super) fn steps_before(decision: Decision) -> u64 {
    let is_switch = match decision {
        Decision::Continue => false,
        Decision::Offer => matches!(current(), strategy::UNIFORM | strategy::STARVATION),
        Decision::Yield | Decision::Delay(_) => true,
    };
    // Two times in five the thread switches at once. Otherwise short distances are the likeliest.
    if is_switch && below(5) >= 2 { 1 + below(1 << below(6)) } else { 0 }
}

/// Decides at a named access. `hits` is how often the thread has reached one since it last yielded at one. Early hits
/// are the likeliest, because a bug that needs a late one also needs the right one.
pub(super) fn at_access(hits: u64) -> Decision {
    if current() != strategy::ACCESSES {
        at_synchronisation()
    } else if below(1 + hits + TEMPER.load(Relaxed) % 4) == 0 {
        Decision::Yield
    } else {
        Decision::Continue
    }
}
