//! Lets the program run untranslated between two methods of the [`Kernel`](super::Kernel).
//!
//! The dispatcher then aims the thread at the program's own code. Only a signal brings it back. A fault does so as it does
//! from the cache. Any other signal must do so too, because untranslated code has no tick at which it would stop.

use crate::context_switch;
use crate::engine::Engine;
use crate::host::Host;
use crate::spill_area::{Area, Context};
use crate::tool::Tool;
use core::sync::atomic::Ordering::{Relaxed, SeqCst};
use core::sync::atomic::compiler_fence;
use relive_sys::linux::signal::{self, is_own_code};

/// The exit number of a thread that a signal has interrupted in untranslated code.
pub(crate) const INTERRUPTED: u32 = u32::MAX - 32;

/// Makes a thread that is on its way to untranslated code enter the dispatcher again.
///
/// # Safety
/// `area` is the calling thread's, whose dispatcher has set its target for the last time.
unsafe fn turn_back(area: *mut Area) {
    // SAFETY: guaranteed by the caller. The writes are volatile because they may come from a signal handler.
    unsafe {
        (&raw mut (*area).exit).write_volatile(INTERRUPTED);
        (&raw mut (*area).target).write_volatile(context_switch::leave() as u64);
    }
}

/// Called by the handler of a signal that is no fault.
///
/// # Safety
/// `area` is the calling thread's, and `context` is what the signal has interrupted.
pub(super) unsafe fn interrupt(area: *mut Area, context: &mut signal::Context) {
    // SAFETY: guaranteed by the caller. While the flag is set, the dispatcher does not use the fields that are written.
    unsafe {
        if !(*area).is_untranslated.swap(false, Relaxed) {
            return;
        }
        if is_own_code(context.pc()) {
            return turn_back(area);
        }
        (*area).context.ip = context.pc() as u64;
        (*area).exit = INTERRUPTED;
        context.set_pc(context_switch::leave());
        take_trap_flag(&mut *area, context);
    }
}

/// Moves the trap flag, which untranslated code can give to the processor, into the area.
pub(super) fn take_trap_flag(area: &mut Area, context: &mut signal::Context) {
    area.has_trap_flag = *context.flags_register() & Context::TRAP_FLAG != 0;
    *context.flags_register() &= !Context::TRAP_FLAG;
}

impl<H: Host, T: Tool> Engine<H, T> {
    /// Whether the host wants the program to continue untranslated.
    pub(crate) fn runs_untranslated(&self) -> bool {
        self.host.kernel().is_some_and(super::Kernel::runs_untranslated)
    }

    /// Must be the dispatcher's last step.
    pub(crate) fn watch_untranslated(&self, area: &mut Area) {
        if area.target != area.context.ip || !self.runs_untranslated() {
            return;
        }
        compiler_fence(SeqCst);
        area.is_untranslated.store(true, Relaxed);
        compiler_fence(SeqCst);
        // SAFETY: a thread under a kernel has a block, and the target is final.
        unsafe {
            if (*area.block).signal().is_some() && area.is_untranslated.swap(false, Relaxed) {
                turn_back(area);
            }
        }
    }

    pub(crate) fn serve_interruption(&self, area: &mut Area) {
        self.emulate(area, true, |kernel, _| kernel.interrupted());
    }
}
