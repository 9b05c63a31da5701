//! What a planner of patch windows needs to know about the code around its sites.

use crate::analysis::byte_scan::each_target;
use crate::analysis::decode::Instruction;
use crate::analysis::functions::CodeAnalysis;
use crate::nondet::NondetInsn;
use crate::rewrite::window::relocate::Relocation;
use crate::rewrite::window::tables::IndirectTargets;
use core::ops::Range;

/// Whether a window can take an instruction in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Movability {
    /// Yes, and it goes on to the next one, or may branch.
    Movable,
    /// Only as its last instruction, because it returns or jumps away.
    Last,
    /// No: it is a call, another patcher's, or not understood well enough.
    Fixed,
}

/// The instructions that tell a planner something about their surroundings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It jumps to an address that it computes or loads, other than that of an imported function.
    IndirectJump,
    /// A `pop`, `leave` or `add rsp`, which precedes the jump of a tail call.
    EndsFrame,
    /// `nop` or `int3`.
    Padding,
    /// `syscall`, whose patch may take the next instructions.
    SystemCall,
    /// Any other.
    Plain,
}

impl Role {
    fn of(found: &Instruction) -> Self {
        const ADD_TO_RSP: u8 = 0xC4;
        let part = found.modrm.map(|modrm| modrm >> 3 & 7);
        match (found.map, found.opcode) {
            (0, 0xFF) if matches!(part, Some(4 | 5)) && !found.rip_relative => Self::IndirectJump,
            (0, 0x58..=0x5F | 0xC9) => Self::EndsFrame,
            (0, 0x81 | 0x83) if found.modrm == Some(ADD_TO_RSP) => Self::EndsFrame,
            (0, 0x90 | 0xCC) if found.rex == 0 && found.repeat == 0 => Self::Padding,
            (1, 0x1F) => Self::Padding,
            (1, 0x05) => Self::SystemCall,
            _ => Self::Plain,
        }
    }
}

/// An instruction near a site.
#[derive(Clone, Copy, Debug)]
pub struct Neighbour {
    /// Its length in bytes.
    pub length: usize,
    /// Whether it can move into a stub.
    pub movability: Movability,
    /// For a direct jump, the distance of its target from its end.
    pub displacement: Option<isize>,
    /// What else matters about it.
    pub role: Role,
}

impl Neighbour {
    /// Decodes the instruction at the start of `code`.
    pub fn at(code: &[u8]) -> Option<Self> {
        let found = Instruction::at(code)?;
        let relocation = Relocation::of(&found, code);
        let displacement = match (relocation, found.map, found.opcode) {
            (Some(Relocation::Jump(_, displacement)), ..) => Some(displacement),
            // `loop` and `jrcxz`.
            (_, 0, 0xE0..=0xE3) => Some(code[found.length - 1] as i8 as isize),
            _ => None,
        };
        let movability = match relocation {
            _ if NondetInsn::at(code).is_some() => Movability::Fixed,
            // A stub notes of a short jump only that it had two bytes.
            Some(Relocation::Jump(..)) if found.opcode_at > 0 => Movability::Fixed,
            Some(relocation) if relocation.leaves() => Movability::Last,
            Some(_) => Movability::Movable,
            None => Movability::Fixed,
        };
        Some(Self { length: found.length, movability, displacement, role: Role::of(&found) })
    }
}

/// Calls `visit` with the offset to which each jump or call with a 32-bit displacement leads, and with some others.
pub fn each_far_target(code: &[u8], mut visit: impl FnMut(usize)) {
    each_target(code, |_, target| visit(target));
}

/// The places to which the indirect jumps of a function may lead.
#[derive(Debug)]
pub struct SwitchTargets(IndirectTargets);

impl Default for SwitchTargets {
    fn default() -> Self {
        Self(IndirectTargets::new())
    }
}

impl SwitchTargets {
    /// Whether the file offset `at` in `function` may be one.
    pub fn may_include(&mut self, known: &CodeAnalysis<'_>, function: &Range<usize>, at: usize) -> bool {
        self.0.may_enter(known, function, &(at - 1..at + 1))
    }
}
