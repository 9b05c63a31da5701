//! Block variants: translations of the same instructions that expect different registers to be spilled on entry.
//!
//! A loop that contains a branch consists of several blocks. If each block spilled and restored the registers for its
//! checks, that would cost as much as the checks themselves. So a branch leaves the registers spilled and jumps to a
//! variant that expects this. The technique is lazy basic block versioning (Chevalier-Boisvert and Feeley, ECOOP 2015),
//! with spilled registers in place of types.
//!
//! The first exit that reaches a block determines its first variant, at no extra cost. An exit that matches no variant
//! restores all registers and enters an existing variant through the dispatcher. Once that has cost about as much as a
//! translation, the exit gets a variant of its own. Code that rarely runs is therefore translated only once.
//!
//! The `versions` module is different: its blocks differ in the program's own bytes.

use super::{Cache, EntryPoints, Role};
use crate::error::Error;
use crate::host::Host;
use crate::register::GprSet;
use crate::tool::Tool;

/// Number of trips through the dispatcher that cost about as much as one translation.
const HOT_EXIT_COUNT: u8 = 16;
/// Once a block has this many variants, further exits are linked to the variant without spilled registers.
const VARIANTS_MAX: usize = 8;

impl Cache {
    /// All variants of the block at `start`.
    fn variants(&self, start: u64) -> impl Iterator<Item = u32> {
        self.index.all(start, &self.fragments).filter(|&number| self.fragments[number as usize].role != Role::Step)
    }

    /// Finds the variant of the block at `start` for these spilled registers. A self-checking block has no variants and
    /// always matches.
    pub(super) fn variant(&self, start: u64, spilled: GprSet) -> Option<u32> {
        self.variants(start).find(|&number| {
            let fragment = &self.fragments[number as usize];
            fragment.spilled == spilled || fragment.checked
        })
    }

    /// Returns the block in which a thread continues after leaving through `exit`. Links the exit, unless it needs a
    /// new variant and is not hot yet. The other parameters are as for [`Self::block`].
    pub(crate) fn follow(
        &mut self,
        host: &impl Host,
        tool: &impl Tool,
        whole_process: bool,
        exit: u32,
    ) -> Result<EntryPoints, Error> {
        let out = self.exits[exit as usize].out;
        let (start, mut spilled) = (out.target, out.handoff.spilled);
        let any = self.variants(start).next();
        if let (None, Some(other)) = (self.variant(start, spilled), any) {
            let taken = &mut self.exits[exit as usize].taken;
            if *taken < HOT_EXIT_COUNT {
                *taken += 1;
                return Ok(self.entry_points(other));
            }
            if self.variants(start).count() >= VARIANTS_MAX {
                spilled = GprSet::NONE;
            }
        }
        let entry_points = self.block(host, tool, whole_process, start, spilled)?;
        self.link(exit, entry_points.fragment);
        Ok(entry_points)
    }
}
