//! The errors of reading a trace. All readers share them, and the command line prints each as one line with a remedy.

use crate::record::Malformed;
use std::io;
use std::path::{Path, PathBuf};

/// A file of a trace can't be read, or is inconsistent.
#[derive(Debug, thiserror::Error)]
#[error("read {}{}: {problem}; {}", file.display(), at_offset(*offset), problem.remedy())]
pub struct ReadError {
    /// The file or folder.
    pub file: PathBuf,
    /// The byte offset of the problem, if known.
    pub offset: Option<u64>,
    /// What is wrong.
    pub problem: Problem,
}

fn at_offset(offset: Option<u64>) -> String {
    offset.map_or_default(|at| format!(" at byte {at}"))
}

/// What is wrong with a file of a trace.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Problem {
    /// An I/O error.
    #[error("{0}")]
    Io(io::Error),
    /// The file or folder is not a trace.
    #[error("not a relive trace")]
    NotATrace,
    /// Written by a later version.
    #[error("trace format {found}, this relive reads up to {}", crate::layout::FORMAT_VERSION)]
    Newer {
        /// The file's format version.
        found: u32,
    },
    /// Written by a development version between two releases.
    #[error("trace format {found} was never released, and this relive does not read it")]
    Unreleased {
        /// The file's format version.
        found: u32,
    },
    /// The end is missing.
    #[error("truncated")]
    Truncated,
    /// The program ended before the first event.
    #[error("nothing was recorded")]
    Empty,
    /// The file is inconsistent or fails its checksum.
    #[error("corrupt: {0}")]
    Corrupt(Fault),
}

impl Problem {
    /// The problem with a file whose format `found` is not among the readable ones.
    pub(crate) fn unreadable_format(found: u32) -> Self {
        if found > crate::layout::FORMAT_VERSION { Problem::Newer { found } } else { Problem::Unreleased { found } }
    }

    /// Advice for the user.
    pub fn remedy(&self) -> &'static str {
        match self {
            Problem::Io(error) if error.kind() == io::ErrorKind::NotFound => "`relive ls` lists the traces",
            Problem::Io(_) => "check the trace folder",
            Problem::NotATrace => "name a folder that `relive record` made",
            Problem::Newer { .. } => "read it with the relive that recorded it",
            Problem::Unreleased { .. } => "record again, or read it with the relive that recorded it",
            Problem::Truncated | Problem::Corrupt(_) => "restore the file or record again",
            Problem::Empty => "`relive doctor PROGRAM` tells why a program can't be recorded",
        }
    }
}

/// An inconsistency in a trace.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Fault {
    /// The checksum differs from the one in the manifest.
    #[error("its checksum differs from the recorded one")]
    Checksum,
    /// The file's length differs from the one in the manifest.
    #[error("it has {found} bytes, {expected} were recorded")]
    Length {
        /// The length in the manifest.
        expected: u64,
        /// The length on disk.
        found: u64,
    },
    /// A data file's name and header have different process indices.
    #[error("it is the file of process {found}, not {expected}")]
    Process {
        /// The index in the name.
        expected: u32,
        /// The index in the header.
        found: u32,
    },
    /// A field has a value that no version of the writer stores.
    #[error("{field} can't be {value}")]
    Field {
        /// The field's name.
        field: &'static str,
        /// Its value.
        value: u64,
    },
    /// Bytes that should be zero are not, or no chunk starts where one must.
    #[error("no chunk starts here")]
    NoChunk,
    /// Chunks of a thread are missing, repeated or out of order.
    #[error("chunk {found} of thread {thread} stands where chunk {expected} should")]
    Sequence {
        /// The thread.
        thread: u32,
        /// The sequence number that should come next.
        expected: u32,
        /// The sequence number that was found.
        found: u32,
    },
    /// Two chunks of a thread disagree about its creation, or its event count or clock decreases.
    #[error("the chunks of thread {thread} contradict each other")]
    Identity {
        /// The thread.
        thread: u32,
    },
    /// The byte code can't be decoded.
    #[error("thread {thread}: {}", malformed(*.cause))]
    Record {
        /// The thread.
        thread: u32,
        /// The decoder's error.
        cause: Malformed,
    },
    /// A record is at a position where the writer can't have put it.
    #[error("thread {thread}: a record stands after event {events}, where none can")]
    Position {
        /// The thread.
        thread: u32,
        /// The event number.
        events: u64,
    },
    /// A chunk header's clock is not what its records add up to.
    #[error("thread {thread}: its records add up to clock {computed}, its header says {stored}")]
    Clock {
        /// The thread.
        thread: u32,
        /// The clock computed from the records.
        computed: u64,
        /// The clock in the header.
        stored: u64,
    },
    /// A chunk header's hash is not the one stored at the same event.
    #[error("thread {thread}: its check hash differs from its last stored one")]
    Hash {
        /// The thread.
        thread: u32,
    },
    /// A thread's parent, child number or start clock is impossible.
    #[error("thread {thread} can't be child {child_number} of thread {parent}")]
    Tree {
        /// The thread.
        thread: u32,
        /// Its parent as stored.
        parent: u32,
        /// Its child number as stored.
        child_number: u32,
    },
    /// A thread index is so large that too many threads would be missing.
    #[error("a recording with a thread {thread} would have more than {known} threads")]
    Sparse {
        /// The index.
        thread: u32,
        /// The number of threads found.
        known: u32,
    },
    /// The file cannot be decompressed or decoded.
    #[error("{0}")]
    Encoding(String),
    /// A JSON file is not a valid manifest.
    #[error("{0}")]
    Manifest(String),
}

fn malformed(cause: Malformed) -> String {
    match cause {
        Malformed::Truncated => "a record is cut off".to_owned(),
        Malformed::Unknown(code) => format!("unknown code {code:#04x}"),
        Malformed::Range => "a number is out of range".to_owned(),
    }
}

impl ReadError {
    pub(crate) fn new(file: &Path, offset: Option<u64>, problem: Problem) -> Self {
        Self { file: file.to_owned(), offset, problem }
    }

    pub(crate) fn io(file: &Path, error: io::Error) -> Self {
        let problem = match error.kind() {
            io::ErrorKind::UnexpectedEof => Problem::Truncated,
            io::ErrorKind::InvalidData => Fault::Encoding(error.to_string()).into(),
            _ => Problem::Io(error),
        };
        Self::new(file, None, problem)
    }
}

impl From<Fault> for Problem {
    fn from(fault: Fault) -> Self {
        Problem::Corrupt(fault)
    }
}
