//! Unwinds a stack out of one file's code. The debugger shows a thread that is inside relive at the program's call.

use super::machine::{Memory, Registers};
use super::signal;
use super::tables::Tables;
use crate::stacks::StackSnapshot;
use std::ops::Range;
use std::path::Path;

/// More frames of one file than this mean a corrupt stack.
const FRAMES_MAX: usize = 64;

/// The call frame information of a shared library.
pub struct FileUnwinder(Tables);

impl std::fmt::Debug for FileUnwinder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FileUnwinder")
    }
}

impl FileUnwinder {
    /// Reads the library at `path`; `None` if it is no ELF file.
    pub fn open(path: &Path) -> Option<Self> {
        Tables::open(path).map(Self)
    }

    /// Returns the registers of the innermost frame outside `code`, in the order of [`StackSnapshot::registers`], and
    /// whether a signal has interrupted that frame. The library must be loaded at the start of `code`. `None` if the
    /// snapshot does not reach that frame.
    pub fn leave(&self, code: &Range<u64>, snapshot: &StackSnapshot) -> Option<([u64; 8], bool)> {
        let (mut registers, memory, mut is_interrupted) = (Registers::new(snapshot), Memory::new(snapshot), false);
        for depth in 0..FRAMES_MAX {
            let pc = registers.get(Registers::RIP)?;
            if !code.contains(&pc) {
                let numbers = [Registers::RIP, Registers::RSP, Registers::RBP, Registers::RBX, 12, 13, 14, 15];
                return Some((numbers.map(|number| registers.get(number).unwrap_or(0)), is_interrupted));
            }
            let address = pc - code.start - u64::from(depth > 0 && !is_interrupted);
            let caller = match self.0.find(address) {
                Some(entry) => self.0.caller(entry, address, &registers, memory),
                // The only return address without call frame information is that of a signal handler.
                None => signal::interrupted_frame(&registers, memory).filter(|_| depth > 0),
            }?;
            (registers, is_interrupted) = (caller.registers?, caller.interrupted);
        }
        None
    }
}
