//! Decides when the program's signal handlers run.
//!
//! A handler changes what the program sees between two operations (intercepted calls), so a replay must run it between
//! the same two. A signal that arrives while its thread runs user code is therefore deferred to the thread's next
//! operation. There the recorder stores a [`Record::Signal`] and an event that orders the handler after the sender, and
//! sends the signal to the thread again with the same `siginfo_t`. The kernel then builds the frame, switches stacks
//! and masks signals as the program requested.
//!
//! A thread that is blocked in an interceptor is already at its next operation and gets the signal at once. A thread
//! that reaches no operation gets it after [`DEFER_TIMEOUT_MS`]. If the environment is recorded, a replay finds that
//! execution point again (`async_replay`). Otherwise it runs the handler as soon as the thread has completed the
//! preceding operation.
//!
//! A thread that has left its start routine may never reach another operation. It gets the signal at once, and a replay
//! treats that like an expired timeout. If a process-directed signal interrupts such a thread inside the runtime, it is
//! left to the other threads. Should the thread reach an operation after all, and the signal still be pending, it is
//! handled there.
//!
//! A signal that the thread's own system call caused, or that made it fail with `EINTR`, is handled before that call
//! returns (`crates/program/rt/src/environment/signals/after_syscall.rs`).
//!
//! In a replay no signal is sent by the program: handlers run where the trace says.
//!
//! `deferred/machine.rs` has the states of a thread's deferred signals.

mod at_return;
mod kernel;
mod machine;
mod sent;
mod waiting;

use super::{async_replay, siginfo};
use crate::gate::{divergence, kernel_clock, record, replay};
use crate::state::cell::OnlyCells;
use crate::state::object_clock::{self, Internal, internal};
use crate::state::thread::Thread;
use crate::state::{control, slow_path};
use crate::stream::writer;
use crate::{scheduler, upcalls};
pub use at_return::AtReturn;
use core::cell::Cell;
use kernel::{Deferral, change};
pub use machine::DEFER_TIMEOUT_MS;
use machine::Place;
use relive_order::Kind;
use relive_patch::syscalls::program_call::is_program_syscall;
use relive_sys::abi::tls;
use relive_sys::linux::constants;
use relive_sys::linux::constants::{SI_TIMER, futex};
use relive_sys::linux::signal::{
    Context, Info, Interrupted, SI_MESGQ, SI_QUEUE, SI_TKILL, SI_USER, bit, block, queue, unblock,
};
use relive_sys::linux::syscall::number::FUTEX;
use relive_trace::control::cause;
use relive_trace::record::{IN_USER_CODE, RETURNS, Record};
use sent::Sent;

/// A thread's deferred signals and related state.
///
/// The thread and the runtime's handlers on that thread both use it, never in parallel.
#[derive(Debug)]
pub struct Deferred {
    deferral: Deferral,
    /// The signal that the thread is sending to itself at an operation.
    sending: Sent,
    /// At the serial level: the signal that the scheduler has sent the thread at its last stop.
    pub(super) positioned: Sent,
    /// No signal is delivered just before the event with this number (counted from 1). 0 means no such event.
    held_until: Cell<u64>,
    /// The number of handlers run so far.
    pub delivered: Cell<u32>,
    /// Whether system calls that the last handler interrupted are restarted (`SA_RESTART`).
    pub restarts: Cell<bool>,
    /// In a replay: the index of the breakpoint on the instruction where the next signal is delivered.
    pub breakpoint: Cell<Option<usize>>,
    /// The instruction and stack pointer at which the last signal interrupted user code. Its handler returns there.
    pub interrupted_at: Cell<[usize; 2]>,
    /// The thread is creating a process and holds a lock that a handler might need, so no handler may run.
    pub is_creating_process: Cell<bool>,
    /// In a replay: the thread is taking the event of a delivery.
    pub(super) is_delivering: Cell<bool>,
    /// A signal was deferred that the thread's current system call may have raised.
    pub(crate) raised_by_call: Cell<bool>,
    /// A signal was deferred that a process has sent with `kill`, `sigqueue` or `tgkill`.
    pub(crate) is_from_kill: Cell<bool>,
    /// The next `rt_sigprocmask` is the effect of an event, after which the interceptor runs the handlers.
    pub mask_call_is_event: Cell<bool>,
    /// The number of other `rt_sigprocmask` calls that unblocked a signal; see [`AtReturn`].
    pub(crate) unblockings: Cell<u32>,
    /// The number of signals that the thread has sent, to any target.
    sends: Cell<u32>,
    /// In a replay: the page that was made to raise the thread's next `SIGBUS`, or 0.
    pub(crate) bus_page: Cell<usize>,
    /// The id of a `posix_spawn` child that runs on this thread's state, and the reserved signals that it has reset to
    /// `SIG_DFL`.
    pub(crate) spawn_defaults: Cell<(u32, u64)>,
}

// SAFETY: each field is a cell, or consists of cells. Only `kernel::change` borrows the machine, and replaces nothing.
unsafe impl OnlyCells for Deferred {}

impl Deferred {
    /// The initial state, with no deferred signals.
    pub const NONE: Self = Self {
        deferral: Deferral::EMPTY,
        sending: Sent::NONE,
        positioned: Sent::NONE,
        held_until: Cell::new(0),
        delivered: Cell::new(0),
        restarts: Cell::new(false),
        breakpoint: Cell::new(None),
        interrupted_at: Cell::new([0; 2]),
        is_creating_process: Cell::new(false),
        is_delivering: Cell::new(false),
        raised_by_call: Cell::new(false),
        is_from_kill: Cell::new(false),
        mask_call_is_event: Cell::new(false),
        unblockings: Cell::new(0),
        sends: Cell::new(0),
        bus_page: Cell::new(0),
        spawn_defaults: Cell::new((0, 0)),
    };

    /// Whether a signal in `mask` may be deferred.
    pub(crate) fn has_any_of(&self, mask: u64) -> bool {
        self.deferral.numbers() & mask != 0
    }

    /// Whether a deferred signal is to be delivered at the thread's next tick.
    pub(super) fn is_due(&self) -> bool {
        self.deferral.is_due()
    }

    /// Whether the runtime is sending this signal to the thread in order to run its handler.
    pub(crate) fn is_sending(&self, number: u32) -> bool {
        self.sending.number() == Some(number) || self.positioned.number() == Some(number)
    }

    /// Returns whether this is the signal that [`deliver_pending`] or [`replay()`] has just sent, and if so clears that
    /// mark.
    pub fn take_self_sent(&self, info: &mut Info) -> bool {
        self.sending.take(info)
    }
}

/// What the runtime's handler must do with a signal that has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrival {
    /// Run the program's handler.
    Run,
    /// Return without running the program's handler.
    Return,
}

/// Decides whether to handle or defer a signal that arrived during a recording. `now` is true if the thread is blocked
/// in an interceptor. `inside` is true if the signal interrupted the runtime, where nothing may be recorded.
pub fn on_arrival(thread: &Thread, info: &mut Info, context: &mut Context, now: bool, inside: bool) -> Arrival {
    if thread.signals.deferral.is_from_timer(info) {
        return on_timeout(thread, info, context, inside);
    }
    // A system call that starts again may block for ever, and a thread makes no tick meanwhile.
    // SAFETY: the kernel made the context.
    let restarts = || is_program_syscall(context.pc()) && unsafe { context.system_call() }.is_some_and(may_wait);
    if (now || thread.serial.is_on() && restarts()) && !thread.signals.is_creating_process.get() {
        record_delivery(thread, info);
        return Arrival::Run;
    }
    if thread.finished.get() {
        // After its start routine the thread may never reach another operation.
        if !inside && !thread.serial.is_on() && !async_replay::is_unreachable(context) {
            record_async_delivery(thread, info, context);
            return Arrival::Run;
        }
        if info.is_process_directed(control::pid()) && leave_to_others(thread, info, context) {
            return Arrival::Return;
        }
    }
    let is_in_call = is_program_syscall(context.pc());
    if is_in_call && may_come_from_call(info) {
        thread.signals.raised_by_call.set(true);
        count_send(thread);
    }
    if matches!(info.code, SI_USER | SI_QUEUE | SI_TKILL) && !thread.serial.is_on() {
        thread.signals.is_from_kill.set(true);
    }
    // A timer's signals may arrive faster than deferred ones are handled.
    let may_run = !inside && (info.code == SI_TIMER || !is_in_call && !thread.serial.is_on());
    let Some(oldest) = change(thread, |machine, linux| machine.defer(linux, *info, may_run)) else {
        return Arrival::Return;
    };
    *info = oldest;
    record_delivery(thread, info);
    Arrival::Run
}

/// Whether an interrupted system call may wait when it is made. A futex call that only wakes does not: it follows the
/// event of an unlock, where a replay runs no handler.
fn may_wait(call: Interrupted) -> bool {
    const WAITS: [usize; 5] =
        [futex::WAIT, futex::WAIT_BITSET, futex::WAIT_REQUEUE_PI, futex::LOCK_PI, futex::LOCK_PI2];
    let command = call.arguments[1] as u32 as usize & !(futex::PRIVATE_FLAG | futex::CLOCK_REALTIME);
    match call.number {
        _ if call.finished => false,
        Some(number) if number as usize == FUTEX => WAITS.contains(&command),
        Some(number) => scheduler::may_wait(number as usize),
        None => true,
    }
}

/// Whether this signal may be a side effect of a system call that does not explicitly send signals.
fn may_come_from_call(info: &Info) -> bool {
    const SIGPIPE: i32 = constants::SIGPIPE as i32;
    const SIGCHLD: i32 = constants::SIGCHLD as i32;
    const SIGXFSZ: i32 = constants::SIGXFSZ as i32;
    const SI_SIGIO: i32 = -5;
    /// `SIGALRM`, `SIGXCPU`, `SIGVTALRM` and `SIGPROF`.
    const TIMERS: [i32; 4] = [14, 24, 26, 27];
    // The kernel's other signals come from descriptors (`SIGIO`, `SIGURG`, `F_SETSIG`) and from terminals.
    let from_kernel = info.code > 0 && info.number != SIGCHLD && !TIMERS.contains(&info.number);
    from_kernel || matches!(info.number, SIGPIPE | SIGXFSZ) || matches!(info.code, SI_MESGQ | SI_SIGIO)
}

/// Counts a signal that the thread sends.
pub fn count_send(thread: &Thread) {
    thread.signals.sends.set(thread.signals.sends.get().wrapping_add(1));
}

/// Requeues a signal for the process, and blocks it in this thread both during the current handler, whose mask may not
/// include it, and after the handler returns. Returns whether that succeeded.
fn leave_to_others(thread: &Thread, info: &Info, context: &mut Context) -> bool {
    let mask = upcalls::without_reserved_signals(bit(info.number as u32));
    let is_left = mask != 0 && change(thread, |machine, linux| machine.leave_to_others(linux, info));
    if is_left {
        context.mask |= mask;
    }
    is_left
}

/// Handles the deferral timeout: the thread has reached no operation, so the timer's signal is replaced by the deferred
/// one.
fn on_timeout(thread: &Thread, info: &mut Info, context: &Context, inside: bool) -> Arrival {
    // At the serial level the timer serves only a thread that is blocked. Any other reaches a tick.
    let awaits_tick = thread.serial.is_on() && !is_program_syscall(context.pc());
    // SAFETY: the kernel made the context.
    let is_blocked = || unsafe { context.system_call() }.is_some_and(|call| !call.finished);
    let place = if inside || awaits_tick || thread.signals.is_creating_process.get() || thread.masks.is_changing() {
        Place::Unfit
    } else if is_blocked() {
        Place::Blocked
    } else if thread.finished.get() && !thread.serial.is_on() && async_replay::is_unreachable(context) {
        Place::Unfit
    } else {
        Place::UserCode
    };
    let number = info.number as u32;
    let Some(deferred) = change(thread, |machine, linux| machine.timer_expired(linux, number, place)) else {
        return Arrival::Return;
    };
    *info = deferred;
    if thread.serial.is_on() {
        record_delivery(thread, info);
    } else {
        record_async_delivery(thread, info, context);
    }
    Arrival::Run
}

/// Called when a handler of the program has returned. The signals that waited behind it are due again.
pub(crate) fn handler_returned(thread: &Thread) {
    if thread.signals.has_any_of(u64::MAX) && !thread.signals.is_due() {
        change(thread, |machine, _| machine.handler_returned());
    }
}

/// Calls [`deliver_pending`] if any signal is deferred.
pub fn deliver_if_deferred(thread: &Thread) {
    if tls::get::<{ tls::SLOW_PATH }>() & slow_path::SIGNAL != 0 {
        deliver_pending(thread);
    }
}

/// Takes one deferred signal whose handler may run now, for delivery at a stop of the serial scheduler.
pub(super) fn take_deliverable(thread: &Thread) -> Option<Info> {
    if is_held(thread) || thread.masks.is_changing() {
        return None;
    }
    change(thread, |machine, linux| {
        // The translator's mask is not the program's. A signal that went back to the kernel because of it would come
        // after a later one, or arrive again before the next instruction, without end.
        // SAFETY: a stop runs natively in a translated thread.
        if unsafe { relive_dbi::blocks_signals() } { None } else { machine.take_at_tick(linux) }
    })
}

/// Whether no handler may run at present.
fn is_held(thread: &Thread) -> bool {
    let signals = &thread.signals;
    let is_sending = signals.sending.number().is_some() || signals.positioned.number().is_some();
    is_sending || signals.is_creating_process.get() || signals.held_until.get() == thread.events() + 1
}

/// Prevents handlers from running until the thread has taken its next event.
pub fn defer_past_next_event(thread: &Thread) {
    thread.signals.held_until.set(thread.events() + 1);
}

/// Runs the handlers of all deferred signals.
#[cold]
#[inline(never)]
pub fn deliver_pending(thread: &Thread) {
    deliver(thread, None);
}

/// Runs the handlers of all deferred signals before the current system call returns. For `unblockings` see
/// [`AtReturn`].
#[cold]
#[inline(never)]
pub(crate) fn deliver_at_return(thread: &Thread, unblockings: u32) {
    deliver(thread, Some((thread.signals.delivered.get(), unblockings)));
}

fn deliver(thread: &Thread, call: Option<(u32, u32)>) {
    loop {
        if is_held(thread) {
            return;
        }
        let sends = thread.signals.sends.get();
        deliver_each(thread, call);
        // A signal that a handler sent while it was blocked has arrived with the handler's return.
        if thread.signals.sends.get() == sends || tls::get::<{ tls::SLOW_PATH }>() & slow_path::SIGNAL == 0 {
            return;
        }
    }
}

fn deliver_each(thread: &Thread, call: Option<(u32, u32)>) {
    thread.signals.raised_by_call.set(false);
    thread.signals.is_from_kill.set(false);
    for _ in 0..change(thread, |machine, linux| machine.begin_batch(linux)) {
        let Some(info) = change(thread, |machine, linux| machine.take_in_batch(linux)) else { return };
        if let Some((delivered, unblockings)) = call {
            let result = AtReturn::new(info.number as u8, delivered, unblockings).encode();
            defer_past_next_event(thread);
            // SAFETY: the record has no memory ranges.
            unsafe { writer::append_syscall(thread, RETURNS.into(), result, &|_| {}) };
        }
        record_delivery(thread, &info);
        send(thread, &info);
    }
    // No handler has run if the program has changed the signal's action.
    handler_returned(thread);
}

/// Records that a handler is about to run.
fn record_delivery(thread: &Thread, info: &Info) {
    record_delivery_with(thread, info, 0);
}

/// Records that a handler is about to interrupt the program's code in `context`.
fn record_async_delivery(thread: &Thread, info: &Info, context: &Context) {
    // Another signal may arrive meanwhile. Its handler must not come between the snapshot and the record that it
    // belongs to.
    defer_past_next_event(thread);
    if control::has_environment() {
        async_replay::record_snapshot(thread, context);
    }
    record_delivery_with(thread, info, IN_USER_CODE);
}

fn record_delivery_with(thread: &Thread, info: &Info, how: u32) {
    // The handler of a signal that arrives now would reset the number of calls that the record is about to get.
    defer_past_next_event(thread);
    thread.signals.delivered.set(thread.signals.delivered.get().wrapping_add(1));
    record::note_of_event(Record::Signal { number: info.number as u8, calls: thread.calls_so_far() | how });
    if control::has_environment() {
        siginfo::record_siginfo(thread, info);
    } else if info.code == SI_QUEUE {
        record::result(info.value as i64);
    }
    // The sender may be another process, or the signal may report the exit of one.
    kernel_clock::may_have_waited();
    record::shared(&internal(Internal::Signals).clock, Kind::Deliver);
}

/// Sends a signal to the calling thread. The handler runs before this function returns.
fn send(thread: &Thread, info: &Info) {
    let number = info.number as u32;
    block(number);
    thread.signals.sending.set(info);
    queue(control::pid(), thread.tid.get(), info);
    unblock(bit(number));
    thread.signals.sending.clear();
}

/// In a replay, runs the handler of a signal at the point where the recording ran it.
pub fn replay(thread: &Thread, number: u32) {
    let event = thread.replay.events();
    let mut info = Info::from_us(number as i32, control::pid());
    replay_event(thread, &mut info);
    // Another thread may install the handler just before this turn.
    if !upcalls::has_signal_handler(number) {
        // Without a handler the kernel would apply the signal's default action.
        divergence::diverge_plain(cause::VALUE, thread.index.get(), Some(Kind::Deliver), event, 0);
    }
    send(thread, &info);
}

/// In a replay, queues a signal so that the kernel delivers it at the instruction to which the runtime's current
/// handler returns.
pub fn replay_here(thread: &Thread, number: u32) {
    let mut info = Info::from_us(number as i32, control::pid());
    replay_event(thread, &mut info);
    block(number);
    thread.signals.sending.set(&info);
    queue(control::pid(), thread.tid.get(), &info);
}

/// Replays the delivery event of a signal, and fills `info` with the recorded `siginfo_t` data.
pub fn replay_event(thread: &Thread, info: &mut Info) {
    thread.signals.delivered.set(thread.signals.delivered.get().wrapping_add(1));
    thread.signals.is_delivering.set(true);
    replay::enter(Kind::Deliver, 0);
    if control::has_environment() {
        siginfo::replay_siginfo(info);
    } else if let Some(value) = replay::value() {
        (info.code, info.value) = (SI_QUEUE, value as u64);
    }
    replay::leave(Kind::Deliver, &object_clock::clocks_of_signals(), false);
    thread.signals.is_delivering.set(false);
}
