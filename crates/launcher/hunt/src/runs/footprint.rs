//! The hunt's side of a run's [footprint](relive_trace::footprint): it tells the run what it may do, and reads what it has used.

use super::shared_file::SharedFile;
use relive_trace::footprint::reader::Footprint;
use relive_trace::footprint::{ENTRIES_MAX, PRIVATE_BYTES, TEXT_BYTES, Use};
use relive_trace::stalls::StallFile;
use std::io;
use std::mem::offset_of;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// A process may lose its core between a call and the entry in its footprint. A call that takes longer is silently left out.
const LOGGING_TIME_MAX: Duration = Duration::from_secs(1);

/// What keeps runs from going in parallel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shared {
    /// A phrase such as `port 8080`.
    pub name: String,
    /// With `--isolate`, each job would have its own.
    pub can_be_isolated: bool,
}

impl Shared {
    pub(super) fn of(name: &Path) -> Self {
        let is_address =
            ["port ", "the socket @"].iter().any(|it| name.as_os_str().as_bytes().starts_with(it.as_bytes()));
        let can_be_isolated = is_address || private_folders().iter().any(|folder| name.starts_with(folder));
        Self { name: relive_timeline::printable(name.display().to_string()), can_be_isolated }
    }

    /// Something by which one of the two runs can affect the other.
    pub(super) fn between(one: &Footprint, other: &Footprint) -> Option<Self> {
        let (how, name) = one.shared_with(other)?;
        let shared = Self::of(name);
        Some(if how == Use::Lists {
            Self { name: format!("the entries of {}", shared.name), ..shared }
        } else {
            shared
        })
    }
}

/// The folders of which an isolated job has its own view.
pub(super) fn private_folders() -> Vec<PathBuf> {
    let all = ["/tmp".into(), std::env::temp_dir(), ".".into()].into_iter();
    let mut all: Vec<PathBuf> = all.filter_map(|folder: PathBuf| folder.canonicalize().ok()).collect();
    all.sort();
    all.dedup();
    all
}

/// These take the [`StallFile`] of a run.
impl SharedFile {
    pub(super) fn allow(&self, what: u64) -> io::Result<()> {
        self.write(offset_of!(StallFile, footprint.allowed), [what])
    }

    pub(super) fn describe_run(&self, since: u64, is_isolated: bool, private: &[PathBuf]) -> io::Result<()> {
        let text: Vec<u8> =
            private.iter().flat_map(|path| [path.as_os_str().as_bytes(), b"\0"]).flatten().copied().collect();
        // A path that is left out only counts as shared.
        self.write_bytes(
            offset_of!(StallFile, footprint.private),
            if text.len() < PRIVATE_BYTES { &text } else { &[] },
        )?;
        self.write(offset_of!(StallFile, footprint.since), [since])?;
        self.write(offset_of!(StallFile, footprint.is_isolated), [is_isolated.into()])
    }

    /// Says before its start that the run needs to be alone.
    pub(super) fn set_need(&self, name: &Path) -> io::Result<()> {
        self.write_bytes(offset_of!(StallFile, footprint.text), name.as_os_str().as_bytes())?;
        self.write(offset_of!(StallFile, footprint.text_length), [name.as_os_str().len() as u64 + 1])?;
        self.write(offset_of!(StallFile, footprint.needs), [1])
    }

    pub(super) fn needs_to_be_alone(&self) -> io::Result<bool> {
        Ok(self.count(offset_of!(StallFile, footprint.needs))? != 0)
    }

    /// `None` if no process has kept the log, as in an MPI job.
    pub(super) fn footprint(&self) -> io::Result<Option<Footprint>> {
        if self.count(offset_of!(StallFile, footprint.is_kept))? == 0 {
            return Ok(None);
        }
        // A name is written before what refers to it, so it is read after that.
        let needs = self.count(offset_of!(StallFile, footprint.needs))? as u64;
        let length = self.count(offset_of!(StallFile, footprint.length))?.min(ENTRIES_MAX);
        let entries = self.read(offset_of!(StallFile, footprint.entries), length)?;
        let words = self.count(offset_of!(StallFile, footprint.text_length))?.min(TEXT_BYTES).div_ceil(8);
        let text = self.read::<1>(offset_of!(StallFile, footprint.text), words)?;
        Ok(Some(Footprint::new(&entries, text.into_iter().flat_map(|[word]| word.to_le_bytes()).collect(), needs)))
    }
}

/// Waits until the footprints in these files have all that their runs have made.
pub(super) fn await_pending_calls<'a>(files: impl Iterator<Item = &'a SharedFile>) -> io::Result<()> {
    let start = Instant::now();
    for file in files {
        while file.count(offset_of!(StallFile, footprint.pending_calls))? != 0 && start.elapsed() < LOGGING_TIME_MAX {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
    Ok(())
}
