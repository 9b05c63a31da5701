//! The innermost frame of the halted thread, as expressions read it.

use crate::memory::Memory;
use crate::thread_local::Modules;
use crate::threads::Thread;
use relive_debuginfo::names::values::{Machine, XMM0};

/// The index of the stack pointer in a thread's context.
pub const RSP: usize = 4;
/// That of the second argument.
pub const RSI: usize = 6;
/// That of the first argument.
pub const RDI: usize = 7;
/// That of the register in which Go's code has its goroutine.
pub const R14: usize = 14;
/// The same index for each DWARF number.
const GENERAL: [usize; 16] = [0, 2, 1, 3, RSI, RDI, 5, RSP, 8, 9, 10, 11, 12, 13, R14, 15];
/// Offsets in an `xsave` image: of the first vector register, and of the mask of the parts that are not all zeros.
const VECTORS: u64 = 160;
const PARTS_IN_USE: u64 = 512;
const VECTORS_IN_USE: u64 = 2;

/// The running thread of a halted process.
#[derive(Debug)]
pub struct Halted<'a> {
    /// The modules of the process.
    pub modules: &'a Modules,
    /// Its memory.
    pub memory: &'a Memory,
    /// The registers.
    pub thread: &'a Thread,
    /// The register and the offset that give the canonical frame address.
    pub frame_rule: Option<(u16, i64)>,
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
        self.modules.block(self.memory, self.thread.fs_base, bias)
    }
}
