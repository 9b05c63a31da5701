//! The signal that ended a recorded process, in the header page of its data file.

use super::NONE;

/// The offset of the [`FatalSignal`] in a data file.
pub const OFFSET: usize = 48;

/// The signal that ended a process. The bytes are zero if the runtime saw none: the process exited, the signal was
/// `SIGKILL` or was blocked, the stack had no room for a handler, or the trace has format 14.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct FatalSignal {
    /// The signal's number.
    pub signal: u32,
    /// The thread that crashed, or [`NONE`] if the signal came from elsewhere.
    pub thread: u32,
    /// An address in the instruction that faulted or that called `abort`; 0 if a replay cannot compare it.
    pub instruction: u64,
}

impl FatalSignal {
    /// Whether a thread raised the signal by itself, so that a replay must repeat it.
    pub const fn is_crash(&self) -> bool {
        self.thread != NONE
    }
}

/// The offset of the [`CrashState`] in a data file.
pub const STATE_OFFSET: usize = OFFSET + size_of::<FatalSignal>();
/// Its length.
pub const STATE_WORDS: usize = 17;

/// The 16 general registers of a thread at its fault, in the order of their encodings, and then the fault's address. All
/// are zero unless an instruction of the program has faulted.
pub type CrashState = [u64; STATE_WORDS];

/// Whether `signal` is `SIGILL`, `SIGABRT`, `SIGBUS`, `SIGFPE` or `SIGSEGV`.
pub const fn is_crash_signal(signal: u32) -> bool {
    matches!(signal, 4 | 6 | 7 | 8 | 11)
}

const _: () = assert!(size_of::<FatalSignal>() == 16 && OFFSET == size_of::<super::FileHeader>());
