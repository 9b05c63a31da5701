//! A fast length decoder, for scans that step over millions of instructions.
//!
//! Tables cover the encodings that compilers emit most; all others go to [`Instruction::at`].

use super::{Instruction, MAX_INSTRUCTION_BYTES, has_imm8, one_byte};

/// A ModR/M byte follows the opcode.
const MODRM: u8 = 0x10;
/// The immediate has two bytes with an operand-size prefix, else four. With `WIDE_WORD` and REX.W it has eight.
const WORD: u8 = 0x20;
const WIDE_WORD: u8 = 0x40;
/// Not covered by the tables.
const OTHER: u8 = 0x80;

/// For each one-byte opcode: the size of the immediate in the low bits, and the flags above.
const ONE_BYTE: [u8; 256] = {
    let mut shapes = [OTHER; 256];
    let mut opcode = 0;
    while opcode < 256 {
        let byte = opcode as u8;
        // Leave out prefixes, and opcodes whose length depends on a prefix or on the ModR/M byte.
        let simple = !matches!(byte, 0x0F | 0x26 | 0x2E | 0x36 | 0x3E | 0x40..=0x4F | 0x62 | 0x64..=0x67 | 0x8F | 0xA0..=0xA3 | 0xC4 | 0xC5 | 0xF0..=0xF3 | 0xF6 | 0xF7);
        if simple
            && let (Some(long), Some(short)) = (one_byte(byte, 0, false, false, 8), one_byte(byte, 0, true, false, 8))
        {
            let modrm = if long.1 { MODRM } else { 0 };
            shapes[opcode] = modrm
                | match (long.0, short.0) {
                    (4, 2) if matches!(byte, 0xB8..=0xBF) => WORD | WIDE_WORD,
                    (4, 2) => WORD,
                    (bytes, _) => bytes as u8,
                };
        }
        opcode += 1;
    }
    shapes
};

/// Like [`ONE_BYTE`], for the `0F` map.
const TWO_BYTES: [u8; 256] = {
    let mut shapes = [OTHER; 256];
    let mut opcode = 0;
    while opcode < 256 {
        let byte = opcode as u8;
        shapes[opcode] = match byte {
            0x10..=0x17
            | 0x1F
            | 0x28..=0x2F
            | 0x40..=0x76
            | 0x7E
            | 0x7F
            | 0x90..=0x9F
            | 0xA3..=0xA5
            | 0xAB..=0xAF
            | 0xB0..=0xB7
            | 0xBA..=0xC7
            | 0xD0..=0xFE => MODRM | has_imm8(byte) as u8,
            0x80..=0x8F => 4,
            0x05 | 0x0B | 0x31 | 0xA2 | 0xC8..=0xCF => 0,
            _ => OTHER,
        };
        opcode += 1;
    }
    shapes
};

/// For each ModR/M byte: the size of it, the SIB byte and the displacement. Excludes a displacement that only the SIB
/// byte calls for.
const MODRM_BYTES: [u8; 256] = {
    let mut bytes = [1; 256];
    let mut byte = 0;
    while byte < 0xC0 {
        let displacement = match byte >> 6 {
            0 if byte & 7 == 5 => 4,
            0 => 0,
            1 => 1,
            _ => 4,
        };
        bytes[byte] = 1 + (byte & 7 == 4) as u8 + displacement;
        byte += 1;
    }
    bytes
};

/// The length of the instruction at the start of `code`. Always agrees with [`Instruction::at`].
#[inline]
pub fn length(code: &[u8]) -> Option<usize> {
    let other = || Instruction::at(code).map(|found| found.length);
    let Some(code) = code.first_chunk::<MAX_INSTRUCTION_BYTES>() else { return other() };
    let (mut at, mut short) = (0, false);
    while matches!(code[at], 0x66 | 0xF0 | 0xF2 | 0xF3) {
        short |= code[at] == 0x66;
        at += 1;
        if at == 3 {
            return other();
        }
    }
    let rex = if code[at] & 0xF0 == 0x40 { code[at] } else { 0 };
    at += usize::from(rex != 0);
    let mut shape = ONE_BYTE[usize::from(code[at])];
    if code[at] == 0x0F {
        at += 1;
        shape = TWO_BYTES[usize::from(code[at])];
    }
    if shape & OTHER != 0 {
        return other();
    }
    at += 1;
    let wide = rex & 8 != 0;
    let mut length = at + usize::from(shape & 0xF);
    if shape & WORD != 0 {
        length += match (shape & WIDE_WORD != 0 && wide, short && !wide) {
            (true, _) => 8,
            (false, true) => 2,
            (false, false) => 4,
        };
    }
    if shape & MODRM != 0 {
        let modrm = code[at];
        length += usize::from(MODRM_BYTES[usize::from(modrm)]);
        length += if modrm & 0xC7 == 4 && code[at + 1] & 7 == 5 { 4 } else { 0 };
    }
    if length <= MAX_INSTRUCTION_BYTES { Some(length) } else { other() }
}

#[cfg(test)]
mod tests {
    use super::length;
    use crate::analysis::decode::Instruction;
    use proptest::prelude::*;

    #[test]
    fn each_opcode_with_each_operands_and_prefixes_is_as_long_as_it_is() {
        const PREFIXES: [&[u8]; 9] = [
            &[],
            &[0x66],
            &[0x48],
            &[0x66, 0x48],
            &[0xF3],
            &[0xF0, 0x41],
            &[0x67],
            &[0xF2, 0x44],
            &[0x66, 0x66, 0x66, 0x2E],
        ];
        for prefix in PREFIXES {
            for map in [&[][..], &[0x0F], &[0x0F, 0x38], &[0xC5, 0xF8]] {
                for (opcode, modrm) in (0..=255u8).flat_map(|opcode| (0..=255u8).map(move |modrm| (opcode, modrm))) {
                    let rest = [opcode, modrm, 0x25, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13];
                    let code = [prefix, map, &rest].concat();
                    assert_eq!(length(&code), Instruction::at(&code).map(|found| found.length), "{code:x?}");
                }
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20_000))]
        #[test]
        fn any_bytes_are_as_long_as_they_are(code in prop::collection::vec(any::<u8>(), 0..24)) {
            prop_assert_eq!(length(&code), Instruction::at(&code).map(|found| found.length));
        }
    }
}
