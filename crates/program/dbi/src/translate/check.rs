//! The self-check at the start of a block whose code can change unnoticed. It compares the program's bytes with those
//! that were translated, and exits if they differ.
//!
//! The check preserves all registers and flags, because the block's liveness is invalid if its code has changed. It
//! reads aligned words, so that an atomic update of a word is seen atomically, and so that it does not fault in a
//! program that has enabled alignment checks.

use super::{ExitKind, Translation};
use crate::assembler::Operand;
use crate::decode::{Block, CHECKED_BYTES};
use crate::host::Host;
use crate::register::{Gpr, GprSet};
use crate::spill_area::{CHECKS_LEFT, FLAGS};
use crate::state::State;
use crate::tool::Tool;

/// Number of bytes per comparison.
const WORD: u64 = 8;
/// Maximum number of aligned words that a self-checking block overlaps.
pub(super) const WORDS: usize = (CHECKED_BYTES / WORD) as usize + 1;

/// The part of a block that lies within one aligned word.
struct Part {
    word: u64,
    /// The block's bytes, at their positions in the word.
    expected: u64,
    /// Number of bits of the word below and above the block's bytes.
    below: u8,
    above: u8,
}

/// Splits a block at word boundaries.
fn parts(block: &Block) -> impl Iterator<Item = Part> + '_ {
    let (start, end) = (block.start, block.end());
    (start - start % WORD..end).step_by(WORD as usize).map(move |word| {
        let (from, to) = (word.max(start), (word + WORD).min(end));
        let mut bytes = [0; WORD as usize];
        bytes[(from - word) as usize..(to - word) as usize].copy_from_slice(block.bytes(from, to));
        let (below, above) = ((from - word) as u8 * 8, (word + WORD - to) as u8 * 8);
        Part { word, expected: u64::from_le_bytes(bytes), below, above }
    })
}

impl<H: Host, T: Tool> Translation<'_, '_, H, T> {
    /// Ends a prologue with a jump into the self-check, which needs rax and the flags too.
    pub(super) fn enter_check(&mut self) {
        self.w.code.store(Operand::area(FLAGS), Gpr::RAX);
        self.w.unspill(GprSet::ALL.without(Gpr::RAX), true);
        self.into_check = Some(self.w.code.jump_short());
        self.w.state = State::EXACT;
    }

    /// Emits the self-check. It leaves rax and the flags spilled.
    pub(super) fn check(&mut self) {
        let block = self.block;
        assert!(self.w.spill(Gpr::RAX), "a self-checking block must start without spills");
        self.w.save_flags(true);
        if let Some(jump) = self.into_check.take() {
            self.w.code.bind(jump);
        }
        if self.params.reports_checks {
            self.w.code.decrement(Operand::area(CHECKS_LEFT));
            // js
            self.w.code.bytes(&[0x0F, 0x88, 0, 0, 0, 0]);
            self.add_exit(ExitKind::Report(self.w.code.offset() as u32), block.start, block.start);
        }
        let mut leave = None;
        for (number, part) in parts(block).enumerate() {
            self.compare(number, &part);
            let jump_start = self.w.code.offset();
            self.w.code.bytes(&[0x0F, 0x85, 0, 0, 0, 0]);
            let jump_end = self.w.code.offset();
            // Later mismatches jump to the first `jne`, which the unchanged flags send to the exit.
            if let Some(first) = leave {
                self.w.code.patch_before(jump_end, first as i32 - jump_end as i32);
            } else {
                leave = Some(jump_start);
                self.add_exit(ExitKind::Changed(jump_end as u32), block.start, block.start);
            }
        }
    }

    /// Emits the words that the comparisons refer to.
    pub(super) fn emit_expected_bytes(&mut self) {
        self.w.code.align(WORD as usize, 0);
        for (part, end) in parts(self.block).zip(self.compared.map(usize::from)) {
            self.w.code.patch_before(end, (self.w.code.offset() - end) as i32);
            self.w.code.literal(part.expected);
        }
    }

    /// Emits code that sets ZF if the part is unchanged. Clobbers rax.
    fn compare(&mut self, number: usize, part: &Part) {
        let code = &mut self.w.code;
        // mov rax, [word], with a 64-bit absolute address
        code.bytes(&[0x48, 0xA1]);
        code.bytes(&part.word.to_le_bytes());
        let whole = part.below + part.above == 0;
        // cmp or xor rax, [rip + expected]
        code.bytes(&[0x48, if whole { 0x3B } else { 0x33 }, 0x05, 0, 0, 0, 0]);
        self.compared[number] = code.offset() as u16;
        if part.above > 0 {
            code.shift_left(Gpr::RAX, part.above);
        }
        if part.below > 0 {
            code.shift_right(Gpr::RAX, part.below + part.above);
        }
    }
}
