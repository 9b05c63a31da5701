//! What the launcher passes to [`crate::Timeline::build`]: event logs, and what the trace says about their threads.

pub use relive_spool::Bytes;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

/// One run of a program, a job or a set of RPC processors.
#[derive(Debug, Default)]
pub struct Run {
    /// The command, for headings.
    pub title: String,
    /// One replay for each rank of an MPI job, and otherwise one.
    pub replays: Vec<Replay>,
    /// Why the logs do not cover a whole run; empty if they do.
    pub partial: Vec<String>,
    /// The logs end before the recording does, so their threads only seem to be blocked.
    pub is_cut_short: bool,
    /// What else the reader of any report should know.
    pub notes: Vec<String>,
    /// The size of the MPI job.
    pub ranks: u32,
}

/// One replay.
#[derive(Debug, Default)]
pub struct Replay {
    /// The contents of its event log.
    pub log: Bytes,
    /// Its rank in an MPI job.
    pub rank: Option<u32>,
    /// Replays with the same name ran together on one host, so their time stamps can be compared.
    pub clock: Option<String>,
    /// The recorded threads, by index.
    pub threads: BTreeMap<u32, Thread>,
    /// The recorded process images, by index.
    pub processes: BTreeMap<u32, Process>,
    /// Finds the recorded path of a file that the replay has mapped from elsewhere.
    pub recorded_paths: Option<Box<dyn RecordedPaths>>,
    /// The accesses of known data races, and the decisive switch.
    pub marks: Vec<Mark>,
    /// The recorder ended the run because all threads of one process waited for each other.
    pub has_deadlocked: bool,
    /// The first process has exited with 0.
    pub has_succeeded: bool,
    /// What the trace lacks.
    pub gaps: Gaps,
}

/// The contents of the event log at `path`. A long one takes no memory until it is used.
///
/// # Errors
/// If the file cannot be read.
pub fn read_log(path: &Path) -> io::Result<Bytes> {
    let file = std::fs::File::open(path)?;
    let mut log = relive_spool::Writer::expecting(file.metadata()?.len() as usize);
    let mut reader = BufReader::new(file);
    while !reader.fill_buf()?.is_empty() {
        log.push(reader.buffer());
        reader.consume(reader.buffer().len());
    }
    Ok(log.finish())
}

/// What a trace lacks that could matter in a hang.
#[derive(Clone, Copy, Debug, Default)]
pub struct Gaps {
    /// It has no system calls, so a thread that seems to run may be blocked in one.
    pub lacks_syscalls: bool,
    /// Some processes were not recorded.
    pub lacks_processes: bool,
}

/// Maps the paths of a replay to those of the recording.
pub trait RecordedPaths: Debug {
    /// The recorded path of the file at `now`, if it differs.
    fn recorded(&self, now: &Path) -> Option<PathBuf>;
}

/// A recorded thread.
#[derive(Debug, Default)]
pub struct Thread {
    /// Its name in the thread tree, such as `0.1`.
    pub name: String,
    /// The index of its process image.
    pub process: u32,
    /// Its MPI log, as `relive_trace::mpi::write_plans` prepares it.
    pub mpi: Vec<u8>,
}

/// A recorded process image.
#[derive(Debug, Default)]
pub struct Process {
    /// Its process id in the recording.
    pub pid: u32,
    /// The name of its program.
    pub name: String,
    /// It exited, crashed or called `execve`, so the end of the recording did not interrupt it.
    pub has_ended: bool,
    /// It has crashed, or has exited with another status than 0.
    pub has_failed: bool,
    /// The index of the image that created it with `fork`, if one did.
    pub forked_from: Option<u32>,
}

/// A moment between two events of a thread.
#[derive(Clone, Debug, Default)]
pub struct Mark {
    /// The index of the thread.
    pub thread: u32,
    /// How many events of the recording the thread had completed.
    pub events: u64,
    /// What to say about it.
    pub text: String,
    /// It is the switch that decides the failure, and not an access of a data race.
    pub is_switch: bool,
}
