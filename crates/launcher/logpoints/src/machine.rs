//! The innermost frame of the halted thread, as expressions read it.

use crate::program::Program;
use relive_checkpoints::memory::Memory;
use relive_checkpoints::thread_local;
use relive_checkpoints::threads::Thread;
use relive_debuginfo::names::values::{Machine, XMM0};

/// Indices into a thread's context.
pub(crate) const RSP: usize = 4;
pub(crate) const RSI: usize = 6;
pub(crate) const RDI: usize = 7;
/// Go's code has its goroutine there.
pub(crate) const R14: usize = 14;
/// The same index for each DWARF number.
const GENERAL: [usize; 16] = [0, 2, 1, 3, RSI, RDI, 5, RSP, 8, 9, 10, 11, 12, 13, R14, 15];
/// Offsets in an `xsave` image: of the first vector register, and of the mask of the parts that are not all zeros.
const VECTORS: u64 = 160;
const PARTS_IN_USE: u64 = 512;
const VECTORS_IN_USE: u64 = 2;

pub(crate) struct Halted<'a> {
    pub(crate) program: &'a Program<'a>,
    pub(crate) memory: &'a Memory,
    pub(crate) thread: &'a Thread,
    /// The register and the offset that give the canonical frame address.
    pub(crate) frame_rule: Option<(u16, i64)>,
}

impl Machine for Halted<'_> {
    fn register(&self, number: u16) -> Option<u128> {
        if let Some(&index) = GENERAL.get(usize::from(number)) {
            return Some(self.thread.context[index].into());
        }
        let index = number.checked_sub(XMM0).filter(|&index| index < 16 && self.thread.vectors != 0)?;
        let [parts] = self.memory.words(self.thread.vectors + PARTS_IN_USE)?;
        let [low, high] = self.memory.words(self.thread.vectors + VECTORS + 16 * u64::from(index))?;
        Some(if parts & VECTORS_IN_USE == 0 { 0 } else { u128::from(high) << 64 | u128::from(low) })
    }

    fn read(&self, address: u64, into: &mut [u8]) -> usize {
        self.memory.read(address, into)
    }

    fn frame_address(&self) -> Option<u64> {
        let (register, offset) = self.frame_rule?;
        Some((self.register(register)? as u64).wrapping_add_signed(offset))
    }

    fn thread_local_block(&self, bias: u64) -> Option<u64> {
        thread_local::block(self.memory, self.thread.fs_base, self.program.module_number(self.memory, bias)?)
    }
}
