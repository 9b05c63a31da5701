//! What the hooks of a stub can find out about its instruction, and change in its result.

use super::stubs::{code, operand};
use crate::analysis::decode::Instruction;
use crate::rewrite::saved_regs::{RegisterAccess, SavedRegisters};

const RAX: usize = 0;
const RDX: usize = 2;

/// The length of the `rdtsc` or `rdtscp` at the start of `code`; `None` for any other instruction.
#[inline]
pub fn counter_read_length(code: &[u8]) -> Option<usize> {
    match code {
        [0x0F, 0x31, ..] => Some(2),
        [0x0F, 0x01, 0xF9, ..] => Some(3),
        _ => None,
    }
}

/// In the hook after `rdtsc` or `rdtscp`: passes its result through `replace`.
pub fn replace_counter(saved: &mut SavedRegisters, replace: impl FnOnce(u64) -> u64) {
    let value = replace(saved.general(RDX) << 32 | saved.general(RAX));
    *saved.operand(RAX) = value & u64::from(u32::MAX);
    *saved.operand(RDX) = value >> 32;
}

/// The comparison of a compare-and-swap instruction.
#[derive(Clone, Copy, Debug)]
pub struct Comparison {
    address: usize,
    expected: u128,
    bytes: usize,
}

impl Comparison {
    /// In the hook before an instruction: its comparison; `None` if it is no compare-and-swap.
    #[inline]
    pub fn of(saved: &SavedRegisters) -> Option<Self> {
        let found = Instruction::at(code(saved))?;
        let is_wide = found.rex & 8 != 0;
        let low = u128::from(saved.general(RAX));
        let high = u128::from(saved.general(RDX));
        let (expected, bytes) = match (found.map, found.opcode) {
            (1, 0xB0) => (low, 1),
            (1, 0xB1) if is_wide => (low, 8),
            (1, 0xB1) if found.has_size_prefix => (low, 2),
            (1, 0xB1) => (low, 4),
            (1, 0xC7) if is_wide => (high << 64 | low, 16),
            (1, 0xC7) => (high << 32 | low & u128::from(u32::MAX), 8),
            _ => return None,
        };
        Some(Self { address: operand(saved), expected, bytes })
    }

    /// Whether the instruction would fail now.
    ///
    /// # Safety
    /// Its operand must be readable, or the thread faults here instead of at the instruction.
    #[inline]
    pub unsafe fn fails(&self) -> bool {
        let expected = self.expected.to_le_bytes();
        // SAFETY: guaranteed by the caller.
        (0..self.bytes).any(|at| unsafe { ((self.address + at) as *const u8).read_volatile() } != expected[at])
    }
}
