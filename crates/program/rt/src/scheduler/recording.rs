//! Context switches in a recording: a thread ends its run, waits until it is the holder again, and logs both.
//!
//! Except for the requests, everything here runs natively in a hook of the translator.

mod crowding;
mod deciding;
mod polling;
mod requests;
mod stops;

use super::queue::{self, Locked, Poll, Queue};
use super::{code, debugger, delaying, driven, holds, leaving, log, marks, policy, script, slow_clocks, stalls};
use crate::state::cell::OnlyCells;
use crate::state::invariant::{self, Invariant};
use crate::state::level;
use crate::state::thread::Thread;
use crate::upcalls::positioned;
use core::cell::Cell;
use core::ptr::null_mut;
use core::sync::atomic::Ordering::{Acquire, Relaxed};
use polling::Probes;
use relive_strategy::{Decision, Planned, Slice};
use relive_sys::linux::clock::Deadline;
use relive_trace::schedule::{Entry, Wake};
use relive_trace::stalls::Kind;
pub(super) use requests::start_points;
pub(crate) use requests::{request_point, request_point_after_wake, request_point_at_event, request_stop};
pub(super) use stops::{stop, stop_driven};

/// How often a waiting thread checks that the holder of the shared domain or its `vfork` parent is alive, or that a
/// script still waits.
const HOLDER_POLL_NS: u64 = 20_000_000;
/// A thread yields at every this many `pause` instructions, because what it spins on cannot change meanwhile.
const PAUSES_PER_YIELD: u32 = 8;
/// The ticks by which a system call shortens the slice. A loop of system calls makes few ticks.
const TICKS_PER_SYSCALL: u64 = 500;
/// The ticks by which a point shortens the slice.
const TICKS_PER_POINT: u64 = 50;
/// A thread checks about this often whether it keeps a woken thread waiting. Such a thread tends to block again soon.
const CHECK_INTERVAL: u64 = 1 << 15;
/// A slice that may end this many times later takes only one trip through the dispatcher.
const LATE_END_FACTOR: u64 = 8;
/// Under an adversarial strategy, whose stops are exact: the shortest slice of a thread without a rival, and
/// the most ticks between two stops.
const ALONE_TICKS_MIN: u64 = 1 << 17;
const EXACT_INTERVAL: u64 = 1 << 19;
/// For this many ticks a thread in one of libc's own signal handlers is not preempted, nor is a `vfork` child.
const HANDLER_TICKS_MAX: u64 = 1 << 20;

/// Names a run among those of one thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Run {
    ticket: u64,
    is_shared: bool,
}

/// A thread's scheduling state in a recording.
#[derive(Debug)]
pub(super) struct State {
    pub(super) log: log::Log,
    pub(super) script: script::State,
    pub(super) stalls: stalls::State,
    pub(super) search: Cell<Option<delaying::Search>>,
    /// The number of its random choices in `perturbation.rs`.
    pub(super) draws: Cell<u64>,
    /// The thread's index in the queue.
    pub(super) member: Cell<u32>,
    last_run: Cell<Option<Run>>,
    slice: Cell<Slice>,
    /// The number of steps that it still makes before it acts on `postponed`.
    steps_left: Cell<u64>,
    postponed: Cell<Decision>,
    /// If it acts on `postponed` when an unlock returns: its stack pointer at the entry of that call. Otherwise 0.
    unlock_entry: Cell<u64>,
    pauses: Cell<u32>,
    probes: Cell<Probes>,
    /// How often it has reached a named access.
    hits: Cell<u64>,
    /// Its ticks when it last added its work to the budget.
    credited: Cell<u64>,
    /// It has no points.
    pub(super) is_spared: Cell<bool>,
    /// No other thread could run when its last slice of this run ended.
    is_alone: Cell<bool>,
    /// Its next stop is a point.
    is_at_point: Cell<bool>,
    /// It is in code that a replay does not run in the same way, such as one of libc's own signal handlers. At the syscall
    /// level: it has stopped the other threads.
    is_unrepeatable: Cell<bool>,
    /// The number of ticks when such a handler started.
    handler_start: Cell<Option<u64>>,
    /// The number of ticks when its last `vfork` child started.
    pub(super) child_start: Cell<u64>,
    /// It has reached its start routine. A replay creates no thread that libc gives up before that.
    pub(super) is_logged: Cell<bool>,
}

// SAFETY: each field is a cell, or consists of cells.
unsafe impl OnlyCells for State {}

impl State {
    fn charge(&self, ticks: u64) {
        let mut slice = self.slice.get();
        slice.charge(ticks);
        self.slice.set(slice);
    }

    pub(super) const NEW: Self = Self {
        log: log::Log::EMPTY,
        script: script::State::NEW,
        stalls: stalls::State::NEW,
        search: Cell::new(None),
        draws: Cell::new(0),
        member: Cell::new(0),
        last_run: Cell::new(None),
        slice: Cell::new(Slice::EMPTY),
        steps_left: Cell::new(0),
        postponed: Cell::new(Decision::Yield),
        unlock_entry: Cell::new(0),
        pauses: Cell::new(0),
        probes: Cell::new(Probes::NEW),
        hits: Cell::new(0),
        credited: Cell::new(0),
        is_spared: Cell::new(false),
        is_alone: Cell::new(false),
        is_at_point: Cell::new(false),
        is_unrepeatable: Cell::new(false),
        handler_start: Cell::new(None),
        child_start: Cell::new(0),
        is_logged: Cell::new(true),
    };

    /// Notes what the thread is to do, and returns what it does now.
    fn follow(&self, planned: Planned) -> Decision {
        self.steps_left.set(planned.steps);
        self.postponed.set(planned.decision);
        if planned.steps == 0 { planned.decision } else { Decision::Continue }
    }

    fn at_pause(&self) -> Decision {
        self.pauses.set(self.pauses.get().wrapping_add(1));
        if self.pauses.get().is_multiple_of(PAUSES_PER_YIELD) { Decision::Yield } else { Decision::Continue }
    }

    /// Whether a woken thread waits, and this one has run long enough by tick `now`.
    fn delays_woken_thread(&self, now: u64) -> bool {
        let is_awaited = queue::domain().has_woken.load(Relaxed) != 0 && !policy::is_adversarial();
        is_awaited && self.slice.get().used(now) >= CHECK_INTERVAL / 2
    }
}

/// The ticket of the thread's present or last run, if it is under the scheduler.
pub(super) fn ticket(thread: &Thread) -> Option<u64> {
    thread.serial.is_on().then_some(thread.serial.recording.last_run.get()?.ticket)
}

/// Whether a replay could repeat a context switch that the thread makes now.
pub(super) fn may_be_stalled(thread: &Thread) -> bool {
    let state = &thread.serial.recording;
    state.is_logged.get() && !state.is_unrepeatable.get() && !thread.cancellation.sent.load(Relaxed)
}

/// Whether a signal waits for its delivery at the syscall level.
fn has_arrived_signal() -> bool {
    level::thread_block().is_some_and(|block| block.signal().is_some())
}

/// Sets the budget so that the thread stops at the end of its slice, or at once if a stop was requested.
fn set_budget(thread: &Thread) {
    let (progress, state) = (thread.serial.progress(), &thread.serial.recording);
    let is_wanted = state.is_at_point.get() || state.steps_left.get() > 0 || positioned::is_pending(thread);
    let scripted = state.script.step_from().saturating_sub(progress.ticks() + 1);
    let left = if is_wanted { 0 } else { state.slice.get().left(progress.ticks()).min(scripted) };
    if driven::is_driven() {
        progress.allow(left.min(CHECK_INTERVAL));
    } else if policy::is_adversarial() {
        // Each stop shortens the slice, so only exact ones let a seed keep its decisions.
        progress.allow(left.min(EXACT_INTERVAL));
    } else {
        // The slices of a thread without a rival stay short, and need not end at an exact tick.
        let most = if state.is_alone.get() { left.saturating_mul(LATE_END_FACTOR) } else { left };
        let probe = if policy::is_chaotic() { u64::MAX } else { state.probes.get().ticks_left(progress.ticks()) };
        let latest = most.min(2 * CHECK_INTERVAL).min(probe.saturating_mul(2));
        progress.allow_between(left.min(CHECK_INTERVAL / 2).min(probe), latest);
    }
    if has_arrived_signal() {
        request_stop(thread);
    }
}

pub(super) fn charge_syscall(thread: &Thread) {
    thread.serial.recording.charge(TICKS_PER_SYSCALL);
    set_budget(thread);
    // Each call renews the budget, so a loop of calls would never reach the next check.
    if thread.serial.recording.delays_woken_thread(thread.serial.progress().ticks()) || marks::is_due() {
        request_stop(thread);
    }
}

/// Whether another thread of the domain could run.
pub(super) fn has_rival(thread: &Thread) -> bool {
    Queue::lock(thread.tid.get()).runnable().nth(1).is_some()
}

/// Ends the thread's run with `entry`, and puts the thread into `state`. `prepare` runs under the queue's lock.
pub(super) fn suspend(thread: &Thread, entry: Entry, state: queue::State, prepare: impl FnOnce(&mut Locked)) {
    log::append(thread, entry);
    if driven::is_driven() {
        driven::note_run(thread);
    }
    end_run(thread, state, prepare);
}

/// Like [`suspend`], without an entry.
pub(super) fn end_run(thread: &Thread, state: queue::State, prepare: impl FnOnce(&mut Locked)) {
    marks::run_ends(thread);
    if holds::is_on() {
        holds::stalls::run_ends(thread);
    }
    let mut queue = Queue::lock(thread.tid.get());
    if leaving::has_left() {
        return;
    }
    queue::domain().clock.fetch_max(thread.clock_base(), Relaxed);
    queue.end_run(thread.serial.recording.member.get(), state, |queue| {
        prepare(queue);
        script::run_ends(thread);
    });
}

/// Waits until the thread is the holder. A thread that waits on a futex becomes runnable at a signal or at `deadline`.
pub(super) fn await_run(thread: &Thread, deadline: Option<Deadline>) -> Wake {
    let index = thread.serial.recording.member.get();
    let progress = thread.serial.progress();
    let own = queue::member(index);
    progress.interrupt.store(core::ptr::from_ref(&own.bell).cast_mut(), Relaxed);
    let mut wake = Wake::Woken;
    let mut has_slept_long = false;
    let mut has_woken_itself = false;
    loop {
        // A signal rings too, so one that arrives after the next two lines ends the sleep at once.
        let bell = own.bell.load(Acquire);
        // SAFETY: this runs natively in a translated thread.
        let has_signal = unsafe { relive_dbi::deferred_signal() }.is_some();
        let left = deadline.map(Deadline::nanoseconds_left);
        let ends_wait = has_signal || left == Some(0);
        let is_vfork_child = thread.vfork.is_running();
        if is_vfork_child && !leaving::has_left() {
            leaving::leave_if_orphaned(thread);
        }
        let mut queue = Queue::lock(thread.tid.get());
        if leaving::has_left() {
            progress.interrupt.store(null_mut(), Relaxed);
            return wake;
        }
        if has_slept_long {
            queue::sharers::end_if_orphaned(&queue);
        }
        if has_signal && !script::has_next_run(thread) {
            policy::raise(own);
        }
        let polled = queue.poll(index, Poll { ends_wait, has_slept_long });
        if polled.found.waits() && ends_wait {
            wake = if has_signal { Wake::Interrupted } else { Wake::TimedOut };
        }
        let still_waits = polled.found.waits() && !ends_wait;
        has_woken_itself |= !still_waits && polled.found != queue::State::Runnable;
        if polled.has_run {
            progress.interrupt.store(null_mut(), Relaxed);
            script::run_begins(thread, has_woken_itself);
            return wake;
        }
        let poll = (queue.needs_timeout() || is_vfork_child || script::is_followed()).then_some(HOLDER_POLL_NS);
        drop(queue);
        let timeout = if still_waits { left.into_iter().chain(poll).min() } else { poll };
        has_slept_long = debugger::sleep(Some(thread), &own.bell, bell, timeout);
    }
}

/// Begins a run of the thread, which has become the holder.
pub(super) fn resume(thread: &Thread, wake: Wake) {
    if leaving::has_left() {
        return;
    }
    let domain = queue::domain();
    queue::await_exit(&domain.exiting);
    debugger::run_begins(thread, thread.serial.progress());
    if !thread.serial.recording.is_logged.get() {
        return start_slice(thread);
    }
    let ticket = domain.ticket.load(Relaxed);
    let is_shared = queue::is_shared();
    let state = &thread.serial.recording;
    if let Some(last) = state.last_run.replace(Some(Run { ticket, is_shared })) {
        invariant::check(last.is_shared != is_shared || last.ticket < ticket, Invariant::TicketsGrow);
    }
    marks::before_run(thread);
    log::append(thread, Entry::Resume { ticket, is_shared, wake });
    domain.ticket.store(ticket + 1, Relaxed);
    // Timestamp order then agrees with the order of the runs, so a replay never waits for an event of a later run.
    thread.join_clock(domain.clock.load(Relaxed));
    thread.serial.run_start.set(thread.serial.progress().ticks());
    state.steps_left.set(0);
    state.is_alone.set(false);
    state.probes.update(|probes| probes.at_new_run(thread.serial.progress().ticks()));
    start_slice(thread);
}

fn start_slice(thread: &Thread) {
    let now = thread.serial.progress().ticks();
    let mut slice = policy::slice(now);
    if thread.serial.recording.is_alone.get() && policy::is_adversarial() {
        slice.extend_to(ALONE_TICKS_MIN);
    }
    if holds::is_on() {
        slice.charge(slice.left(now).saturating_sub(holds::slice_limit(thread)));
    }
    thread.serial.recording.slice.set(slice);
    set_budget(thread);
}

/// Waits for the thread's next run and begins it. If no other thread has run meanwhile, the last run goes on instead.
pub(super) fn continue_or_resume(thread: &Thread, deadline: Option<Deadline>) {
    await_run(thread, deadline);
    let state = &thread.serial.recording;
    let last = Run { ticket: queue::domain().ticket.load(Relaxed).wrapping_sub(1), is_shared: queue::is_shared() };
    if state.is_logged.get() && state.last_run.get() == Some(last) && !leaving::has_left() && !marks::is_due() {
        queue::await_exit(&queue::domain().exiting);
        log::retract(&thread.serial.recording.log);
    } else {
        resume(thread, Wake::Woken);
    }
}

/// Begins the first run of a thread that has just been added to the queue.
pub(super) fn first_run(thread: &Thread) {
    if policy::is_chaotic() {
        thread.serial.recording.credited.set(thread.serial.progress().ticks());
    }
    await_run(thread, None);
    resume(thread, Wake::Woken);
    start_points(thread);
}

/// Called in a new thread that is about to run its start routine. Its first run is logged as beginning here.
pub(super) fn start_logging(thread: &Thread) {
    thread.serial.recording.is_logged.set(true);
    thread.serial.base.set(thread.serial.progress().ticks());
    resume(thread, Wake::Woken);
    if stalls::is_on() {
        thread.serial.recording.stalls.due.set(Some(Kind::Start));
        request_stop(thread);
    }
}

/// Leaves a handler of libc's own signals out of the thread's position. A replay does not send those signals.
pub(super) fn skip_handler(thread: &Thread, has_returned: bool) {
    let (now, state) = (thread.serial.progress().ticks(), &thread.serial.recording);
    state.is_unrepeatable.set(!has_returned);
    if !has_returned {
        state.handler_start.set(Some(now));
    } else if let Some(start) = state.handler_start.take() {
        thread.serial.base.set(thread.serial.base.get() + (now - start.max(thread.serial.base.get())));
    }
}

/// Called at an anchor after unrepeatable code, such as libc's handler of a cancellation, which never returns.
pub(super) fn allow_preemption(thread: &Thread) {
    thread.serial.recording.is_unrepeatable.set(false);
    thread.serial.recording.handler_start.set(None);
}

pub(super) fn keep_run(thread: &Thread, is_kept: bool) {
    thread.serial.recording.is_unrepeatable.set(is_kept);
}

/// Acts on a decision of the policy. `entry` says where the thread is.
pub(super) fn switch(thread: &Thread, decision: Decision, entry: Entry) {
    let own = queue::member(thread.serial.recording.member.get());
    match decision {
        Decision::Continue => {}
        Decision::Offer | Decision::Yield => {
            let lower = |_: &mut Locked| {
                if decision == Decision::Yield {
                    policy::lower(own);
                }
            };
            suspend(thread, entry, queue::State::Runnable, lower);
            continue_or_resume(thread, None);
        }
        Decision::Delay(microseconds) => {
            suspend(thread, entry, queue::State::WaitingTimed, |_| own.address.store(0, Relaxed));
            continue_or_resume(thread, Some(Deadline::after(slow_clocks::real_length(microseconds * 1000))));
        }
    }
}

pub(super) fn has_used_half_slice(thread: &Thread) -> bool {
    let slice = thread.serial.recording.slice.get();
    let now = thread.serial.progress().ticks();
    slice.used(now) >= slice.left(now)
}
