//! The replay policy, which decides how replayed threads wait for each other.
//!
//! The first replay of a trace derives the order of events on each object and saves it in the trace. Later replays
//! follow that derived order, unless it has been invalidated by a divergence. The atomics level derives none.

use relive_processes::private_folder;
use relive_processes::procfs;
use relive_store::data_file;
use relive_trace::control::flag;
use relive_trace::derived::{DerivedError, DerivedOrder};
use relive_trace::manifest::Level;
use relive_trace::recording::Recording;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Why a replay's derived order was not saved in the trace.
#[derive(Debug, thiserror::Error)]
pub enum SaveOrderError {
    /// There was not enough disk space.
    #[error("not enough disk space")]
    NoSpace,
    /// The order cannot be read, or it contradicts the recording.
    #[error(transparent)]
    Order(#[from] DerivedError),
    /// The order cannot be written.
    #[error("{0}")]
    Write(io::Error),
}

/// The prefix of the temporary folder for deriving an order. The launcher's process ID follows.
const DERIVE_FOLDER_PREFIX: &str = "learn.";

/// How a replay decides which thread may run.
#[derive(Debug)]
pub enum Policy {
    /// Strict timestamp order.
    Timestamps,
    /// Relaxed order, which derives nothing.
    Relaxed,
    /// Replay by timestamps, and write the order of events on each object into this folder.
    Derive(PathBuf),
    /// Follow the order that an earlier replay derived.
    Derived(Box<DerivedOrder>),
}

impl Policy {
    /// Uses the trace's derived order if it has a valid one. Otherwise derives one, unless an earlier one was
    /// invalidated or the trace is not writable.
    pub fn choose(recording: &Recording, folder: &Path) -> Self {
        // The events before a snapshot are missing, which a derived order would name. Without inputs, the retry after a
        // derived order has diverged would repeat the program's writes.
        if recording.manifest.dropped_us > 0 || !recording.manifest.environment_recorded {
            return Policy::Timestamps;
        }
        // The order that a replay with schedules derives lacks what only the schedules imply.
        if recording.is_reduced() || DerivedOrder::is_invalidated(folder, recording) {
            log::debug!("no derived order is used: one has diverged, or the schedules were dropped");
            return Policy::Timestamps;
        }
        match DerivedOrder::read(folder, recording) {
            Ok(order) => Policy::Derived(Box::new(order)),
            // Ordered instructions have their dependencies in the trace, and only this order has a fast path for them.
            Err(_) if recording.manifest.level == Level::Atomics => Policy::Relaxed,
            Err(why) => {
                log::debug!("{why}, so this replay derives one");
                Self::start_deriving(folder)
            }
        }
    }

    /// Returns a policy that derives an order, or strict timestamp order if the trace is not writable.
    pub fn start_deriving(folder: &Path) -> Self {
        procfs::remove_stale_folders(folder, DERIVE_FOLDER_PREFIX);
        let order_folder = folder.join(format!("{DERIVE_FOLDER_PREFIX}{}", std::process::id()));
        match private_folder::create(&order_folder) {
            Ok(()) => Policy::Derive(order_folder),
            Err(cause) => {
                log::debug!("no order can be derived in {}: {cause}", order_folder.display());
                Policy::Timestamps
            }
        }
    }

    /// Like [`Policy::choose`], but never derives an order, because a replay under a debugger may end anywhere.
    pub fn choose_without_deriving(recording: &Recording, folder: &Path) -> Self {
        if recording.is_reduced() || !recording.manifest.environment_recorded {
            return Policy::Timestamps;
        }
        DerivedOrder::read(folder, recording).map_or(Policy::Timestamps, |order| Policy::Derived(Box::new(order)))
    }

    /// Whether the replay follows a derived order.
    pub fn is_derived(&self) -> bool {
        matches!(self, Policy::Derived(_))
    }

    pub(super) fn derived(&self) -> Option<&DerivedOrder> {
        match self {
            Policy::Derived(order) => Some(order),
            _ => None,
        }
    }

    pub(super) fn flag(&self) -> u32 {
        match self {
            Policy::Timestamps | Policy::Relaxed => 0,
            Policy::Derive(_) => flag::DERIVE_ORDER,
            Policy::Derived(_) => flag::DERIVED,
        }
    }

    /// Returns the folder in which the runtime writes its data files.
    pub(super) fn folder<'a>(&'a self, trace: &'a Path) -> &'a Path {
        match self {
            Policy::Derive(folder) => folder,
            _ => trace,
        }
    }

    /// Saves the newly derived order in the trace. `refused` means that a process ran out of disk space, so the order
    /// is incomplete.
    pub(super) fn save_order(&self, recording: &Recording, trace: &Path, refused: bool) -> Result<(), SaveOrderError> {
        let Policy::Derive(folder) = self else { return Ok(()) };
        if refused {
            return Err(SaveOrderError::NoSpace);
        }
        let mut files = order_files(folder).map_err(SaveOrderError::Write)?;
        files.sort_unstable();
        for file in &files {
            // Most of each file is a reserved megabyte of zeros, which would be read and checked.
            data_file::truncate_to_used(file).map_err(SaveOrderError::Write)?;
        }
        let order = DerivedOrder::from_wait_files(recording, files.iter().map(PathBuf::as_path))?;
        log::debug!("saving the derived order");
        order.write(trace).map_err(SaveOrderError::Write)
    }

    pub(super) fn clean(&self) {
        if let Policy::Derive(folder) = self {
            let _ = fs::remove_dir_all(folder);
        }
    }
}

fn order_files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(folder)?.map(|entry| entry.map(|entry| entry.path())).collect()
}

#[cfg(test)]
mod tests {
    use super::Policy;
    use std::fs;

    #[test]
    fn only_the_folders_of_dead_replays_are_removed() {
        let trace = tempfile::tempdir().unwrap();
        let mut gone = std::process::Command::new("/bin/true").spawn().unwrap();
        gone.wait().unwrap();
        let stale = trace.path().join(format!("learn.{}", gone.id()));
        let other = trace.path().join("learn.1");
        fs::create_dir(&stale).unwrap();
        fs::create_dir(&other).unwrap();
        let policy = Policy::start_deriving(trace.path());
        assert!(!stale.exists() && other.exists());
        assert!(policy.folder(trace.path()).is_dir());
        policy.clean();
        assert_eq!(fs::read_dir(trace.path()).unwrap().count(), 1);
    }
}
