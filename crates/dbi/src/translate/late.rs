//! Branches that leave a block while registers are put away: those stay away if the next
//! block begins so (`cache/variants.rs`), and else come back on the way out.
//!
//! Apart from the body: what brings them back stands behind it, and each such branch has
//! two displacements that can be joined.

use super::{Translation, Way};
use crate::host::Host;
use crate::register::GprSet;
use crate::state::State;
use crate::tool::Tool;

/// How a way out hands registers on that are put away.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Handing {
    /// Which.
    pub(crate) away: GprSet,
    /// Where the displacement of the branch in the body stands.
    pub(crate) at: u16,
    /// Where that leads until it is joined, if there are any: to what brings them back.
    pub(crate) late: u16,
}

impl<H: Host, T: Tool> Translation<'_, '_, H, T> {
    /// Puts away what this variant begins without, for those who come with all registers. Where the others begin.
    pub(super) fn begin_variant(&mut self) -> u32 {
        self.w.at_instruction(0);
        for register in self.around.away.registers() {
            assert!(self.w.spill(register), "no more than another block had put away");
        }
        self.w.code.offset() as u32
    }

    /// A jump or branch out of the block; `operation` is all of it before its displacement.
    pub(super) fn branch_out(&mut self, operation: &[u8], ip: u64, target: u64) {
        let at = self.w.code.joinable(operation);
        let number = self.way_out(Way::Block(at), ip, target);
        self.ways[usize::from(number)].handing = Handing { away: self.w.spilled(), at: at as u16, late: 0 };
    }

    /// Writes what branches lead to that have registers put away.
    pub(super) fn place_late(&mut self) {
        for (number, out) in self.ways[..self.count].iter_mut().enumerate() {
            // Offsets mean nothing once something did not fit.
            if out.handing.away == GprSet::NONE || self.w.code.is_full() {
                continue;
            }
            let (at, here) = (usize::from(out.handing.at), self.w.code.offset());
            self.w.code.patch(at, (here - at - 4) as i32);
            self.w.bring_back_behind(number as u16, State { spilled: out.handing.away, ..State::EXACT });
            out.handing.late = here as u16;
            out.way = Way::Block(self.w.code.joinable(&[0xE9]));
        }
    }
}
