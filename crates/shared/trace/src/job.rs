//! The trace of an MPI job: a folder with one ordinary trace for each rank, and a description of the launcher.
//!
//! ```text
//! job.json      how to start the job again; absent if no rank saw the launcher
//! rank-0/       manifest.json, p00000.trace, ...
//! rank-1/
//! ```
//!
//! No rank needs a file of another rank. Ranks on several hosts may therefore write to local folders, which are joined
//! by copying.

use crate::error::{Fault, ReadError};
use crate::manifest::{Chaos, Outcome, Text, create_private, parse_versioned};
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The name of the job's description in its folder.
pub const JOB: &str = "job.json";
const RANK_PREFIX: &str = "rank-";

/// How a job was started, and how it ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Job {
    /// The trace format of the writer.
    pub format: u32,
    /// The launcher's executable.
    pub launcher: Text,
    /// The launcher's `argv`, with `null` in place of each program and its arguments.
    pub words: Vec<Option<Text>>,
    /// The launcher's working folder.
    pub folder: Text,
    /// The variables of the launcher's environment that configure MPI.
    pub environment: Vec<(Text, Text)>,
    /// How the launcher ended; known only if relive started it.
    pub outcome: Option<Outcome>,
    /// When the launcher ended, in milliseconds since 1970 UTC; known only if relive started it.
    pub ended_ms: Option<u64>,
    /// The seed and the strategy, if relive started it with `--chaos`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chaos: Option<Chaos>,
}

impl Job {
    /// Reads the description in `folder`; `None` if there is none.
    ///
    /// # Errors
    /// [`ReadError`] if it is damaged or of a newer format.
    pub fn read(folder: &Path) -> Result<Option<Self>, ReadError> {
        let path = folder.join(JOB);
        match fs::read(&path) {
            Ok(bytes) => Self::parse(&bytes, &path).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(ReadError::io(&path, error)),
        }
    }

    /// Parses a description. `name` is used in errors.
    ///
    /// # Errors
    /// As [`Job::read`].
    pub fn parse(bytes: &[u8], name: &Path) -> Result<Self, ReadError> {
        let job: Self = parse_versioned(bytes, name)?;
        if !matches!(job.words.first(), Some(Some(_))) || !job.words.contains(&None) {
            let fault = Fault::Manifest("its command lacks the launcher or the program".to_owned());
            return Err(ReadError::new(name, None, fault.into()));
        }
        Ok(job)
    }

    /// Writes the description into `folder` atomically. Several ranks may do so at once; `writer` makes their temporary
    /// files distinct.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn write(&self, folder: &Path, writer: &str) -> io::Result<()> {
        let temporary = folder.join(format!(".{JOB}.{writer}"));
        create_private(&temporary)?.write_all((serde_json::to_string_pretty(self)? + "\n").as_bytes())?;
        fs::rename(&temporary, folder.join(JOB))
    }
}

/// The folder of a rank in the folder of its job.
pub fn rank_folder(job: &Path, rank: u32) -> PathBuf {
    job.join(format!("{RANK_PREFIX}{rank}"))
}

/// The ranks that have a folder in `job`, in ascending order.
pub fn ranks_in(job: &Path) -> Vec<u32> {
    let names = fs::read_dir(job).into_iter().flatten().flatten().map(|entry| entry.file_name());
    // `parse` also accepts "02" and "+2", which `rank_folder` would not find.
    let rank_of = |number: &str| number.parse().ok().filter(|rank: &u32| rank.to_string() == number);
    let mut ranks: Vec<u32> = names.filter_map(|name| rank_of(name.to_str()?.strip_prefix(RANK_PREFIX)?)).collect();
    ranks.sort_unstable();
    ranks
}

/// Whether `folder` is the trace of a job.
pub fn is_job(folder: &Path) -> bool {
    folder.join(JOB).is_file() || !ranks_in(folder).is_empty()
}
