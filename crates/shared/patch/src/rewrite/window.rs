//! Chooses patch windows: the bytes around an instruction that a jump may overwrite.
//!
//! A window consists of whole instructions that can be relocated, and control may enter it only at its first byte. The
//! patchers for atomic and for nondeterministic instructions share this code.

pub(crate) mod relocate;
pub(crate) mod tables;

use crate::analysis::decode::{self, Instruction};
use core::ops::Range;
use relocate::Relocation;

/// Length of a jump with a 32-bit displacement.
pub(crate) const JUMP_BYTES: usize = 5;
/// The maximum number of instructions in a window before the patched one.
const LEADING: usize = 4;

/// Which neighbouring instructions a window may include.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    /// Only following instructions, so that nothing but the jump runs before the patched one.
    After,
    /// Preceding instructions too.
    Before,
    /// Preceding instructions, even conditional jumps.
    Branch,
}

/// Whether the function from `start` to the end of `code` decodes fully and has no indirect jump.
pub(crate) fn has_only_direct_jumps(code: &[u8], start: usize) -> bool {
    let mut at = start;
    while at < code.len() {
        match Instruction::at(&code[at..]) {
            Some(found) if !is_indirect_jump(&found) => at += found.length,
            _ => return false,
        }
    }
    true
}

/// The window around the instruction of `length` bytes at `offset`, in the function from `start` to the end of `code`.
/// The caller must check for branches into it.
pub(crate) fn find(code: &[u8], start: usize, offset: usize, length: usize, side: Side) -> Option<Range<usize>> {
    let window = |start| window_end(code, start, offset + length).map(|end| start..end);
    if side == Side::After {
        return window(offset);
    }
    let mut before = [None; LEADING];
    let mut at = start;
    while at < offset {
        before.rotate_right(1);
        before[0] = Some(at);
        at += decode::length(&code[at..])?;
    }
    before.into_iter().map_while(|start| start.filter(|&start| may_lead(code, start, side))).find_map(window)
}

/// Whether the instruction is an indirect jump.
fn is_indirect_jump(found: &Instruction) -> bool {
    found.map == 0 && found.opcode == 0xFF && found.modrm.is_some_and(|operands| matches!(operands >> 3 & 7, 4 | 5))
}

/// Whether the instruction at `start` may be relocated to run in a stub before the patched one.
fn may_lead(code: &[u8], start: usize, side: Side) -> bool {
    let moved = Instruction::at(&code[start..]).and_then(|found| Relocation::of(&found, &code[start..]));
    moved.is_some_and(|moved| if side == Side::Branch { !moved.leaves() } else { !moved.jumps() })
}

/// Extends the window `start..end` over the following instructions until a jump fits, and returns its end.
fn window_end(code: &[u8], start: usize, mut end: usize) -> Option<usize> {
    while end - start < JUMP_BYTES {
        let found = Instruction::at(code.get(end..)?)?;
        let moved = Relocation::of(&found, &code[end..])?;
        end += found.length;
        if moved.leaves() && end - start < JUMP_BYTES {
            return None;
        }
    }
    Some(end)
}

#[cfg(test)]
mod tests {
    use super::{Side, has_only_direct_jumps};

    const RDTSC: [u8; 2] = [0x0F, 0x31];

    /// Start and end of the window around the one `rdtsc` of a function.
    fn found(code: &[u8], side: Side) -> Option<[usize; 2]> {
        let offset = code.windows(2).position(|pair| pair == RDTSC).unwrap();
        let found = super::find(code, 0, offset, RDTSC.len(), side).filter(|_| has_only_direct_jumps(code, 0));
        found.map(|window| [window.start, window.end])
    }

    #[test]
    fn a_window_takes_whole_following_instructions() {
        assert_eq!(found(&[0x0F, 0x31, 0x48, 0xC1, 0xE2, 0x20, 0xC3], Side::After), Some([0, 6]));
        assert_eq!(found(&[0x90, 0x0F, 0x31, 0x89, 0xC0, 0xC3], Side::After), Some([1, 6]), "with the ret");
        assert_eq!(found(&[0x0F, 0x31, 0x90, 0x73, 0xFB, 0xC3], Side::After), Some([0, 5]), "with the jump");
        assert_eq!(found(&[0x0F, 0x31, 0xC3], Side::After), None, "another function");
        assert_eq!(found(&[0x0F, 0x31, 0xC3, 0x90, 0x90, 0x90], Side::After), None, "nothing follows a ret");
        assert_eq!(found(&[0x0F, 0x31, 0xE8, 0, 0, 0, 0], Side::After), None, "a call pushes its address");
        assert_eq!(found(&[0x0F, 0x31, 0xF3, 0x0F, 0x1E, 0xFA, 0x90], Side::After), None, "endbr64");
        assert_eq!(found(&[0x0F, 0x31, 0x89, 0xC0, 0x90, 0xFF, 0xE0], Side::After), None, "an indirect jump");
        assert_eq!(found(&[0x0F, 0x31, 0x0F, 0xAE, 0xE8, 0xC3], Side::After), Some([0, 5]), "a fence");
    }

    #[test]
    fn a_window_takes_no_more_before_than_it_needs() {
        let code = [0x53, 0x0F, 0xAE, 0xE8, 0x0F, 0x31, 0xE8, 0, 0, 0, 0];
        assert_eq!((found(&code, Side::After), found(&code, Side::Before)), (None, Some([1, 6])));
        assert_eq!(found(&[0x53, 0x53, 0x0F, 0x31, 0xC3], Side::Before), Some([0, 5]));
        assert_eq!(found(&[0x53, 0xE8, 0, 0, 0, 0, 0x0F, 0x31, 0xC3], Side::Before), None, "after a call");
        assert_eq!(found(&[0x73, 0x00, 0x0F, 0x31, 0x90, 0xC3], Side::Before), None, "after a branch");
        assert_eq!(found(&[0x73, 0x00, 0x0F, 0x31, 0x90, 0xC3], Side::Branch), Some([0, 5]));
        assert_eq!(found(&[0xEB, 0x00, 0x0F, 0x31, 0x90, 0xC3], Side::Branch), None, "after an unconditional jump");
    }
}
