//! What a recorded thread does when the translator stops it.

use super::deciding::{decide_at_point, decide_when_due, delay_stores, finishes_unlock, polls, takes_point};
use super::{
    HANDLER_TICKS_MAX, TICKS_PER_POINT, has_arrived_signal, has_rival, may_be_stalled, set_budget, start_slice, switch,
};
use crate::scheduler::{code, debugger, direct, holds, log, marks, perturbation, policy, position, script, stalls};
use crate::state::thread::Thread;
use crate::state::{control, level};
use crate::upcalls::{self, positioned};
use core::sync::atomic::Ordering::Relaxed;
use relive_dbi::{Cause, Context, Pace};
use relive_strategy::{Decision, Planned};
use relive_trace::schedule::Entry;
use relive_trace::stalls::Kind;

/// Handles a recorded thread's stop before the instruction at `context.ip`.
pub(in crate::scheduler) fn stop(thread: &Thread, context: &mut Context, cause: Cause) -> Pace {
    let ip = context.ip;
    let state = &thread.serial.recording;
    if state.is_unrepeatable.get() && level::is_syscall_level() && !has_arrived_signal() {
        start_slice(thread);
        return Pace::Run;
    }
    if state.search.get().is_none() {
        state.charge(TICKS_PER_POINT);
    }
    if policy::is_adversarial() {
        let now = thread.serial.progress().ticks();
        policy::add_work(now.saturating_sub(state.credited.replace(now)));
    }
    let is_new = thread.serial.is_new_stop(ip);
    let is_point = policy::is_chaotic() && takes_point(thread, context, cause);
    let is_scripted = is_new && script::at_stop(thread, context);
    let is_spinning =
        is_new && (code::is_pause(ip) && state.at_pause() == Decision::Yield || polls(thread, context, cause));
    // A script has no entry for the yield of a spinning thread, so a new search for stores must not displace that.
    if policy::is_chaotic()
        && (!is_spinning || state.search.get().is_some())
        && let Some(pace) = delay_stores(thread, context, is_new, is_scripted)
    {
        return pace;
    }
    let mut decision = if cause == Cause::Due { decide_when_due(thread, context) } else { Decision::Continue };
    let mut is_by_point = cause == Cause::Point;
    if is_point && decision == Decision::Continue && state.steps_left.get() == 0 {
        decision = decide_at_point(thread, context);
        is_by_point = true;
    }
    if is_scripted || is_spinning {
        decision = Decision::Yield;
    } else if is_about_to_execute(thread) {
        decision = Decision::Continue;
    } else if decision == Decision::Continue && cause == Cause::Due && marks::is_due() {
        decision = Decision::Offer;
    }
    let must_go_on = || {
        code::is_in_libc_retry_loop(ip as usize)
            || code::is_around_cancellable_call(ip as usize)
            || thread.finished.get() && code::may_hold_exit_lock(ip as usize)
    };
    let is_unlocking = || !is_scripted && finishes_unlock(thread, context, is_point);
    if decision != Decision::Continue && (must_go_on() || is_unlocking()) {
        decision = state.follow(Planned { decision, steps: 1 });
    } else {
        state.unlock_entry.set(0);
    }
    // A thread that acts on a cancellation reaches the unwinder by another path than in a replay.
    let may_unwind = is_by_point && thread.cancellation.sent.load(Relaxed) && !thread.ending.get();
    if decision != Decision::Continue && !thread.serial.recording.is_unrepeatable.get() && !may_unwind {
        preempt(thread, decision, ip, is_scripted || !is_spinning);
    }
    if let Some(kind) = state.stalls.due.take().or(is_point.then_some(Kind::Point))
        && stalls::is_on()
        && decision == Decision::Continue
        && may_be_stalled(thread)
        && !must_go_on()
    {
        stalls::at_point(thread, context, kind);
    }
    send_positioned_signal(thread, context);
    go_on(thread, context, cause, is_new)
}

/// Ends the thread's run before the instruction at `ip`. `is_chosen` is false if the thread only yields because it spins.
fn preempt(thread: &Thread, decision: Decision, ip: u64, is_chosen: bool) {
    let state = &thread.serial.recording;
    if is_chosen {
        script::preempts(thread, ip, None);
        policy::preempts(state.member.get());
    }
    let run = state.last_run.get();
    switch(thread, decision, Entry::Preempt(position(thread), ip));
    marks::count((state.last_run.get() != run).into());
}

/// Whether a `vfork` child has just started. If its process ended while it waited for a run, its program would not be recorded.
fn is_about_to_execute(thread: &Thread) -> bool {
    let age = thread.serial.progress().ticks().saturating_sub(thread.serial.recording.child_start.get());
    thread.vfork.is_running() && age < HANDLER_TICKS_MAX
}

/// Ends a stop: the thread may wake spuriously or get a signal.
fn go_on(thread: &Thread, context: &mut Context, cause: Cause, is_new: bool) -> Pace {
    let state = &thread.serial.recording;
    if is_new && state.steps_left.get() == 0 {
        perturbation::at_point(thread, context);
    }
    // At a point, registers that the program no longer needs may have other values than in a replay.
    if cause == Cause::Due && has_arrived_signal() && !upcalls::give_back_blocked_signal() {
        direct::deliver(thread, context);
    }
    set_budget(thread);
    let is_near_preemption = thread.serial.progress().ticks() >= state.script.step_from();
    if state.steps_left.get() > 0 || is_near_preemption { Pace::Step } else { Pace::Run }
}

/// Logs and sends a signal that waits for the thread's next position, unless a replay could not find this one.
fn send_positioned_signal(thread: &Thread, context: &Context) {
    if !thread.serial.recording.is_unrepeatable.get()
        && let Some(signal) = positioned::take(thread)
    {
        log::append(thread, Entry::Signal(position(thread), context.ip, signal.number as u8));
        positioned::send(thread, &signal, context);
        thread.serial.recording.steps_left.set(0);
    }
}

/// Like [`stop`], in a driven replay. Only the number of ticks ends a slice, so a debugger's own stops change nothing.
pub(in crate::scheduler) fn stop_driven(thread: &Thread, context: &Context, cause: Cause) -> Pace {
    // Under the gdb server every point is one of the debugger's, even if it lies at a `pause`.
    let is_spinning =
        cause == Cause::Point && !control::has_gdb_server() && !holds::is_on() && code::is_pause(context.ip);
    let yields = is_spinning && thread.serial.recording.at_pause() == Decision::Yield;
    if yields || thread.serial.recording.slice.get().is_over(thread.serial.progress().ticks()) {
        if has_rival(thread) {
            debugger::preempts(thread, context);
            switch(thread, Decision::Yield, Entry::Preempt(position(thread), context.ip));
        }
        start_slice(thread);
    }
    if holds::is_on() {
        holds::at_stop(thread, context);
    }
    set_budget(thread);
    Pace::Run
}
