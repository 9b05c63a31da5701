//! The ring of `record --keep-last`: the folder in a trace that holds the newest segments while the program runs.
//!
//! The recorder lists its cuts there, and removes the segments before the first one. Any process can make a trace of the
//! ring, and holds a shared lock on the folder meanwhile. `docs/internals/snapshots.md` describes the design.

mod reading;

use crate::cutting::{self, CutError, read_head};
use relive_host::private_folder;
use relive_trace::manifest::{Manifest, State};
use relive_trace::opened::OPENED;
use relive_trace::schedule::Mark;
use serde::{Deserialize, Serialize};
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const CUTS: &str = "cuts.json";
/// The recorder holds a lock on this file.
const RECORDER: &str = "recorder.lock";
/// The presence of this file asks the recorder for a cut.
const REQUEST: &str = "request";
/// How often `relive save` looks for its cut, and tries to read the segments before it.
const SAVE_POLL: Duration = Duration::from_millis(100);
const SAVE_ATTEMPTS: u32 = 50;

/// A time at which the processes were asked for snapshots.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Cut {
    /// Microseconds since the start of the recording.
    pub time: u64,
    /// The same without the long times in which no process has run.
    pub active_time: u64,
    /// All segments with a smaller index have begun before it.
    pub first_segment: u32,
    /// Some process has run since then without taking its snapshot.
    pub has_failed: bool,
}

/// How far the snapshots of a cut have got. The worst one counts, which is the last here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// No process has run since the cut.
    Idle,
    /// A trace can begin at the cut.
    Complete,
    /// A snapshot is being written.
    Writing,
    /// One is missing.
    Failed,
}

impl Cut {
    /// Its status, given the result of [`Ring::snapshots`].
    pub fn status(&self, snapshots: &[(Mark, Status)]) -> Status {
        let own = snapshots.iter().filter(|(mark, _)| mark.is_at(self.time)).map(|&(_, status)| status);
        match own.max() {
            _ if self.time == 0 => Status::Complete,
            _ if self.has_failed => Status::Failed,
            worst => worst.unwrap_or(Status::Idle),
        }
    }
}

/// The ring of a trace.
#[derive(Clone, Debug)]
pub struct Ring {
    trace: PathBuf,
    folder: PathBuf,
}

fn is_locked(file: &File) -> bool {
    matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock))
}

#[expect(clippy::missing_errors_doc, reason = "each says which file operation has failed")]
impl Ring {
    /// The ring that the trace in this folder has while it is recorded.
    pub fn of(trace: &Path) -> Self {
        Self { trace: trace.to_owned(), folder: trace.join("ring") }
    }

    /// The folder to which the recorded processes write.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The folder of the trace.
    pub fn trace(&self) -> &Path {
        &self.trace
    }

    /// Whether the trace has a ring.
    pub fn exists(&self) -> bool {
        self.folder.join(CUTS).is_file()
    }

    /// Whether its recorder still runs.
    pub fn has_recorder(&self) -> bool {
        File::open(self.folder.join(RECORDER)).is_ok_and(|file| is_locked(&file))
    }

    /// Creates the ring. The caller counts as its recorder while the returned file is open.
    pub fn create(&self) -> io::Result<File> {
        private_folder::create(&self.folder)?;
        let recorder = private_folder::create_file(&self.folder.join(RECORDER))?;
        recorder.lock()?;
        self.write_cuts(&[Cut::default()])?;
        Ok(recorder)
    }

    /// Replaces the list of cuts.
    pub fn write_cuts(&self, cuts: &[Cut]) -> io::Result<()> {
        let fresh = self.folder.join(CUTS).with_extension("new");
        private_folder::write(&fresh, serde_json::to_vec(cuts)?)?;
        fs::rename(fresh, self.folder.join(CUTS))
    }

    fn cuts(&self) -> io::Result<Vec<Cut>> {
        Ok(serde_json::from_slice(&fs::read(self.folder.join(CUTS))?)?)
    }

    /// Whether `relive save` has asked for a cut since the last call.
    pub fn take_request(&self) -> bool {
        fs::remove_file(self.folder.join(REQUEST)).is_ok()
    }

    /// Makes the images that start after the cut at `time` begin a new list of opened files.
    pub fn begin_list(&self, time: u64) {
        let _ = fs::rename(
            self.folder.join(OPENED.trim_start_matches('/')),
            self.folder.join(format!("opened-{time}.list")),
        );
    }

    /// The files whose names are `prefix`, a number and `suffix`, by that number.
    fn numbered(&self, prefix: &str, suffix: &str) -> Vec<(u64, PathBuf)> {
        let number =
            |entry: &fs::DirEntry| entry.file_name().to_str()?.strip_prefix(prefix)?.strip_suffix(suffix)?.parse().ok();
        let entries = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        let mut found: Vec<_> = entries.filter_map(|entry| Some((number(&entry)?, entry.path()))).collect();
        found.sort_unstable();
        found
    }

    /// Where each snapshot was taken, and how far it has got.
    pub fn snapshots(&self) -> Vec<(Mark, Status)> {
        let look = |(_, path): (u64, PathBuf)| {
            let file = File::open(path).ok()?;
            // The writer takes the lock before it writes the head, and completes the head before it ends.
            read_head(&file)?;
            let incomplete = if is_locked(&file) { Status::Writing } else { Status::Failed };
            let head = read_head(&file)?;
            Some((head.mark, if head.description == 0 { incomplete } else { Status::Complete }))
        };
        self.numbered("p", ".snapshot").into_iter().filter_map(look).collect()
    }

    /// Makes these the `cuts`, and removes what lies before the first, except for the segments `in_use`. Fails while the ring
    /// is [held](Self::hold).
    pub fn drop_before(&self, cuts: &[Cut], in_use: &[u32]) -> io::Result<()> {
        let folder = File::open(&self.folder)?;
        folder.try_lock()?;
        self.write_cuts(cuts)?;
        let segments = [".snapshot", ".trace", ".inputs"].into_iter().flat_map(|suffix| self.numbered("p", suffix));
        let old =
            segments.filter(|&(index, _)| index < cuts[0].first_segment.into() && !in_use.contains(&(index as u32)));
        let lists = self.numbered("opened-", ".list").into_iter().filter(|&(time, _)| time <= cuts[0].time);
        // A file that stays is removed with the next ones.
        old.chain(lists).for_each(|(_, path)| _ = fs::remove_file(path));
        Ok(())
    }

    /// Keeps all segments as long as the returned file is open.
    pub fn hold(&self) -> io::Result<File> {
        let folder = File::open(&self.folder)?;
        folder.lock_shared()?;
        Ok(folder)
    }

    /// Writes what the running program has done up to now into the empty folder `target`.
    pub fn save(&self, target: &Path) -> Result<(), CutError> {
        let _held = self.hold()?;
        let manifest = Manifest::read(&self.trace)?;
        let before = self.cuts()?.last().map_or(0, |cut| cut.time);
        // After a cut, no process writes to its earlier segment.
        private_folder::write(&self.folder.join(REQUEST), [])?;
        let mut end = None;
        for _ in 0..SAVE_ATTEMPTS {
            sleep(SAVE_POLL);
            if end.is_some() || !self.has_recorder() {
                break;
            }
            end = self.cuts()?.iter().map(|cut| cut.time).find(|&time| time > before);
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.write(manifest, Some(now.as_millis() as u64), Some(end.unwrap_or(u64::MAX)), target)
    }

    /// Turns the ring into the trace that has it. Without the recorder's `manifest`, processes may still run.
    pub fn close(&self, manifest: Option<Manifest>) -> Result<(), CutError> {
        let folder = File::open(&self.folder)?;
        folder.lock()?;
        let stored = Manifest::read(&self.trace)?;
        // Another process may have done this meanwhile, or was killed when it had.
        if stored.state == State::Unfinished {
            let changed = folder.metadata()?.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
            match manifest {
                Some(manifest) => self.write(manifest, None, None, &self.trace)?,
                None => self.write(stored, Some(changed.as_millis() as u64), Some(u64::MAX), &self.trace)?,
            }
        }
        let _ = fs::remove_dir_all(&self.folder);
        Ok(())
    }

    /// If processes may still run, `end` is the time from which their segments are left out.
    fn write(
        &self,
        mut manifest: Manifest,
        ended_ms: Option<u64>,
        end: Option<u64>,
        target: &Path,
    ) -> Result<(), CutError> {
        manifest.ended_ms = manifest.ended_ms.or(ended_ms);
        let mut cuts = self.cuts()?;
        cuts.retain(|cut| end.is_none_or(|end| cut.time < end));
        let oldest = cuts.first().ok_or(CutError::NoSnapshot)?;
        let mut images = self.images(oldest, end);
        for _ in 0..if end.is_some() { SAVE_ATTEMPTS } else { 0 } {
            if !matches!(images, Err(CutError::Changing | CutError::Trace(_))) {
                break;
            }
            sleep(SAVE_POLL);
            images = self.images(oldest, end);
        }
        let snapshots = self.snapshots();
        let whole = cuts.iter().find(|cut| matches!(cut.status(&snapshots), Status::Complete | Status::Writing));
        manifest.lost_processes += u32::from(whole.is_none());
        cutting::write(images?, whole.unwrap_or(oldest).time, manifest, &self.folder, target)
    }
}
