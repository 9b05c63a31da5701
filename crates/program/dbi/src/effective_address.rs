//! The effective address of a memory access, in a form that emitted code can compute.
//!
//! The type does not depend on the inserter, so a cold path can compute an address again from the unchanged registers.

use crate::assembler::{Assembler, Operand};
use crate::register::Gpr;
use crate::tool::Access;
use iced_x86::Register;

/// How to compute the address of an access.
#[derive(Clone, Copy, Debug)]
pub struct EffectiveAddress {
    /// `None` if the address is just the displacement.
    operand: Option<Operand>,
    displacement: u64,
    /// The address size is 32 bits.
    short: bool,
    is_fs_relative: bool,
    bare: Option<Gpr>,
}

impl EffectiveAddress {
    /// Returns the address of `access` plus `offset`. Returns `None` if no single instruction can compute it, because
    /// the index is a vector or the displacement exceeds 32 bits.
    pub fn of(access: &Access<'_>, offset: i32) -> Option<Self> {
        let index = access.memory.index();
        if access.scattered { None } else { Self::with(access, Gpr::containing(index), offset) }
    }

    /// Returns the address of `access` without its index.
    pub(crate) fn unindexed(access: &Access<'_>) -> Option<Self> {
        Self::with(access, None, 0)
    }

    fn with(access: &Access<'_>, index: Option<Gpr>, offset: i32) -> Option<Self> {
        let memory = access.memory;
        let base = Gpr::containing(memory.base());
        let displacement = memory.displacement().wrapping_add_signed(i64::from(offset));
        // A 32-bit address wraps at 32 bits. iced gives rip-relative addresses as absolute 64-bit values.
        let short = memory.base().is_gpr32() || memory.index().is_gpr32();
        let near = if short { Ok(displacement as i32) } else { i32::try_from(displacement as i64) };
        let operand = match (base, index, near) {
            (None, None, _) => None,
            (base, Some(index), Ok(near)) => Some(Operand::indexed(base, index, memory.scale() as u8, near)),
            (Some(base), None, Ok(near)) => Some(Operand::at(base, near)),
            (_, _, Err(_)) => return None,
        };
        let is_fs_relative = memory.segment() == Register::FS;
        let bare = base.filter(|_| index.is_none() && displacement == 0 && !short && !is_fs_relative);
        Some(Self { operand, displacement, short, is_fs_relative, bare })
    }

    /// The register that already holds the address, if there is one.
    pub fn bare(&self) -> Option<Gpr> {
        self.bare
    }

    /// The address, if it is constant, as for a global variable.
    pub fn fixed(&self) -> Option<u64> {
        (self.operand.is_none() && !self.is_fs_relative).then_some(self.displacement)
    }

    /// Whether the fs base must be added.
    pub fn is_fs_relative(&self) -> bool {
        self.is_fs_relative
    }

    /// Emits code that computes the address in `into`, without the fs base. Preserves flags.
    pub fn write_offset(&self, code: &mut Assembler<'_>, into: Gpr) {
        match self.operand {
            None => code.constant(into, self.displacement),
            Some(operand) if self.short => code.lea_short(into, operand),
            Some(operand) => code.lea(into, operand),
        }
    }
}
