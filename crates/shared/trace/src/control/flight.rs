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
    /// The complement of the time after which some process was not recorded, or 0.
    gap: AtomicU64,
    /// The complement of the last timestamp before that gap, if no data file has it; otherwise 0.
    gap_clock: AtomicU64,
    /// The value of `now` at which a process has given up waiting for the launcher.
    pub stalled_at: AtomicU64,
    /// The clock of the shared domain when the first of its processes could not go on without the launcher, or 0.
    pub abandoned_at: AtomicU64,
    /// The [reason](crate::layout::stop) for the latest gap.
    pub gap_reason: AtomicU32,
    /// A bit for each [`Obstacle`] that some process has met.
    obstacles: AtomicU32,
    /// 1 if the session has cuts.
    pub has_cuts: AtomicU32,
    /// The number of processes that have crashed.
    pub crashes: AtomicU32,
    /// The number of those that have handled a crash signal, and failed soon afterwards.
    pub late_failures: AtomicU32,
    /// The number of those that have crashed while they were not recorded.
    pub unrecorded_crashes: AtomicU32,
    /// A [`Handling`] for each thread that is in its handler of a crash signal. The other entries are 0.
    pub handlers: [AtomicU64; 256],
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

/// A process id, and the time at which that process has entered a handler. They share a word, which changes atomically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Handling(pub u64);

impl Handling {
    /// The kernel's ids have no more.
    const PID_BITS: u32 = 22;

    /// The time is rounded down to milliseconds.
    pub fn new(pid: u32, time: u64) -> Self {
        Self((time / 1000) << Self::PID_BITS | u64::from(pid))
    }

    /// The id.
    pub fn pid(self) -> u32 {
        (self.0 % (1 << Self::PID_BITS)) as u32
    }

    /// The microseconds from then until `now`.
    pub fn age(self, now: u64) -> u64 {
        now.saturating_sub((self.0 >> Self::PID_BITS) * 1000)
    }
}

/// What a snapshot cannot hold, or why it could not be taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Its file could not be written, or `/proc` not be read.
    Files,
    /// A child with `CLONE_VM`.
    SharingChild,
    /// A wait for a futex with priority inheritance.
    InheritingWait,
    /// Shared memory under a guard page. The snapshot has all the rest.
    GuardedSharedMemory,
}

impl Flight {
    /// Notes an obstacle, for the user.
    pub fn meet(&self, obstacle: Obstacle) {
        self.obstacles.fetch_or(1 << obstacle as u32, SeqCst);
    }

    /// The arguments of [`Self::meet`] so far.
    pub fn obstacles(&self) -> impl Iterator<Item = Obstacle> {
        let met = self.obstacles.load(SeqCst);
        let all = [Obstacle::Files, Obstacle::SharingChild, Obstacle::InheritingWait, Obstacle::GuardedSharedMemory];
        all.into_iter().filter(move |&obstacle| met & (1 << obstacle as u32) != 0)
    }

    /// Notes that a process has not been recorded at some time after `since`.
    pub fn note_gap(&self, since: u64) {
        self.gap.fetch_max(!since, SeqCst);
    }

    /// The earliest argument of [`Self::note_gap`] since the last call.
    pub fn take_gap(&self) -> Option<u64> {
        take_time(&self.gap)
    }

    /// Notes that events after the timestamp `clock` may depend on a process that has got no data file.
    pub fn note_gap_clock(&self, clock: u64) {
        self.gap_clock.fetch_max(!clock, SeqCst);
    }

    /// The smallest argument of [`Self::note_gap_clock`] since the last call.
    pub fn take_gap_clock(&self) -> Option<u64> {
        take_time(&self.gap_clock)
    }

    /// Notes that a process has no snapshot for the cuts after the time `since`.
    pub fn fail(&self, since: u64) {
        self.failure.fetch_max(!since, SeqCst);
    }

    /// The earliest argument of [`Self::fail`] since the last call.
    pub fn take_failure(&self) -> Option<u64> {
        take_time(&self.failure)
    }
}

fn take_time(complement: &AtomicU64) -> Option<u64> {
    match complement.swap(0, SeqCst) {
        0 => None,
        word => Some(!word),
    }
}
