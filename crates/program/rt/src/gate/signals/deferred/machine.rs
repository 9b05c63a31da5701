//! The deferred signals of one thread, as a state machine.
//!
//! Each method is one transition. The runtime blocks all signals around it, so no handler sees half a transition. The
//! machine acts only through a [`Kernel`], which lets `machine/model.rs` explore this code against a model of Linux.
//!
//! | state | signals wait | timer | the next operation or tick delivers |
//! |---|---|---|---|
//! | `Empty` | no | stopped | no |
//! | `Due` | yes | runs | yes |
//! | `BehindHandler` | yes | runs | no: a handler runs, and natively the others would follow it |
//!
//! | transition | from | to |
//! |---|---|---|
//! | [`Machine::defer`] | any | `Due` |
//! | [`Machine::begin_batch`] | any | `Due`, if a signal waits or has been taken back |
//! | [`Machine::take_in_batch`] | any | `BehindHandler` or `Empty` |
//! | [`Machine::take_at_tick`] | `Due` | `Empty`; `BehindHandler` if only that signal's instances are left; else `Due` |
//! | [`Machine::timer_expired`] | `Due`, `BehindHandler` | as at a tick if the handler may run here; else `Due` |
//! | [`Machine::handler_returned`] | `BehindHandler` | `Due` |
//!
//! The timer sends the number of the oldest waiting signal, so it needs no reserved signal. It also ends
//! `BehindHandler` if the handler leaves by a jump.

#[cfg(test)]
mod model;

use relive_sys::linux::signal::{bit, numbers};

/// How long a signal is deferred. After that its handler interrupts the thread's user code. With the environment, a
/// snapshot is then recorded. The expiry is silent.
pub const DEFER_TIMEOUT_MS: u32 = 10;
/// How often the deferral is extended for a thread that has hardly run and is not blocked. A thread may also have used
/// no CPU time because it waits in a page fault that only the handler can end.
const EXTENSIONS_MAX: u32 = 8;
/// The first real-time signal. The kernel queues these, and merges pending instances of lower ones.
pub(super) const FIRST_QUEUED: u32 = 32;

/// An instance of a signal.
pub(super) trait Signal: Copy {
    fn number(&self) -> u32;
}

/// Waiting signals, oldest first.
pub(super) trait Queue {
    type Signal: Signal;
    /// With this many waiting signals, a thread has fallen behind their senders.
    const USUAL_MAX: usize;

    fn len(&self) -> usize;
    fn first(&self) -> Option<Self::Signal>;
    /// Returns `false` if there is no room. There is room after [`Queue::pop`].
    fn push(&mut self, signal: Self::Signal) -> bool;
    fn pop(&mut self) -> Option<Self::Signal>;
}

/// Who has sent a signal to whom.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Origin {
    ToThread,
    ToProcess,
    /// The deferral timer, to the thread.
    Timer,
    /// [`Kernel::queue_marker`].
    Marker,
}

/// What the machine needs from Linux, for the calling thread.
pub(super) trait Kernel<S> {
    fn origin(&self, signal: &S) -> Origin;
    /// The signals that the program blocks.
    fn blocked(&self) -> u64;
    /// Whether the thread has left its start routine, and so may exit at any time.
    fn is_finished(&self) -> bool;
    fn block(&mut self, mask: u64);
    fn unblock(&mut self, mask: u64);
    fn queue_to_thread(&mut self, signal: &S);
    fn queue_to_process(&mut self, signal: &S) -> bool;
    /// Queues a real-time signal for the thread that only marks a place in the kernel's queue.
    fn queue_marker(&mut self, number: u32) -> bool;
    /// The mask of the signals that are pending for the thread or its process.
    fn pending(&self) -> u64;
    /// Dequeues a pending instance of a signal: the thread's oldest, or else the process's.
    fn take_pending(&mut self, number: u32) -> Option<S>;
    /// Creates the timer, which will send signal `number`.
    fn create_timer(&mut self, number: u32);
    fn set_timer(&mut self, milliseconds: u32);
    /// A signal that the timer has sent may stay pending.
    fn delete_timer(&mut self);
    /// The thread's CPU time since the timer was created.
    fn used_ms(&self) -> u64;
}

/// Where the timer's signal has interrupted the thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Place {
    /// Where no handler may run, such as in the runtime.
    Unfit,
    /// In a system call that blocks.
    Blocked,
    UserCode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum State {
    Empty,
    Due,
    BehindHandler,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Timer {
    number: u32,
    extensions: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Machine<Q> {
    state: State,
    /// Has at most one instance of a standard signal.
    waiting: Q,
    /// The mask of the waiting signals. The bit of a real-time signal may outlast its last instance.
    numbers: u64,
    timer: Option<Timer>,
    /// The mask of signals that the thread has left to other threads, and blocks until its next operation.
    left_to_others: u64,
}

impl<S: Signal, Q: Queue<Signal = S>> Machine<Q> {
    /// `waiting` is empty.
    pub(super) const fn new(waiting: Q) -> Self {
        Self { state: State::Empty, waiting, numbers: 0, timer: None, left_to_others: 0 }
    }

    pub(super) fn numbers(&self) -> u64 {
        self.numbers
    }

    /// Whether the thread's next tick must deliver a signal.
    pub(super) fn is_due(&self) -> bool {
        self.state == State::Due
    }

    /// Whether the thread's next operation must begin a batch.
    pub(super) fn needs_batch(&self) -> bool {
        self.is_due() || self.left_to_others != 0
    }

    /// Whether the state is as the table at the top says.
    pub(super) fn is_consistent(&self) -> bool {
        let first = self.waiting.first().map(|signal| signal.number());
        let is_empty = self.state == State::Empty;
        is_empty == first.is_none() && is_empty == (self.numbers == 0) && self.timer.map(|timer| timer.number) == first
    }

    /// A signal of the program has arrived. Returns an instance of it whose handler must run now, because the thread
    /// has fallen behind and `may_run` is true, or because there is no room.
    pub(super) fn defer(&mut self, kernel: &mut impl Kernel<S>, signal: S, may_run: bool) -> Option<S> {
        let is_behind = may_run && signal.number() >= FIRST_QUEUED && self.waiting.len() >= Q::USUAL_MAX;
        let oldest = if is_behind { self.remove_oldest(signal.number()) } else { None };
        let has_room = self.add(signal);
        self.settle(kernel, State::Due);
        if has_room { oldest } else { Some(signal) }
    }

    /// Returns a signal to the process, and blocks it until the next operation. Returns whether that succeeded.
    pub(super) fn leave_to_others(&mut self, kernel: &mut impl Kernel<S>, signal: &S) -> bool {
        if !kernel.queue_to_process(signal) {
            return false;
        }
        kernel.block(bit(signal.number()));
        self.left_to_others |= bit(signal.number());
        true
    }

    /// The thread has reached an operation. Returns the number of signals to deliver there. Later ones wait, because a
    /// fast timer could otherwise keep the thread there for ever.
    pub(super) fn begin_batch(&mut self, kernel: &mut impl Kernel<S>) -> usize {
        let left = core::mem::take(&mut self.left_to_others);
        for number in numbers(left) {
            let mut taken = kernel.take_pending(number);
            if taken.is_some_and(|signal| kernel.origin(&signal) == Origin::Timer) {
                taken = kernel.take_pending(number);
                kernel.set_timer(DEFER_TIMEOUT_MS);
            }
            if let Some(signal) = taken
                && !self.add(signal)
            {
                kernel.queue_to_process(&signal);
            }
        }
        kernel.unblock(left);
        self.settle(kernel, State::Due);
        self.waiting.len()
    }

    /// Takes the next signal of a batch.
    pub(super) fn take_in_batch(&mut self, kernel: &mut impl Kernel<S>) -> Option<S> {
        self.give_back_blocked(kernel);
        let signal = self.pop(kernel);
        self.settle(kernel, State::BehindHandler);
        signal
    }

    /// Takes a signal for delivery at a stop of the serial scheduler.
    pub(super) fn take_at_tick(&mut self, kernel: &mut impl Kernel<S>) -> Option<S> {
        if !self.is_due() {
            return None;
        }
        self.give_back_blocked(kernel);
        self.take_one(kernel)
    }

    /// The timer's signal has arrived. Returns the signal whose handler runs in its place.
    pub(super) fn timer_expired(&mut self, kernel: &mut impl Kernel<S>, number: u32, place: Place) -> Option<S> {
        // Otherwise the signal comes from a timer that has been deleted.
        let timer = self.timer.as_mut().filter(|timer| timer.number == number)?;
        let used_ms = kernel.used_ms();
        // On a busy machine a thread may wait for a processor just before its next operation.
        let has_hardly_run = used_ms < u64::from(DEFER_TIMEOUT_MS / 2) && timer.extensions < EXTENSIONS_MAX;
        match place {
            Place::Unfit => kernel.set_timer(DEFER_TIMEOUT_MS),
            Place::UserCode if has_hardly_run => {
                timer.extensions += 1;
                kernel.set_timer(DEFER_TIMEOUT_MS - used_ms as u32);
            }
            Place::UserCode | Place::Blocked => return self.take_one(kernel),
        }
        self.state = State::Due;
        None
    }

    /// A handler of the program has returned, or a batch has ended.
    pub(super) fn handler_returned(&mut self) {
        if self.state == State::BehindHandler {
            self.state = State::Due;
        }
    }

    /// Takes the oldest signal, outside a batch. Its handler may wait for any other signal, but blocks its own.
    fn take_one(&mut self, kernel: &mut impl Kernel<S>) -> Option<S> {
        let signal = self.pop(kernel);
        let is_only_kind = signal.is_some_and(|signal| self.numbers == bit(signal.number()));
        self.settle(kernel, if is_only_kind { State::BehindHandler } else { State::Due });
        signal
    }

    /// Returns `false` if there is no room.
    fn add(&mut self, signal: S) -> bool {
        let is_merged = signal.number() < FIRST_QUEUED && self.numbers & bit(signal.number()) != 0;
        let is_added = is_merged || self.waiting.push(signal);
        if is_added {
            self.numbers |= bit(signal.number());
        }
        is_added
    }

    /// Removes the oldest signal. The next one gets a whole timeout of its own.
    fn pop(&mut self, kernel: &mut impl Kernel<S>) -> Option<S> {
        let signal = self.waiting.pop()?;
        if signal.number() < FIRST_QUEUED {
            self.numbers &= !bit(signal.number());
        }
        self.stop_timer(kernel);
        Some(signal)
    }

    fn remove_oldest(&mut self, number: u32) -> Option<S> {
        if self.waiting.first()?.number() == number {
            return self.waiting.pop();
        }
        let mut oldest = None;
        self.retain(|signal| {
            let is_oldest = oldest.is_none() && signal.number() == number;
            if is_oldest {
                oldest = Some(*signal);
            }
            !is_oldest
        });
        oldest
    }

    fn retain(&mut self, mut keeps: impl FnMut(&S) -> bool) {
        self.numbers = 0;
        for _ in 0..self.waiting.len() {
            if let Some(signal) = self.waiting.pop()
                && keeps(&signal)
            {
                self.add(signal);
            }
        }
    }

    /// Enters `state` unless no signal waits, and lets the timer run for the oldest signal.
    fn settle(&mut self, kernel: &mut impl Kernel<S>, state: State) {
        let first = self.waiting.first().map(|signal| signal.number());
        if self.timer.map(|timer| timer.number) != first {
            self.stop_timer(kernel);
        }
        let Some(number) = first else {
            self.state = State::Empty;
            self.numbers = 0;
            return;
        };
        self.state = state;
        if self.timer.is_none() {
            self.timer = Some(Timer { number, extensions: 0 });
            kernel.create_timer(number);
            kernel.set_timer(DEFER_TIMEOUT_MS);
        }
    }

    /// Deletes the timer. If that has sent a standard signal which is still pending, the kernel would merge the next
    /// instance into it, and no handler would run. So that signal goes too.
    fn stop_timer(&mut self, kernel: &mut impl Kernel<S>) {
        let Some(Timer { number, .. }) = self.timer.take() else { return };
        kernel.delete_timer();
        if number < FIRST_QUEUED && kernel.pending() & bit(number) != 0 {
            drop_instances_of_thread(kernel, number);
        }
    }

    /// Makes the signals that the program has blocked since their arrival pending in the kernel again, where
    /// `sigpending` and `sigwait` find them.
    fn give_back_blocked(&mut self, kernel: &mut impl Kernel<S>) {
        for number in numbers(self.numbers & kernel.blocked()) {
            if self.timer.is_some_and(|timer| timer.number == number) {
                self.stop_timer(kernel);
            }
            let has_marker = number >= FIRST_QUEUED && kernel.queue_marker(number);
            self.retain(|signal| {
                if signal.number() == number {
                    give_back(kernel, signal);
                }
                signal.number() != number
            });
            if has_marker {
                move_behind(kernel, number);
            }
        }
    }
}

/// A process-directed signal goes back to the process if the thread may exit without unblocking it.
fn give_back<S>(kernel: &mut impl Kernel<S>, signal: &S) {
    let is_for_all = kernel.is_finished() && kernel.origin(signal) == Origin::ToProcess;
    if !(is_for_all && kernel.queue_to_process(signal)) {
        kernel.queue_to_thread(signal);
    }
}

/// Merges the thread's pending instances of a standard signal into the deferred one, which is about to be handled or
/// given back.
fn drop_instances_of_thread<S>(kernel: &mut impl Kernel<S>, number: u32) {
    // A timer's signal is queued even if another instance is pending.
    while let Some(earlier) = kernel.take_pending(number) {
        if kernel.origin(&earlier) == Origin::ToProcess {
            kernel.queue_to_process(&earlier);
            return;
        }
    }
}

/// Moves the instances of a real-time signal that precede the marker to the end of the thread's queue, behind any
/// that have been given back since. Drops the timer's. An instance that is sent meanwhile overtakes those still to move.
fn move_behind<S>(kernel: &mut impl Kernel<S>, number: u32) {
    while let Some(later) = kernel.take_pending(number) {
        match kernel.origin(&later) {
            Origin::Marker => return,
            Origin::Timer => {}
            Origin::ToThread | Origin::ToProcess => kernel.queue_to_thread(&later),
        }
    }
}
