//! Finds and emulates nondeterministic instructions: those that read the processor's identity, the time stamp counter
//! or random numbers.
//!
//! No processor can trap all of them, so they are patched to `ud2`. That is always an invalid instruction and has two
//! bytes, like the shortest of them, so it needs no patch window. Its `SIGILL` handler emulates the original
//! instruction, see [`NondetInsn::emulate`]. In a virtual machine the trap causes a VM exit of ten microseconds, so
//! where the neighbouring instructions can be relocated the patch becomes a jump, see [`jumps`]. (`int 0x80`, which
//! Syscall User Dispatch would trap, costs as much, because it makes Linux read the interrupt controller.)
//!
//! [`find`] scans a file's code for the opcode bytes, and confirms each hit by decoding its function from the start. A
//! hit that cannot be confirmed may be data, and is not patched.

mod fault;
pub mod jumps;
mod patched_sites;
mod searched;
pub mod state_masks;
pub mod tsc_trap;

use crate::analysis::decode::{Instruction, MAX_INSTRUCTION_BYTES};
use crate::analysis::functions::{CodeAnalysis, Found};
use crate::rewrite::saved_regs::RegisterAccess;
use core::arch::asm;
pub use fault::{Decide, install, is_wrapped, wrap_action};
pub use patched_sites::{PatchedSites, is_libc, is_loader, patch};
use relive_sys::abi::cpuid::{Leaf, emulate_cpuid, emulate_xgetbv};
use relive_sys::linux::signal::Context;
pub use searched::ScanCache;

/// A prefix without effect that marks the runtime's own nondeterministic instructions, which must not be patched.
const MARK: u8 = 0x2E;
const RAX: usize = 0;
const RCX: usize = 1;
const RDX: usize = 2;
const RBX: usize = 3;

impl RegisterAccess for Context {
    fn operand(&mut self, number: usize) -> &mut u64 {
        Self::operand(self, number)
    }

    fn flags(&mut self) -> &mut u64 {
        self.flags_register()
    }
}

/// Which nondeterministic instruction it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `cpuid`
    Processor,
    /// `xgetbv`
    State,
    /// `xgetbv` with ecx = 1, once [`NondetInsn::with_input`] has seen that.
    StateInUse,
    /// `lsl` from a register. Linux keeps the processor's number in the limit of a segment.
    Limit,
    /// `rdtsc`
    Time,
    /// `rdtscp`
    TimeAndPlace,
    /// `rdpid`
    Place,
    /// `rdrand`
    Random,
    /// `rdseed`
    Seed,
}

/// A decoded nondeterministic instruction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NondetInsn {
    /// Which instruction it is.
    pub kind: Kind,
    /// The length in bytes.
    pub length: usize,
    /// The destination register, if the instruction has an explicit one.
    register: u8,
    /// The size of that register in bytes.
    width: u8,
    /// The register that holds the selector of `lsl`.
    source: u8,
    /// That selector, or the state components in use. Set by [`NondetInsn::with_input`].
    input: Option<u32>,
}

/// The result of a nondeterministic instruction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NondetResult {
    /// The time stamp counter, the random number, the processor id of `rdpid`, the limit, or the components in use.
    pub value: u64,
    /// The processor id of `rdtscp`, or the flag with which `rdrand`, `rdseed` and `lsl` report success.
    pub more: u32,
}

impl NondetInsn {
    /// Decodes the instruction at the start of `code`, if it is nondeterministic.
    pub fn at(code: &[u8]) -> Option<Self> {
        /// This prefix makes all of these instructions invalid.
        const LOCK: u8 = 0xF0;
        let found = Instruction::at(code).filter(|_| code[0] != MARK)?;
        Self::of(&found).filter(|_| !code[..found.opcode_at].contains(&LOCK))
    }

    fn of(found: &Instruction) -> Option<Self> {
        let operands = found.modrm.unwrap_or(0);
        let kind = match (found.map, found.opcode, operands) {
            (1, 0xA2, _) => Kind::Processor,
            (1, 0x31, _) => Kind::Time,
            (1, 0x01, 0xD0) => Kind::State,
            (1, 0x03, 0xC0..) => Kind::Limit,
            (1, 0x01, 0xF9) => Kind::TimeAndPlace,
            (1, 0xC7, 0xF0..=0xF7) if found.repeat == 0 => Kind::Random,
            (1, 0xC7, 0xF8..=0xFF) if found.repeat == 0xF3 => Kind::Place,
            (1, 0xC7, 0xF8..=0xFF) if found.repeat == 0 => Kind::Seed,
            _ => return None,
        };
        let source = operands & 7 | (found.rex & 1) << 3;
        let register = if kind == Kind::Limit { operands >> 3 & 7 | (found.rex & 4) << 1 } else { source };
        let width = match (found.rex & 8 != 0, found.has_size_prefix) {
            (true, _) => 8,
            (false, true) => 2,
            (false, false) => 4,
        };
        Some(Self { kind, length: found.length, register, width, source, input: None })
    }

    /// Adds what [`NondetInsn::execute`] needs from the program's registers. `vectors` is the `xsave` image of its
    /// vector registers, or 0 if they are still in the processor.
    ///
    /// # Safety
    /// The image must be readable.
    #[must_use]
    pub unsafe fn with_input(self, context: &mut impl RegisterAccess, vectors: u64, leaves: &[Leaf]) -> Self {
        /// The offset of `XSTATE_BV` in an image.
        const IN_USE: u64 = 512;
        /// The bit of leaf 0xD, subleaf 1, that offers this form of `xgetbv`.
        const HAS_IN_USE: u32 = 1 << 2;
        match self.kind {
            Kind::Limit => Self { input: Some(*context.operand(self.source.into()) as u32), ..self },
            Kind::State if *context.operand(RCX) as u32 == 1 && emulate_cpuid(leaves, 0xD, 1)[0] & HAS_IN_USE != 0 => {
                // SAFETY: guaranteed by the caller.
                let input = (vectors != 0).then(|| unsafe { ((vectors + IN_USE) as *const u32).read_unaligned() });
                Self { kind: Kind::StateInUse, input, ..self }
            }
            _ => self,
        }
    }

    /// Executes the instruction natively. Not for [`Kind::Processor`] and [`Kind::State`], which a table answers.
    pub fn execute(&self) -> NondetResult {
        match self.kind {
            Kind::Time | Kind::TimeAndPlace => tsc_trap::without_trap(|| self.execute_untrapped()),
            _ => self.execute_untrapped(),
        }
    }

    fn execute_untrapped(&self) -> NondetResult {
        let (low, high, more): (u64, u64, u32);
        // SAFETY: the program was about to run this instruction, so the processor supports it; only registers change.
        unsafe {
            match self.kind {
                Kind::Time => {
                    asm!(".byte 0x2e", "rdtsc", out("rax") low, out("rdx") high, options(nomem, nostack));
                    NondetResult { value: high << 32 | low, more: 0 }
                }
                Kind::TimeAndPlace => {
                    asm!(".byte 0x2e", "rdtscp", out("rax") low, out("rdx") high, out("ecx") more, options(nomem, nostack));
                    NondetResult { value: high << 32 | low, more }
                }
                Kind::Place => {
                    asm!(".byte 0x2e", "rdpid rax", out("rax") low, options(nomem, nostack));
                    NondetResult { value: low, more: 0 }
                }
                Kind::Random => {
                    asm!(".byte 0x2e", "rdrand rax", "setc cl", "movzx ecx, cl", out("rax") low, out("ecx") more, options(nomem, nostack));
                    NondetResult { value: low, more }
                }
                Kind::Seed => {
                    asm!(".byte 0x2e", "rdseed rax", "setc cl", "movzx ecx, cl", out("rax") low, out("ecx") more, options(nomem, nostack));
                    NondetResult { value: low, more }
                }
                Kind::Limit => {
                    let selector = self.input.unwrap_or(0);
                    asm!(".byte 0x2e", "lsl eax, ecx", "setz cl", "movzx ecx, cl", inout("rax") 0u64 => low, inout("ecx") selector => more, options(nomem, nostack));
                    NondetResult { value: low, more }
                }
                Kind::StateInUse if self.input.is_none() => {
                    asm!(".byte 0x2e", "xgetbv", in("ecx") 1, out("rax") low, out("rdx") high, options(nomem, nostack));
                    NondetResult { value: high << 32 | low, more: 0 }
                }
                Kind::StateInUse => NondetResult { value: self.input.map_or(0, u64::from), more: 0 },
                Kind::Processor | Kind::State => NondetResult::default(),
            }
        }
    }

    /// Calls [`NondetInsn::write_result`] and advances the PC past the instruction.
    pub fn emulate(&self, context: &mut Context, answer: NondetResult, leaves: &[Leaf]) {
        self.write_result(context, answer, leaves);
        context.set_pc(context.pc() + self.length);
    }

    /// Sets the registers as the instruction would for the result `answer`. `cpuid` and `xgetbv` are answered from
    /// `leaves`.
    pub fn write_result(&self, context: &mut impl RegisterAccess, answer: NondetResult, leaves: &[Leaf]) {
        /// The arithmetic flags, which `rdrand` and `rdseed` overwrite. The carry flag reports success.
        const FLAGS: u64 = 0x8D5;
        const CARRY: u64 = 1;
        const ZERO: u64 = 0x40;
        let halves = |value: u64| (value & u64::from(u32::MAX), value >> 32);
        match self.kind {
            Kind::Processor => {
                let asked = [RAX, RCX].map(|register| *context.operand(register) as u32);
                let values = emulate_cpuid(leaves, asked[0], asked[1]);
                for (register, value) in [RAX, RBX, RCX, RDX].into_iter().zip(values) {
                    *context.operand(register) = u64::from(value);
                }
            }
            Kind::State => (*context.operand(RAX), *context.operand(RDX)) = halves(emulate_xgetbv(leaves)),
            Kind::StateInUse => {
                (*context.operand(RAX), *context.operand(RDX)) = halves(answer.value & emulate_xgetbv(leaves));
            }
            Kind::Limit if answer.more == 0 => *context.flags() &= !ZERO,
            Kind::Limit => {
                self.write_register(context, answer.value);
                *context.flags() |= ZERO;
            }
            Kind::Time | Kind::TimeAndPlace => {
                let (low, high) = halves(answer.value);
                *context.operand(RAX) = low;
                *context.operand(RDX) = high;
                if self.kind == Kind::TimeAndPlace {
                    *context.operand(RCX) = u64::from(answer.more);
                }
            }
            Kind::Place => *context.operand(self.register.into()) = answer.value,
            Kind::Random | Kind::Seed => {
                self.write_register(context, answer.value);
                let flags = context.flags();
                *flags = *flags & !FLAGS | if answer.more != 0 { CARRY } else { 0 };
            }
        }
    }

    fn write_register(&self, context: &mut impl RegisterAccess, value: u64) {
        let target = context.operand(self.register.into());
        *target = match self.width {
            8 => value,
            4 => value & u64::from(u32::MAX),
            _ => *target & !0xFFFF | value & 0xFFFF,
        };
    }
}

/// The counts from a scan for nondeterministic instructions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Confirmed instructions.
    pub found: u32,
    /// Byte sequences that look like such an instruction but may be data.
    pub unsure: u32,
    /// How many of those look like `rdtsc` or `rdtscp`.
    pub unsure_tsc: u32,
}

/// Calls `visit` with the file offset, the decoded form and the bytes of each nondeterministic instruction in `code`.
/// `code` is the file's content from `offset` on.
pub fn find(
    code: &[u8],
    offset: usize,
    known: &mut CodeAnalysis<'_>,
    mut visit: impl FnMut(usize, NondetInsn, &[u8]),
) -> Tally {
    let mut tally = Tally::default();
    each_candidate(code, |at| match known.with_opcode(offset + at) {
        Found::At(start) => {
            let bytes = &known.bytes()[start..];
            if let Some(insn) = NondetInsn::at(bytes) {
                tally.found += 1;
                visit(start, insn, &bytes[..insn.length]);
            }
        }
        Found::Nothing => {}
        Found::Unsure => {
            tally.unsure += 1;
            tally.unsure_tsc += u32::from(tsc_trap::is_tsc_opcode(&code[at..]));
        }
    });
    tally
}

/// Calls `visit` with each offset at which the opcode of a nondeterministic instruction may begin.
fn each_candidate(code: &[u8], mut visit: impl FnMut(usize)) {
    let mut suspect = |at: usize| {
        let second = code.get(at + 1).copied().unwrap_or(0);
        let third = code.get(at + 2).copied().unwrap_or(0);
        let one = match second {
            0xA2 | 0x31 => true,
            0x01 => matches!(third, 0xD0 | 0xF9),
            0x03 => third >= 0xC0,
            0xC7 => third >= 0xF0,
            _ => false,
        };
        if one {
            visit(at);
        }
    };
    crate::analysis::byte_scan::each_pair(code, 0x0F, [0xA2, 0x31, 0x01, 0x03, 0xC7], &mut suspect);
}

const _: () = assert!(MAX_INSTRUCTION_BYTES >= 5);

#[cfg(test)]
mod tests {
    use super::{Kind, NondetInsn, Tally, find};
    use crate::analysis::functions::CodeAnalysis;
    use iced_x86::{Decoder, DecoderOptions, Mnemonic};

    #[test]
    fn each_instruction_is_known_with_its_operand() {
        let known =
            |code: &[u8]| NondetInsn::at(code).map(|found| (found.kind, found.length, found.register, found.width));
        assert_eq!(known(&[0x0F, 0xA2]).map(|found| found.0), Some(Kind::Processor));
        assert_eq!(known(&[0x0F, 0x31]).map(|found| found.0), Some(Kind::Time));
        assert_eq!(known(&[0x0F, 0x01, 0xF9]).map(|found| found.0), Some(Kind::TimeAndPlace));
        assert_eq!(known(&[0x0F, 0x01, 0xD0]).map(|found| found.0), Some(Kind::State));
        assert_eq!(known(&[0xF3, 0x41, 0x0F, 0xC7, 0xF9]), Some((Kind::Place, 5, 9, 4)));
        assert_eq!(known(&[0x49, 0x0F, 0xC7, 0xF2]), Some((Kind::Random, 4, 10, 8)));
        assert_eq!(known(&[0x66, 0x41, 0x0F, 0xC7, 0xF4]), Some((Kind::Random, 5, 12, 2)));
        assert_eq!(known(&[0x0F, 0xC7, 0xFE]), Some((Kind::Seed, 3, 6, 4)));
        assert_eq!(known(&[0x44, 0x0F, 0x03, 0xC8]), Some((Kind::Limit, 4, 9, 4)));
        assert_eq!(known(&[0x0F, 0xC7, 0x0F]), None, "cmpxchg8b");
        assert_eq!(known(&[0x2E, 0x0F, 0x31]), None, "our own");
        assert_eq!(known(&[0xF0, 0x0F, 0x31]), None, "data");
    }

    /// The number of nondeterministic instructions that iced-x86 finds in a linear sweep.
    fn swept(code: &[u8]) -> u32 {
        const ALL: [Mnemonic; 7] = [
            Mnemonic::Cpuid,
            Mnemonic::Rdtsc,
            Mnemonic::Rdtscp,
            Mnemonic::Xgetbv,
            Mnemonic::Rdpid,
            Mnemonic::Rdrand,
            Mnemonic::Rdseed,
        ];
        Decoder::new(64, code, DecoderOptions::NONE).iter().filter(|found| ALL.contains(&found.mnemonic())).count()
            as u32
    }

    #[test]
    fn all_of_the_loader_are_found_and_nothing_else() {
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
        let line = maps.lines().find(|line| line.contains("r-xp") && line.contains("/ld-linux")).expect("a loader");
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (start, end) = fields[0].split_once('-').unwrap();
        let [start, end, offset] = [start, end, fields[2]].map(|text| usize::from_str_radix(text, 16).unwrap());
        let file = std::fs::read(fields[5]).unwrap();
        let code = &file[offset..(offset + end - start).min(file.len())];
        let mut offsets = Vec::new();
        let tally = find(code, offset, &mut CodeAnalysis::in_bytes(&file), |at, insn, bytes| {
            assert_eq!(NondetInsn::at(bytes), Some(insn));
            offsets.push(at);
        });
        assert!(tally.found > 20 && tally.found == swept(code), "{tally:?}, {}", swept(code));
        assert_eq!((tally.unsure, offsets.len()), (0, tally.found as usize));
        // Without function bounds, no hit is confirmed.
        let tally = find(code, offset, &mut CodeAnalysis::in_bytes(&[]), |_, _, _| panic!("nothing is known"));
        assert!(tally.found == 0 && tally.unsure >= offsets.len() as u32);
        assert_eq!(find(&[0x90; 64], 0, &mut CodeAnalysis::in_bytes(&file), |_, _, _| {}), Tally::default());
    }
}
