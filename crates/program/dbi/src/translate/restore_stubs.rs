//! Exits that are taken while registers are spilled. The registers stay spilled if the next block has a matching
//! variant (see `crates/program/dbi/src/cache/variants.rs`). Otherwise a restore stub after the body reloads them.
//!
//! Such an exit has two linkable displacements: that of the branch in the body, and that of the jump at the end of its
//! restore stub.

use super::{ExitKind, Translation};
use crate::host::Host;
use crate::register::GprSet;
use crate::schedule::Role;
use crate::state::State;
use crate::tool::Tool;

/// How an exit passes spilled registers on to the next block.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SpillHandoff {
    /// The registers that are spilled at the exit.
    pub(crate) spilled: GprSet,
    /// Offset of the displacement of the branch in the body.
    pub(crate) at: u16,
    /// Offset of the restore stub, which that branch targets until it is linked. Unused if nothing is spilled.
    pub(crate) restore_stub: u16,
}

impl<H: Host, T: Tool> Translation<'_, '_, H, T> {
    /// Emits the spills for branches that arrive with no registers spilled. Returns the offset at which the other
    /// branches enter.
    pub(super) fn begin_variant(&mut self) -> u32 {
        self.w.at_instruction(0);
        for register in self.params.spilled.registers() {
            assert!(self.w.spill(register), "a variant must not exceed the spill limit");
        }
        self.w.code.offset() as u32
    }

    /// Emits a linkable jump or branch out of the block. `operation` holds the bytes before the displacement.
    pub(super) fn branch_out(&mut self, operation: &[u8], ip: u64, target: u64) {
        let at = self.w.code.linkable_branch(operation);
        let number = self.add_exit(ExitKind::Block(at), ip, target);
        let may_tick = target <= ip || self.params.role == Role::Uncounted;
        self.exits[usize::from(number)].ticks = may_tick && self.params.host.scheduler().is_some();
        self.exits[usize::from(number)].handoff =
            SpillHandoff { spilled: self.w.spilled(), at: at as u16, restore_stub: 0 };
    }

    /// Emits a restore stub for each exit that has spilled registers.
    pub(super) fn emit_restore_stubs(&mut self) {
        for (number, out) in self.exits[..self.count].iter_mut().enumerate() {
            // Offsets are invalid after an overflow.
            if out.handoff.spilled == GprSet::NONE || self.w.code.is_full() {
                continue;
            }
            let (at, here) = (usize::from(out.handoff.at), self.w.code.offset());
            self.w.code.patch_before(at + 4, (here - at - 4) as i32);
            self.w.unspill_at_exit(number as u16, State { spilled: out.handoff.spilled, ..State::EXACT });
            out.handoff.restore_stub = here as u16;
            out.kind = ExitKind::Block(self.w.code.linkable_branch(&[0xE9]));
        }
    }
}
