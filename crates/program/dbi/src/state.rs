//! Records where the program's register values are at each point in translated code.
//!
//! Translated code borrows registers, so a signal does not find the program's values in them. While a block is written,
//! every change is recorded as a [`Mark`]: from this offset on, these registers are in the spill area.
//! [`State::restore`] turns the raw registers into the program's state between two instructions. A partly executed
//! branch is either rolled back or completed, so no intermediate state is visible.

use crate::register::{Gpr, GprSet};
use crate::spill_area::{Area, Context};

/// The six arithmetic flags in the flags register.
const ARITHMETIC: u64 = 0x8D5;
const OVERFLOW: u64 = 0x800;

/// Where the address of the program's next instruction is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// The mark's `ip` is its offset in the block.
    Instruction,
    /// The same, at the start of unchanged copies. The offset grows with that in the cache.
    Copies,
    /// The last instruction has completed, and the mark's `ip` is the number of an exit of the block.
    Exit,
    /// In rcx, after an indirect branch.
    Rcx,
    /// In the spill area's `target`.
    Target,
}

/// Which of the program's values are not in their registers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about one point of a block")]
pub(crate) struct State {
    /// The registers that are in their spill slots.
    pub(crate) spilled: GprSet,
    /// The arithmetic flags are in the area.
    pub(crate) flags: bool,
    /// rax is in the area while it is used to save or restore the flags.
    pub(crate) flags_rax: bool,
    /// The arithmetic flags are in rax, which is spilled.
    pub(crate) flags_in_rax: bool,
    pub(crate) place: Place,
    /// The thread has taken a branch that ticks, and the tick is still to be made.
    pub(crate) ticks: bool,
    /// The correction to add to rsp.
    pub(crate) stack: i32,
}

impl State {
    /// All registers and flags hold the program's values.
    pub(crate) const EXACT: Self = Self {
        spilled: GprSet::NONE,
        flags: false,
        flags_rax: false,
        flags_in_rax: false,
        place: Place::Instruction,
        ticks: false,
        stack: 0,
    };

    /// Converts `context` from the raw registers to the program's registers. `ip` is the address that the mark names.
    pub(crate) fn restore(&self, context: &mut Context, area: &Area, ip: u64) {
        let general = &mut context.general;
        context.ip = match self.place {
            Place::Rcx => general[usize::from(Gpr::RCX.number())],
            Place::Target => area.target,
            Place::Instruction | Place::Copies | Place::Exit => ip,
        };
        if self.flags {
            context.flags = context.flags & !ARITHMETIC | saved_flags(area.flags);
        }
        if self.flags_in_rax {
            context.flags = context.flags & !ARITHMETIC | saved_flags(general[usize::from(Gpr::RAX.number())]);
        }
        if self.flags_rax {
            general[usize::from(Gpr::RAX.number())] = area.flags_rax;
        }
        for number in self.spilled.registers().map(|register| usize::from(register.number())) {
            general[number] = area.spills[number];
        }
        let stack = &mut general[usize::from(Gpr::RSP.number())];
        *stack = stack.wrapping_add_signed(i64::from(self.stack));
    }
}

/// Extracts the arithmetic flags from the result of `lahf; seto al`.
fn saved_flags(rax: u64) -> u64 {
    rax >> 8 & ARITHMETIC & !OVERFLOW | if rax & 1 != 0 { OVERFLOW } else { 0 }
}

/// From `offset` in the block's code on, the program is before the instruction at `ip`, with its registers as in
/// `state`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mark {
    /// Offset in the block's translated code.
    pub(crate) offset: u16,
    /// Offset in the block's original code, or what else `state.place` says.
    pub(crate) ip: u16,
    pub(crate) state: State,
}

#[cfg(test)]
mod tests {
    use super::{ARITHMETIC, saved_flags};

    #[test]
    fn flags_round_trip_through_their_saved_form() {
        for flags in [0, 1, 4, 0x10, 0x40, 0x80, 0x800, ARITHMETIC] {
            // lahf: ah has the low byte of the flags, with bit 1 set; seto: al is 0 or 1.
            let kept = (flags & 0xD5 | 2) << 8 | u64::from(flags & 0x800 != 0);
            assert_eq!(saved_flags(kept), flags);
        }
    }
}
