//! The halts before a signal reaches a handler of the debugged process, or ends that process.

use super::{RUNNER, RUNNER_INDEX, clock, halt, is_on, is_runner, link, natively, plan, runner_state, uncounted};
use core::sync::atomic::Ordering::Relaxed;
use relive_dbi::{Context, Progress};
use relive_sys::linux::signal::{self, bit};
use relive_trace::control::debugger::{Moment, Reason, Stop, ThreadView};

/// Halts the debugged process before a signal ends it. `interrupted` has the thread's registers. Returns `true` if the
/// server has diverted the thread, which then continues from the changed `interrupted`.
pub(crate) fn before_fatal_signal(info: &signal::Info, interrupted: &mut signal::Context) -> bool {
    is_on()
        && show(info, interrupted, None, |progress| {
            let reason = Reason::Signal(info.number.cast_unsigned());
            let at = Moment::after(clock(progress));
            let diverted = halt(Stop { at, thread: RUNNER_INDEX.load(Relaxed), reason, access: None });
            if diverted.is_none() {
                // The other threads only finish their records now.
                RUNNER.store(core::ptr::null_mut(), Relaxed);
            }
            diverted
        })
}

/// Like [`before_fatal_signal`], before the program's handler runs, and only if the server has asked for that. If the
/// signal has interrupted the runtime, `left_at` is the stack pointer at which the thread entered that, and otherwise 0.
#[inline]
pub fn before_handler(info: &signal::Info, interrupted: &mut signal::Context, left_at: usize) -> bool {
    is_on()
        && show(info, interrupted, Some(left_at), |progress| {
            let number = info.number.cast_unsigned();
            link().handled_signals.fetch_or(bit(number), Relaxed);
            let is_caught = || link().caught_signals.load(Relaxed) & bit(number) != 0;
            uncounted::arrive(uncounted::next_moment(progress)?, Reason::Handler(number), is_caught)
        })
}

/// Lets the server see the signal and the interrupted registers while `visit` runs, which may return new registers.
#[cold]
fn show(
    info: &signal::Info,
    interrupted: &mut signal::Context,
    left_at: Option<usize>,
    visit: impl FnOnce(&Progress) -> Option<Context>,
) -> bool {
    let mut is_diverted = false;
    // The handler's stack may be small, so all the work is done on the translator's.
    natively(|| {
        // SAFETY: this runs natively in a translated thread.
        let progress = unsafe { Progress::current() };
        if !is_runner(progress) {
            return;
        }
        let general = core::array::from_fn(|register| *interrupted.operand(register));
        // The debugger has no symbols for the stub in which an atomic instruction has faulted.
        let pc = relive_patch::atomics::original(interrupted.pc()).unwrap_or(interrupted.pc());
        let context = Context { general, flags: *interrupted.flags_register(), ip: pc as u64 };
        let view = &runner_state().serial.view;
        let before = view.get();
        let outer = left_at.as_ref().map_or(before.outer, address_of);
        view.set(ThreadView { context: address_of(&context), vectors: interrupted.vectors_address(), outer, ..before });
        link().siginfo.store(address_of(info), Relaxed);
        let diverted = visit(progress);
        let [context, vectors] = progress.register_addresses();
        view.update(|view| ThreadView { context, vectors, outer: before.outer, ..view });
        if is_on() {
            plan(progress);
        }
        if let Some(Context { general, flags, ip }) = diverted {
            general.into_iter().enumerate().for_each(|(register, value)| *interrupted.operand(register) = value);
            *interrupted.flags_register() = flags;
            interrupted.set_pc(ip as usize);
            is_diverted = true;
        }
    });
    is_diverted
}

/// The address of a value that the server reads.
fn address_of<T>(value: &T) -> u64 {
    core::ptr::from_ref(core::hint::black_box(value)).expose_provenance() as u64
}
