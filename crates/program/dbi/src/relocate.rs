//! Relocates an instruction into the cache without changing its effect.
//!
//! Only rip-relative operands depend on the instruction's address. There are three cases:
//!
//! - If the target is within 2 GiB of the copy, only the displacement changes.
//! - If the target is in the lowest 2 GiB, as in non-PIE executables, the operand becomes absolute, which takes one
//!   more byte.
//! - Otherwise the ModR/M byte is rewritten. A 32-bit displacement from rip (mod 00, r/m 101) has the same length as
//!   one from a register (mod 10). So the address is loaded into a register that the instruction does not use, and the
//!   displacement becomes zero.

use crate::decode::{Block, INSTRUCTION_BYTES_MAX};
use crate::liveness::Liveness;
use crate::register::{Gpr, GprSet};
use crate::translate::BLOCK_BYTES;
use crate::writer::Writer;
use iced_x86::{Code, Decoder, DecoderOptions, Instruction, Register};

/// Whether [`copy`] may need a register for the instruction, in a block whose code is at the address `code`.
pub(crate) fn needs_liveness(instruction: &Instruction, code: u64, keeps_dead_values: bool) -> bool {
    if !instruction.is_ip_rel_memory_operand() {
        return false;
    }
    let target = instruction.ip_rel_memory_address();
    let is_near = target.abs_diff(code) < (1 << 31) - BLOCK_BYTES as u64;
    let is_low = i32::try_from(target).is_ok() && instruction.len() < INSTRUCTION_BYTES_MAX;
    let has_own_code =
        matches!(instruction.code(), Code::Lea_r64_m | Code::Lea_r32_m | Code::Call_rm64 | Code::Jmp_rm64);
    !(is_near || is_low || has_own_code || !keeps_dead_values && loaded_register(instruction).is_some())
}

/// The register that the instruction only overwrites, if it is a load and that register can hold the address first.
fn loaded_register(instruction: &Instruction) -> Option<Gpr> {
    use Code::{Mov_r32_rm32, Mov_r64_rm64, Movsxd_r64_rm32, Movzx_r32_rm8, Movzx_r32_rm16};
    if !matches!(instruction.code(), Mov_r64_rm64 | Mov_r32_rm32 | Movsxd_r64_rm32 | Movzx_r32_rm8 | Movzx_r32_rm16) {
        return None;
    }
    Gpr::containing(instruction.op0_register()).filter(|&to| to.low() != Gpr::RSP.low() && to != Gpr::RBP)
}

/// Emits a relocated copy of the block's instruction `index`. `live` may be `None` unless it [`needs_liveness`].
pub(crate) fn copy(w: &mut Writer<'_>, block: &Block, live: Option<&Liveness>, index: usize) {
    let instruction = &block.instructions()[index];
    let bytes = block.bytes_of(instruction);
    if !instruction.is_ip_rel_memory_operand() {
        return w.code.bytes(bytes);
    }
    let target = instruction.ip_rel_memory_address();
    let to = Gpr::containing(instruction.op0_register());
    match (instruction.code(), to) {
        (Code::Lea_r64_m, Some(to)) => return w.code.constant(to, target),
        (Code::Lea_r32_m, Some(to)) => return w.code.constant(to, target & 0xFFFF_FFFF),
        _ => {}
    }
    let mut relocated = [0; INSTRUCTION_BYTES_MAX];
    let relocated = &mut relocated[..bytes.len()];
    relocated.copy_from_slice(bytes);
    let at = displacement_of(bytes);
    let distance = target.wrapping_sub(w.code.here() + bytes.len() as u64) as i64;
    if let Ok(distance) = i32::try_from(distance) {
        relocated[at..at + 4].copy_from_slice(&distance.to_le_bytes());
        return w.code.bytes(relocated);
    }
    if let (Ok(absolute), true) = (i32::try_from(target), bytes.len() < INSTRUCTION_BYTES_MAX) {
        let mut longer = [0; INSTRUCTION_BYTES_MAX];
        return w.code.bytes(point_absolutely(bytes, at, absolute, &mut longer));
    }
    let base = match live {
        Some(live) => borrow_base(w, instruction, bytes, live, index),
        None => loaded_register(instruction).expect("any other instruction needs liveness"),
    };
    w.code.constant(base, target);
    w.code.bytes(point_at(bytes, at, base, &mut [0; INSTRUCTION_BYTES_MAX]));
}

/// Returns a register that can hold the address of the instruction's operand, and spills it if necessary.
fn borrow_base(w: &mut Writer<'_>, instruction: &Instruction, bytes: &[u8], live: &Liveness, index: usize) -> Gpr {
    // rsp and r12 would need a SIB byte.
    let bases =
        || (0..base_register_count(instruction, bytes)).map(Gpr::numbered).filter(|r| r.low() != Gpr::RSP.low());
    let free = GprSet::ALL.minus(live.before(index).registers).union(w.spilled());
    let unused = bases().filter(|&r| !live.effect(index).used.contains(r));
    let base = bases().find(|&r| free.contains(r)).or_else(|| live.idle_longest(index, unused));
    let base = base.expect("no instruction with a rip-relative operand uses all low registers");
    // The register is restored when the block next needs it.
    if !free.contains(base) && !w.spill(base) {
        w.unspill(GprSet::ALL, true);
        let spilled = w.spill(base);
        assert!(spilled, "a spill must succeed after all registers were restored");
    }
    base
}

/// Returns how many registers the instruction can use as its base: 16 if it can have the prefix bit for r8 to r15,
/// otherwise 8.
fn base_register_count(instruction: &Instruction, bytes: &[u8]) -> u8 {
    let is_high_byte = |n| (Register::AH..=Register::BH).contains(&instruction.op_register(n));
    match bytes[before_rex(bytes)] {
        0x40..=0x4F | 0xC4 | 0x62 => 16,
        // The two-byte VEX prefix has no such bit, and REX may precede neither VEX nor XOP.
        0xC5 | 0x8F => 8,
        _ if bytes.len() == INSTRUCTION_BYTES_MAX || (0..instruction.op_count()).any(is_high_byte) => 8,
        _ => 16,
    }
}

/// Returns the offset of the displacement of a rip-relative operand.
fn displacement_of(bytes: &[u8]) -> usize {
    let mut decoder = Decoder::new(64, bytes, DecoderOptions::NONE);
    let instruction = decoder.decode();
    decoder.get_constant_offsets(&instruction).displacement_offset()
}

/// Rewrites the rip-relative operand whose displacement is at offset `at` to the absolute `address`.
fn point_absolutely<'a>(bytes: &[u8], at: usize, address: i32, into: &'a mut [u8; INSTRUCTION_BYTES_MAX]) -> &'a [u8] {
    let into = &mut into[..=bytes.len()];
    into[..at].copy_from_slice(&bytes[..at]);
    into[at + 1..].copy_from_slice(&bytes[at..]);
    // Insert a SIB byte with neither base nor index.
    into[at - 1] = into[at - 1] & 0x38 | 4;
    into[at] = 0x25;
    into[at + 1..at + 5].copy_from_slice(&address.to_le_bytes());
    clear_upper(into);
    into
}

/// Rewrites the rip-relative operand whose displacement is at offset `at` to `[base]`. [`base_register_count`] must
/// allow `base`.
fn point_at<'a>(bytes: &[u8], at: usize, base: Gpr, into: &'a mut [u8; INSTRUCTION_BYTES_MAX]) -> &'a [u8] {
    let (prefixes, length) = (before_rex(bytes), bytes.len());
    into[..length].copy_from_slice(bytes);
    into[at - 1] = into[at - 1] & 0x38 | 0x80 | base.low();
    into[at..at + 4].fill(0);
    clear_upper(into);
    match into[prefixes] {
        _ if base.high() == 0 => {}
        0x40..=0x4F => into[prefixes] |= 1,
        0xC4 | 0x62 => into[prefixes + 1] &= !0x20,
        _ => {
            into.copy_within(prefixes..length, prefixes + 1);
            into[prefixes] = 0x41;
            return &into[..=length];
        }
    }
    &into[..length]
}

/// Clears the prefix bits that extend the base and index registers, which rip-relative addressing ignored.
fn clear_upper(bytes: &mut [u8]) {
    let prefixes = before_rex(bytes);
    match bytes[prefixes] {
        0x40..=0x4F => bytes[prefixes] &= !3,
        // VEX and EVEX store these bits inverted.
        0xC4 | 0x62 => bytes[prefixes + 1] |= 0x60,
        // So does XOP. Its number of the opcode map is at least 8, which tells it from `pop`.
        0x8F if bytes[prefixes + 1] & 0x18 != 0 => bytes[prefixes + 1] |= 0x60,
        _ => {}
    }
}

/// Returns the number of prefix bytes before the effective REX prefix, or before the opcode if there is none. REX takes
/// effect only as the last prefix. The processor ignores any earlier REX (Intel SDM 2, 2.2.1), so it counts as one of
/// these bytes.
pub(crate) fn before_rex(bytes: &[u8]) -> usize {
    let is_prefix = |b: &&u8| matches!(b, 0x26 | 0x2E | 0x36 | 0x3E | 0x40..=0x4F | 0x64..=0x67 | 0xF0 | 0xF2 | 0xF3);
    let all = bytes.iter().take_while(is_prefix).count();
    all - usize::from(matches!(bytes[..all], [.., 0x40..=0x4F]))
}

/// Returns the offset of the opcode, after all prefixes including REX.
pub(crate) fn opcode_offset(bytes: &[u8]) -> usize {
    let at = before_rex(bytes);
    at + usize::from(bytes[at] & 0xF0 == 0x40)
}

#[cfg(test)]
mod tests {
    use super::{INSTRUCTION_BYTES_MAX, base_register_count, displacement_of, point_absolutely, point_at};
    use crate::register::Gpr;
    use iced_x86::{Decoder, DecoderOptions, Instruction, Register};

    fn same_registers(before: &Instruction, after: &Instruction) {
        for n in (0..before.op_count()).filter(|&n| before.op_kind(n) != iced_x86::OpKind::Memory) {
            assert_eq!(after.op_register(n), before.op_register(n), "{before:?}");
        }
    }

    #[test]
    fn rip_relative_operands_are_rewritten_in_every_encoding() {
        let cases: [&[u8]; 11] = [
            &[0x8A, 0x25, 1, 2, 3, 4],                            // mov ah, [rip]
            &[0x8B, 0x05, 1, 2, 3, 4],                            // mov eax, [rip]
            &[0x4F, 0x8B, 0x3D, 1, 2, 3, 4],                      // mov r15, [rip], with ignored REX bits set
            &[0x66, 0x41, 0x81, 0x05, 1, 2, 3, 4, 9, 8],          // add word [rip], 0809h
            &[0xF3, 0x0F, 0x10, 0x0D, 1, 2, 3, 4],                // movss xmm1, [rip]
            &[0xC5, 0xFD, 0x6F, 0x05, 1, 2, 3, 4],                // vmovdqa ymm0, [rip]
            &[0xC4, 0x82, 0x7D, 0x18, 0x05, 1, 2, 3, 4],          // vbroadcastss ymm0, [rip], with ignored bits
            &[0x8F, 0x88, 0x78, 0xC0, 0x05, 1, 2, 3, 4, 7],       // vprotb xmm0, [rip], 7, with ignored bits
            &[0x8F, 0x05, 1, 2, 3, 4],                            // pop [rip]
            &[0x62, 0xD1, 0x7D, 0x48, 0x6F, 0x05, 1, 2, 3, 4],    // vmovdqa32 zmm0, [rip]
            &[0x62, 0xF3, 0x7D, 0x48, 0x25, 0x05, 1, 2, 3, 4, 7], // vpternlogd zmm0, zmm0, [rip], 7
        ];
        for bytes in cases {
            let before = Decoder::new(64, bytes, DecoderOptions::NONE).decode();
            assert!(before.is_ip_rel_memory_operand(), "{bytes:x?}");
            for base in (0..base_register_count(&before, bytes)).filter(|n| n % 8 != 4).map(Gpr::numbered) {
                let mut buffer = [0; INSTRUCTION_BYTES_MAX];
                let relocated = point_at(bytes, displacement_of(bytes), base, &mut buffer);
                let after = Decoder::new(64, relocated, DecoderOptions::NONE).decode();
                assert_eq!((after.code(), after.len()), (before.code(), relocated.len()), "{bytes:x?}");
                assert_eq!(Gpr::containing(after.memory_base()), Some(base), "{bytes:x?}");
                assert_eq!((after.memory_index(), after.memory_displacement64()), (Register::None, 0));
                same_registers(&before, &after);
            }
            let mut longer = [0; INSTRUCTION_BYTES_MAX];
            let relocated = point_absolutely(bytes, displacement_of(bytes), 0x7654_3210, &mut longer);
            let after = Decoder::new(64, relocated, DecoderOptions::NONE).decode();
            assert_eq!((after.code(), after.len()), (before.code(), before.len() + 1), "{bytes:x?}");
            assert_eq!((after.memory_base(), after.memory_index()), (Register::None, Register::None), "{bytes:x?}");
            assert_eq!(after.memory_displacement64(), 0x7654_3210, "{bytes:x?}");
            same_registers(&before, &after);
        }
    }
}
