//! Holds this process's scheduling policy, and connects it with the control block. `crates/program/strategy` makes the
//! decisions.
//!
//! The functions that lock the policy must run natively, with signals deferred. They take no other lock and never wait
//! meanwhile, so the caller may hold the queue's lock.

use super::queue::Members;
use super::{code, is_driven, script};
use crate::state::control;
use crate::upcalls::functions::points;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use relive_dbi::ordering::Decoded;
use relive_dbi::{Context, Gpr};
use relive_strategy::{Candidate, Decision, Kind, Parameters, Planned, Policy, Slice, priority};
use relive_sys::sync::lock::Lock;
use relive_trace::control::scheduler::{Chaos, Member, POINT_SLOTS, program_key, strategy};

/// Only the thread that runs, or that holds the queue's lock, uses the policy, so the lock is nearly always free.
static POLICY: Lock<Policy> = Lock::new(Policy::UNSEEDED);
/// This process has the plain strategy, whatever the run has.
static IS_SPARED: AtomicBool = AtomicBool::new(false);
/// The member that the strategy is about to preempt.
static PREEMPTED: AtomicU32 = AtomicU32::new(NO_MEMBER);
const NO_MEMBER: u32 = u32::MAX;

pub(super) fn chaos() -> &'static Chaos {
    &control::control_block().scheduler.chaos
}

pub(crate) fn is_chaotic() -> bool {
    chaos().strategy.load(Relaxed) != strategy::ROUND_ROBIN
}

fn own_strategy() -> u32 {
    if IS_SPARED.load(Relaxed) { strategy::PLAIN } else { chaos().strategy.load(Relaxed) }
}

/// Whether this process has another strategy than that of an ordinary recording.
pub(super) fn is_adversarial() -> bool {
    !matches!(own_strategy(), strategy::ROUND_ROBIN | strategy::PLAIN)
}

pub(super) fn has_strategy(strategy: u32) -> bool {
    own_strategy() == strategy
}

/// Called with the first argument of a program that starts.
pub(super) fn note_program(path: &[u8]) {
    let key = program_key(path);
    IS_SPARED.store(chaos().spared.iter().any(|spared| spared.load(Relaxed) == key), Relaxed);
}

/// Whether the session has one of these [`option`](relive_trace::control::scheduler::option)s.
#[inline]
pub(crate) fn has_option(bits: u32) -> bool {
    chaos().options.load(Relaxed) & bits != 0
}

/// Whether the launcher has named the instruction at `address`, or it reads libc's unlocked state.
pub(super) fn is_named(address: u64) -> bool {
    names_any(&(address..address + 1))
}

/// Whether [`is_named`] holds for any address in `range`.
pub(super) fn names_any(range: &Range<u64>) -> bool {
    has_strategy(strategy::ACCESSES) && code::reads_unlocked_state(range) || lists_any(range)
}

/// Whether the launcher has named any instruction in `range`.
pub(super) fn lists_any(range: &Range<u64>) -> bool {
    chaos().accesses.iter().map(|access| access.load(Relaxed)).take_while(|&it| it != 0).any(|it| range.contains(&it))
}

fn kind() -> Kind {
    if is_driven() {
        return Kind::Driven;
    }
    match own_strategy() {
        strategy::PRIORITIES => Kind::Pct,
        strategy::UNIFORM => Kind::Uniform,
        strategy::STARVATION => Kind::Starvation,
        strategy::SLOW_THREADS => Kind::SlowThreads,
        strategy::WOKEN_FIRST => Kind::WokenFirst,
        strategy::ACCESSES => Kind::RacingAccesses,
        strategy::HOLD_BACK => Kind::HoldBack,
        strategy::DELAYED_ACCESS => Kind::DelayedAccess,
        strategy::DELAYED_STORES => Kind::DelayedStores,
        strategy::RACE_ORDER => Kind::RaceOrder,
        strategy::SCRIPT => Kind::Scripted,
        strategy::FEW_OBJECTS => Kind::FewObjects,
        strategy::FIXED_ORDER => Kind::FixedOrder,
        _ => Kind::RoundRobin,
    }
}

/// Whether a point counts even if no other thread can run. Only a delay can change anything there, and the other strategies
/// would waste most of their change points on a test's set-up.
pub(super) fn counts_all_points() -> bool {
    has_strategy(strategy::STARVATION) || slows_threads()
}

pub(super) fn slows_threads() -> bool {
    has_strategy(strategy::SLOW_THREADS)
}

fn point_slot() -> usize {
    // Each way of counting has a slot of its own.
    let way = if has_strategy(strategy::DELAYED_STORES) { 2 } else { usize::from(counts_all_points()) };
    (script::process_key() as usize ^ way) % POINT_SLOTS
}

/// Gives a process that comes under the scheduler its policy.
pub(super) fn begin() {
    *POLICY.lock() = Policy::new(Parameters {
        kind: kind(),
        seed: chaos().seed.load(Relaxed),
        process: control::process(),
        changes: chaos().changes.load(Relaxed),
        delay_us: chaos().delay_us.load(Relaxed),
        switches: chaos().switches.load(Relaxed),
        expected_points: chaos().expected_points[point_slot()].load(Relaxed),
    });
}

/// Frees the lock, whose holder may have been killed, or left behind by a fork outside the scheduler.
///
/// # Safety
/// No thread of this process uses the policy.
pub(super) unsafe fn free_lock() {
    // SAFETY: guaranteed by the caller.
    unsafe { POLICY.unlock() };
}

pub(super) fn first_priority() -> u64 {
    let mut policy = POLICY.lock();
    if policy.restart_after_hot_loops() {
        chaos().points[point_slot()].store(0, Relaxed);
    }
    policy.first_priority()
}

/// Gives the member that has arrived last a priority below all others.
pub(super) fn lower(member: &Member) {
    member.priority.store(priority::lowered(member.arrival.load(Relaxed)), Relaxed);
}

/// Gives a member that has received a signal a priority above all others.
pub(super) fn raise(member: &Member) {
    member.priority.store(priority::SIGNALLED, Relaxed);
}

/// Chooses the next holder.
pub(super) fn choose<'a>(runnable: impl Members<'a>) -> Option<u32> {
    let candidates = runnable.map(|(index, member)| Candidate {
        index,
        arrival: member.arrival.load(Relaxed),
        priority: member.priority.load(Relaxed),
    });
    let mut policy = POLICY.lock();
    let chosen = policy.choose(&candidates);
    let preempted = PREEMPTED.swap(NO_MEMBER, Relaxed);
    if preempted != NO_MEMBER && chosen != Some(preempted) {
        policy.pay_for_switch();
    }
    chosen
}

/// Called just before the strategy ends the run of `member`. The budget pays if another one is chosen.
pub(super) fn preempts(member: u32) {
    if is_adversarial() {
        PREEMPTED.store(member, Relaxed);
    }
}

pub(super) fn pay_for_step() {
    POLICY.lock().pay_for_step();
}

pub(super) fn add_work(ticks: u64) {
    POLICY.lock().add_work(ticks);
}

pub(super) fn slice(now: u64) -> Slice {
    if chaos().spares_all.load(Relaxed) != 0 && !IS_SPARED.swap(true, Relaxed) {
        begin();
    }
    POLICY.lock().slice(now)
}

pub(super) fn at_slice_end() -> Planned {
    POLICY.lock().at_slice_end()
}

fn place(context: &Context) -> u64 {
    // The stacks of all threads start at the same offset in a page, so that offset tells the callers of a wrapper apart.
    let stack = context.general[usize::from(Gpr::RSP.number())];
    // SAFETY: at the entry of a function the top of the stack is its return address.
    let caller = || unsafe { (stack as *const u64).read_unaligned() };
    let code = if points::is_entry(context.ip) { caller() } else { context.ip };
    code ^ stack << 52
}

pub(super) fn after_wake(context: &Context) -> Option<Decision> {
    POLICY.lock().after_wake(place(context))
}

pub(super) fn at_synchronisation(member: u32, context: &Context) -> Planned {
    let place = place(context);
    // The object of a call is not known here, so its place stands for it.
    let has_object = has_strategy(strategy::FEW_OBJECTS) && code::is_atomic(context.ip);
    // SAFETY: the translator has just read this code.
    let operand = || unsafe { Decoded::in_readable_page(context.ip) }.operand(context, 0);
    let object = || if has_object { operand().map_or(place, |(address, _)| address) } else { place };
    at_point(member, |policy| policy.at_synchronisation(place, object))
}

pub(super) fn at_access(member: u32, address: u64, hits: u64) -> Planned {
    let listed = chaos().accesses.iter().map(|access| access.load(Relaxed)).take_while(|&it| it != 0);
    let named = listed.enumerate().fold(0, |all, (index, it)| all | u64::from(it == address) << index);
    at_point(member, |policy| policy.at_pair(named).unwrap_or_else(|| policy.at_access(address, hits)))
}

pub(super) fn probe(place: u64) -> Option<relive_strategy::Probe> {
    POLICY.lock().probe(place)
}

fn at_point(member: u32, decide: impl FnOnce(&mut Policy) -> Planned) -> Planned {
    let mut policy = POLICY.lock();
    policy.set_running(member);
    let planned = decide(&mut policy);
    // The launcher needs the count even if the process is killed.
    chaos().points[point_slot()].fetch_max(policy.points(), Relaxed);
    planned
}
