//! Holds this process's scheduling policy, and connects it with the control block. `crates/strategy` makes the
//! decisions.
//!
//! The functions that lock the policy must run natively, with signals deferred. They take no other lock and never wait
//! meanwhile, so the caller may hold the queue's lock.

use super::is_driven;
use crate::state::control;
use core::sync::atomic::Ordering::Relaxed;
use relive_strategy::{Candidate, Kind, Parameters, Planned, Policy, Slice, priority};
use relive_sys::sync::lock::Lock;
use relive_trace::control::scheduler::{Chaos, Member, strategy};

/// Only the thread that runs, or that holds the queue's lock, uses the policy, so the lock is nearly always free.
static POLICY: Lock<Policy> = Lock::new(Policy::UNSEEDED);

fn chaos() -> &'static Chaos {
    &control::control_block().scheduler.chaos
}

pub(super) fn is_chaotic() -> bool {
    chaos().strategy.load(Relaxed) != strategy::ROUND_ROBIN
}

/// Whether the launcher has named the instruction at `address`.
pub(super) fn is_named(address: u64) -> bool {
    chaos().accesses.iter().map(|access| access.load(Relaxed)).take_while(|&it| it != 0).any(|it| it == address)
}

fn kind() -> Kind {
    if is_driven() {
        return Kind::Driven;
    }
    match chaos().strategy.load(Relaxed) {
        strategy::PRIORITIES => Kind::Pct,
        strategy::UNIFORM => Kind::Uniform,
        strategy::STARVATION => Kind::Starvation,
        strategy::ACCESSES => Kind::RacingAccesses,
        _ => Kind::RoundRobin,
    }
}

/// Gives a process that comes under the scheduler its policy.
pub(super) fn begin() {
    *POLICY.lock() = Policy::new(Parameters {
        kind: kind(),
        seed: chaos().seed.load(Relaxed),
        process: control::process(),
        changes: chaos().changes.load(Relaxed),
        expected_points: chaos().expected_points.load(Relaxed),
    });
}

/// Frees the lock: a thread outside the scheduler may have forked while another one held it.
///
/// # Safety
/// The caller is the only thread of a fork child.
pub(super) unsafe fn reset_after_fork() {
    // SAFETY: guaranteed by the caller, and no function here forks while it holds the lock.
    unsafe { POLICY.reset_after_fork() };
}

pub(super) fn first_priority() -> u64 {
    POLICY.lock().first_priority()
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
pub(super) fn choose(runnable: impl Iterator<Item = (u32, &'static Member)> + Clone) -> Option<u32> {
    let candidates = runnable.map(|(index, member)| Candidate {
        index,
        arrival: member.arrival.load(Relaxed),
        priority: member.priority.load(Relaxed),
    });
    POLICY.lock().choose(&candidates)
}

pub(super) fn slice(now: u64) -> Slice {
    POLICY.lock().slice(now)
}

pub(super) fn at_slice_end() -> Planned {
    POLICY.lock().at_slice_end()
}

pub(super) fn at_synchronisation() -> Planned {
    at_point(Policy::at_synchronisation)
}

pub(super) fn at_access(hits: u64) -> Planned {
    at_point(|policy| policy.at_access(hits))
}

fn at_point(decide: impl FnOnce(&mut Policy) -> Planned) -> Planned {
    let mut policy = POLICY.lock();
    let planned = decide(&mut policy);
    // The launcher needs the count even if the process is killed.
    chaos().points.fetch_max(policy.points(), Relaxed);
    planned
}
