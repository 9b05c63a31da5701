//! The ring of `record --keep-last`: the folder in a trace that holds the newest segments while the program runs.
//!
//! The recorder lists its cuts there, and removes the segments before the first one. Any process can make a trace of the
//! ring, and holds a shared lock on the folder meanwhile. `docs/internals/snapshots.md` describes the design.

mod reading;

use crate::cutting::{self, CutError, Image, SnapshotFile, read_head};
use relive_processes::private_folder;
use relive_trace::layout::{WINDOW_BYTES, stop};
use relive_trace::manifest::{Manifest, SavedFor, State};
use relive_trace::opened::OPENED;
use relive_trace::recording::End;
use relive_trace::schedule::{Entry, Mark};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde::{Deserialize, Serialize};
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const CUTS: &str = "cuts.json";
/// The list is padded to this length, which is enough for some fifty cuts.
const CUTS_BYTES_MIN: usize = 8192;
/// The recorder holds a lock on this file.
const RECORDER: &str = "recorder.lock";
/// The presence of this file asks the recorder for a cut.
const REQUEST: &str = "request";
/// How often `relive save` looks for its cut, and tries to read the segments before it.
const SAVE_POLL: Duration = Duration::from_millis(100);
/// The limit on each of these. Without its cut, the ring is silently read as it is. If the segments keep changing, the
/// command fails.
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
    /// Some process was not recorded at some time before the next cut. No trace goes on past that one.
    pub gap: Option<Gap>,
}

/// The beginning of a time in which a process was not recorded.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Gap {
    /// The time of the last mark before it.
    pub time: u64,
    /// Events with a later timestamp may depend on what is missing. A data file may name an earlier one.
    pub clock: u64,
    /// One of [`stop`].
    pub reason: u32,
}

/// Says that a saved trace does not reach the present.
#[derive(Clone, Copy, Debug)]
pub struct Stale {
    /// About how long ago it ends.
    pub age: Duration,
    /// One of [`stop`].
    pub reason: u32,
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

    /// Whether a recorder has made the folder, though it may not have listed a cut yet.
    pub(crate) fn was_created(&self) -> bool {
        self.exists() || self.folder.join(RECORDER).is_file()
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
        // The second call leaves the spare file.
        self.write_cuts(&[Cut::default()])?;
        self.write_cuts(&[Cut::default()])?;
        Ok(recorder)
    }

    /// Replaces the list of cuts. Two files take turns, so that a gap can be listed while the disk is full.
    pub fn write_cuts(&self, cuts: &[Cut]) -> io::Result<()> {
        let list = self.folder.join(CUTS);
        let spare = list.with_extension("new");
        let mut file = File::options().write(true).open(&spare).or_else(|_| private_folder::create_file(&spare))?;
        // A reader may have opened this file while it was the list.
        file.try_lock()?;
        let mut text = serde_json::to_vec(cuts)?;
        text.resize(text.len().max(CUTS_BYTES_MIN).max(file.metadata()?.len() as usize), b' ');
        file.write_all(&text)?;
        drop(file);
        renameat_with(CWD, &spare, CWD, &list, RenameFlags::EXCHANGE).or_else(|_| fs::rename(&spare, &list))
    }

    fn cuts(&self) -> io::Result<Vec<Cut>> {
        let file = File::open(self.folder.join(CUTS))?;
        file.lock_shared()?;
        Ok(serde_json::from_str(&io::read_to_string(file)?)?)
    }

    /// Whether the disk has room for a new segment and a small snapshot.
    pub fn has_room(&self) -> bool {
        let Ok(disk) = rustix::fs::statvfs(&self.folder) else { return true };
        let free = if rustix::process::geteuid().is_root() { disk.f_bfree } else { disk.f_bavail };
        // A file system without a limit has no size.
        disk.f_blocks == 0 || free.saturating_mul(disk.f_frsize) >= 2 * WINDOW_BYTES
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
    /// is [held](Self::hold). Returns whether the list could be written.
    pub fn drop_before(&self, cuts: &[Cut], in_use: &[u32]) -> io::Result<bool> {
        let folder = File::open(&self.folder)?;
        folder.try_lock()?;
        // On a full copy-on-write file system, only the removal makes room for the list.
        let is_listed = self.write_cuts(cuts).is_ok();
        let segments = [".snapshot", ".trace", ".inputs"].into_iter().flat_map(|suffix| self.numbered("p", suffix));
        let old =
            segments.filter(|&(index, _)| index < cuts[0].first_segment.into() && !in_use.contains(&(index as u32)));
        let lists = self.numbered("opened-", ".list").into_iter().filter(|&(time, _)| time <= cuts[0].time);
        // A file that stays is removed with the next ones.
        old.chain(lists).for_each(|(_, path)| _ = fs::remove_file(path));
        Ok(is_listed)
    }

    /// Keeps all segments as long as the returned file is open.
    pub fn hold(&self) -> io::Result<File> {
        let folder = File::open(&self.folder)?;
        folder.lock_shared()?;
        Ok(folder)
    }

    /// Whether some process [holds](Self::hold) the ring.
    pub fn is_held(&self) -> bool {
        File::open(&self.folder).is_ok_and(|folder| matches!(folder.try_lock(), Err(TryLockError::WouldBlock)))
    }

    /// Writes what the running program has done up to now into the empty folder `target`. The trace begins before the time
    /// `moment` if it can.
    pub fn save(&self, target: &Path, moment: u64, reason: SavedFor) -> Result<Option<Stale>, CutError> {
        let _held = self.hold()?;
        let mut manifest = Manifest::read(&self.trace)?;
        manifest.saved_for = Some(reason);
        let before = self.cuts()?.last().map_or(0, |cut| cut.time);
        // After a cut, no process writes to its earlier segment.
        match private_folder::write(&self.folder.join(REQUEST), []) {
            // The recorder has taken the request already, or another save has just made one.
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::AlreadyExists) => {}
            written => written?,
        }
        let mut end = None;
        for _ in 0..SAVE_ATTEMPTS {
            sleep(SAVE_POLL);
            if end.is_some() || !self.has_recorder() {
                break;
            }
            end = self.cuts()?.iter().map(|cut| cut.time).find(|&time| time > before);
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let elapsed = now.saturating_sub(Duration::from_millis(manifest.started_ms));
        let gap = self.write(manifest, Some(now.as_millis() as u64), Some(end.unwrap_or(u64::MAX)), moment, target)?;
        Ok(gap
            .map(|Gap { time, reason, .. }| Stale { age: elapsed.saturating_sub(Duration::from_micros(time)), reason }))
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
                Some(manifest) => self.write(manifest, None, None, u64::MAX, &self.trace)?,
                None => self.write(stored, Some(changed.as_millis() as u64), Some(u64::MAX), u64::MAX, &self.trace)?,
            };
        }
        let _ = fs::remove_dir_all(&self.folder);
        Ok(())
    }

    /// If processes may still run, `end` is the time from which their segments are left out. Returns the gap at which the
    /// trace ends, if any.
    fn write(
        &self,
        mut manifest: Manifest,
        ended_ms: Option<u64>,
        end: Option<u64>,
        moment: u64,
        target: &Path,
    ) -> Result<Option<Gap>, CutError> {
        manifest.ended_ms = manifest.ended_ms.or(ended_ms);
        if !manifest.quirks().lacks_ring_checksums {
            self.numbered("p", ".snapshot").iter().try_for_each(|(_, path)| cutting::verify(path))?;
        }
        let mut cuts = self.cuts()?;
        cuts.retain(|cut| end.is_none_or(|end| cut.time < end));
        let snapshots = self.snapshots();
        let is_whole =
            |cut: &&Cut| cut.time < moment && matches!(cut.status(&snapshots), Status::Complete | Status::Writing);
        let whole = cuts.split_inclusive(|cut| cut.gap.is_some()).rev().find_map(|part| part.iter().find(is_whole));
        let first = whole.or(cuts.first()).ok_or(CutError::NoSnapshot)?;
        let mut later = cuts.iter().skip_while(|cut| cut.time < first.time);
        let gap = later.find_map(|cut| cut.gap);
        let end = later.next().map(|cut| cut.time).or(end);
        let mut images = self.images(first, end, gap.is_some());
        for _ in 0..if end.is_some() { SAVE_ATTEMPTS } else { 0 } {
            if !matches!(images, Err(CutError::Changing | CutError::Trace(_))) {
                break;
            }
            sleep(SAVE_POLL);
            images = self.images(first, end, gap.is_some());
        }
        let mut images = images?;
        let stopped = images.iter().filter_map(gap_of).min_by_key(|gap| gap.time);
        manifest.lost_processes += u32::from(whole.is_none());
        if let Some(gap) = gap {
            end_at(gap, first, &mut images);
        }
        cutting::write(images, first.time, manifest, &self.folder, target)?;
        Ok(gap.or(stopped))
    }
}

/// Where the recording of the image has stopped by itself, if it has.
fn gap_of(image: &Image) -> Option<Gap> {
    let End::Stopped { reason, clock } = image.process.end else { return None };
    if reason == stop::CLOSED {
        return None;
    }
    let entries = image.threads().flat_map(relive_trace::stream::ThreadStream::schedule);
    let times = entries.filter_map(|entry| if let Entry::Mark(mark) = entry { Some(mark.time) } else { None });
    Some(Gap { time: times.max().unwrap_or(0), clock, reason })
}

/// Makes the images, which begin at the cut `first`, end at the `gap` unless they have ended before it.
fn end_at(gap: Gap, first: &Cut, images: &mut [Image]) {
    let last_clock = |image: &Image| image.threads().map(|thread| thread.clock).max().unwrap_or(0);
    let snapshots = images.iter().flat_map(|image| &image.segments).flat_map(|segment| &segment.snapshot);
    let restored = snapshots.filter(|snapshot| snapshot.head.mark.is_at(first.time)).flat_map(SnapshotFile::threads);
    // The clock of a process that keeps to itself may lag far behind.
    let earliest = restored.map(|thread| thread.clock).max().unwrap_or(0);
    let clock = gap.clock.max(earliest).min(images.iter().map(last_clock).max().unwrap_or(0));
    for image in images {
        let clock = match image.process.end {
            End::Stopped { clock: own, .. } => own.min(clock),
            End::Live if image.process.fatal_signal.is_none() => clock,
            _ if last_clock(image) > clock => clock,
            _ => continue,
        };
        image.process.end = End::Stopped { reason: gap.reason, clock };
    }
}
