//! The alternate signal stack on which a write to a protected page faults.
//!
//! It is the low end of the translator stack. The program does not see it: any other signal that lands there is raised
//! again without it, so that the kernel builds the frame where it natively would. A program that sets an alternate stack
//! of its own gets no protection.

use super::Phase;
use crate::context_switch::kernel_boundary;
use crate::engine::Engine;
use crate::host::Host;
use crate::process::signals::{ACTION_WORDS, cancel_deferral, is_fault};
use crate::spill_area::{Area, SIGNAL_STACK_BYTES};
use crate::tool::Tool;
use core::sync::atomic::Ordering::Relaxed;
use relive_sys::linux::constants::{SA_ONSTACK, SIGSEGV, SIGTRAP};
use relive_sys::linux::signal::{self, Info};
use relive_sys::linux::syscall::number::{RT_SIGACTION, SIGALTSTACK};
use relive_sys::linux::syscall::{self, syscall6};

const SS_DISABLE: u64 = 2;
/// The kernel drops such a stack at each signal, until the handler returns. It would otherwise refuse to let a frame on
/// the stack remove it.
const SS_AUTODISARM: u64 = 1 << 31;
/// A `stack_t` of base, flags and size.
const NO_STACK: [u64; 3] = [0, SS_DISABLE, 0];

fn stack_of(area: *const Area) -> [u64; 3] {
    [(area.addr() + size_of::<Area>()) as u64, SS_AUTODISARM, SIGNAL_STACK_BYTES as u64]
}

/// Returns whether the kernel has accepted the stack.
fn set_stack(stack: [u64; 3]) -> bool {
    // SAFETY: the kernel reads three words, which describe no stack or the unused end of the translator stack.
    unsafe { syscall6(SIGALTSTACK, stack.as_ptr().addr(), 0, 0, 0, 0, 0) == 0 }
}

impl<H: Host, T: Tool> Engine<H, T> {
    /// Called when translation begins.
    pub(in crate::process) fn check_existing_stack(&self) {
        let mut stack = NO_STACK;
        // SAFETY: the kernel writes three words.
        unsafe { syscall6(SIGALTSTACK, 0, stack.as_mut_ptr().addr(), 0, 0, 0, 0) };
        if stack[1] & SS_DISABLE == 0 {
            self.end_protection();
        }
    }

    /// Gives the calling thread its signal stack while protection is active, and takes it away afterwards.
    #[inline]
    pub(crate) fn update_signal_stack(&self, area: &mut Area) {
        let is_wanted = self.protection().phase() == Phase::Active;
        if is_wanted == area.has_signal_stack {
            return;
        }
        if self.host.kernel().is_some() {
            area.has_signal_stack = is_wanted;
            self.host.protector().inspect(|protector| protector.unblock_faults());
        } else if set_stack(if is_wanted { stack_of(area) } else { NO_STACK }) {
            area.has_signal_stack = is_wanted;
        } else {
            self.end_protection();
        }
    }

    /// Called before the program's `sigaltstack`. Makes the call and returns its result if the kernel would otherwise
    /// show the translator's stack.
    pub(in crate::process) fn alternate_stack(&self, area: &mut Area) -> Option<i64> {
        let [new, old] = [0, 1].map(|index| area.argument(index) as usize);
        if new != 0 {
            self.end_protection();
        }
        if self.protection().phase() != Phase::Active && !area.has_signal_stack {
            return None;
        }
        set_stack(NO_STACK);
        area.has_signal_stack = false;
        // SAFETY: this is the call that the program asked for.
        Some(unsafe { syscall6(SIGALTSTACK, new, old, 0, 0, 0, 0) } as i64)
    }

    /// Makes the kernel's action for `SIGSEGV` have `SA_ONSTACK` while protection is active. Needs the cache lock.
    pub(super) fn update_fault_action(&self) {
        let mut action = [0usize; ACTION_WORDS];
        // SAFETY: the kernel writes the action, four words.
        unsafe { syscall6(RT_SIGACTION, SIGSEGV as usize, 0, action.as_mut_ptr().addr(), 8, 0, 0) };
        if action[0] == kernel_boundary::signal() {
            action[1] = self.fault_flags_for_kernel(action[1] & !self.added_fault_flags());
            // SAFETY: the kernel reads the action.
            unsafe { syscall6(RT_SIGACTION, SIGSEGV as usize, action.as_ptr().addr(), 0, 8, 0, 0) };
        }
    }

    /// The flags to give the kernel when the program sets these for its handler of `SIGSEGV`.
    pub(in crate::process) fn fault_flags_for_kernel(&self, flags: usize) -> usize {
        let adds = self.protection().phase() == Phase::Active && flags & SA_ONSTACK == 0;
        self.protection().has_added_flag.store(adds, Relaxed);
        if adds { flags | SA_ONSTACK } else { flags }
    }

    /// The flags that [`Self::fault_flags_for_kernel`] has added.
    pub(in crate::process) fn added_fault_flags(&self) -> usize {
        if self.protection().has_added_flag.load(Relaxed) { SA_ONSTACK } else { 0 }
    }
}

/// If the signal's frame lies on the signal stack, makes the signal arrive again without that stack when the handler
/// returns. Returns whether it did.
///
/// # Safety
/// `area` is the calling thread's, and the signal has not interrupted the translator.
pub(in crate::process) unsafe fn raise_again(info: &Info, context: &mut signal::Context, area: *mut Area) -> bool {
    let [base, _, bytes] = stack_of(area);
    if !(base..base + bytes).contains(&(core::ptr::from_mut(context).addr() as u64)) {
        return false;
    }
    // SAFETY: guaranteed by the caller.
    unsafe { cancel_deferral(area) };
    // An instruction that has faulted runs again, and faults again.
    if info.code <= 0 || !is_fault(info.number) || info.number == SIGTRAP as i32 {
        signal::queue(syscall::getpid(), syscall::gettid(), info);
    }
    context.set_altstack(NO_STACK);
    // SAFETY: guaranteed by the caller.
    unsafe { (*area).has_signal_stack = false };
    true
}

/// Takes the signal stack out of a frame that the program's handler is about to see. The kernel has dropped it.
pub(in crate::process) fn hide(context: &mut signal::Context, area: &mut Area) {
    area.has_signal_stack = false;
    if context.altstack()[0] == stack_of(area)[0] {
        context.set_altstack(NO_STACK);
    }
}

/// Returns the context from which the kernel continues a thread after a handler. Unlike the frame it may name the
/// signal stack, whose address must not remain on the program's stack.
pub(in crate::process) fn keep(frame: &signal::Context, area: &Area) -> signal::Context {
    let mut context = *frame;
    if area.has_signal_stack {
        context.set_altstack(stack_of(area));
    }
    context
}
