//! The part of the control block that only an MPI rank uses.

use core::sync::atomic::{AtomicU8, AtomicU32, AtomicU64};

/// Bytes of [`Rank::text`].
pub const TEXT_BYTES: usize = 480;
/// Bytes of a path through which the runtime opens a file of its launcher.
pub const COPY_PATH_BYTES: usize = 32;
/// Under a lower limit on file size the used files are not listed, because a write to the list could raise `SIGXFSZ`.
pub const FILE_LIMIT_MIN: u64 = 4 << 30;

/// What the launcher and the runtime of one rank share.
#[derive(Debug)]
#[repr(C)]
pub struct Rank {
    /// The rank's number by the MPI launcher's environment.
    pub number: AtomicU32,
    /// The number of ranks.
    pub size: AtomicU32,
    /// Bits of [`option`].
    pub options: AtomicU32,
    /// With [`option::HAS_BUDGET`]: how many bytes of large payloads the rank stores.
    pub budget: AtomicU64,
    /// In a recording: the size that the [regenerated payloads](crate::mpi::marks::REGENERATED) will have.
    pub regenerated_bytes: AtomicU64,
    /// In a replay of all ranks from their inputs.
    pub spool: Spool,
    /// Futex. While it is 1, a rank that has made all its recorded MPI calls only makes progress for its peers. The
    /// launcher sets it in the replay of a job that failed, so that no rank dies before the others have caught up.
    pub hold: AtomicU32,
    /// 1 once the process that uses MPI has made, or is inside, its last recorded MPI call.
    pub reached_end: AtomicU32,
    /// Bits of [`chaos`].
    pub chaos: AtomicU32,
    /// Futex. In a recording: one of [`hashes`].
    pub output_hashes: AtomicU32,
    /// In a recording: one of [`unseen`], for the last file about which the runtime has asked the launcher.
    pub unseen_atomics: AtomicU32,
    /// In a recording: the terminated path of the [list of used files](crate::mpi::files), or zeros.
    pub used_files: [AtomicU8; COPY_PATH_BYTES],
    /// In a trial of `hunt --why`: the terminated path of the file with the rank's [`choices`], or zeros.
    pub choices: [AtomicU8; COPY_PATH_BYTES],
    /// The processors of the recording, if this replay has others.
    pub processors: Processors,
    /// Bytes used of `text`.
    pub text_len: AtomicU32,
    /// What differed, for [`super::cause::MPI`]. In a recording: the warning for when an OpenMP team first runs.
    pub text: [AtomicU8; TEXT_BYTES],
}

/// How a replaying rank reaches the [spool](crate::mpi::spool), and how it waits there.
#[derive(Debug)]
#[repr(C)]
pub struct Spool {
    /// The terminated path of the folder, or zeros.
    pub folder: [AtomicU8; COPY_PATH_BYTES],
    /// The terminated path of the file in which the rank keeps what it receives, or zeros.
    pub kept: [AtomicU8; COPY_PATH_BYTES],
    /// How many threads wait for a payload.
    pub receivers_waiting: AtomicU32,
    /// How many wait because they are far ahead of a receiver.
    pub senders_waiting: AtomicU32,
    /// Counts the waits of both kinds that have ended.
    pub finished_waits: AtomicU64,
    /// The launcher increments this to let waiting senders go on, if no rank can otherwise.
    pub releases: AtomicU32,
    /// 1 once the launcher has found that all ranks wait for payloads.
    pub is_stuck: AtomicU32,
}

/// Bytes of glibc's `cpu_set_t`.
pub const MASK_BYTES: usize = 128;

/// What a replay of an order trace tells the program about the processors.
#[derive(Debug)]
#[repr(C)]
pub struct Processors {
    /// How many were online; 0 if the program is to see the real ones.
    pub online: AtomicU32,
    /// How many were configured.
    pub configured: AtomicU32,
    /// The affinity mask with which the rank was started in the recording.
    pub recorded_mask: [AtomicU8; MASK_BYTES],
    /// The one with which it is started now.
    pub real_mask: [AtomicU8; MASK_BYTES],
}

/// The file of the choices that the first thread of a rank must make. It has 32-bit words, each of which is a source or
/// an index plus one. A zero, or the end of the file, leaves the choice free.
pub mod choices {
    /// The offset of the source of the wildcard with this number.
    #[must_use]
    pub const fn of_match(number: u64) -> u64 {
        number * 8
    }

    /// The offset of the index of the request that `MPI_Waitany` or `MPI_Testany` completes with this number.
    #[must_use]
    pub const fn of_completion(number: u64) -> u64 {
        number * 8 + 4
    }
}

/// Bits of [`Rank::options`].
pub mod option {
    /// This host has fewer processors than ranks, so a waiting rank gives up its processor.
    pub const YIELD: u32 = 1;
    /// Data is not compared with the recorded checksums.
    pub const ANY_DATA: u32 = 2;
    /// The rank failed by itself inside its last call, and the library then ends the job at once. So
    /// [`super::Rank::hold`] applies before that call.
    pub const FAILS_IN_CALL: u32 = 4;
    /// The order trace is older than format 17, so its checksums cover the padding of `long double`.
    pub const CHECKS_PADDING: u32 = 8;
    /// The trace that is followed or replayed has [`crate::Quirks::lacks_hybrid_ranks`].
    pub const BEFORE_HYBRID: u32 = 16;
    /// It has [`crate::Quirks::skips_complete_requests`].
    pub const BEFORE_COMPLETE_REQUESTS: u32 = 32;
    /// It has [`crate::Quirks::orders_fewer_openmp_atomics`].
    pub const BEFORE_ALL_OPENMP_ATOMICS: u32 = 64;
    /// The trace that is written, followed or replayed has the inputs, and also what an order trace has.
    pub const HOLDS_ORDER: u32 = 128;
    /// The recording leaves large payloads out once it has stored [`super::Rank::budget`].
    pub const HAS_BUDGET: u32 = 256;
    /// The derived trace will be discarded, so it needs no messages.
    pub const IS_DISCARDED: u32 = 512;
    /// The trace that is written or followed does not say which of its events an order trace has.
    pub const LACKS_THREAD_ORDER: u32 = 1024;
}

/// What the launcher does about the hashes of a rank's output.
pub mod hashes {
    /// Nothing.
    pub const NOT_KEPT: u32 = 0;
    /// It stores them now and then.
    pub const KEPT: u32 = 1;
    /// The rank is about to end the job, and waits until they are stored.
    pub const WANTED: u32 = 2;
    /// The rank has ended, and the launcher stores them for the last time.
    pub const COMPLETE: u32 = 3;
}

/// Why an order trace may lack an `omp atomic` construct of a file.
pub mod unseen {
    /// It lacks none.
    pub const NONE: u32 = 0;
    /// The file, or some of its OpenMP code, has no line table.
    pub const NO_LINES: u32 = 1;
    /// A source file cannot be read.
    pub const NO_SOURCE: u32 = 2;
    /// A source file is newer than the build.
    pub const CHANGED_SOURCE: u32 = 3;
    /// The construct is there, but its access cannot be patched.
    pub const NOT_PATCHED: u32 = 4;
    /// The file was loaded before the OpenMP runtime, and nothing showed then that it may have such constructs.
    pub const LOADED_EARLY: u32 = 5;
}

/// Bits of [`Rank::chaos`]: which of the freedoms that the MPI standard gives a library a recording uses.
pub mod chaos {
    /// Some calls start late.
    pub const DELAYS: u32 = 1;
    /// A wildcard matches a random one of the messages that have arrived, and `MPI_Waitany` completes a random request.
    pub const MATCHES: u32 = 2;
    /// A standard send waits for its receive, and a blocking collective operation for all ranks.
    pub const UNBUFFERED: u32 = 4;
}

/// The likely cause of a [`super::cause::MPI`], in [`super::Divergence::expected`].
pub mod likely {
    /// The program made other MPI calls than recorded.
    pub const CALLS: u64 = 0;
    /// The program received other data than recorded.
    pub const DATA: u64 = 1;
    /// No divergence of the program: the text says why this replay is impossible, and what to do.
    pub const IMPOSSIBLE: u64 = 2;
}
