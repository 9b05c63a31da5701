//! The halt before a signal ends the debugged process.

use super::{RUNNER, RUNNER_INDEX, clock, halt, is_runner, link, natively, plan, runner, runner_state};
use core::sync::atomic::Ordering::Relaxed;
use relive_dbi::{Context, Progress};
use relive_sys::linux::signal;
use relive_trace::control::debugger::{Moment, Reason, Stop, ThreadView};

/// Halts the debugged process before a signal ends it. `interrupted` has the thread's registers. Returns `true` if the
/// server has diverted the thread, which then continues from the changed `interrupted`.
pub(crate) fn before_fatal_signal(info: &signal::Info, interrupted: &mut signal::Context) -> bool {
    if runner().is_none() {
        return false;
    }
    let general = core::array::from_fn(|register| *interrupted.operand(register));
    // The debugger has no symbols for the stub in which an atomic instruction has faulted.
    let pc = relive_patch::atomics::original(interrupted.pc()).unwrap_or(interrupted.pc());
    let context = Context { general, flags: *interrupted.flags_register(), ip: pc as u64 };
    let mut diverted = None;
    natively(|| {
        // SAFETY: this runs natively in a translated thread.
        let progress = unsafe { Progress::current() };
        if !is_runner(progress) {
            return;
        }
        let show = |[context, vectors]: [u64; 2]| {
            runner_state().serial.view.update(|view| ThreadView { context, vectors, ..view });
        };
        let index = RUNNER_INDEX.load(Relaxed);
        let registers = core::ptr::from_ref(core::hint::black_box(&context)).expose_provenance() as u64;
        show([registers, interrupted.vectors_address()]);
        link().siginfo.store(core::ptr::from_ref(info).expose_provenance() as u64, Relaxed);
        let at = Moment::after(clock(progress));
        diverted = halt(Stop { at, thread: index, reason: Reason::Signal(info.number.cast_unsigned()), access: None });
        if diverted.is_some() {
            show(progress.register_addresses());
            plan(progress);
        } else {
            // The other threads only finish their records now.
            RUNNER.store(core::ptr::null_mut(), Relaxed);
        }
    });
    let Some(Context { general, flags, ip }) = diverted else { return false };
    general.into_iter().enumerate().for_each(|(register, value)| *interrupted.operand(register) = value);
    *interrupted.flags_register() = flags;
    interrupted.set_pc(ip as usize);
    true
}
