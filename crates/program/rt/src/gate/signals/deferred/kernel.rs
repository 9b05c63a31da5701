//! Runs the transitions of the [`Machine`] against Linux.

use super::machine::{Kernel, Machine, Origin};
use super::waiting::Waiting;
use crate::scheduler;
use crate::state::invariant::{self, Invariant};
use crate::state::thread::Thread;
use crate::state::{control, signal_masks, slow_path};
use core::cell::{Cell, UnsafeCell};
use relive_sys::abi::tls;
use relive_sys::linux::clock::thread_cpu_ns;
use relive_sys::linux::constants::SI_TIMER;
use relive_sys::linux::signal::{self, Info, Timer};
use relive_sys::linux::syscall;
use relive_sys::linux::syscall::number::RT_SIGPENDING;

/// The `si_code` of a marker. The kernel accepts any negative code.
const SI_MARKER: i32 = -0x524D;

/// A thread's machine, and what the runtime may read of it without blocking signals.
#[derive(Debug)]
pub(super) struct Deferral {
    machine: UnsafeCell<Machine<Waiting>>,
    numbers: Cell<u64>,
    is_due: Cell<bool>,
    timer: Cell<Option<Timer>>,
    /// The thread's CPU time when the timer was created.
    timer_cpu_ns: Cell<u64>,
}

impl Deferral {
    pub(super) const EMPTY: Self = Self {
        machine: UnsafeCell::new(Machine::new(Waiting::EMPTY)),
        numbers: Cell::new(0),
        is_due: Cell::new(false),
        timer: Cell::new(None),
        timer_cpu_ns: Cell::new(0),
    };

    /// See [`Machine::numbers`].
    pub(super) fn numbers(&self) -> u64 {
        self.numbers.get()
    }

    /// See [`Machine::is_due`].
    pub(super) fn is_due(&self) -> bool {
        self.is_due.get()
    }

    /// Whether a signal comes from the thread's deferral timer.
    pub(super) fn is_from_timer(&self, info: &Info) -> bool {
        info.code == SI_TIMER && info.value == self.cookie()
    }

    /// The `si_value` of the timer's signals.
    fn cookie(&self) -> u64 {
        core::ptr::from_ref(self).addr() as u64 ^ 0x5EED_0FF5_16A1_0000
    }
}

/// Makes a transition of the calling thread's machine, with all signals blocked.
pub(super) fn change<R>(thread: &Thread, transition: impl FnOnce(&mut Machine<Waiting>, &mut Linux) -> R) -> R {
    let deferral = &thread.signals.deferral;
    let mut linux = Linux { thread, mask: syscall::set_signal_mask(u64::MAX) };
    // SAFETY: only this thread and its handlers use the machine, and no transition starts another.
    let machine = unsafe { &mut *deferral.machine.get() };
    let result = transition(machine, &mut linux);
    let is_consistent = machine.is_consistent();
    deferral.numbers.set(machine.numbers());
    deferral.is_due.set(machine.is_due());
    if machine.needs_batch() {
        slow_path::raise(slow_path::SIGNAL);
    } else if tls::get::<{ tls::SLOW_PATH }>() & slow_path::SIGNAL != 0 {
        slow_path::clear(slow_path::SIGNAL);
    }
    if machine.is_due() && thread.serial.is_on() {
        scheduler::request_stop(thread);
    }
    syscall::set_signal_mask(linux.mask);
    invariant::check(is_consistent, Invariant::DeferredSignalHasTimer);
    result
}

/// The kernel, as a thread that has blocked all signals sees it.
pub(super) struct Linux<'a> {
    thread: &'a Thread,
    /// The mask that the thread gets back after the transition.
    mask: u64,
}

impl Linux<'_> {
    fn deferral(&self) -> &Deferral {
        &self.thread.signals.deferral
    }
}

impl Kernel<Info> for Linux<'_> {
    fn origin(&self, info: &Info) -> Origin {
        if self.deferral().is_from_timer(info) {
            Origin::Timer
        } else if info.code == SI_MARKER {
            Origin::Marker
        } else if info.is_process_directed(control::pid()) {
            Origin::ToProcess
        } else {
            Origin::ToThread
        }
    }

    fn blocked(&self) -> u64 {
        self.mask | signal_masks::blocked()
    }

    fn is_finished(&self) -> bool {
        self.thread.finished.get()
    }

    fn block(&mut self, mask: u64) {
        self.mask |= mask;
    }

    fn unblock(&mut self, mask: u64) {
        self.mask &= !mask;
    }

    fn queue_to_thread(&mut self, info: &Info) {
        signal::queue(control::pid(), self.thread.tid.get(), info);
    }

    fn queue_to_process(&mut self, info: &Info) -> bool {
        signal::queue_to_process(self.thread.tid.get(), info) == 0
    }

    fn queue_marker(&mut self, number: u32) -> bool {
        signal::queue(control::pid(), self.thread.tid.get(), &Info::new(number as i32, SI_MARKER)) == 0
    }

    fn pending(&self) -> u64 {
        let mut mask = 0u64;
        // SAFETY: the kernel writes the mask.
        unsafe { syscall::syscall6(RT_SIGPENDING, (&raw mut mask).addr(), size_of_val(&mask), 0, 0, 0, 0) };
        mask
    }

    fn take_pending(&mut self, number: u32) -> Option<Info> {
        signal::take_pending(number)
    }

    fn create_timer(&mut self, number: u32) {
        let deferral = self.deferral();
        deferral.timer.set(Timer::new(self.thread.tid.get(), number, deferral.cookie()));
        deferral.timer_cpu_ns.set(thread_cpu_ns());
    }

    fn set_timer(&mut self, milliseconds: u32) {
        if let Some(timer) = self.deferral().timer.get() {
            timer.set(milliseconds);
        }
    }

    fn delete_timer(&mut self) {
        if let Some(timer) = self.deferral().timer.take() {
            timer.delete();
        }
    }

    fn used_ms(&self) -> u64 {
        thread_cpu_ns().saturating_sub(self.deferral().timer_cpu_ns.get()) / 1_000_000
    }
}
