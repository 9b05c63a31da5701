//! Runs signal handlers in a replay, between the same two operations as in the recording.
//!
//! The gate calls these functions around events. Interceptors also call them at other points: on entry to a call that a
//! signal can interrupt, and when a handler is installed.

use super::deferred::{self, AtReturn};
use super::{async_replay, siginfo};
use crate::gate::replay::replaying_thread;
use crate::state::thread::Thread;
use crate::state::{control, signal_masks};
use crate::upcalls;
use relive_sys::linux::signal::Info;
use relive_trace::control::flag;
use relive_trace::record::{BUS_ERROR, IN_USER_CODE, Record};

/// Runs the signal handlers that ran at this point in the recording.
#[inline]
pub fn deliver_due() {
    let thread = replaying_thread();
    if thread.replay.values.position() == Some(thread.replay.events.get()) {
        deliver_recorded(false);
    }
}

/// Runs the signal handlers that ran before the next event in the recording, however many calls the program has made.
/// The number of calls between two events may depend on how a pipe splits its data. Used at an event, and in calls that
/// wait only for a signal.
#[inline]
pub fn deliver_before_event() {
    let thread = replaying_thread();
    if thread.replay.values.position() == Some(thread.replay.events.get()) {
        deliver_recorded(true);
    }
}

#[inline(never)]
fn deliver_recorded(before_event: bool) {
    loop {
        let thread = replaying_thread();
        if before_event {
            deliver_overdue();
        }
        deliver_without_position(thread);
        let calls = thread.calls_so_far();
        thread.replay.skip_hashes();
        // A signal recorded after the same number of calls may still hit its breakpoint, unless this is the next event.
        if async_replay::next_snapshot(&thread.replay).is_some_and(|recorded| before_event || recorded < calls) {
            async_replay::give_up(thread);
        }
        let r = &thread.replay;
        r.skip_hashes();
        let Some(Record::Signal { number, calls: recorded }) = r.values.at(r.events.get()) else { return };
        // Inside a handler of the same signal the next one has to wait, as it did in the recording.
        let here = before_event || recorded & !IN_USER_CODE == calls || has_passed(recorded, calls);
        if !here || signal_masks::is_blocked(u32::from(number)) {
            return;
        }
        r.values.advance();
        deferred::replay(thread, u32::from(number));
        if has_passed(recorded, calls) {
            // In the recording the handler ran before these calls, so they count from its event.
            replaying_thread().count_calls(calls - (recorded & !IN_USER_CODE));
        }
    }
}

/// Called after an operation, for the signals that interrupted the following user code in the recording. Runs their
/// handlers if these are installed by now, or sets a breakpoint to deliver the signal at its recorded instruction.
#[inline]
pub fn deliver_async() {
    let thread = replaying_thread();
    if thread.replay.values.position() == Some(thread.replay.events.get()) {
        deliver_missed(thread);
        async_replay::arm(thread);
        prepare_fault();
    }
}

/// If the thread's next record is a `SIGBUS` from a mapped file, makes that page fault.
pub(crate) fn prepare_fault() {
    let thread = replaying_thread();
    if let Some(Record::Call { number: BUS_ERROR, result, .. }) = thread.replay.values.at(thread.replay.events.get()) {
        upcalls::prepare_fault_past_eof(thread, result as usize);
    }
}

/// When a system call returns, runs the handlers that ran before its return in the recording. For `unblockings` see
/// [`AtReturn`].
#[inline]
pub(crate) fn deliver_at_return(unblockings: u32) {
    let thread = replaying_thread();
    if thread.replay.values.position() == Some(thread.replay.events.get()) {
        let delivered = thread.signals.delivered.get();
        deliver_returning(|signal| signal.is_for(delivered, unblockings));
    }
}

/// At the thread's next call or event, runs the handlers of a system call return that the replay did not recognise.
#[inline]
pub(crate) fn deliver_overdue() {
    let r = &replaying_thread().replay;
    if r.values.at(r.events.get()).and_then(AtReturn::of).is_some() {
        deliver_returning(|_| true);
    }
}

#[inline(never)]
fn deliver_returning(is_due: impl Fn(AtReturn) -> bool) {
    let mut has_run = false;
    loop {
        let thread = replaying_thread();
        let r = &thread.replay;
        r.skip_hashes();
        let next = r.values.at(r.events.get()).and_then(AtReturn::of);
        let Some(signal) = next.filter(|&signal| is_due(signal) && !signal_masks::is_blocked(signal.number.into()))
        else {
            break;
        };
        r.values.advance();
        r.skip_hashes();
        if matches!(r.values.at(r.events.get()), Some(Record::Signal { .. })) {
            r.values.advance();
            deferred::replay(thread, signal.number.into());
            has_run = true;
        }
    }
    if has_run {
        deliver_async();
    }
    prepare_fault();
}

/// Like [`deliver_async`], but only sets the breakpoint and runs no handler.
pub(crate) fn arm_async_breakpoint() {
    let thread = replaying_thread();
    if thread.replay.values.position() == Some(thread.replay.events.get()) {
        async_replay::arm(thread);
        prepare_fault();
    }
}

/// At the start of an operation, runs the handlers that interrupted the preceding user code in the recording, and any
/// that followed them.
#[inline]
pub fn deliver_before_operation() {
    let thread = replaying_thread();
    if thread.replay.values.position() == Some(thread.replay.events.get()) {
        deliver_remaining(thread);
    }
}

#[inline(never)]
fn deliver_remaining(thread: &Thread) {
    loop {
        let before = thread.replay.events.get();
        deliver_recorded(false);
        deliver_missed(thread);
        if async_replay::next_snapshot(&thread.replay).is_some() {
            async_replay::give_up(thread);
        } else if thread.replay.events.get() == before {
            return;
        }
    }
}

#[inline(never)]
fn deliver_missed(thread: &Thread) {
    deliver_without_position(thread);
    if thread.replay.values.position() == Some(thread.replay.events.get()) {
        while let Some(number) = due_async_signal(thread) {
            if !upcalls::has_signal_handler(number) || signal_masks::is_blocked(number) {
                return;
            }
            thread.replay.values.advance();
            deferred::replay(thread, number);
        }
    }
}

/// In a replay without schedules, runs the handlers that the schedule places between this operation and the next.
fn deliver_without_position(thread: &Thread) {
    while control::has_flag(flag::WITHOUT_SCHEDULES)
        && !thread.signals.is_delivering.get()
        && !thread.malloc.is_inside()
    {
        thread.replay.skip_hashes();
        let Some(number) = siginfo::next_signal(&thread.replay) else { return };
        if !upcalls::has_signal_handler(number) || signal_masks::is_blocked(number) {
            return;
        }
        deferred::replay(thread, number);
    }
}

/// Whether the recording ran the handler of this real signal, which has interrupted user code, at this point. If so,
/// replays its delivery event.
pub fn is_due(info: &mut Info) -> bool {
    let thread = replaying_thread();
    if due_async_signal(thread) != Some(info.number as u32) {
        return false;
    }
    thread.replay.values.advance();
    deferred::replay_event(thread, info);
    true
}

#[inline(never)]
fn due_async_signal(thread: &Thread) -> Option<u32> {
    let calls = thread.calls_so_far();
    let r = &thread.replay;
    r.skip_hashes();
    match r.values.at(r.events.get()) {
        Some(Record::Signal { number, calls: recorded })
            if recorded == calls | IN_USER_CODE || has_passed(recorded, calls) =>
        {
            Some(u32::from(number))
        }
        _ => None,
    }
}

/// Whether the recorded signal interrupted user code after fewer calls than the thread has made by now.
fn has_passed(recorded: u32, calls: u32) -> bool {
    recorded & IN_USER_CODE != 0 && recorded & !IN_USER_CODE < calls
}
