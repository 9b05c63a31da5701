//! The errors that all parts of the translator return.

use core::fmt;

/// Why code cannot be translated, or an engine or thread cannot be set up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// An instruction that would behave differently in the code cache.
    Refused {
        /// The instruction's address in the program.
        ip: u64,
        /// Why it is refused.
        why: Refusal,
    },
    /// The code cannot be read. It may still be executable: pages can be mapped execute-only, as the kernel's
    /// `vsyscall` page is.
    Unreadable {
        /// The address of the code.
        ip: u64,
    },
    /// The instruction lies wholly or partly in memory that is not executable, so the program faults there.
    NotExecutable {
        /// The address of the instruction.
        ip: u64,
    },
    /// The code cache has no room for another block.
    CodeFull,
    /// The data part of the caller's memory has no room for another block.
    DataFull,
    /// The caller's memory is too small, or too large for near jumps.
    Memory,
    /// The processor or the kernel does not support `xsave`.
    NoVectorState,
    /// The thread's spill area could not be allocated, or the kernel refused to set the gs base.
    NoThreadArea,
}

/// Why an instruction cannot run in the code cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The bytes are not a valid instruction.
    Invalid,
    /// The instruction is a far branch that cannot be emulated, or returns from the kernel.
    Far,
    /// The instruction is a 16-bit branch.
    ShortOperand,
    /// The instruction uses gs, which points to the thread's spill area.
    ThreadArea,
    /// The instruction has an eip-relative operand.
    ShortInstructionPointer,
    /// The instruction is `xbegin`, whose abort would jump to untranslated code.
    Transaction,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Invalid => "invalid instruction",
            Self::Far => "far branch or return from the kernel",
            Self::ShortOperand => "16-bit branch",
            Self::ThreadArea => "it uses gs, which the translator reserves",
            Self::ShortInstructionPointer => "eip-relative address",
            Self::Transaction => "hardware transaction (xbegin)",
        })
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused { ip, why } => write!(f, "cannot translate the instruction at {ip:#x}: {why}"),
            Self::Unreadable { ip } => write!(f, "the code at {ip:#x} can't be read"),
            Self::NotExecutable { ip } => write!(f, "the memory at {ip:#x} is not executable"),
            Self::CodeFull => f.write_str("the code cache is full"),
            Self::DataFull => f.write_str("the translator's data memory is full"),
            Self::Memory => f.write_str("there is no memory for the translator; ulimit -v or -d may be too low"),
            Self::NoVectorState => f.write_str("the processor or kernel does not support xsave"),
            Self::NoThreadArea => f.write_str("cannot allocate the thread's spill area or point gs to it"),
        }
    }
}

impl core::error::Error for Error {}
