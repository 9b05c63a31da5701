//! The file through which a hunt plans the stalls of a run, and learns where the program waits.
//!
//! It is never stored, so its layout may change freely. `docs/internals/hunt.md` describes its use.

use crate::footprint::FootprintLog;
use core::sync::atomic::{AtomicU32, AtomicU64};

/// The most changes of a run.
pub const CHANGES_MAX: usize = 256;
/// The most visits of a log.
pub const VISITS_MAX: usize = 1 << 17;
/// Places whose hashes are equal modulo this share their count of visits.
pub const PLACES: usize = 1 << 16;
/// The number of words in a [`Visit`].
pub const VISIT_WORDS: usize = 15;
/// As the place of a [`Change`]: the next wake-up of the thread that has had the previous change.
pub const NEXT_WAKE_UP: u64 = 1;
/// The same for that thread's next [interaction](Kind::is_interaction).
pub const NEXT_INTERACTION: u64 = 2;

/// The layout of the file.
#[derive(Debug)]
#[repr(C)]
pub struct StallFile {
    /// Unless this is 0, the run makes visits.
    pub has_visits: AtomicU64,
    /// What the run has used that another one might use too.
    pub footprint: FootprintLog,
    /// The [`Change`]s to make. Unused entries are zero.
    pub changes: [[AtomicU64; 4]; CHANGES_MAX],
    /// The number of visits that were to be logged. It may exceed [`VISITS_MAX`].
    pub log_length: AtomicU64,
    /// The [`Visit`]s of all processes, in the order in which they began.
    pub log: [[AtomicU64; VISIT_WORDS]; VISITS_MAX],
    /// How often each place has been visited. Points have the second table, because a runtime has so many.
    pub counts: [[AtomicU32; PLACES]; 2],
}

/// What a [`Change`] does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The thread sleeps for this many nanoseconds.
    Stall(u64),
    /// It sleeps until the wall clock begins a new second, unless that takes more than this many nanoseconds.
    EndSecond(u64),
    /// The read returns at most this many bytes.
    ShortRead(u64),
    /// This many of the folder's entries move to the end. With 0, their order is reversed.
    Reorder(u64),
    /// The wall clock jumps to the start of its next second.
    SkipSecond,
}

/// A stall or a variation, at one visit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    /// As in [`Visit::place`].
    pub place: u64,
    /// As in [`Visit::number`].
    pub number: u64,
    /// What happens there.
    pub action: Action,
}

impl Change {
    /// The change as it is in the file.
    pub fn encode(&self) -> [u64; 4] {
        let (tag, amount) = match self.action {
            Action::Stall(amount) => (1, amount),
            Action::EndSecond(amount) => (2, amount),
            Action::ShortRead(amount) => (3, amount),
            Action::Reorder(amount) => (4, amount),
            Action::SkipSecond => (5, 0),
        };
        [self.place, self.number, tag, amount]
    }

    /// The inverse of [`Self::encode`].
    pub fn decode([place, number, tag, amount]: [u64; 4]) -> Option<Self> {
        let action = match tag {
            1 => Action::Stall(amount),
            2 => Action::EndSecond(amount),
            3 => Action::ShortRead(amount),
            4 => Action::Reorder(amount),
            5 => Action::SkipSecond,
            _ => return None,
        };
        Some(Self { place, number, action })
    }
}

/// What a thread does at a [`Visit`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Kind {
    /// It starts, or its process does.
    #[default]
    Start = 1,
    /// It has made a synchronisation call, or is before an atomic instruction.
    Point,
    /// It has made a call that may have woken another thread.
    AfterWake,
    /// Its own wait has ended.
    Woken,
    /// It is before a system call whose effect another thread can see.
    Release,
    /// It is before a system call that sees such effects.
    Acquire,
    /// It is before a reading of the wall clock.
    WallClock,
    /// It is before a reading of another clock.
    OtherClock,
    /// It sleeps, or waits with a time limit.
    Wait,
    /// It gets a time or a random word of an earlier run. [`Visit::object`] is the [source](crate::script::source).
    Input,
    /// It reads from a stream socket.
    StreamRead,
    /// It reads the entries of a folder.
    FolderRead,
    /// It is before an instruction that the launcher has listed. All threads of the process share that place, whose hash
    /// is that of the process XOR the address. A stall of length 0 there lasts while any other thread can run.
    Listed,
}

impl Kind {
    const ALL: [Self; 13] = [
        Self::Start,
        Self::Point,
        Self::AfterWake,
        Self::Woken,
        Self::Release,
        Self::Acquire,
        Self::WallClock,
        Self::OtherClock,
        Self::Wait,
        Self::Input,
        Self::StreamRead,
        Self::FolderRead,
        Self::Listed,
    ];

    /// Whether the thread starts to act on another one's work here, or gives work to another one.
    pub fn is_interaction(self) -> bool {
        matches!(self, Self::Start | Self::AfterWake | Self::Woken | Self::Release)
    }
}

/// How a replay of the same run finds a visit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Location {
    /// The index of the process.
    pub process: u32,
    /// The index of the thread.
    pub thread: u32,
    /// The ticket of the thread run, if the process is under the scheduler.
    pub ticket: Option<u64>,
    /// The ticks since the start of that run. Without one, how often the process has begun `call`.
    pub count: u64,
    /// The number of the system call, if the visit belongs to one.
    pub call: Option<u64>,
    /// At a point, the address of the next instruction; otherwise 0.
    pub ip: u64,
}

/// One arrival of a thread at a place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Visit {
    /// What it does.
    pub kind: Kind,
    /// A hash of the thread, the kind and the code, which is the same in every run.
    pub place: u64,
    /// The number of earlier visits to that place.
    pub number: u64,
    /// Where it is in this run.
    pub location: Location,
    /// The time of the program's monotonic clock.
    pub start_ns: u64,
    /// The same at the end of the wait or of the stall. It is 0 for a wait that has not ended.
    pub end_ns: u64,
    /// The time limit of a wait.
    pub limit_ns: u64,
    /// Equal for two calls that may concern the same pipe, socket, file or signal; or 0.
    pub object: u64,
    /// The number of bytes that a read has returned.
    pub bytes: u64,
    /// The index of the change that was made here.
    pub change: Option<u64>,
}

impl Visit {
    /// The visit as it is in the file. The kind comes last, so that it marks a complete entry.
    pub fn encode(&self) -> [u64; VISIT_WORDS] {
        let Self { kind, place, number, location, start_ns, end_ns, limit_ns, object, bytes, change } = *self;
        let Location { process, thread, ticket, count, call, ip } = location;
        let [ticket, call, change] = [ticket, call, change].map(|word| word.unwrap_or(u64::MAX));
        let [process, thread, kind] = [process, thread, kind as u32].map(u64::from);
        [
            process, thread, ticket, count, call, ip, place, number, start_ns, end_ns, limit_ns, object, bytes, change,
            kind,
        ]
    }

    /// The inverse of [`Self::encode`].
    pub fn decode(words: [u64; VISIT_WORDS]) -> Option<Self> {
        let [process, thread, ticket, count, call, ip, rest @ ..] = words;
        let [place, number, start_ns, end_ns, limit_ns, object, bytes, change, kind] = rest;
        let [ticket, call, change] = [ticket, call, change].map(|word| (word != u64::MAX).then_some(word));
        let kind = Kind::ALL.into_iter().find(|&known| known as u64 == kind)?;
        let location = Location { process: process as u32, thread: thread as u32, ticket, count, call, ip };
        Some(Self { kind, place, number, location, start_ns, end_ns, limit_ns, object, bytes, change })
    }

    /// How long the wait or the stall has taken.
    pub fn length_ns(&self) -> u64 {
        self.end_ns.saturating_sub(self.start_ns)
    }

    /// Whether this is a wait that has lasted until its limit. The limit was worked out a little before its start.
    pub fn has_expired(&self) -> bool {
        self.kind == Kind::Wait && self.length_ns() >= self.limit_ns - self.limit_ns / 16
    }

    /// The change that does `action` at the same visit of another run.
    pub fn with(&self, action: Action) -> Change {
        Change { place: self.place, number: self.number, action }
    }
}
