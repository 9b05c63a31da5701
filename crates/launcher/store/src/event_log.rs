//! The folder that holds the event logs of a trace: one for each rank of an MPI job, and otherwise one.
//!
//! A replay fills a temporary folder. If it reaches the end of the recording, that folder becomes `timeline` in the
//! trace, where later commands find it.

use relive_eventlog::{file, ticks};
use relive_processes::private_folder;
use relive_processes::procfs;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The name of the folder in the trace, and the prefix of a temporary one. A process id follows that.
pub(crate) const KEPT: &str = "timeline";
pub(crate) const TEMPORARY: &str = "relive-timeline.";
const SUMMARY: &str = "summary.json";

/// What a kept folder says about itself.
#[derive(Debug, Serialize, Deserialize)]
struct Summary {
    /// Identifies the trace and the format of the logs.
    key: String,
    ends_early: Option<String>,
}

/// A folder of event logs.
#[derive(Debug)]
pub struct EventLogs {
    folder: PathBuf,
    is_temporary: bool,
    /// Why the recording ends before the program did, if it does.
    pub ends_early: Option<String>,
}

fn key(digest: u128) -> String {
    format!("{:x}-{}-{digest:x}", file::VERSION, env!("CARGO_PKG_VERSION"))
}

fn summary_in(trace: &Path) -> Option<Summary> {
    serde_json::from_slice(&fs::read(trace.join(KEPT).join(SUMMARY)).ok()?).ok()
}

/// Whether the folder [`KEPT`] in `trace` is relive's.
pub(crate) fn are_kept_in(trace: &Path) -> bool {
    summary_in(trace).is_some() || trace.join(KEPT).join("0.clock").exists()
}

impl EventLogs {
    /// The logs that are kept in the folder `trace`, if they belong to the recording with this `digest`.
    pub fn kept(trace: &Path, digest: u128) -> Option<Self> {
        let (folder, summary) = (trace.join(KEPT), summary_in(trace)?);
        (summary.key == key(digest)).then_some(Self { folder, is_temporary: false, ends_early: summary.ends_early })
    }

    /// Creates an empty folder, which is removed on drop: in `trace` or, if that is read-only, among the temporary files.
    ///
    /// # Errors
    /// If neither can be written.
    pub fn create(trace: &Path) -> io::Result<Self> {
        let create_in = |parent: &Path| {
            procfs::remove_stale_folders(parent, TEMPORARY);
            let folder = std::path::absolute(parent.join(format!("{TEMPORARY}{}", std::process::id())))?;
            private_folder::create(&folder)?;
            Ok(Self { folder, is_temporary: true, ends_early: None })
        };
        create_in(trace).or_else(|_: io::Error| create_in(&std::env::temp_dir()))
    }

    /// The folder that another process has created.
    pub fn at(folder: PathBuf) -> Self {
        Self { folder, is_temporary: false, ends_early: None }
    }

    /// The folder.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Whether the folder is the one that the trace keeps.
    pub fn is_kept(&self) -> bool {
        self.folder.ends_with(KEPT)
    }

    /// The path of the log of this rank; 0 unless the trace is of an MPI job.
    pub fn log(&self, rank: u32) -> PathBuf {
        self.folder.join(format!("{rank}.log"))
    }

    /// What identifies the time stamp counter of the host that has written the log of `rank`.
    pub fn clock(&self, rank: u32) -> Option<String> {
        fs::read_to_string(self.log(rank).with_extension("clock")).ok()
    }

    /// Keeps the logs in the folder `trace`, in place of earlier ones. If that fails, the next command replays again.
    pub fn keep(&mut self, trace: &Path, digest: u128) {
        let (summary, kept) = (Summary { key: key(digest), ends_early: self.ends_early.clone() }, trace.join(KEPT));
        let move_to_trace = || {
            private_folder::write(&self.folder.join(SUMMARY), serde_json::to_vec(&summary)?)?;
            if are_kept_in(trace) {
                let _ = fs::remove_dir_all(&kept);
            }
            fs::rename(&self.folder, &kept)
        };
        if move_to_trace().is_ok() {
            (self.folder, self.is_temporary) = (kept, false);
        }
    }
}

impl Drop for EventLogs {
    fn drop(&mut self) {
        if self.is_temporary {
            let _ = fs::remove_dir_all(&self.folder);
        }
    }
}

/// Creates an empty log at `path`, in place of that of an earlier attempt.
///
/// # Errors
/// If the file cannot be created.
pub fn start(path: &Path) -> io::Result<()> {
    if let Ok(boot) = fs::read("/proc/sys/kernel/random/boot_id") {
        private_folder::write(&path.with_extension("clock"), &boot)?;
    }
    // A process of that attempt may still have the old file mapped, so this makes a new one.
    private_folder::write(path, file::header(ticks_per_ms()))
}

/// Measures the frequency of the time stamp counter, to about four digits.
fn ticks_per_ms() -> u64 {
    /// The length of the measurement.
    const PERIOD: Duration = Duration::from_millis(2);
    // The thread may be preempted between reading the two clocks, so take the closest of some tries.
    let read_both = || {
        let tries = [(); 5].map(|()| (ticks(), Instant::now(), ticks()));
        let (before, now, after) = tries.into_iter().min_by_key(|it| it.2.wrapping_sub(it.0)).unwrap_or(tries[0]);
        (before.midpoint(after), now)
    };
    let start = read_both();
    std::thread::sleep(PERIOD);
    let end = read_both();
    (u128::from(end.0.saturating_sub(start.0)) * 1_000_000 / (end.1 - start.1).as_nanos()).max(1) as u64
}
