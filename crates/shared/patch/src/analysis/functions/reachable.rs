//! Decides whether bytes that the decoder reaches inside a function are really code.
//!
//! Some compilers put tables between the parts of a function. GHC puts one before each return point, and the unwind
//! information describes it all as one function. A linear decoder takes such a table for instructions. So bytes after
//! an instruction that does not fall through count as code only if a decoded jump in the function targets them, or,
//! since jump tables and landing pads are not followed, if they all look like user code.

use super::marks::OffsetSet;
use super::resync::{looks_like_code, user_instruction};
use crate::analysis::decode::{Instruction, length};
use core::ops::Range;

/// The direct jump targets of one function, computed by the first query that needs them.
#[derive(Debug)]
pub(super) struct Reachability {
    function: Range<usize>,
    marks: OffsetSet,
    /// The last stretch found reachable: its start, and the first jump target in it.
    led: Option<[usize; 2]>,
}

impl Reachability {
    pub(super) const fn new() -> Self {
        Self { function: 0..0, marks: OffsetSet::NONE, led: None }
    }

    /// Whether the instruction at `start`, found by decoding `function` from its beginning, is real code. `block_start`
    /// is the end of the last instruction before it that does not fall through.
    pub(super) fn is_code(
        &mut self,
        file: &[u8],
        function: &Range<usize>,
        block_start: Option<usize>,
        start: usize,
    ) -> bool {
        let Some(bytes) = file.get(..function.end) else { return false };
        let Some(block_start) = block_start else { return true };
        self.is_jump_target(bytes, function, block_start, start)
            || lengths(bytes, block_start..start).all(|(at, _)| user_instruction(&bytes[at..]).is_some())
                && looks_like_code(bytes, start)
    }

    /// Whether a jump in the function targets an instruction in `block_start..=start`.
    fn is_jump_target(&mut self, bytes: &[u8], function: &Range<usize>, block_start: usize, start: usize) -> bool {
        if self.function != *function {
            (self.function, self.led) = (function.clone(), None);
            if self.marks.start(function.clone()).is_none() {
                self.function = 0..0;
                return false;
            }
            jumps(bytes, function.clone())
                .filter_map(|(at, it)| target(bytes, at, &it))
                .for_each(|at| self.marks.mark(at));
        }
        if matches!(self.led, Some([from, at]) if from == block_start && at <= start) {
            return true;
        }
        let mut all = lengths(bytes, block_start..start).map(|(at, _)| at).chain([start]);
        let led = all.find(|&at| self.marks.any(at..at + 1));
        self.led = led.map(|at| [block_start, at]).or(self.led);
        led.is_some()
    }
}

/// The end of the instruction at `at`, if it does not fall through.
pub(super) fn terminator_end(bytes: &[u8], at: usize) -> Option<usize> {
    let found = may_branch(&bytes[at..]).then(|| Instruction::at(&bytes[at..])).flatten()?;
    is_terminator(&found).then_some(at + found.length)
}

/// The offset and length of each instruction in `range`, up to the first invalid one.
fn lengths(bytes: &[u8], range: Range<usize>) -> impl Iterator<Item = (usize, usize)> {
    let mut at = range.start;
    core::iter::from_fn(move || {
        let found = (at < range.end).then(|| length(&bytes[at..])).flatten()?;
        at += found;
        Some((at - found, found))
    })
}

/// The instructions in `range` that may transfer control.
fn jumps(bytes: &[u8], range: Range<usize>) -> impl Iterator<Item = (usize, Instruction)> {
    let may_branch = lengths(bytes, range).filter(|&(at, _)| may_branch(&bytes[at..]));
    may_branch.filter_map(|(at, _)| Some((at, Instruction::at(&bytes[at..])?)))
}

/// Whether the opcode at the start of `code` may transfer control.
fn may_branch(code: &[u8]) -> bool {
    let prefix = |byte: &u8| matches!(byte, 0x26 | 0x2E | 0x36 | 0x3E | 0x40..=0x4F | 0x64..=0x67 | 0xF0 | 0xF2 | 0xF3);
    let opcode = code.iter().take_while(|byte| prefix(byte)).count();
    match code.get(opcode) {
        Some(0x0F) => matches!(code.get(opcode + 1), Some(0x0B | 0x80..=0x8F)),
        Some(byte) => {
            matches!(byte, 0x70..=0x7F | 0xC2 | 0xC3 | 0xCA..=0xCC | 0xE0..=0xE3 | 0xE9 | 0xEB | 0xF4 | 0xFF)
        }
        None => false,
    }
}

/// Whether the instruction never falls through.
fn is_terminator(it: &Instruction) -> bool {
    match (it.map, it.opcode) {
        (0, 0xC2 | 0xC3 | 0xCA | 0xCB | 0xCC | 0xE9 | 0xEB | 0xF4) | (1, 0x0B) => true,
        (0, 0xFF) => matches!(it.modrm.map(|operands| operands >> 3 & 7), Some(4 | 5)),
        _ => false,
    }
}

/// The target of a direct jump.
fn target(bytes: &[u8], at: usize, it: &Instruction) -> Option<usize> {
    let end = at + it.length;
    let distance = match (it.map, it.opcode) {
        (0, 0x70..=0x7F | 0xE0..=0xE3 | 0xEB) => isize::from(bytes[end - 1] as i8),
        (0, 0xE9) | (1, 0x80..=0x8F) => i32::from_le_bytes(*bytes[end - 4..].first_chunk()?) as isize,
        _ => return None,
    };
    end.checked_add_signed(distance)
}

#[cfg(test)]
mod tests {
    use super::{Reachability, lengths, terminator_end};

    /// Whether a `cpuid` between the two byte strings counts as code.
    fn check(before: &[u8], after: &[u8]) -> bool {
        let function = [before, &[0x0F, 0xA2], after].concat();
        let is_terminator =
            lengths(&function, 0..before.len()).filter_map(|(at, _)| terminator_end(&function, at)).last();
        Reachability::new().is_code(&function, &(0..function.len()), is_terminator, before.len())
    }

    #[test]
    fn reachable_bytes_are_code() {
        assert!(check(&[], &[0xC3]));
        // `test edi, edi; jz +1; ret; cpuid; ret`
        assert!(check(&[0x85, 0xFF, 0x74, 0x01, 0xC3], &[0xC3]));
        // `jmp +2; cpuid; ret; jmp -5`: backward
        assert!(check(&[0xEB, 0x03], &[0xC3, 0xEB, 0xFB]));
    }

    #[test]
    fn what_a_table_or_a_landing_pad_leads_to_is_code_if_it_looks_like_it() {
        // `jmp rax; mov eax, 1; cpuid; mov eax, ebx; ret`
        let case = [0xFF, 0xE0, 0xB8, 1, 0, 0, 0];
        assert!(check(&case, &[0x89, 0xD8, 0xC3]));
        assert!(!check(&case, &[0xF4, 0x06]), "a privileged instruction, then an invalid one");
    }

    #[test]
    fn a_number_after_a_jump_is_not_code() {
        // Mono's compiler puts a number after each jump to another file: `jmp [rip + ...]`.
        let jump = [0xFF, 0x25, 0x80, 0x06, 0x1A, 0x00];
        assert!(!check(&jump, &[0x03, 0x00]), "nothing ends there");
        assert!(check(&jump, &[0xE8, 1, 0, 0, 0]), "a call that does not return");
    }

    #[test]
    fn the_table_of_a_return_is_none() {
        // `jmp [rbp]`; an info table with the stack layout, the frame type and another table's offset;
        // `lea rax, [rbp - 48]; ret`.
        let table = [0xFF, 0x65, 0x00, 5, 0, 0, 0, 0, 0, 0, 0, 30, 0, 0, 0, 0xF0];
        assert!(!check(&table, &[0x01, 0x48, 0x8D, 0x45, 0xD0, 0xC3]));
    }
}
