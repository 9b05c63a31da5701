//! Variants of a block: the same instructions, begun with other registers put away.
//!
//! A loop with a branch in it is several blocks. If each put away the registers that its
//! checks want and brought them back, that would take as long as the checks. So a branch
//! leaves them away and leads to a variant that begins so: lazy basic block versioning
//! (Chevalier-Boisvert and Feeley, ECOOP 2015), with registers in the place of types.
//!
//! The first way that leads to a block decides its first variant, at no cost. A way that
//! no variant suits goes through the dispatcher, and into any of them with all registers
//! back, until that has cost about as much as a translation; then it gets its own. Code
//! that runs seldom is so translated once.
//!
//! Apart from `versions.rs`, whose blocks differ in the program's own bytes.

use super::{Cache, Place};
use crate::error::Error;
use crate::host::Host;
use crate::register::GprSet;
use crate::tool::Tool;

/// Passes through the dispatcher that take about as long as a translation.
const HOT: u8 = 16;
/// Variants of a block beyond which ways lead to the one that begins with all registers.
const VARIANTS: usize = 8;

impl Cache {
    /// The block at `start` that suits a way with these registers put away. One that compares its code has no variants.
    pub(super) fn variant(&self, start: u64, away: GprSet) -> Option<u32> {
        self.index.all(start, &self.pieces).find(|&number| {
            let piece = &self.pieces[number as usize];
            piece.away == away || piece.checked
        })
    }

    /// Where a thread goes on that left by `exit`, which is joined unless it is too early for that. The rest as for
    /// [`Self::block`].
    pub(crate) fn follow(
        &mut self,
        host: &impl Host,
        tool: &impl Tool,
        whole: bool,
        exit: u32,
    ) -> Result<Place, Error> {
        let out = self.exits[exit as usize].out;
        let (start, mut away) = (out.target, out.handing.away);
        if let (None, Some(other)) = (self.variant(start, away), self.index.find(start, &self.pieces)) {
            let taken = &mut self.exits[exit as usize].taken;
            if *taken < HOT {
                *taken += 1;
                return Ok(self.place(other));
            }
            if self.index.all(start, &self.pieces).count() >= VARIANTS {
                away = GprSet::NONE;
            }
        }
        let place = self.block(host, tool, whole, start, away)?;
        self.join(exit, place.piece);
        Ok(place)
    }
}
