//! The errors that prevent a replay from starting. Each message names the cause and, where there is one, the remedy.

use relive_processes::cpu_features::MissingFeatures;
use relive_processes::file_limit;
use relive_processes::program::ProgramError;
use relive_processes::restrictions::Restriction;
use relive_store::file_store::copies::CopyError;
use relive_store::packed::PackedError;
use relive_trace::error::ReadError;
use std::io;
use std::path::PathBuf;

/// Why a trace cannot be replayed.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// Such a process has nothing but its schedule to order its threads.
    #[error(
        "replay a rebuilt program: process {0} ran at the syscall level, which fits only the recorded build; add prints with `relive log`, or record with --parallel"
    )]
    RebuiltAtSyscallLevel(u32),
    /// The trace has no inputs, and the user has not allowed the program to run for real.
    #[error(
        "replay {}: the trace has no inputs, so the program would run again, and repeat its writes and packets; add \
         --run-again to allow that",
        .0.display()
    )]
    WouldRunAgain(PathBuf),
    /// The trace is packed, and the user has not allowed its programs to run without confinement.
    #[error(
        "replay {}: {cause}, so the packed programs would run with all your rights; add --allow-unconfined if you trust \
         their author",
        folder.display()
    )]
    Unconfined {
        /// The trace.
        folder: PathBuf,
        /// What the machine lacks.
        cause: relive_confinement::Unavailable,
    },
    /// The runtime has found that this statement does not hold.
    #[error("replay: internal error: the invariant \"{0}\" is broken; please report this")]
    BrokenInvariant(String),
    /// The temporary folder for the race analysis cannot be used.
    #[error("look for races: {0}; set TMPDIR to a writable folder")]
    Races(io::Error),
    /// The race detector cannot run on this machine.
    #[error("look for races: {0}")]
    Restricted(Restriction),
    /// A restriction of this machine keeps the runtime from working.
    #[error("replay {}: {cause}", folder.display())]
    Machine {
        /// The trace.
        folder: PathBuf,
        /// The restriction.
        cause: Restriction,
    },
    /// A saved copy of a program, library or mapped file is damaged.
    #[error(transparent)]
    Copy(#[from] CopyError),
    /// The trace can't be read or trusted.
    #[error(transparent)]
    Trace(#[from] ReadError),
    /// The packed files of the trace cannot be used.
    #[error(transparent)]
    Packed(#[from] PackedError),
    /// This CPU lacks features that the recording CPU had.
    #[error("replay {}: {cause}; replay on a processor with those features, or try --allow-processor", folder.display())]
    Processor {
        /// The trace.
        folder: PathBuf,
        /// The missing features.
        cause: MissingFeatures,
    },
    /// The program or a library has changed since the recording.
    #[error("replay {}: {} was rebuilt or replaced since the recording; restore it, or try `relive replay --allow-rebuilt`", folder.display(), path.display())]
    Rebuilt {
        /// The trace.
        folder: PathBuf,
        /// The file.
        path: PathBuf,
    },
    /// The program, a library or the working directory no longer exists.
    #[error("replay {}: {} no longer exists; restore it", folder.display(), path.display())]
    Missing {
        /// The trace.
        folder: PathBuf,
        /// The file or folder.
        path: PathBuf,
    },
    /// The trace has no process with this index.
    #[error("replay {} --process {number}: there is no such process; the trace has {there}", folder.display())]
    NoProcess {
        /// The trace.
        folder: PathBuf,
        /// The requested index.
        number: u32,
        /// A description of the processes that the trace has.
        there: String,
    },
    /// `--process` needs the data that the process received from the others, but the trace has no recorded inputs.
    #[error(
        "replay {} --process {number}: the trace lacks the data that its processes exchanged; record without \
         --order-only",
        folder.display()
    )]
    NeedsInputs {
        /// The trace.
        folder: PathBuf,
        /// The requested process index.
        number: u32,
    },
    /// `--one-at-a-time` was given for a trace without recorded inputs.
    #[error("replay {}: --one-at-a-time needs recorded inputs, but the trace was recorded with --order-only", folder.display())]
    SerialNeedsInputs {
        /// The trace.
        folder: PathBuf,
    },
    /// The recorded program can no longer be started.
    #[error(transparent)]
    Program(#[from] ProgramError),
    /// The launcher cannot set up its own resources, such as the control block or its threads.
    #[error("prepare the replay{}", file_limit::remedy(.0))]
    Session(#[from] io::Error),
    /// The self-contained trace of a rank cannot be written.
    #[error("write a self-contained trace into {}: {cause}; copy the job's trace to a writable folder with space", folder.display())]
    Derive {
        /// The rank's trace.
        folder: PathBuf,
        /// The I/O error.
        cause: io::Error,
    },
    /// The program could not be started.
    #[error("start {}: {cause}", path.display())]
    Start {
        /// The program.
        path: PathBuf,
        /// The error from `fork` or `execve`.
        cause: io::Error,
    },
}
