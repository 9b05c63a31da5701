//! Aims the memory accesses of a random instruction at the sandbox, by choosing its displacement and the registers
//! that it needs. A few accesses are aimed at a guard page.

use crate::catalogue::{decode, has_memory_operand};
use crate::random::Random;
use crate::sandbox::{Bank, local_data, thread_pointer};
use iced_x86::{CodeSize, Decoder, DecoderOptions, InstructionInfoFactory, Mnemonic, OpKind, Register, UsedMemory};
use std::ops::Range;

pub(crate) const RAX: u8 = 0;
pub(crate) const RCX: u8 = 1;
const RDX: u8 = 2;
pub(crate) const RSP: u8 = 4;
/// The offsets in the data at which accesses are aimed.
const AIMED: Range<u64> = 0x400..0x1000;
/// The offsets at which they may start. The rest is a margin for `rep`, `xsave`, bit offsets and vector indices.
const ALLOWED: Range<u64> = 0x200..0x1200;

/// The number of the general register that contains `register`.
pub(crate) fn number(register: Register) -> Option<u8> {
    register.is_gpr().then(|| register.full_register().number() as u8)
}

/// An instruction that is safe to execute with certain values in registers.
pub(crate) struct Aimed {
    bytes: Vec<u8>,
    pub(crate) values: [Option<u64>; 16],
    /// The address of its explicit memory operand.
    pub(crate) operand: Option<u64>,
    pub(crate) faults: bool,
    /// The offset of a rip-relative displacement, and the address that it stands for.
    relative: Option<(usize, u64)>,
}

impl Aimed {
    /// Aims an instruction that will lie in `bank`. Returns `None` if its operands contradict each other.
    pub(crate) fn new(bytes: Vec<u8>, bank: Bank, random: &mut Random) -> Option<Self> {
        let faults = random.one_in(40);
        let mut aimed = Self { bytes, values: [None; 16], operand: None, faults, relative: None };
        aimed.limit_counts(random);
        aimed.choose_displacement(bank, random)?;
        let instruction = decode(&aimed.bytes_at(bank.0)?, bank.0);
        let mut factory = InstructionInfoFactory::new();
        // A split lock stalls the whole machine, and some kernels punish it.
        let is_locked = instruction.has_lock_prefix() || instruction.mnemonic() == Mnemonic::Xchg;
        for access in factory.info(&instruction).used_memory() {
            aimed.choose_registers(access, random);
            let address = aimed.address(access)?;
            let starts = Bank::ALL.into_iter().flat_map(|bank| [bank.data(), bank.guard()]).chain([local_data()]);
            let mut offsets = starts.map(|start| address.wrapping_sub(start));
            if !offsets.any(|offset| ALLOWED.contains(&offset)) || is_locked && address % 16 != 0 {
                return None;
            }
        }
        if let Some(at) = instruction.op_kinds().position(|kind| kind == OpKind::Memory) {
            aimed.operand = instruction.virtual_address(at as u32, 0, |register, _, _| aimed.value_of(register));
        }
        Some(aimed)
    }

    /// The instruction's bytes if it lies at `ip`, or `None` if its operand is out of reach from there.
    pub(crate) fn bytes_at(&self, ip: u64) -> Option<Vec<u8>> {
        let mut bytes = self.bytes.clone();
        if let Some((at, target)) = self.relative {
            let distance = i32::try_from(target.wrapping_sub(ip + bytes.len() as u64) as i64).ok()?;
            bytes[at..at + 4].copy_from_slice(&distance.to_le_bytes());
        }
        Some(bytes)
    }

    /// Bounds the registers that extend an access beyond its operand.
    fn limit_counts(&mut self, random: &mut Random) {
        use Mnemonic::{Bt, Btc, Btr, Bts, Xrstor, Xrstor64, Xsave, Xsave64};
        let instruction = decode(&self.bytes, 0);
        if instruction.is_string_instruction() {
            self.values[usize::from(RCX)] = Some(random.below(5));
        }
        match (instruction.mnemonic(), number(instruction.op1_register())) {
            (Bt | Btc | Btr | Bts, Some(offset)) if has_memory_operand(&instruction) => {
                self.values[usize::from(offset)] = Some(random.below(1024).wrapping_sub(512));
            }
            (Xsave | Xsave64 | Xrstor | Xrstor64, _) => {
                self.values[usize::from(RAX)] = Some(random.below(8));
                self.values[usize::from(RDX)] = Some(0);
            }
            _ => {}
        }
    }

    /// A random effective address in `bank`, or for the fs segment.
    fn target(&self, segment: Register, bank: Bank, random: &mut Random) -> u64 {
        let start = match segment {
            Register::FS => local_data().wrapping_sub(thread_pointer()),
            _ if self.faults => bank.guard(),
            _ => bank.data(),
        };
        let alignment = random.pick(&[64, 64, 64, 64, 64, 16, 8, 1]);
        start.wrapping_add((AIMED.start + random.below(AIMED.end - AIMED.start)) / alignment * alignment)
    }

    /// Chooses the displacement of an operand that has no general register.
    fn choose_displacement(&mut self, bank: Bank, random: &mut Random) -> Option<()> {
        let mut decoder = Decoder::new(64, &self.bytes, DecoderOptions::NONE);
        let instruction = decoder.decode();
        if !has_memory_operand(&instruction)
            || instruction.memory_base().is_gpr()
            || instruction.memory_index().is_gpr()
        {
            return Some(());
        }
        let offsets = decoder.get_constant_offsets(&instruction);
        let at = offsets.displacement_offset();
        if instruction.is_ip_rel_memory_operand() {
            self.relative = Some((at, self.target(instruction.memory_segment(), bank, random)));
            return Some(());
        }
        let size = offsets.displacement_size();
        let bank = if size == 8 { random.pick(&Bank::ALL) } else { random.pick(&[Bank::LOW, Bank::LOW, Bank::MIDDLE]) };
        let target = self.target(instruction.memory_segment(), bank, random);
        self.bytes.get_mut(at..at + size)?.copy_from_slice(&target.to_le_bytes()[..size]);
        Some(())
    }

    /// Gives values to the registers of an access, unless they have some.
    fn choose_registers(&mut self, access: &UsedMemory, random: &mut Random) {
        let is_short = access.address_size() == CodeSize::Code32;
        let bank = random.pick(if is_short { &Bank::ALL[..2] } else { &Bank::ALL });
        let mut rest = self.target(access.segment(), bank, random).wrapping_sub(access.displacement());
        let base = number(access.base());
        // The index of `xlat` is a byte, which the margin covers.
        let index = if access.index() == Register::AL { None } else { number(access.index()) };
        let scale = u64::from(access.scale());
        let (solved, factor) = match (base, index) {
            (None, None) => return,
            (Some(base), None) => (base, 1),
            (None, Some(index)) => (index, scale),
            (Some(base), Some(index)) if base == index => (base, scale + 1),
            (Some(base), Some(index)) => {
                let value = *self.values[usize::from(index)].get_or_insert(random.value());
                rest = rest.wrapping_sub(value.wrapping_mul(scale));
                (base, 1)
            }
        };
        let value = if is_short { random.value() << 32 | (u64::from(rest as u32) / factor) } else { rest / factor };
        self.values[usize::from(solved)].get_or_insert(value);
    }

    fn value_of(&self, register: Register) -> Option<u64> {
        match register {
            Register::FS => Some(thread_pointer()),
            _ if register.is_gpr64() || register.is_gpr32() => self.values[usize::from(number(register)?)],
            _ => Some(0),
        }
    }

    fn address(&self, access: &UsedMemory) -> Option<u64> {
        access.virtual_address(0, |register, _, _| self.value_of(register))
    }
}
