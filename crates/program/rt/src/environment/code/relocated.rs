//! Translates addresses of relocated instructions for signal handlers.
//!
//! Patching moves some instructions into stubs. The program's handler for a fault in such an instruction sees its
//! original address. When any handler returns to an address that a patch has overwritten, the thread continues at the
//! relocated copy.

use super::atomics;
use crate::gate::signals::async_replay;
use crate::state::checked_memory;
use relive_patch::atomics::copy_of as copy_of_atomic;
use relive_patch::nondet::jumps;
use relive_sys::linux::signal::{Context, Info};

/// Rewrites `info` and `context` to the original address before the program's handler sees a fault.
pub(crate) fn translate_to_original(info: &mut Info, context: &mut Context) {
    let pc = context.pc();
    let copied = jumps::original(pc).or_else(|| atomics::on_fault(pc)).or_else(|| async_replay::original(context));
    let Some(original) = copied else { return };
    context.set_pc(original);
    // For some faults, `si_addr` is the address of the instruction.
    if info.code > 0 && info.address() == pc {
        info.set_address(original);
    }
}

/// The address of the program's instruction that raised a fault, even if a copy of it ran.
pub(crate) fn faulting_instruction(info: &Info, context: &Context) -> usize {
    let (mut info, mut context) = (*info, *context);
    translate_to_original(&mut info, &mut context);
    context.pc()
}

/// Called before `rt_sigreturn` with the `ucontext_t` at `frame`. Redirects the return to the relocated copy of its
/// target, if there is one.
pub(crate) fn redirect_return(frame: usize) {
    let mut bytes = [0; size_of::<usize>()];
    let at = Context::address_of_pc(frame);
    if !checked_memory::read(at, &mut bytes) {
        return;
    }
    let pc = usize::from_le_bytes(bytes);
    if let Some(copy) = jumps::copy_of(pc).or_else(|| copy_of_atomic(pc)).or_else(|| async_replay::copy_of(pc)) {
        checked_memory::write(at, &copy.to_le_bytes());
    }
}
