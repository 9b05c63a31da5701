//! The MPI log: what one thread of an MPI rank must repeat besides the order of its synchronisation.
//!
//! The log follows the ATHAPASCAN-0 report (section 5). It stores the source and tag that each wildcard receive or
//! probe matched, completion indices, each run of failed tests as one count, and the values of clocks and random seeds.
//! A deterministic call only changes the counters and hashes in the [`Head`].
//!
//! A log lives in the process's data file, in chunks of its own that carry [`crate::layout::MPI_LOG`]. The first chunk
//! starts with the head, which the thread updates in place, so a kill loses nothing.
//!
//! - [`entry`]: the byte code.
//! - [`plan`]: a log as the launcher prepares it for a replay.
//! - [`Log`] (feature `std`): a log that was read from a data file.

pub mod entry;
pub mod files;
#[cfg(feature = "std")]
mod log;
pub mod marks;
pub mod plan;
pub mod position;
pub mod spool;

#[cfg(feature = "std")]
pub use log::{Identity, Log, write_plans};

/// A number of calls with a rolling hash. The runtime stores both with one instruction, so they agree after a kill.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Counter {
    /// The number of calls. Local functions and failed tests do not count.
    pub calls: u64,
    /// The hash after these calls.
    pub hash: u32,
    /// The function of the last one; see `relive_mpi_table::id_of`.
    pub function: u32,
}

/// The live state of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Head {
    /// Calls that were entered, with the hash of their [`Signature`]s.
    pub started: Counter,
    /// Calls that returned, with the hash of samples of the data that they received. They are fewer than those that
    /// were entered if the process died inside one.
    pub finished: Counter,
    /// Wildcard receives that were posted, and wildcard probes that blocked or succeeded.
    pub wildcards: u64,
    /// Tests and non-blocking probes that failed.
    pub tests_failed: u64,
    /// Tests and non-blocking probes that succeeded.
    pub tests_passed: u64,
    /// The function of the last failed test, if no call was entered after it; else 0. Or see [`Head::ENDS_JOB`].
    pub polling: u64,
}

/// Bytes of a [`Head`].
pub const HEAD_BYTES: usize = size_of::<Head>();
const _: () = assert!(HEAD_BYTES == 64);

impl Head {
    /// Set in [`Head::polling`] when the library asks the launcher to end the job, after a fatal error in this thread's
    /// call. The other bits then hold the time in milliseconds since 1970 UTC.
    pub const ENDS_JOB: u64 = 1 << 63;

    /// When the library asked the launcher to end the job, if it did.
    pub fn ended_job_ms(&self) -> Option<u64> {
        self.polling.checked_sub(Self::ENDS_JOB)
    }

    /// Reads a head from the first [`HEAD_BYTES`] of `bytes`.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let words = bytes.first_chunk::<HEAD_BYTES>()?.as_chunks::<8>().0;
        let word = |index: usize| u64::from_le_bytes(words[index]);
        let counter =
            |at| Counter { calls: word(at), hash: word(at + 1) as u32, function: (word(at + 1) >> 32) as u32 };
        let [wildcards, tests_failed, tests_passed, polling] = [4, 5, 6, 7].map(word);
        Some(Self { started: counter(0), finished: counter(2), wildcards, tests_failed, tests_passed, polling })
    }

    /// The bytes that [`Head::read`] takes.
    pub fn to_bytes(&self) -> [u8; HEAD_BYTES] {
        let counter = |it: Counter| [it.calls, u64::from(it.hash) | u64::from(it.function) << 32];
        let tests = [self.tests_passed, self.polling];
        let words = [counter(self.started), counter(self.finished), [self.wildcards, self.tests_failed], tests];
        core::array::from_fn(|at| words.as_flattened()[at / 8].to_le_bytes()[at % 8])
    }

    /// Whether the process died inside an MPI call.
    pub fn is_inside_call(&self) -> bool {
        self.started.calls > self.finished.calls
    }
}

/// The source and tag of a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Envelope {
    /// The sender's rank in the communicator.
    pub source: i32,
    /// The tag.
    pub tag: i32,
}

/// What identifies a call in a replay. Arguments that a function does not have are 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Signature {
    /// The function; see `relive_mpi_table::id_of`.
    pub function: u32,
    /// Destination or source, with [`Signature::ANY`] and [`Signature::NO_PROCESS`] in place of the library's
    /// constants.
    pub peer: i32,
    /// Tag, or [`Signature::ANY`].
    pub tag: i32,
    /// Number of elements or of requests.
    pub count: i64,
}

impl Signature {
    /// `MPI_ANY_SOURCE` or `MPI_ANY_TAG`.
    pub const ANY: i32 = -1;
    /// `MPI_PROC_NULL`.
    pub const NO_PROCESS: i32 = -2;

    /// `hash` with this call added.
    #[inline]
    pub fn mix_into(&self, hash: u32) -> u32 {
        let first = u64::from(self.function) | u64::from(self.peer as u32) << 32;
        mix(mix(hash, first), u64::from(self.tag as u32) ^ (self.count as u64).rotate_left(32))
    }
}

/// `hash` with one word added. Part of the trace format.
#[inline]
pub fn mix(hash: u32, word: u64) -> u32 {
    let product = u128::from(word ^ u64::from(hash) ^ 0xA076_1D64_78BD_642F) * 0x9E37_79B9_7F4A_7C15;
    let folded = product as u64 ^ (product >> 64) as u64;
    folded as u32 ^ (folded >> 32) as u32
}
