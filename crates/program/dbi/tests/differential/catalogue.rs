//! Makes random encodings of every instruction that iced knows and that a program may execute repeatably.
//!
//! A walk through the opcode maps finds one form of each `Code`. Its fields and prefixes are then changed at random, as
//! long as it decodes to the same `Code`. This also gives encodings that no assembler emits. Instructions that the
//! processor lacks stay in, except for AVX-512: they must raise the same `SIGILL`. The walk leaves out AMD's abandoned
//! XOP and `3DNow!` encodings.

use crate::random::Random;
use iced_x86::{
    Code, CpuidFeature, Decoder, DecoderOptions, FlowControl, Instruction, Mnemonic, OpKind, Register, RflagsBits,
};
use std::sync::LazyLock;

const LENGTH_MAX: usize = 15;
const SPARE_BYTES: usize = 16;
const VEX: u8 = 0xC4;
const EVEX: u8 = 0x62;
const REX: u8 = 0x40;

pub(crate) fn decode(bytes: &[u8], ip: u64) -> Instruction {
    Decoder::with_ip(64, bytes, ip, DecoderOptions::NONE).decode()
}

/// One encoding, followed by spare bytes for its displacement and immediates.
#[derive(Clone)]
pub(crate) struct Form {
    code: Code,
    bytes: Vec<u8>,
    /// The offset of the REX, VEX or EVEX prefix. Every form has one.
    lead: usize,
    /// The offset of the byte after the opcode.
    modrm: usize,
}

pub(crate) struct Catalogue {
    pub(crate) all: Vec<Form>,
    /// The forms that use the flags or start with a general register. They are few, but matter most to a translator.
    general: Vec<Form>,
}

pub(crate) static CATALOGUE: LazyLock<Catalogue> = LazyLock::new(|| {
    let mut catalogue = Catalogue { all: Vec::new(), general: Vec::new() };
    let mut is_seen = vec![false; Code::values().len()];
    for (head, lead) in heads() {
        catalogue.walk(&head, lead, &mut is_seen);
    }
    catalogue
});

/// Everything that can precede an opcode and changes its meaning, with the offset for [`Form::lead`].
fn heads() -> Vec<(Vec<u8>, usize)> {
    let mut heads = Vec::new();
    for wide in [0, 1] {
        for prefixes in [&[][..], &[0x66], &[0xF2], &[0xF3], &[0x66, 0xF2], &[0x66, 0xF3]] {
            for escape in [&[][..], &[0x0F], &[0x0F, 0x38], &[0x0F, 0x3A]] {
                heads.push(([prefixes, &[REX | wide << 3], escape].concat(), prefixes.len()));
            }
        }
        for implied in 0..4 {
            for map in 1..=3 {
                heads.extend((0..2).map(|long| (vec![VEX, 0xE0 | map, wide << 7 | 0x78 | long << 2 | implied], 0)));
            }
            if is_x86_feature_detected!("avx512f") {
                for map in [1, 2, 3, 5, 6] {
                    // Some instructions need a mask register, and some allow none.
                    let lasts = [0x08, 0x09, 0x28, 0x29, 0x48, 0x49];
                    heads.extend(lasts.map(|last| (vec![EVEX, 0xF0 | map, wide << 7 | 0x7C | implied, last], 0)));
                }
            }
        }
    }
    heads
}

impl Catalogue {
    /// Adds the new instructions that start with `head`.
    fn walk(&mut self, head: &[u8], lead: usize, is_seen: &mut [bool]) {
        let modrm = head.len() + 1;
        // 0x38 is a SIB byte whose index differs from the other operands, as gathers require.
        let mut bytes = [head, &[0, 0, 0x38], &[0; SPARE_BYTES]].concat();
        for opcode in 0..=255 {
            let is_prefix =
                matches!(opcode, 0x26 | 0x2E | 0x36 | 0x3E | 0x40..=0x4F | 0x64..=0x67 | 0xF0 | 0xF2 | 0xF3);
            if head[lead..].len() == 1 && (is_prefix || opcode == 0x0F) {
                continue;
            }
            bytes[modrm - 1] = opcode;
            for operands in operand_bytes(&head[lead..], opcode) {
                bytes[modrm] = operands;
                let instruction = decode(&bytes, 0);
                let code = instruction.code();
                if std::mem::replace(&mut is_seen[code as usize], true) || !is_repeatable(&instruction) {
                    continue;
                }
                let form = Form { code, bytes: bytes.clone(), lead, modrm };
                let uses_flags = instruction.rflags_read() | instruction.rflags_modified();
                let is_x87 = uses_flags & RflagsBits::C1 != 0;
                let has_general = instruction.op0_register().is_gpr() || instruction.op1_register().is_gpr();
                if uses_flags != 0 && !is_x87 || has_general || instruction.is_stack_instruction() {
                    self.general.push(form.clone());
                }
                self.all.push(form);
            }
        }
    }

    pub(crate) fn pick(&self, random: &mut Random) -> &Form {
        let forms = if random.one_in(2) { &self.all } else { &self.general };
        &forms[random.below(forms.len() as u64) as usize]
    }
}

/// The ModR/M bytes that may select different instructions with this opcode.
fn operand_bytes(head: &[u8], opcode: u8) -> Vec<u8> {
    let is_group = matches!(
        (head, opcode),
        ([_], 0x80..=0x83 | 0x8F | 0xC0 | 0xC1 | 0xC6 | 0xC7 | 0xD0..=0xDF | 0xF6 | 0xF7 | 0xFE | 0xFF)
            | ([_, 0x0F], 0x00 | 0x01 | 0x0D | 0x18..=0x1F | 0x71..=0x73 | 0xAE | 0xBA | 0xC7)
            | ([VEX | EVEX, ..], 0x71..=0x73 | 0xAE | 0xF3)
    );
    if is_group { (0..8).map(|number| number << 3 | 4).chain(0xC0..=0xFF).collect() } else { vec![0x0C, 0xCA] }
}

/// Whether the instruction goes on to the next one or faults, has the same effect each time, and stays in the process.
fn is_repeatable(instruction: &Instruction) -> bool {
    use CpuidFeature as F;
    use Mnemonic as M;
    let is_unfit = |feature: &F| {
        let varies =
            [F::CPUID, F::TSC, F::RDTSCP, F::RDPID, F::RDPMC, F::RDPRU, F::RDRAND, F::RDSEED, F::XSAVEOPT, F::XSAVEC];
        let waits = [F::MONITOR, F::MONITORX, F::WAITPKG, F::MCOMMIT];
        let changes_thread =
            [F::FSGSBASE, F::PKU, F::CET_SS, F::UINTR, F::AMX_TILE, F::RTM, F::HLE_or_RTM, F::TSXLDTRK];
        let leaves_process = [F::VMX, F::SVM, F::SMX, F::SGX1, F::SEV_ES, F::ENQCMD, F::PTWRITE];
        let has_unlisted_accesses = [F::CLZERO, F::KL, F::AESKLE, F::PADLOCK_ACE, F::PADLOCK_PHE, F::PADLOCK_PMM];
        let of_via = [F::PADLOCK_RNG, F::PADLOCK_GMI, F::PADLOCK_UNDOC];
        [&varies[..], &waits, &changes_thread, &leaves_process, &has_unlisted_accesses, &of_via]
            .concat()
            .contains(feature)
    };
    let is_system =
        matches!(instruction.mnemonic(), M::Xgetbv | M::Lsl | M::Sgdt | M::Sidt | M::Sldt | M::Str | M::Smsw);
    let loads_segment = matches!(instruction.mnemonic(), M::Lfs | M::Lgs | M::Lss)
        || instruction.op0_register().is_segment_register() && instruction.mnemonic() != M::Push;
    let stays = matches!(instruction.flow_control(), FlowControl::Next | FlowControl::Exception)
        || instruction.code() == Code::Int3;
    let is_left_out = instruction.is_invalid() || instruction.is_privileged() || is_system || loads_segment;
    stays && !is_left_out && !is_refused(instruction) && !instruction.cpuid_features().iter().any(is_unfit)
}

/// Whether the translator refuses these operands.
fn is_refused(instruction: &Instruction) -> bool {
    let names_gs = instruction.op0_register() == Register::GS || instruction.op1_register() == Register::GS;
    names_gs || instruction.memory_base() == Register::EIP
}

impl Form {
    /// The form of `jmp r/m64` or `call r/m64`.
    pub(crate) fn indirect(code: Code) -> Self {
        let operands = if code == Code::Call_rm64 { 0x10 } else { 0x20 };
        Self { code, bytes: [&[REX, 0xFF, operands][..], &[0; SPARE_BYTES]].concat(), lead: 0, modrm: 2 }
    }

    /// Returns a random encoding of the same `Code`.
    pub(crate) fn vary(&self, random: &mut Random) -> Vec<u8> {
        let mut form = self.clone();
        form.vary_operands(random);
        form.avoid_stale_rsp();
        if !random.one_in(4) {
            form.attempt(|bytes| shorten(bytes, self.lead));
        }
        form.add_prefixes(random);
        let length = decode(&form.bytes, 0).len();
        form.bytes.truncate(length);
        form.bytes
    }

    /// Keeps a change if it preserves the `Code`.
    fn attempt(&mut self, change: impl FnOnce(&mut Vec<u8>)) {
        let mut changed = self.bytes.clone();
        change(&mut changed);
        let instruction = decode(&changed, 0);
        if instruction.code() == self.code && !is_refused(&instruction) {
            self.bytes = changed;
        }
    }

    fn vary_operands(&mut self, random: &mut Random) {
        let lead = self.lead;
        let modrm = self.modrm;
        let tail = [random.value().to_le_bytes(), random.value().to_le_bytes()].concat();
        self.attempt(|bytes| bytes[modrm + 1..][..tail.len()].copy_from_slice(&tail));
        let of_prefix: &[(usize, u8)] = match self.bytes[lead] {
            VEX => &[(1, 0xE0), (2, 0x78), (2, 0x84)],
            EVEX => &[(1, 0xF0), (2, 0x78), (3, 0x07), (3, 0x08), (3, 0x10), (3, 0x60), (3, 0x80)],
            _ => &[(lead, 0x07), (lead, 0x08), (modrm - 1, 0x07)],
        };
        for &(at, mask) in [(modrm, 0xC0), (modrm, 0x38), (modrm, 0x07)].iter().chain(of_prefix) {
            let flipped = random.byte() & mask;
            // Without extended registers, there is a shorter encoding.
            if !(at <= lead + 1 && at < modrm - 1 && random.one_in(2)) {
                self.attempt(|bytes| bytes[at] ^= flipped);
            }
        }
        match random.below(8) {
            // Rip-relative
            0..=2 => self.attempt(|bytes| bytes[modrm] = bytes[modrm] & 0x38 | 5),
            // Without a base, and often without an index
            3 => {
                let sib = if random.one_in(2) { 0x25 } else { random.byte() & 0xF8 | 5 };
                self.attempt(|bytes| {
                    bytes[modrm] = bytes[modrm] & 0x38 | 4;
                    bytes[modrm + 1] = sib;
                });
            }
            _ => {}
        }
    }

    /// Clears the X bit of an EVEX prefix if rsp is a register operand. The bit should have no effect there, and no
    /// assembler sets it. But with it, AMD's family 26 usually reads rsp as it was before the last pushes and pops.
    fn avoid_stale_rsp(&mut self) {
        /// The prefix holds the bit inverted.
        const NO_X: u8 = 0x40;
        let instruction = decode(&self.bytes, 0);
        let names_rsp =
            (0..instruction.op_count()).any(|at| instruction.op_register(at).full_register() == Register::RSP);
        if self.bytes[self.lead] == EVEX && names_rsp && !has_memory_operand(&instruction) {
            self.bytes[self.lead + 1] |= NO_X;
        }
    }

    fn add_prefixes(&mut self, random: &mut Random) {
        let instruction = decode(&self.bytes, 0);
        let is_branch = instruction.flow_control() != FlowControl::Next;
        let repeats = if instruction.is_string_instruction() { 2 } else { 16 };
        let stray_rex = REX | random.byte() & 15;
        let chances = [(0x64, 8), (0x67, 8), (0xF0, 8), (0xF2, repeats), (0xF3, repeats), (0x66, 16), (0x3E, 16)];
        for (prefix, rarity) in chances {
            // The translator refuses 16-bit branches.
            if random.one_in(rarity) && !(prefix == 0x66 && is_branch) {
                self.attempt(|bytes| bytes.insert(0, prefix));
            }
        }
        if random.one_in(16) {
            // REX has no effect before another prefix.
            self.attempt(|bytes| drop(bytes.splice(0..0, [stray_rex, 0x2E])));
        }
        if random.one_in(12) {
            // At the greatest length, the translator cannot add a byte.
            let room = LENGTH_MAX - decode(&self.bytes, 0).len();
            let padding = vec![random.pick(&[0x26, 0x2E, 0x36, 0x3E]); room.saturating_sub(random.below(2) as usize)];
            self.attempt(|bytes| drop(bytes.splice(0..0, padding)));
        }
    }
}

/// Drops an empty REX prefix, or turns a VEX prefix into its two-byte form.
fn shorten(bytes: &mut Vec<u8>, lead: usize) {
    match bytes[lead..] {
        [REX, ..] => drop(bytes.remove(lead)),
        [VEX, first, second, ..] if first & 0x7F == 0x61 => {
            drop(bytes.splice(..3, [0xC5, first & 0x80 | second & 0x7F]));
        }
        _ => {}
    }
}

/// Whether the instruction has an explicit memory operand.
pub(crate) fn has_memory_operand(instruction: &Instruction) -> bool {
    instruction.op_kinds().any(|kind| kind == OpKind::Memory)
}
