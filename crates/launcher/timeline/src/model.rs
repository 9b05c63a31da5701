//! The history graph: tracks, their events, and the event that each one had to wait for.
//!
//! Everything refers to everything else by index. A timeline may have tens of millions of events, so their lists are
//! [`Paged`].

use crate::names::Names;
use crate::paged::{Paged, stored};
use crate::source::{Gaps, Mark};
use relive_languages::LogicalThread;
use rustc_hash::FxHashMap;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The note on a program with threads whose calls of pthread functions cannot be observed.
pub(crate) const LACKS_LOCKS: &str =
    "a program has no symbols of pthread functions, so it shows futex waits, but no locks and no lock orders";

/// The index that refers to nothing.
pub(crate) const NONE: u32 = u32::MAX;

/// The events of a run and their dependencies. It has durations but no times; see [`crate::Schedule`].
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts of the run")]
pub struct Timeline {
    pub(crate) title: String,
    pub(crate) groups: Vec<Group>,
    pub(crate) tracks: Vec<Track>,
    pub(crate) events: Paged<Event>,
    pub(crate) objects: Paged<Object>,
    /// The names that have been asked for. Finding that of a variable takes time, and most reports need few.
    pub(crate) object_names: RefCell<FxHashMap<u32, String>>,
    pub(crate) names: Names,
    /// The event that follows each mark.
    pub(crate) marks: Vec<(u32, Mark)>,
    pub(crate) partial: Vec<String>,
    pub(crate) is_cut_short: bool,
    /// See [`Replay::has_deadlocked`](crate::source::Replay::has_deadlocked).
    pub(crate) has_deadlocked: bool,
    pub(crate) has_succeeded: bool,
    pub(crate) notes: Vec<String>,
    /// See [`LACKS_LOCKS`].
    pub(crate) lacks_locks: bool,
    /// The first collective MPI operation in which the ranks differ in function, root or size.
    pub(crate) mismatch: Option<String>,
    /// The sends and receives of MPI that had no partner at the end.
    pub(crate) transfers: Vec<Transfer>,
    pub(crate) gaps: Gaps,
    /// By process: its logical threads at the end, or why they are unknown.
    pub(crate) logical: BTreeMap<u32, Result<Vec<LogicalThread>, String>>,
}

impl Timeline {
    /// The number of events.
    pub fn event_count(&self) -> usize {
        self.events.len()
    }

    /// Why the timeline does not cover a whole run; empty if it does.
    pub fn partial(&self) -> &[String] {
        &self.partial
    }

    /// Whether the timeline ends before the recording does, for example because its replay has diverged.
    pub fn is_cut_short(&self) -> bool {
        self.is_cut_short
    }

    /// What else the reader should know: missing symbols, and assumptions about messages.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    pub(crate) fn event(&self, index: u32) -> Event {
        self.events.at(index as usize)
    }

    pub(crate) fn track(&self, index: u32) -> &Track {
        &self.tracks[index as usize]
    }

    pub(crate) fn object(&self, index: u32) -> Object {
        self.objects.at(index as usize)
    }

    /// The name of an object; empty for [`NONE`].
    pub(crate) fn object_name(&self, index: u32) -> String {
        let Some(object) = self.objects.get(index as usize) else { return String::new() };
        self.object_names.borrow_mut().entry(index).or_insert_with(|| self.names.of_object(self, &object)).clone()
    }

    /// The name of a track, with its group if threads of other groups have the same one.
    pub(crate) fn track_name(&self, index: u32) -> String {
        let track = self.track(index);
        match &self.groups[track.group as usize] {
            Group { rank: Some(rank), .. } => format!("rank {rank}, {}", track.name),
            Group { is_processor: true, name, .. } => format!("{name}, {}", track.name),
            _ => track.name.clone(),
        }
    }

    /// What an event does, in a few words, such as `lock accounts[2].mutex`.
    pub(crate) fn describe(&self, event: Event) -> String {
        [event.kind.name(), &self.object_name(event.object)].join(" ").trim_end().to_owned()
    }
}

/// A process image, or an RPC processor.
#[derive(Debug, Default)]
pub(crate) struct Group {
    pub(crate) name: String,
    pub(crate) rank: Option<u32>,
    /// The number of its process image in the trace.
    pub(crate) process: Option<u32>,
    /// The group that created it with `fork`.
    pub(crate) forked_from: Option<u32>,
    pub(crate) is_processor: bool,
    pub(crate) has_ended: bool,
    pub(crate) has_failed: bool,
    pub(crate) signals: Signals,
    /// The track that ends in an MPI call, if the thread level forbids calls of other tracks until that returns.
    pub(crate) only_caller: Option<u32>,
}

/// Where a signal may come from whose handler ends a wait of a process.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Signals {
    pub(crate) from_timer: bool,
    pub(crate) from_process: bool,
}

/// A thread, or a series of RPC tasks that do not overlap.
#[derive(Debug)]
pub(crate) struct Track {
    pub(crate) name: String,
    pub(crate) group: u32,
    pub(crate) events: Paged<u32>,
    /// It has an event that ends its process.
    pub(crate) ends_process: bool,
    pub(crate) fate: Fate,
    /// It waits in a thread pool, without an event, until another track of its group needs it.
    pub(crate) is_idle: bool,
    pub(crate) calls_mpi: bool,
}

/// The state of a track where the log ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It can go on, or has ended its process.
    Runnable,
    /// It has left its start routine.
    Finished,
    /// Its last event, a [`Kind::Blocked`], waits for this.
    Blocked(Need),
}

/// What a blocked track waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// The unlock of a lock that was held at the `fork` which created the process. The event took it, if that is known.
    Inherited(Option<u32>),
    /// Only time: the operation has a timeout, or does not block.
    Time,
    /// The end of a child process, whose own threads show whether it hangs.
    Child,
    /// Input, or something else that the log does not show.
    Unknown,
    /// Each of these lock events must be followed by its unlock.
    Unlocks(Vec<u32>),
    /// The end of this track, or of the initialiser that it runs.
    End(u32),
    /// An action of one of these tracks of RPC tasks. The text says what the blocked task does.
    AnyTask(Vec<u32>, String),
    /// An action of any other thread of its process or, if the object is shared, of any process.
    AnyThread { is_shared: bool },
    /// Actions of other ranks.
    Ranks(Ranks),
}

/// The ranks that an MPI call waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ranks {
    /// The call cannot return before one rank of each of these sets has acted.
    pub(crate) required: Vec<Vec<u32>>,
    /// Whether it needs these is up to the library, as with a send that may be buffered.
    pub(crate) optional: Vec<u32>,
    /// These have made their matching calls, but the library may need them to make another one to move the data.
    pub(crate) partners: Vec<u32>,
    /// It also waits for an operation that the log does not describe.
    pub(crate) has_unknown: bool,
}

/// The amount of data in an MPI operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Size {
    Bytes(u64),
    /// The replay has no library that could measure the datatype.
    Elements(u64),
}

impl std::fmt::Display for Size {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(&match *self {
            Self::Bytes(count) => crate::text::counted(count as usize, "byte"),
            Self::Elements(count) => crate::text::counted(count as usize, "element"),
        })
    }
}

/// An MPI send that no receive has matched, or a receive or probe that has no message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Transfer {
    pub(crate) is_send: bool,
    /// The ranks in `MPI_COMM_WORLD`, and the tag. `None` is a wildcard.
    pub(crate) source: Option<u32>,
    pub(crate) destination: u32,
    pub(crate) tag: Option<i32>,
    /// The number of its communicator, which is 0 for `MPI_COMM_WORLD`.
    pub(crate) communicator: usize,
    pub(crate) size: Option<Size>,
    /// The object of the function that has started it, and the site of that call.
    pub(crate) function: u32,
    pub(crate) site: u32,
}

/// A duration in nanoseconds, with seven significant digits.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Span(f32);

stored!(Span as u32, |span| span.0.to_bits(), |bits| Self(f32::from_bits(bits)));

#[expect(clippy::cast_precision_loss, reason = "no measured duration is more precise")]
impl Span {
    pub(crate) fn of_nanoseconds(count: u64) -> Self {
        Self(count as f32)
    }

    pub(crate) fn of_ticks(count: u64, ticks_per_ms: u64) -> Self {
        Self((count as f64 * 1e6 / ticks_per_ms as f64) as f32)
    }

    /// The nanoseconds after scaling by `factor`.
    pub(crate) fn scaled(self, factor: f64) -> u64 {
        (f64::from(self.0) * factor) as u64
    }
}

/// A step of a track. The track runs for `work`, waits for `link`, and then spends `cost` in the operation itself.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Event {
    pub(crate) work: Span,
    pub(crate) cost: Span,
    /// The event that this one waits for. If [`Kind::accumulates`], an event that all who wait for this one also wait
    /// for; so a barrier needs no list of its arrivals.
    pub(crate) link: u32,
    pub(crate) track: u32,
    pub(crate) object: u32,
    pub(crate) site: u32,
    pub(crate) kind: Kind,
    /// The operation is a try or has a timeout, so it cannot deadlock.
    pub(crate) may_fail: bool,
}

stored!(Event { work: Span, cost: Span, link: u32, track: u32, object: u32, site: u32, kind: Kind, may_fail: bool });

impl Event {
    pub(crate) fn new(kind: Kind, object: u32, site: u32) -> Self {
        let (work, cost) = (Span::default(), Span::default());
        Self { work, cost, link: NONE, track: NONE, object, site, kind, may_fail: false }
    }
}

macro_rules! named_enum {
    ($(#[$about:meta])* $type:ident: $($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub(crate) enum $type { $($(#[$doc])* $name,)* }

        impl $type {
            pub(crate) const ALL: &[Self] = &[$(Self::$name,)*];

            pub(crate) const fn name(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }
        }

        stored!($type as u32, |it| it as u32, |index| Self::ALL[index as usize]);
    };
}

named_enum! {
    /// What an event does.
    Kind:
    Start = "start",
    Finish = "finish",
    Exit = "exit",
    Crash = "crash",
    Create = "create",
    Join = "join",
    Lock = "lock",
    ReadLock = "read-lock",
    Unlock = "unlock",
    /// The end of a wait on a condition variable, a futex word or a semaphore.
    Wait = "wait on",
    Timeout = "time out on",
    Signal = "signal",
    Post = "post",
    Arrive = "arrive at",
    Depart = "wait at",
    Syscall = "system call",
    /// The time in an MPI call that is not the wait for a message.
    MpiCall = "call",
    Send = "send in",
    PostReceive = "post a receive in",
    Receive = "receive in",
    Request = "request",
    /// An RPC handler starts. Its cost is the request's time in transit, during which the track may be busy.
    Admit = "admit to",
    Reply = "reply from",
    Result = "result of",
    /// An operation that had not completed when the log ended.
    Blocked = "blocked on",
}

impl Kind {
    /// Whether [`Event::link`] leads to the previous release of the same object instead of a dependency.
    pub(crate) const fn accumulates(self) -> bool {
        matches!(self, Self::Unlock | Self::Arrive)
    }

    /// Whether the event's cost is the latency of a message.
    pub(crate) const fn has_latency(self) -> bool {
        matches!(self, Self::Receive | Self::Depart | Self::Admit | Self::Result)
    }

    /// Whether the track holds the event's object from here on.
    pub(crate) const fn takes(self) -> bool {
        matches!(self, Self::Lock | Self::ReadLock | Self::Admit)
    }

    /// Whether the track gives up the event's object.
    pub(crate) const fn gives_up(self) -> bool {
        matches!(self, Self::Unlock | Self::Reply)
    }
}

/// What an event operates on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Object {
    pub(crate) class: Class,
    /// Its address; for a thread, the index of its track.
    pub(crate) address: u64,
    /// The track and the site of its first use.
    pub(crate) first_use: (u32, u32),
    /// A lock that a thread other than its holder has unlocked. It works like a semaphore, and has no critical sections.
    pub(crate) is_passed_on: bool,
}

stored!(Object { class: Class, address: u64, first_use: (u32, u32), is_passed_on: bool });

named_enum! {
    /// The type of an object.
    Class:
    Mutex = "mutex",
    SpinLock = "spin lock",
    Stream = "stream",
    RwLock = "rwlock",
    SharedObject = "shared object",
    Condition = "condition variable",
    Futex = "futex",
    Semaphore = "semaphore",
    Barrier = "barrier",
    Initialiser = "initialiser",
    Thread = "thread",
    Signal = "signal",
    Syscall = "system call",
    MpiFunction = "MPI function",
    EntryPoint = "entry point",
    Method = "method",
}
