//! The `SIGTRAP` handler for breakpoints that are implemented as traps.
//!
//! Any thread can get here, not only the breakpoint's owner: it may execute a patched instruction, or one that is being
//! patched.

use super::{EVER_ARMED, TABLE};
use crate::gate::replay::replaying_thread;
use crate::state::checked_memory::read as read_memory;
use core::sync::atomic::Ordering;
use relive_patch::breakpoint;
use relive_sys::linux::constants::SI_KERNEL;
use relive_sys::linux::signal::{Context, Info};

/// Handles a `SIGTRAP` from a breakpoint by resuming in its stub. Returns `false` if the trap is the program's own.
pub(crate) fn on_trap(info: &Info, context: &mut Context) -> bool {
    /// The two-byte form of that instruction.
    const INT_3: [u8; 2] = [0xCD, 3];
    // `int3` raises `SIGTRAP` with this code.
    if info.code != SI_KERNEL || !EVER_ARMED.load(Ordering::Relaxed) {
        return false;
    }
    let pc = context.pc() - 1;
    let mut table = TABLE.lock();
    let found = table.breakpoints.iter().position(|s| s.owner != 0 && s.trapped && s.pc == pc);
    let (mut byte, mut pair) = ([0], [0; 2]);
    if let Some(gate) = table.concurrent.gate(pc) {
        context.set_pc(gate);
    } else if let Some(index) = found {
        let breakpoint = &table.breakpoints[index];
        context.set_pc(breakpoint::entry_of(breakpoint.stub) + breakpoint.lead_bytes);
        let thread = replaying_thread();
        let above = context.stack_pointer() as usize >= thread.signals.interrupted_at.get()[1];
        let returned = pc != thread.signals.interrupted_at.get()[0];
        let own = thread.signals.breakpoint.get() == Some(index) && above;
        if own {
            thread.signals.interrupted_at.update(|[_, stack]| [0, stack]);
        }
        if own && returned {
            table.replace_trap_with_jump(index);
        }
    } else if read_memory(pc, &mut byte) && byte == [breakpoint::TRAP]
        || read_memory(pc - 1, &mut pair) && pair == INT_3
    {
        return false;
    } else {
        // The trap was removed after it fired.
        context.set_pc(pc);
    }
    true
}
