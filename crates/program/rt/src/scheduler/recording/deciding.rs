//! Asks the policy what a recorded thread does at a stop.

use super::{
    HANDLER_TICKS_MAX, Queue, code, crowding, has_arrived_signal, has_rival, policy, positioned, request_stop, script,
    start_slice,
};
use crate::scheduler::delaying::{self, Next};
use crate::scheduler::{sampling, stalls};
use crate::state::thread::Thread;
use crate::upcalls::functions::points;
use core::sync::atomic::Ordering::Relaxed;
use relive_dbi::{Cause, Context, Gpr, Pace};
use relive_strategy::{Decision, Planned};
use relive_trace::stalls::Kind;

/// Whether the thread has stopped at a point whose countdown has run out.
pub(super) fn takes_point(thread: &Thread, context: &Context, cause: Cause) -> bool {
    // A single step passes over points, so the cause of the stop does not show every atomic instruction.
    let synchronises = code::synchronises(context.ip);
    let has_countdown = synchronises || cause == Cause::Point && !code::is_pause(context.ip);
    let is_taken = has_countdown && sampling::takes_instruction(thread, context);
    if is_taken && synchronises {
        thread.serial.recording.script.has_synchronised.set(true);
    }
    is_taken
}

/// Whether the thread polls. The strategies of `--chaos` have their own rules, on which recipes depend.
pub(super) fn polls(thread: &Thread, context: &Context, cause: Cause) -> bool {
    let state = &thread.serial.recording;
    if cause != Cause::Due || policy::is_chaotic() || state.steps_left.get() > 0 {
        return false;
    }
    let mut probes = state.probes.get();
    let is_found = probes.at_stop(context, thread.serial.progress().ticks(), || has_rival(thread));
    state.probes.set(probes);
    is_found
}

/// Returns the pace if the stop belongs to a search for stores to delay.
pub(super) fn delay_stores(thread: &Thread, context: &Context, is_new: bool, is_scripted: bool) -> Option<Pace> {
    let state = &thread.serial.recording;
    let has_signal = positioned::is_pending(thread) || has_arrived_signal() || thread.cancellation.sent.load(Relaxed);
    if has_signal || state.is_unrepeatable.get() || !state.is_logged.get() || state.steps_left.get() > 0 {
        state.search.set(None);
        return None;
    }
    let next = match state.search.get() {
        _ if is_new => delaying::at_stop(thread, context, is_scripted),
        Some(_) => Next::Step,
        None => Next::Unchanged,
    };
    match next {
        Next::Step => {
            request_stop(thread);
            Some(Pace::Step)
        }
        // A script may want the next preemption within this tick.
        Next::Run => Some(if script::is_followed() {
            request_stop(thread);
            Pace::Step
        } else {
            Pace::Run
        }),
        Next::Unchanged => None,
    }
}

fn decide_at_synchronisation(thread: &Thread, context: &Context) -> Decision {
    if !policy::is_adversarial() || !policy::counts_all_points() && !has_rival(thread) {
        return Decision::Continue;
    }
    let state = &thread.serial.recording;
    // The slice was made longer for lack of a rival.
    if state.is_alone.get() && has_rival(thread) {
        state.is_alone.set(false);
        start_slice(thread);
    }
    if state.stalls.due.get() == Some(Kind::AfterWake)
        && let Some(decision) = policy::after_wake(context)
    {
        return decision;
    }
    // These delays are limited, and one for which all other threads wait changes nothing.
    if policy::slows_threads() && Queue::lock(thread.tid.get()).do_all_wait_for(state.member.get()) {
        return Decision::Continue;
    }
    state.follow(policy::at_synchronisation(state.member.get(), context))
}

/// Whether a context switch must wait until the thread's unlock has returned. `is_at_entry`: it was decided at this stop.
///
/// A switch before an unlock mostly just blocks the next thread on that lock, so that a failure needs a second one.
pub(super) fn finishes_unlock(thread: &Thread, context: &Context, is_at_entry: bool) -> bool {
    /// At one in so many, the thread keeps its lock. Another one may destroy that, or try it.
    const KEPT_ONE_IN: u64 = 4;
    let (entry, stack) = (&thread.serial.recording.unlock_entry, context.general[usize::from(Gpr::RSP.number())]);
    if is_at_entry {
        let draw = script::mix(policy::chaos().options_seed.load(Relaxed), thread.serial.progress().ticks());
        entry.set(if points::is_unlock(context.ip) && !draw.is_multiple_of(KEPT_ONE_IN) { stack } else { 0 });
    }
    stack <= entry.get()
}

pub(super) fn decide_at_point(thread: &Thread, context: &Context) -> Decision {
    let state = &thread.serial.recording;
    if stalls::is_listed(context.ip) {
        state.stalls.due.set(Some(Kind::Listed));
        return Decision::Continue;
    }
    if !policy::is_adversarial() || !policy::is_named(context.ip) {
        return if code::synchronises(context.ip) {
            decide_at_synchronisation(thread, context)
        } else {
            Decision::Continue
        };
    }
    state.hits.set(state.hits.get() + 1);
    state.follow(policy::at_access(state.member.get(), context.ip, state.hits.get()))
}

pub(super) fn decide_when_due(thread: &Thread, context: &Context) -> Decision {
    let (now, state) = (thread.serial.progress().ticks(), &thread.serial.recording);
    if state.steps_left.get() > 0 {
        return state.follow(Planned { decision: state.postponed.get(), steps: state.steps_left.get() - 1 });
    }
    let is_at_point = state.is_at_point.take();
    if state.slice.get().is_over(now) || state.delays_woken_thread(now) {
        // A handler that takes this long has been left by a jump, or spins on another thread.
        state.is_unrepeatable.set(
            state.is_unrepeatable.get()
                & state.handler_start.get().is_some_and(|start| now - start < HANDLER_TICKS_MAX),
        );
        state.is_alone.set(!has_rival(thread));
        if !state.is_unrepeatable.get() && !state.is_alone.get() {
            thread.serial.recording.follow(policy::at_slice_end());
            if state.slice.get().is_over(now) && !policy::is_chaotic() {
                crowding::slice_ends(thread);
            }
        }
        start_slice(thread);
    }
    let state = &thread.serial.recording;
    if is_at_point && state.steps_left.get() == 0 {
        decide_at_synchronisation(thread, context)
    } else {
        Decision::Continue
    }
}
