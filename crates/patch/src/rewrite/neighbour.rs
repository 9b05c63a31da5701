//! What a planner of patch windows needs to know about the code around its sites.

use super::window::relocate::Relocation;
use super::window::tables::IndirectTargets;
use crate::analysis::byte_scan::each_target;
use crate::analysis::decode::Instruction;
use crate::analysis::functions::CodeAnalysis;
use crate::nondet::NondetInsn;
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

/// An instruction near a site.
#[derive(Clone, Copy, Debug)]
pub struct Neighbour {
    /// Its length in bytes.
    pub length: usize,
    /// Whether it can move into a stub.
    pub movability: Movability,
    /// For a direct jump, the distance of its target from its end.
    pub displacement: Option<isize>,
    /// Whether it jumps to an address that it computes or loads, other than that of an imported function.
    pub is_indirect_jump: bool,
    /// Whether it is a `pop`, `leave` or `add rsp`, which precedes the jump of a tail call.
    pub ends_frame: bool,
    /// Whether it is `nop` or `int3`.
    pub is_padding: bool,
    /// Whether it is `syscall`, whose patch may take the next instructions.
    pub is_system_call: bool,
}

impl Neighbour {
    /// Decodes the instruction at the start of `code`.
    pub fn at(code: &[u8]) -> Option<Self> {
        const ADD_TO_RSP: u8 = 0xC4;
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
        let part = found.modrm.map(|modrm| modrm >> 3 & 7);
        Some(Self {
            length: found.length,
            movability,
            displacement,
            is_indirect_jump: matches!((found.map, found.opcode, part), (0, 0xFF, Some(4 | 5))) && !found.rip_relative,
            ends_frame: matches!(
                (found.map, found.opcode, found.modrm),
                (0, 0x58..=0x5F | 0xC9, _) | (0, 0x81 | 0x83, Some(ADD_TO_RSP))
            ),
            is_padding: matches!((found.map, found.opcode, found.rex, found.repeat), (0, 0x90 | 0xCC, 0, 0) | (1, 0x1F, ..)),
            is_system_call: (found.map, found.opcode) == (1, 0x05),
        })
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
