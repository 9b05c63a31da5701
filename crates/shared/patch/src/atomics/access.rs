//! Decodes the memory operand of an instruction, and recognises atomic read-modify-write instructions.

use super::effects::counter_read_length;
use crate::analysis::decode::Instruction;

/// The register number that means "no register".
pub(super) const NO_REGISTER: u8 = 16;
pub(super) const RSP: u8 = 4;
const LOCK: u8 = 0xF0;
/// The opcode map `0F` with a vector prefix, and the first bytes of two such prefixes.
const VEX_0F: u8 = 0x11;
const LONG_VEX: u8 = 0xC4;
const EVEX: u8 = 0x62;
/// Prefixes that are not supported: the `gs` segment, which programs do not use, and 32-bit addressing.
const UNSUPPORTED_PREFIXES: [u8; 2] = [0x65, 0x67];
/// The `fs` segment prefix, for thread-local storage. Other threads may reach such memory by its address.
const FS_PREFIX: u8 = 0x64;

/// A memory operand: `base + index * scale + displacement`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct Operand {
    /// Counted from the end of the instruction if the operand is RIP-relative.
    pub(super) displacement: i64,
    pub(super) base: u8,
    pub(super) index: u8,
    pub(super) scale: u8,
    pub(super) relative: bool,
    /// Whether the thread pointer is added (`fs` prefix).
    pub(super) thread_local: bool,
    /// Whether the instruction is known not to write it.
    pub(super) is_only_read: bool,
}

/// An instruction with one memory operand that can be relocated to a stub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access {
    /// The instruction's length in bytes.
    pub length: usize,
    /// The memory that the instruction accesses.
    pub operand: Operand,
}

impl Access {
    /// Decodes the instruction at the start of `code`. `None` unless it accesses memory, has a one-byte or `0F` opcode
    /// or is a move with a VEX prefix, and is neither a call nor a jump.
    pub fn at(code: &[u8]) -> Option<Self> {
        let (found, modrm) = with_memory(code)?;
        let part = modrm >> 3 & 7;
        let names_memory = match (found.map, found.opcode) {
            (0, 0x8D | 0x8F) | (1, 0x00 | 0x01 | 0x0D | 0x18..=0x1F | 0xAE) => false,
            (0, 0xFF) => matches!(part, 0 | 1 | 6),
            (VEX_0F, 0x10 | 0x11 | 0x28 | 0x29 | 0x6E | 0x6F | 0x7E | 0x7F | 0xD6) => code[found.opcode_at] != EVEX,
            (map, _) => map < 2,
        };
        let operand = Operand::of(&found, code, modrm).filter(|_| names_memory)?;
        Some(Self { length: found.length, operand })
    }

    /// Decodes an instruction that can run in a stub: a memory access, or a read of the time stamp counter.
    pub(super) fn of_site(code: &[u8]) -> Option<Self> {
        let Some(length) = counter_read_length(code) else { return Self::at(code) };
        Some(Self { length, operand: Operand::NONE })
    }

    /// Decodes an atomic read-modify-write: an instruction with a `lock` prefix, or `xchg` with memory. `None` for all
    /// others, and for locked instructions that only serve as a fence.
    pub fn atomic_rmw_at(code: &[u8]) -> Option<Self> {
        let (found, modrm) = with_memory(code)?;
        let is_locked = code[..found.opcode_at].contains(&LOCK);
        if !if is_locked { may_be_locked(&found, modrm) } else { exchanges(&found) } {
            return None;
        }
        let operand = Operand::of(&found, code, modrm)?;
        (!is_fence(&found, code, modrm, &operand)).then_some(Self { length: found.length, operand })
    }
}

/// The instruction at the start of `code` and its ModR/M byte, if it has a memory operand whose address can be
/// computed.
fn with_memory(code: &[u8]) -> Option<(Instruction, u8)> {
    let found = Instruction::at(code)?;
    let modrm = found.modrm.filter(|modrm| modrm >> 6 != 3)?;
    let is_unsupported = code[..found.opcode_at].iter().any(|prefix| UNSUPPORTED_PREFIXES.contains(prefix));
    (!is_unsupported).then_some((found, modrm))
}

/// Whether the instruction is one of the common ones that read their memory operand and do not write it.
fn only_reads(found: &Instruction, modrm: u8) -> bool {
    let part = modrm >> 3 & 7;
    match (found.map, found.opcode) {
        (0, 0x38 | 0x39 | 0x63 | 0x69 | 0x6B | 0x84 | 0x85 | 0x8A | 0x8B) => true,
        (0, 0x80 | 0x81 | 0x83) => part == 7,
        (0, 0xF6 | 0xF7) => !matches!(part, 2 | 3),
        (0, opcode) => opcode < 0x40 && matches!(opcode & 7, 2 | 3),
        (1 | VEX_0F, 0x10 | 0x28 | 0x40..=0x4F | 0x6E | 0x6F | 0xAF | 0xB6 | 0xB7 | 0xBE | 0xBF) => true,
        (1, 0x7E) => found.repeat == 0xF3,
        _ => false,
    }
}

/// Whether the instruction is `xchg`, which is atomic without a prefix.
fn exchanges(found: &Instruction) -> bool {
    found.map == 0 && matches!(found.opcode, 0x86 | 0x87)
}

/// Whether the processor accepts a `lock` prefix on this instruction. If not, the bytes are data.
fn may_be_locked(found: &Instruction, modrm: u8) -> bool {
    let part = modrm >> 3 & 7;
    match (found.map, found.opcode) {
        (0, 0x80 | 0x81 | 0x83) => part != 7,
        (0, 0xF6 | 0xF7) => matches!(part, 2 | 3),
        (0, 0xFE | 0xFF) => matches!(part, 0 | 1),
        (0, opcode) if opcode < 0x38 => opcode & 7 < 2,
        (0, 0x86 | 0x87) | (1, 0xAB | 0xB0 | 0xB1 | 0xB3 | 0xBB | 0xC0 | 0xC1) => true,
        (1, 0xBA) => matches!(part, 5..=7),
        (1, 0xC7) => part == 1,
        _ => false,
    }
}

/// Recognises `lock or qword ptr [rsp], 0` and its variants, which compilers emit as a fence.
fn is_fence(found: &Instruction, code: &[u8], modrm: u8, operand: &Operand) -> bool {
    let changes_nothing = matches!(modrm >> 3 & 7, 0 | 1 | 5 | 6) && code[found.length - 1] == 0;
    found.map == 0 && matches!(found.opcode, 0x80 | 0x81 | 0x83) && changes_nothing && operand.base == RSP
}

impl Operand {
    pub(super) const NONE: Self = Self {
        displacement: 0,
        base: NO_REGISTER,
        index: NO_REGISTER,
        scale: 1,
        relative: false,
        thread_local: false,
        is_only_read: false,
    };

    fn of(found: &Instruction, code: &[u8], modrm: u8) -> Option<Self> {
        let (mode, rest) = (modrm >> 6, modrm & 7);
        let mut at = found.after_modrm(code)?;
        // A VEX prefix holds the bits of REX inverted.
        let rex = if found.map == VEX_0F && code[found.opcode_at] == LONG_VEX {
            !code[found.opcode_at + 1] >> 5
        } else {
            found.rex
        };
        let thread_local = code[..found.opcode_at].contains(&FS_PREFIX);
        let base = rest | (rex & 1) << 3;
        let is_only_read = only_reads(found, modrm);
        let mut operand =
            Self { displacement: 0, base, index: NO_REGISTER, scale: 1, relative: false, thread_local, is_only_read };
        let mut bare = rest == 5;
        if rest == RSP {
            let byte = *code.get(at)?;
            at += 1;
            let index = byte >> 3 & 7 | (rex & 2) << 2;
            operand.base = byte & 7 | (rex & 1) << 3;
            operand.scale = 1 << (byte >> 6);
            operand.index = if index == RSP { NO_REGISTER } else { index };
            bare = byte & 7 == 5;
        }
        operand.displacement = match mode {
            0 if bare => {
                operand.base = NO_REGISTER;
                operand.relative = found.rip_relative;
                i64::from(i32::from_le_bytes(*code.get(at..)?.first_chunk()?))
            }
            0 => 0,
            1 => i64::from(*code.get(at)? as i8),
            _ => i64::from(i32::from_le_bytes(*code.get(at..)?.first_chunk()?)),
        };
        Some(operand)
    }

    /// Computes the effective address, reading registers through `register`. A RIP-relative displacement must have been
    /// made absolute already.
    #[inline(always)]
    pub(super) fn address(&self, register: impl Fn(usize) -> u64) -> usize {
        let value = |number: u8| if number == NO_REGISTER { 0 } else { register(usize::from(number)) };
        let index = value(self.index).wrapping_mul(u64::from(self.scale));
        let thread_local = if self.thread_local { relive_sys::abi::tls::thread_pointer() as u64 } else { 0 };
        value(self.base).wrapping_add(index).wrapping_add_signed(self.displacement).wrapping_add(thread_local) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::Access;
    use iced_x86::{Decoder, DecoderOptions, Mnemonic, OpKind, Register};
    use proptest::prelude::*;

    fn is_locked(code: &[u8]) -> bool {
        Access::atomic_rmw_at(code).is_some()
    }

    #[test]
    fn fences_and_register_exchanges_are_not_atomic_accesses() {
        assert!(is_locked(&[0xF0, 0x0F, 0xC1, 0x47, 0x10]), "lock xadd [rdi + 16], eax");
        assert!(is_locked(&[0x87, 0x06]), "xchg [rsi], eax");
        assert!(is_locked(&[0xF0, 0x48, 0x0F, 0xC7, 0x0F]), "lock cmpxchg16b [rdi]");
        assert!(is_locked(&[0xF0, 0x83, 0x44, 0x24, 0x08, 0x01]), "lock add [rsp + 8], 1");
        assert!(!is_locked(&[0xF0, 0x83, 0x0C, 0x24, 0x00]), "lock or [rsp], 0");
        assert!(!is_locked(&[0x87, 0xC6]), "xchg esi, eax");
        assert!(is_locked(&[0x64, 0xF0, 0x0F, 0xB1, 0x0F]), "lock cmpxchg fs:[rdi], ecx");
        assert!(!is_locked(&[0x65, 0xF0, 0x0F, 0xB1, 0x0F]), "lock cmpxchg gs:[rdi], ecx");
        assert!(!is_locked(&[0x0F, 0xC1, 0x07]), "xadd [rdi], eax");
        assert!(!is_locked(&[0xF0, 0x8B, 0x07]), "no instruction");
    }

    /// The length and effective address according to iced-x86, with each register holding its number times a million.
    fn iced_address(code: &[u8]) -> Option<(usize, u64)> {
        let mut decoder = Decoder::with_ip(64, code, 0x10_0000, DecoderOptions::NONE);
        let found = decoder.decode();
        let memory = (0..found.op_count()).any(|operand| found.op_kind(operand) == OpKind::Memory);
        let is_atomic = found.has_lock_prefix() || found.mnemonic() == Mnemonic::Xchg;
        if found.is_invalid() || !memory || !is_atomic || found.has_segment_prefix() {
            return None;
        }
        let value = |register: Register, _, _| {
            Some(if register.is_segment_register() { 0 } else { register.number() as u64 * 1_000_000 })
        };
        let operand = (0..found.op_count()).find(|&operand| found.op_kind(operand) == OpKind::Memory)?;
        Some((found.len(), found.virtual_address(operand, 0, value)?))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4000))]
        #[test]
        fn another_decoder_agrees_on_plain_accesses(
            prefix in prop::sample::select(vec![
                vec![], vec![0x4B], vec![0x0F], vec![0xF3, 0x0F], vec![0x66, 0x41, 0x0F],
                vec![0xC5, 0xFB], vec![0xC5, 0xF9], vec![0xC4, 0x81, 0x7A], vec![0xC4, 0xC1, 0xF9],
            ]),
            rest in prop::collection::vec(any::<u8>(), 12),
        ) {
            let code = [prefix, rest].concat();
            let found = Decoder::with_ip(64, &code, 0, DecoderOptions::NONE).decode();
            let mut factory = iced_x86::InstructionInfoFactory::new();
            let is_usual = !found.is_invalid() && !found.is_stack_instruction() && !found.has_segment_prefix();
            if let (Some(access), [used], true) = (Access::at(&code), factory.info(&found).used_memory(), is_usual) {
                let end = if access.operand.relative { access.length } else { 0 };
                let address = access.operand.address(|number| number as u64 * 1_000_000).wrapping_add(end);
                let value = |register: Register, _, _| {
                    Some(if register.is_segment_register() { 0 } else { register.number() as u64 * 1_000_000 })
                };
                prop_assert_eq!((access.length, Some(address as u64)), (found.len(), used.virtual_address(0, value)));
                prop_assert!(!access.operand.is_only_read || used.access() == iced_x86::OpAccess::Read, "{:x?}", code);
            }
        }

        #[test]
        fn another_decoder_agrees(
            rex in prop::option::of(0x40u8..0x50),
            opcode in prop::sample::select(vec![
                vec![0x01], vec![0x31], vec![0x83], vec![0x81], vec![0x87], vec![0xFF], vec![0xF7],
                vec![0x0F, 0xB1], vec![0x0F, 0xC1], vec![0x0F, 0xBA], vec![0x0F, 0xC7], vec![0x0F, 0xAB],
            ]),
            rest in prop::collection::vec(any::<u8>(), 10),
        ) {
            let code: Vec<u8> = [0xF0].into_iter().chain(rex).chain(opcode).chain(rest).collect();
            if let Some(locked) = Access::atomic_rmw_at(&code) {
                let mut operand = locked.operand;
                if operand.relative {
                    operand.displacement += 0x10_0000 + locked.length as i64;
                }
                let address = operand.address(|number| number as u64 * 1_000_000);
                prop_assert_eq!(iced_address(&code), Some((locked.length, address as u64)));
            } else if let Some(found) = iced_address(&code) {
                // Only fences, and prefixes that no compiler would emit, are rejected.
                prop_assert!(code[found.0 - 1] == 0, "{:x?}", code);
            }
        }
    }
}
