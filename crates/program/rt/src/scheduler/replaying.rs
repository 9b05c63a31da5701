//! Context switches in a replay: a thread follows its schedule, and runs only while the turn is at one of its tickets.
//!
//! A preemption or a signal has an exact position. A wait lies inside an operation, whose code differs from the
//! recording's. The thread makes that switch at the first of these: a futex wait, the operation's next event or system
//! call record, and the first tick after the operation.

use super::futex::{self, Wait};
use super::{
    Serial, debugger, direct, driven, inspection, is_anchor, marks, natively, perturbation, position, queue, restoring,
    store_buffer,
};
use crate::state::cell::OnlyCells;
use crate::state::invariant::{self, Invariant};
use crate::state::level::is_syscall_level;
use crate::state::thread::Thread;
use crate::state::{control, log};
use crate::upcalls::{self, Action, positioned};
use core::cell::Cell;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release, SeqCst};

use relive_dbi::{Context, Gpr, Pace, SyscallAction};
use relive_order::Kind;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::procfs;
use relive_sys::linux::signal::Info;
use relive_trace::control::scheduler::{BELLS, Turn};
use relive_trace::control::{cause, turn};
use relive_trace::layout::end;
use relive_trace::schedule::{ENTRY_BYTES_MAX, Entries, Entry, Wake};

/// How often a waiting thread checks that the launcher, and the holder of the shared turn, are alive.
const POLL_NS: u64 = 20_000_000;
/// The same in a process that shares no memory, where only the launcher can have died.
const LAUNCHER_POLL_NS: u64 = 1_000_000_000;
/// A thread on its way to a recorded position tells the watchdog so after this many ticks.
const PROGRESS_TICKS: u64 = 1 << 20;

/// The turn of this process while it shares no memory.
pub(super) static OWN: Turn = Turn::first();

/// A thread's position in its schedule.
pub(super) struct State {
    next: Cell<Option<Entry>>,
    rest: Cell<Entries<'static>>,
    /// The turn of the thread's current run.
    held: Cell<Option<&'static Turn>>,
    /// The ticket of that run.
    ticket: Cell<u64>,
    /// The number of events that the thread has entered, including one that it has not completed.
    entered: Cell<u64>,
    /// The thread has begun to cancel itself, and makes ticks that the recording made before its last anchor.
    is_cancelling: Cell<bool>,
    /// It steps through a window of buffered stores.
    is_buffering: Cell<bool>,
    /// The ticks and the address of its last step there. A thread can stop twice before one instruction.
    noted: Cell<(u64, u64)>,
}

// SAFETY: each field is a cell.
unsafe impl OnlyCells for State {}

impl State {
    pub(super) const NEW: Self = Self {
        next: Cell::new(None),
        rest: Cell::new(Entries::new(&[])),
        held: Cell::new(None),
        ticket: Cell::new(0),
        entered: Cell::new(0),
        is_cancelling: Cell::new(false),
        is_buffering: Cell::new(false),
        noted: Cell::new((0, 0)),
    };

    /// The state at the start of recorded thread `index`.
    pub(super) fn of(index: u32) -> Self {
        let plan = control::plan();
        let state = Self { rest: Cell::new(Entries::new(plan.schedule(plan.thread(index)))), ..Self::NEW };
        state.advance();
        state
    }

    /// The state of a restored thread that has the run `ticket` of `turn`. That run ends with `next`.
    pub(super) fn restored(next: Entry, rest: Entries<'static>, turn: &'static Turn, ticket: u64) -> Self {
        Self {
            next: Cell::new(Some(next)),
            rest: Cell::new(rest),
            held: Cell::new(Some(turn)),
            ticket: Cell::new(ticket),
            ..Self::NEW
        }
    }

    /// The length of the entries that the thread has not followed yet.
    pub(super) fn bytes_left(&self) -> u64 {
        let next = self.next.get().map_or(0, |entry| entry.encode(&mut [0; ENTRY_BYTES_MAX]));
        (next + self.rest.get().remaining()) as u64
    }

    pub(super) fn next(&self) -> Option<Entry> {
        self.next.get()
    }

    pub(super) fn has_run(&self) -> bool {
        self.held.get().is_some()
    }

    fn advance(&self) {
        let mut rest = self.rest.take();
        let start = rest.rest().as_ptr();
        self.next.set(rest.next());
        control::plan::passed(start..rest.rest().as_ptr());
        self.rest.set(rest);
    }

    /// Whether the process came under the scheduler at the occasion with this number. If so, consumes that entry.
    pub(super) fn starts_at(&self, trigger: u64) -> bool {
        let starts = self.next.get() == Some(Entry::Start { trigger });
        if starts {
            self.advance();
        }
        starts
    }
}

/// Gives a fork child a turn of its own.
pub(super) fn reset() {
    OWN.ticket.store(0, Relaxed);
    OWN.exiting[1].store(0, Relaxed);
}

/// Advances to the thread's next entry. Events from that entry's on must not take the fast path.
fn advance(thread: &Thread) {
    thread.serial.replaying.advance();
    if let Some(at) = thread.serial.replaying.next.get().map_or(Some(u64::MAX), |entry| Some(entry.position()?.events))
    {
        thread.replay.expect_switch(at);
    }
}

/// Sets the budget so that the thread stops at the tick of its next entry, or for a wait at the one after.
#[inline]
pub(super) fn set_budget(serial: &Serial) {
    let Some(entry) = serial.replaying.next.get() else { return };
    let Some(at) = entry.position().filter(|at| at.anchors <= serial.anchors.get()) else { return };
    let stop =
        if at.anchors < serial.anchors.get() { 0 } else { at.ticks + u64::from(matches!(entry, Entry::Wait(_))) };
    serial.progress().allow(stop.saturating_sub(serial.ticks() + 1).min(PROGRESS_TICKS));
}

/// Counts it as progress if the recording made further ticks from here. The thread stops by itself after those, so no clock
/// needs to decide whether it spins.
fn note_recorded_ticks(thread: &Thread) {
    let Some(next) = thread.serial.replaying.next.get().and_then(|entry| entry.position()) else { return };
    if next.anchors == thread.serial.anchors.get() && next.ticks > thread.serial.ticks() {
        thread.replay.slot().calls.fetch_add(1, Relaxed);
    }
}

fn pass_turn(turn: &Turn, ticket: u64) {
    turn.holder.store(0, Relaxed);
    turn.ticket.fetch_max(ticket, SeqCst);
    let own = ticket as usize % BELLS;
    turn.bells[if ticket == Turn::OVER { 0..BELLS } else { own..own + 1 }].iter().for_each(queue::ring);
}

/// Wakes all threads that wait for the turn of this process, or for the shared one.
pub(super) fn ring_all() {
    OWN.bells.iter().chain(&control::control_block().scheduler.turn.bells).for_each(queue::ring);
}

/// Stores the thread's kernel id in the turn that it holds, if any.
pub(super) fn publish_holder(thread: &Thread) {
    thread.serial.replaying.held.get().inspect(|turn| turn.holder.store(thread.tid.get(), Release));
}

/// Ends the thread's run, if it has one.
pub(super) fn end_run(thread: &Thread) {
    thread.serial.key_rights.set(crate::state::protection_keys::rights());
    if let Some(turn) = thread.serial.replaying.held.take() {
        let ticket = thread.serial.replaying.ticket.get();
        invariant::check(turn.ticket.load(Relaxed) == ticket, Invariant::TurnStays);
        pass_turn(turn, ticket.saturating_add(1));
    }
}

/// Ends the run of a thread that is about to exit.
pub(super) fn exit(thread: &Thread) {
    let [pid, tid] = &thread.serial.replaying.held.get().unwrap_or(&OWN).exiting;
    pid.store(control::pid(), Relaxed);
    tid.store(thread.tid.get(), Relaxed);
    end_run(thread);
}

/// Ends the run of a thread whose records end inside it. If the whole recording was cut off there, the later runs would
/// miss the rest of this one, so they never begin.
pub(crate) fn give_up_run(thread: &Thread) {
    if driven::is_driven() {
        return driven::leave(thread);
    }
    let is_cut = || control::plan().processes().iter().any(|process| process.end == end::STOPPED);
    match thread.serial.replaying.held.get() {
        Some(turn) if is_cut() => pass_turn(turn, Turn::OVER),
        _ => end_run(thread),
    }
    thread.serial.replaying.replace(State::NEW);
}

/// Drops the remaining switches of a thread that will run no more of the program, but has yet to end its process.
pub(crate) fn drop_switches(thread: &Thread) {
    thread.serial.replaying.next.set(None);
}

/// Waits until `turn` is at `ticket`. Returns `false` if it never will be.
pub(super) fn await_ticket(thread: &Thread, turn: &Turn, ticket: u64, is_shared: bool) -> bool {
    let bell = &turn.bells[ticket as usize % BELLS];
    loop {
        let rung = bell.load(SeqCst);
        let now = turn.ticket.load(SeqCst);
        if now >= ticket {
            return now == ticket;
        }
        if debugger::sleep(Some(thread), bell, rung, Some(if is_shared { POLL_NS } else { LAUNCHER_POLL_NS })) {
            log::exit_if_orphaned();
            // A process that a signal kills does not end its run.
            let holder = turn.holder.load(Acquire);
            if holder != 0 && procfs::has_ended(holder) && turn.ticket.load(SeqCst) == now && now + 1 == ticket {
                return turn.ticket.fetch_max(ticket, SeqCst) <= ticket;
            }
        }
    }
}

/// Waits for the thread's next run and begins it. Returns `None` if the recording has no further one.
pub(super) fn resume(thread: &Thread) -> Option<Wake> {
    let state = &thread.serial.replaying;
    let mark = if let Some(Entry::Mark(mark)) = state.next.get() { Some(mark) } else { None };
    let next = if mark.is_some() { state.rest.get().next() } else { state.next.get() };
    let Some(Entry::Resume { ticket, is_shared, wake }) = next else { return None };
    let (turn, slot) = (if is_shared { &control::control_block().scheduler.turn } else { &OWN }, thread.replay.slot());
    let before = slot.state.swap(turn::SUSPENDED, Release);
    if !await_ticket(thread, turn, ticket, is_shared) {
        return None;
    }
    turn.holder.store(thread.tid.get(), Release);
    slot.state.store(before, Release);
    // The watchdog counts a switch as progress.
    slot.calls.fetch_add(1, Relaxed);
    queue::await_exit(&turn.exiting);
    restoring::await_others(thread);
    debugger::run_begins(thread, thread.serial.progress());
    if let Some(mark) = mark {
        marks::replay(mark);
        state.advance();
    }
    thread.serial.run_start.set(thread.serial.progress().ticks());
    store_buffer::drain(Some(thread));
    debugger::note_ticket(ticket);
    inspection::run_begins(thread, ticket);
    thread.replay.note_joined();
    thread.serial.replaying.held.set(Some(turn));
    thread.serial.replaying.ticket.set(ticket);
    advance(thread);
    thread.serial.progress().allow(u64::MAX);
    set_budget(&thread.serial);
    Some(wake)
}

/// Makes the switch that the thread's next entry describes.
fn switch(thread: &Thread) -> Option<Wake> {
    advance(thread);
    upcalls::functions::run_ends();
    Action::EndsRun.report();
    if thread.serial.replaying.next.get().is_none() {
        upcalls::last_run_ends();
    }
    end_run(thread);
    resume(thread).inspect(|_| upcalls::functions::run_begins())
}

/// Makes the switches that precede the operation's next event or system call record. `is_replaced` says that the
/// operation stands for one that a signal or a cancellation interrupted, whose first instructions are not replayed.
fn switch_inside(thread: &Thread, is_replaced: bool, did: Option<Kind>, pc: usize) {
    loop {
        let now = position(thread);
        let is_due =
            |entry: &Entry| entry.position().is_some_and(|at| at.anchors <= now.anchors && at.events <= now.events);
        let Some(entry) = thread.serial.replaying.next.get().filter(is_due) else { return };
        if !(matches!(entry, Entry::Wait(_)) || is_replaced && matches!(entry, Entry::Preempt(..))) {
            upcalls::diverge_plain(cause::SCHEDULE, thread.index.get(), did, now.events, pc);
        }
        // One switch for each native call, so that libc's own signals arrive in between, as they did in the recording.
        let mut wake = None;
        natively(|| wake = switch(thread));
        if wake.is_none() {
            upcalls::park(&thread.replay);
        }
    }
}

/// Called before a thread waits for the turn of an event. `is_final` is false if signal handlers may still run first.
#[inline]
pub(crate) fn before_event(thread: &Thread, kind: Kind, pc: usize, is_final: bool) {
    if is_final && debugger::is_on() {
        debugger::before_event(thread);
    }
    if thread.serial.is_on() && thread.serial.replaying.entered.get() <= thread.replay.events() {
        switch_inside(thread, matches!(kind, Kind::Deliver | Kind::ThreadExit), Some(kind), pc);
        if is_final {
            count_event(thread, kind);
        }
    }
}

/// Like a final [`before_event`], for a record-free event. No switch precedes such an event.
#[inline(always)]
pub(crate) fn before_record_free_event(thread: &Thread, kind: Kind) {
    if debugger::is_on() {
        debugger::before_event(thread);
    }
    if thread.serial.is_on() && thread.serial.replaying.entered.get() <= thread.replay.events() {
        count_event(thread, kind);
    }
}

#[inline(always)]
fn count_event(thread: &Thread, kind: Kind) {
    thread.serial.replaying.entered.set(thread.replay.events() + 1);
    if is_anchor(kind) {
        thread.serial.anchor();
        set_budget(&thread.serial);
    }
}

/// Called before a thread takes the record of a system call that is an anchor.
pub(crate) fn before_call(thread: &Thread) {
    // Inside an event a switch must wait, because the next run may need that event to be complete.
    if thread.serial.is_on() && thread.serial.replaying.entered.get() <= thread.replay.events() {
        upcalls::deliver_before_operation();
        switch_inside(thread, false, None, relive_sys::interpose::trampoline::caller());
    }
}

/// Called when a thread has replayed the event of its cancellation, and is about to cancel itself. The recording took
/// that event later, when the unwinder had reached the cancellation point's frame.
pub fn cancellation_begins(thread: &Thread) {
    thread.serial.replaying.is_cancelling.set(thread.serial.is_on());
}

/// Called when the unwinder reaches the frame of a cancellation point.
pub fn cancellation_unwound(thread: &Thread) {
    if thread.serial.replaying.is_cancelling.take() {
        thread.serial.base.set(thread.serial.progress().ticks());
        set_budget(&thread.serial);
    }
}

/// Whether the thread's next entry is a wait since its last anchor and event. With `is_exact` the ticks must agree too.
fn is_at_wait(thread: &Thread, is_exact: bool) -> bool {
    let (Some(Entry::Wait(at)), now) = (thread.serial.replaying.next.get(), position(thread)) else { return false };
    let is_between_events = thread.serial.replaying.entered.get() <= now.events;
    is_between_events && at.anchors <= now.anchors && at.events <= now.events && (!is_exact || at.ticks == now.ticks)
}

/// Handles a futex wait, or with `None` a `sched_yield`.
pub(super) fn wait(thread: &Thread, wait: Option<&Wait>, context: &mut Context) -> SyscallAction {
    // The runtime also polls for reasons that only a replay has, and always with a timeout.
    let may_be_poll = wait.is_none_or(|wait| wait.deadline.is_some());
    if wait.is_some_and(|wait| !wait.blocks()) || may_be_poll && !is_at_wait(thread, true) {
        return SyscallAction::Execute;
    }
    if !is_at_wait(thread, false) {
        let is_over = thread.serial.replaying.next.get().is_none() && !upcalls::has_records_left(thread, false);
        leave_to(if is_over { park } else { diverge }, thread, context);
    } else if let Some(wake) = switch(thread) {
        return futex::action_after(wake);
    } else {
        leave_to(park, thread, context);
    }
    SyscallAction::Resume
}

/// Makes the remaining switches of a thread that is about to end its process or its image, and ends its run.
pub(super) fn before_end(thread: &Thread, context: &mut Context) -> SyscallAction {
    while is_at_wait(thread, false) {
        if switch(thread).is_none() {
            leave_to(park, thread, context);
            return SyscallAction::Resume;
        }
    }
    if thread.serial.replaying.held.get().is_some_and(|turn| !core::ptr::eq(turn, &raw const OWN)) {
        end_run(thread);
    }
    SyscallAction::Execute
}

/// Whether only a few runs are left of the thread's schedule.
pub fn is_in_last_runs(thread: &Thread) -> bool {
    const BYTES_MAX: u64 = 64;
    thread.serial.replaying.bytes_left() <= BYTES_MAX
}

/// Handles a stop before the instruction at `context.ip`.
pub(super) fn stop(thread: &Thread, context: &mut Context) -> Pace {
    thread.serial.progress().allow(u64::MAX);
    if thread.serial.replaying.is_cancelling.get() {
        return Pace::Run;
    }
    while let Some(entry) = thread.serial.replaying.next.get()
        && let Some(at) = entry.position()
    {
        let now = position(thread);
        let order = (at.anchors, at.ticks).cmp(&(now.anchors, now.ticks));
        match entry {
            Entry::Wait(_) if order.is_lt() && at.events <= now.events => {}
            Entry::Wait(_) => break,
            _ if order.is_gt() => break,
            _ if order.is_lt() || at.events != now.events => {
                leave_to(diverge, thread, context);
                return Pace::Run;
            }
            Entry::Preempt(_, ip) if ip == context.ip => {
                if thread.serial.replaying.is_buffering.take() {
                    store_buffer::hide(thread, thread.serial.replaying.ticket.get());
                }
            }
            Entry::Buffer(_, ip) if ip == context.ip => {
                advance(thread);
                store_buffer::open();
                thread.serial.replaying.is_buffering.set(thread.serial.replaying.next.get().is_some());
                continue;
            }
            Entry::Return(_, ip) if ip == context.ip => {
                advance(thread);
                perturbation::return_at_once(context);
                continue;
            }
            Entry::Signal(_, ip, number) if ip == context.ip => {
                advance(thread);
                if is_syscall_level() {
                    direct::deliver(thread, context);
                } else {
                    positioned::send(thread, &Info::from_us(number.into(), control::pid()), context);
                }
                return Pace::Run;
            }
            _ => return step(thread, context),
        }
        debugger::preempts(thread, context);
        if switch(thread).is_none() {
            leave_to(park, thread, context);
            return Pace::Run;
        }
    }
    if thread.serial.replaying.is_buffering.get() {
        return step(thread, context);
    }
    note_recorded_ticks(thread);
    set_budget(&thread.serial);
    Pace::Run
}

fn step(thread: &Thread, context: &Context) -> Pace {
    let state = &thread.serial.replaying;
    let here = (thread.serial.progress().ticks(), context.ip);
    if state.is_buffering.get() && state.noted.replace(here) != here {
        store_buffer::Step::at(context).note();
    }
    thread.serial.progress().allow(0);
    Pace::Step
}

/// Makes a thread call `function`, which never returns, in place of its next instruction. The function needs translated
/// code, in which signals arrive and the race detector can be called.
fn leave_to(function: extern "C" fn(&Thread, usize) -> !, thread: &Thread, context: &mut Context) {
    const RED_ZONE: u64 = 128;
    thread.serial.progress().owner.store(0, Relaxed);
    if is_syscall_level() {
        function(thread, context.ip as usize);
    }
    let [rsp, rdi, rsi] = [Gpr::RSP, Gpr::RDI, Gpr::RSI].map(|register| usize::from(register.number()));
    context.general[rsp] = ((context.general[rsp] - RED_ZONE) & !15) - 8;
    (context.general[rdi], context.general[rsi]) = (core::ptr::from_ref(thread).addr() as u64, context.ip);
    (context.ip, context.flags) = (function as usize as u64, 0x202);
}

extern "C" fn park(thread: &Thread, _: usize) -> ! {
    thread.serial.replaying.replace(State::NEW);
    runtime_stack::with(|| upcalls::park(&thread.replay))
}

extern "C" fn diverge(thread: &Thread, pc: usize) -> ! {
    // The launcher takes the address for a return address, and looks up the byte before it.
    runtime_stack::with(|| {
        upcalls::diverge_plain(cause::SCHEDULE, thread.index.get(), None, thread.replay.events(), pc + 1)
    })
}
