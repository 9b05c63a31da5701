//! Finds out from which instruction sets a binary has instructions.

use iced_x86::{CpuidFeature, Decoder, DecoderOptions, Instruction};
use object::elf::PF_X;
use object::{Object, ObjectSegment, SegmentFlags};
use relive_debuginfo::names::ElfBytes;
use relive_patch::analysis::decode;
use relive_patch::analysis::functions::{CodeAnalysis, Found};

/// Those of `wanted` that the ELF file `bytes` has instructions of. Any other file has none.
pub(super) fn sets_in(bytes: &[u8], wanted: &[CpuidFeature]) -> Vec<CpuidFeature> {
    let mut found = Vec::new();
    let Ok(elf) = ElfBytes::parse(bytes) else { return found };
    let mut known = CodeAnalysis::in_bytes(bytes);
    let mut instruction = Instruction::default();
    for segment in elf.segments() {
        let is_code = matches!(segment.flags(), SegmentFlags::Elf { p_flags, .. } if p_flags.contains(PF_X));
        let (true, Ok(code)) = (is_code, segment.data()) else { continue };
        let mut decoder = Decoder::with_ip(64, code, segment.file_range().0, DecoderOptions::NO_INVALID_CHECK);
        while decoder.can_decode() && found.len() < wanted.len() {
            decoder.decode_out(&mut instruction);
            for set in instruction.cpuid_features() {
                if wanted.contains(set) && !found.contains(set) && is_instruction(&mut known, instruction.ip() as usize)
                {
                    found.push(*set);
                }
            }
        }
    }
    found
}

/// Whether an instruction begins at this offset of the file. Tables among the code decode as anything.
fn is_instruction(known: &mut CodeAnalysis<'_>, offset: usize) -> bool {
    let opcode = decode::Instruction::at(&known.bytes()[offset..]).map_or(0, |found| found.opcode_at);
    known.with_opcode(offset + opcode) == Found::At(offset)
}
