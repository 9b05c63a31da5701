//! Why a job cannot be recorded or replayed.

use relive_processes::shell;
use relive_trace::error::ReadError;
use std::io;
use std::path::PathBuf;

/// Why a job cannot be recorded or replayed.
#[derive(Debug, thiserror::Error)]
pub enum JobError {
    /// A file of the trace cannot be read or trusted.
    #[error(transparent)]
    Trace(#[from] ReadError),
    /// The folder of a rank is missing.
    #[error(
        "open trace {}: the folder rank-{rank} is missing; if ranks wrote to local folders, copy them into one",
        folder.display()
    )]
    MissingRank {
        /// The job's trace.
        folder: PathBuf,
        /// The lowest rank that is missing.
        rank: u32,
    },
    /// The folder of a rank is from another run.
    #[error("open trace {}: rank-{rank} was not recorded as that rank of this job; restore it", folder.display())]
    ForeignRank {
        /// The job's trace.
        folder: PathBuf,
        /// The rank.
        rank: u32,
    },
    /// The user named a rank that the job does not have.
    #[error("open trace {}: there is no rank {rank}; the job has ranks 0 to {}", folder.display(), size - 1)]
    NoSuchRank {
        /// The job's trace.
        folder: PathBuf,
        /// The rank.
        rank: u32,
        /// The number of ranks.
        size: u32,
    },
    /// The MPI launcher started a different number of ranks.
    #[error("replay {}: the job was recorded with {recorded} ranks, but started with {started}; use -n {recorded}", folder.display())]
    Size {
        /// The job's trace.
        folder: PathBuf,
        /// The number of ranks in the recording.
        recorded: u32,
        /// The number of ranks that were started.
        started: u32,
    },
    /// The recorded launcher is unknown, or not on this machine.
    #[error("replay {0}: {1}; start it with your launcher, as in `mpirun -n {size} relive replay {0}`", shell::word(folder.as_os_str()), absent(launcher.as_ref()))]
    NoLauncher {
        /// The job's trace.
        folder: PathBuf,
        /// The recorded launcher.
        launcher: Option<PathBuf>,
        /// The number of ranks.
        size: u32,
    },
    /// The programs are in a file, where relive cannot insert itself.
    #[error(
        "record the job: relive cannot read the file of {0}; put `relive record -o DIR --` before each program in it"
    )]
    ProgramsInFile(String),
    /// The launcher has an option after which the program could begin at several words.
    #[error(
        "record the job: relive does not know whether the launcher's option {0} takes a value; put `relive record --` \
         right before the program"
    )]
    UnknownOption(String),
    /// The launcher cannot be started or waited for.
    #[error("start {}: {cause}", path.display())]
    Start {
        /// The launcher.
        path: PathBuf,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The folder for the trace holds something else.
    #[error("create trace folder {}: it exists and is not empty; name a new folder", .0.display())]
    NotEmpty(PathBuf),
    /// A folder or file cannot be created.
    #[error("create {}: {cause}", path.display())]
    Create {
        /// The folder or file.
        path: PathBuf,
        /// The operating system's error.
        cause: io::Error,
    },
}

fn absent(launcher: Option<&PathBuf>) -> String {
    launcher.map_or("the trace does not name a launcher".to_owned(), |path| {
        format!("the recorded launcher {} is not there", path.display())
    })
}
