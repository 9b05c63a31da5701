//! Chooses the windows of [`store_buffer`] in a recording: by the strategy's probes, or as a script says.
//!
//! A window has no effect until its thread is preempted, so one that leads nowhere is simply forgotten.

use super::store_buffer::{self, Step};
use super::{code, log, marks, policy, position, queue, recording, script};
use crate::state::thread::Thread;
use core::sync::atomic::Ordering::Relaxed;
use relive_dbi::Context;
use relive_dbi::ordering::Decoded;
use relive_strategy::Probe;
use relive_trace::control::scheduler::strategy;
use relive_trace::schedule::{Entry, Position, Wake};
use relive_trace::script::{Preemption, Window};

/// A probe makes this many steps to find a store, and as many after it. Unoptimised code needs most of them.
const STEPS_MAX: u64 = 250;

/// The first buffered store.
#[derive(Clone, Copy, Debug)]
struct Start {
    at: Position,
    place: Preemption,
    step: u64,
}

#[derive(Clone, Copy, Debug)]
enum Goal {
    Probe(Probe),
    Script(Window),
}

/// A thread's search for a window, and its way through that.
#[derive(Clone, Copy, Debug)]
pub(super) struct Search {
    goal: Goal,
    steps: u64,
    stores: u64,
    loads: u64,
    start: Option<Start>,
    successors: [u64; 2],
}

/// What a thread does after a stop.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    /// It makes a step in its search.
    Step,
    /// It goes on after a preemption with buffered stores.
    Run,
    /// What it would do without this module.
    Unchanged,
}

/// Whether stores that a load closely follows are points. That costs translations, so only some runs do it.
pub(super) fn has_points() -> bool {
    policy::has_strategy(strategy::DELAYED_STORES) && policy::chaos().changes.load(Relaxed) != 0
}

pub(super) fn is_point(address: u64) -> bool {
    // SAFETY: the translator has just read this code.
    has_points() && !code::is_in_libc(address as usize) && unsafe { Decoded::in_readable_page(address).may_be_passed() }
}

fn begin(thread: &Thread, ip: u64, is_scripted: bool) -> Option<Search> {
    let goal = if is_scripted {
        Goal::Script(script::window(thread)?)
    } else if policy::has_strategy(strategy::DELAYED_STORES) && recording::has_rival(thread) {
        Goal::Probe(policy::probe(ip)?)
    } else {
        return None;
    };
    Some(Search { goal, steps: 0, stores: 0, loads: 0, start: None, successors: [ip; 2] })
}

/// Called at the first stop before each execution of an instruction. `is_scripted` says that a script's preemption is due.
pub(super) fn at_stop(thread: &Thread, context: &Context, is_scripted: bool) -> Next {
    let state = &thread.serial.recording.search;
    let Some(mut search) = state.take().or_else(|| begin(thread, context.ip, is_scripted)) else {
        return Next::Unchanged;
    };
    // A signal handler or the runtime has run.
    let has_left =
        |start: Start| (start.at.anchors, start.at.events) != (position(thread).anchors, position(thread).events);
    if !search.successors.contains(&context.ip) || search.start.is_some_and(has_left) {
        return Next::Unchanged;
    }
    // Another thread may have had a window while this one was in a system call.
    if search.start.is_none() {
        store_buffer::open();
    }
    if matches!(search.goal, Goal::Probe(_)) {
        policy::pay_for_step();
    }
    let step = Step::at(context);
    let (is_complete, may_start) = match search.goal {
        Goal::Probe(probe) => (
            search.loads >= probe.loads || search.steps >= search.start.map_or(0, |it| it.step) + STEPS_MAX,
            search.stores >= probe.passed_stores,
        ),
        Goal::Script(window) => (search.steps >= window.steps, search.steps >= window.unbuffered),
    };
    let is_fence = step.ends_window();
    if let Some(start) = search.start
        && (is_complete || is_fence)
    {
        if search.loads > 0 && store_buffer::can_hide() {
            preempt(thread, context.ip, start, search.steps - start.step);
            return Next::Run;
        }
        search.start = None;
        search.loads = 0;
    }
    if is_complete
        || search.steps >= 2 * STEPS_MAX
        || is_fence && is_scripted
        || search.steps > 0 && code::is_pause(context.ip)
    {
        return Next::Unchanged;
    }
    if !is_fence && step.stores_shared_data() {
        search.stores += 1;
        if may_start && search.start.is_none() {
            search.start =
                Some(Start { at: position(thread), place: script::place(thread, context.ip), step: search.steps });
        }
    }
    if search.start.is_some() {
        search.loads += u64::from(step.note());
    }
    state.set(Some(Search { steps: search.steps + 1, successors: step.successors, ..search }));
    Next::Step
}

fn preempt(thread: &Thread, ip: u64, start: Start, steps: u64) {
    script::preempts(thread, ip, Some(Window { start: start.place, steps, unbuffered: 0 }));
    log::append(thread, Entry::Buffer(start.at, start.place.ip));
    store_buffer::hide(thread, queue::domain().ticket.load(Relaxed).wrapping_sub(1));
    let own = queue::member(thread.serial.recording.member.get());
    policy::preempts(thread.serial.recording.member.get());
    recording::suspend(thread, Entry::Preempt(position(thread), ip), queue::State::Runnable, |_| policy::lower(own));
    recording::await_run(thread, None);
    recording::resume(thread, Wake::Woken);
    store_buffer::drain(Some(thread));
    marks::count(1);
}
