//! The part of the control block through which the launcher asks for marks and snapshots.
//!
//! All times are microseconds since the start of the recording. `docs/internals/snapshots.md` describes the design.

use core::sync::atomic::Ordering::SeqCst;
use core::sync::atomic::{AtomicU32, AtomicU64};

/// The first value of [`Flight::now`] in a recording that has marks.
pub const START_TIME: u64 = 1;

/// The state of the flight recorder.
#[derive(Debug)]
#[repr(C)]
pub struct Flight {
    /// A recorded process logs a mark when it finds a new time here. It stays 0 in a recording without marks.
    pub now: AtomicU64,
    /// The time of the latest cut, or 0. A process takes a snapshot at its first mark from then on.
    pub cut: AtomicU64,
    /// The time of the cut before that, or 0.
    pub previous_cut: AtomicU64,
    /// The time of the latest mark that any process has logged or replayed.
    pub last_mark: AtomicU64,
    /// The complement of the time after which all cuts lack a snapshot, or 0.
    failure: AtomicU64,
    /// 1 if the session has cuts.
    pub has_cuts: AtomicU32,
    /// The number of processes that have crashed.
    pub crashes: AtomicU32,
    /// The time of a process's last mark, for the image that it executes.
    pub inherited: [AtomicU64; 1024],
    /// The shared memory that some snapshot has, so that other processes need not store it too.
    pub stored: [StoredMemory; 256],
}

/// A range of shared memory that is stored for every cut after `since`, up to `time`.
#[derive(Debug)]
#[repr(C)]
pub struct StoredMemory {
    /// A hash of the file and of the range.
    pub key: AtomicU64,
    /// See the type.
    pub since: AtomicU64,
    /// See the type.
    pub time: AtomicU64,
}

impl Flight {
    /// Notes that a process has no snapshot for the cuts after the time `since`.
    pub fn fail(&self, since: u64) {
        self.failure.fetch_max(!since, SeqCst);
    }

    /// The earliest argument of [`Self::fail`] since the last call.
    pub fn take_failure(&self) -> Option<u64> {
        match self.failure.swap(0, SeqCst) {
            0 => None,
            word => Some(!word),
        }
    }
}
