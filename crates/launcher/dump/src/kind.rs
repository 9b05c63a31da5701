//! The kinds of record, by the names that a dump prints.

use clap::ValueEnum;
use relive_trace::record::Record;
use schemars::JsonSchema;
use serde::Serialize;

/// The kinds of record. The variant names are the values of `--kind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RecordKind {
    /// An event at which the clock jumped, because it followed another thread's event
    Pair,
    /// A hash of the events so far, which the replay checks
    Hash,
    /// A result that the order of events does not determine
    Value,
    /// Consecutive failed attempts, such as trylock calls
    Run,
    /// The thread ran a once routine or static initialiser
    Won,
    /// A signal handler ran
    Signal,
    /// The thread was cancelled
    Cancelled,
    /// A wait for another thread, in the derived order
    Wait,
    /// The previous event began an operation on a stdio stream
    Stream,
    /// The previous system call or event was on standard output or error
    Print,
    /// A lock depends on another thread's event that is too old to make the clock jump
    #[value(name = "behind")]
    #[serde(rename = "behind")]
    Dependency,
    /// From here on, every new dependency of a lock on another thread is stored
    Own,
    /// From here on, dependencies of locks on old events of other threads may be omitted
    #[value(name = "untold")]
    #[serde(rename = "untold")]
    DepsPartial,
    /// A lock's clock jumped further than its dependency requires
    Older,
    /// The number of events on objects of one kind
    Tally,
    /// The next events are ordered instructions or futex calls
    Atomics,
    /// A system call
    Call,
    /// The thread's process came under the serial scheduler
    Start,
    /// The serial scheduler let the thread run
    Resume,
    /// The serial scheduler switched the thread out inside a call
    Block,
    /// The serial scheduler switched the thread out before an instruction
    Preempt,
    /// The serial scheduler delivered a signal before an instruction
    Interrupt,
    /// A time at which the trace can be trimmed
    Mark,
    /// The first of the stores that stay in the store buffer during a preemption
    Buffer,
    /// A spurious wake-up: a function returns 0 without running
    Return,
}

impl RecordKind {
    pub(crate) fn of(record: &Record) -> Self {
        match record {
            Record::ClockJump { .. } => Self::Pair,
            Record::Hash(_) => Self::Hash,
            Record::Value(_) => Self::Value,
            Record::Run { .. } => Self::Run,
            Record::Won { .. } => Self::Won,
            Record::Signal { .. } => Self::Signal,
            Record::Cancelled { .. } => Self::Cancelled,
            Record::Wait { .. } => Self::Wait,
            Record::Stream => Self::Stream,
            Record::Print(_) => Self::Print,
            Record::Dependency { .. } => Self::Dependency,
            Record::DepsComplete => Self::Own,
            Record::DepsPartial => Self::DepsPartial,
            Record::Older { .. } => Self::Older,
            Record::Tally { .. } => Self::Tally,
            Record::Atomics { .. } => Self::Atomics,
            Record::Call { .. } => Self::Call,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Pair => "pair",
            Self::Hash => "hash",
            Self::Value => "value",
            Self::Run => "run",
            Self::Won => "won",
            Self::Signal => "signal",
            Self::Cancelled => "cancelled",
            Self::Wait => "wait",
            Self::Stream => "stream",
            Self::Print => "print",
            Self::Dependency => "behind",
            Self::Own => "own",
            Self::DepsPartial => "untold",
            Self::Older => "older",
            Self::Tally => "tally",
            Self::Atomics => "atomics",
            Self::Call => "call",
            Self::Start => "start",
            Self::Resume => "resume",
            Self::Block => "block",
            Self::Preempt => "preempt",
            Self::Interrupt => "interrupt",
            Self::Mark => "mark",
            Self::Buffer => "buffer",
            Self::Return => "return",
        }
    }
}
