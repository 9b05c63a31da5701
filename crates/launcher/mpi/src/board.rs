//! The board: a folder in which the relive processes of one MPI replay publish their status to each other.
//!
//! They cannot use MPI, because their messages would disturb the program's. A rank writes its file only when its status
//! changes, and reads the others only when it waits. Hosts that share no folder do not see each other's files, so every
//! wait for such an invisible rank has a timeout.

use super::JobTrace;
use relive_processes::binary_id;
use relive_processes::private_folder;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const PREFIX: &str = ".replay-";
/// A symbolic link, which gets its name and its text in one step.
const FAILED: &str = "failed";
/// For how long a rank waits to see all others. Then their hosts share no folder. Ranks with gaps then report it, and
/// others silently replay alone.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(15);
/// How often a rank checks whether the others have arrived or left.
const POLL: Duration = Duration::from_millis(20);
/// A board that has not changed for this long was left by a replay that was killed. The next replay deletes it.
const STALE: Duration = Duration::from_hours(168);

/// How far a rank's replay has progressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Stage {
    /// The rank has recorded MPI calls left.
    #[default]
    Running,
    /// The rank has made its last MPI call, or is inside it.
    AtEnd,
    /// The rank has replayed its whole recording.
    Done,
}

/// Whether a rank can make progress by itself. Later variants are stronger evidence that it cannot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Activity {
    /// The rank makes progress, or its own watchdog is responsible for it.
    #[default]
    Busy,
    /// The rank is in `MPI_Init`, or one thread waits in MPI while another runs user code.
    Unclear,
    /// Its threads wait in collective operations, or sleep.
    Waits,
    /// Its threads wait only for messages or for each other.
    WaitsForMessage,
}

/// The status that a rank publishes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// How far its replay is.
    pub stage: Stage,
    /// Whether it runs or waits.
    pub activity: Activity,
    /// Unless the rank is busy: the sum of its events and MPI calls.
    pub progress: u64,
    /// Unless the rank is busy: where it waits.
    #[serde(rename = "place")]
    pub location: String,
}

/// The status files of one replay.
#[derive(Clone, Debug)]
pub struct Board {
    folder: PathBuf,
    size: u32,
}

impl Board {
    /// The board in `folder`, for `size` ranks.
    pub fn at(folder: PathBuf, size: u32) -> Self {
        Self { folder, size }
    }

    /// The board of the replay with this `name`: in `cache` if the job was recorded on this host alone, else in the
    /// trace, which the hosts are likely to share.
    pub fn named(trace: &JobTrace, name: &str, cache: &Path) -> Self {
        let host = binary_id::host().name;
        let is_local = trace.manifests().iter().all(|manifest| manifest.host.name == host);
        let parent = if is_local { cache } else { trace.folder() };
        Self::at(Self::folder_in(parent, name), trace.size())
    }

    /// The folder in `parent` for the board with this `name`. Removes stale boards there.
    pub fn folder_in(parent: &Path, name: &str) -> PathBuf {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            let age =
                entry.metadata().and_then(|metadata| metadata.modified()).ok().and_then(|time| time.elapsed().ok());
            if entry.file_name().to_string_lossy().starts_with(PREFIX) && age > Some(STALE) {
                let _ = fs::remove_dir_all(entry.path());
            }
        }
        parent.join(format!("{PREFIX}{}", name.replace('/', "-")))
    }

    /// The board's folder.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Creates the folder. If that fails, this rank stays invisible, which the others tolerate.
    fn create(&self) {
        let _ = private_folder::create_all(&self.folder);
    }

    /// Replaces the status of `rank` in one step.
    pub fn publish(&self, rank: u32, status: &Status) {
        self.create();
        let (fresh, text) = (self.folder.join(format!("{rank}.new")), serde_json::to_vec(status).unwrap_or_default());
        let _ = fs::write(&fresh, text).and_then(|()| fs::rename(&fresh, self.folder.join(rank.to_string())));
    }

    /// The status of each rank; `None` for one that is invisible.
    pub fn statuses(&self) -> impl Iterator<Item = Option<Status>> {
        (0..self.size).map(|rank| serde_json::from_slice(&fs::read(self.folder.join(rank.to_string())).ok()?).ok())
    }

    /// Publishes that `rank` is here, and returns whether all others have done so within a while.
    pub fn is_shared_by_all(&self, rank: u32) -> bool {
        self.publish(rank, &Status::default());
        let end = Instant::now() + ARRIVAL_TIMEOUT;
        while !self.statuses().all(|status| status.is_some()) {
            if Instant::now() > end {
                return false;
            }
            std::thread::sleep(POLL);
        }
        true
    }

    /// Publishes that `rank` has replayed all that it will.
    pub fn leave(&self, rank: u32) {
        self.publish(rank, &Status { stage: Stage::Done, ..Status::default() });
    }

    /// Waits until the ranks that are visible have left. An MPI launcher kills all ranks when one exits with an error.
    pub fn wait_for_others(&self) {
        while self.statuses().any(|status| status.is_some_and(|status| status.stage != Stage::Done)) {
            std::thread::sleep(POLL);
        }
    }

    /// Tells all ranks to give up, because `rank` has failed. Returns `false` if another rank did so first; that rank
    /// reports the reason.
    pub fn fail(&self, rank: u32) -> bool {
        self.create();
        let created = symlink(rank.to_string(), self.folder.join(FAILED));
        !created.is_err_and(|error| error.kind() == ErrorKind::AlreadyExists)
    }

    /// The rank that has called [`Board::fail`] first.
    pub fn failed_rank(&self) -> Option<u32> {
        fs::read_link(self.folder.join(FAILED)).ok()?.to_str()?.parse().ok()
    }

    /// Whether some rank has called [`Board::fail`].
    pub fn has_failed(&self) -> bool {
        self.failed_rank().is_some()
    }

    /// Whether all ranks have replayed their whole recording in `trace`, as far as this host can see.
    pub fn shows_end(&self, trace: &JobTrace) -> bool {
        let may_be_invisible = self.folder.starts_with(trace.folder());
        // When a rank fails inside the MPI library, the MPI launcher kills all ranks before they can update their
        // status.
        let is_abrupt = trace.failed_in_call().is_some();
        let is_at_end = |status: Status| status.stage == Stage::Done || is_abrupt;
        self.statuses().all(|status| status.map_or(may_be_invisible, is_at_end))
    }

    /// Whether no rank has written here.
    pub fn is_unused(&self) -> bool {
        !self.folder.exists()
    }

    /// Removes the folder if all ranks are done.
    pub fn remove_if_done(&self) {
        if self.statuses().all(|status| status.is_some_and(|status| status.stage == Stage::Done)) {
            self.remove();
        }
    }

    /// Removes the folder.
    pub fn remove(&self) {
        let _ = fs::remove_dir_all(&self.folder);
    }
}
