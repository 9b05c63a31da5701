//! The types of `relive why --json`. Their doc comments are the descriptions in `docs/why.schema.json`.

use crate::{Action, Doubt, End, FailedCall, Rule, Subject, Trap};
use relive_timeline::FrameJson;
use relive_timeline::locks::Report;
use schemars::JsonSchema;
use serde::Serialize;

/// How a process failed, and where the values that made it fail came from.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Answer {
    /// The process that is explained.
    pub(super) process: Process,
    /// What went wrong. Null without a failure, and with `--at`.
    pub(super) failure: Option<Failure>,
    /// The place of `--at`.
    pub(super) at: Option<Site>,
    /// The exception behind the exit status, in Python, Java or JavaScript.
    pub(super) exception: Option<Exception>,
    /// One chain for each value that is followed.
    pub(super) chains: Vec<Chain>,
    /// The blocked and running threads, as in `relive locks --json`: for a hang, a process that still ran, or a failure
    /// that has left threads waiting.
    pub(super) locks: Option<Report>,
    /// Why the values may differ from the recording. It is empty if they cannot.
    pub(super) may_differ: Vec<Doubt>,
    /// Remarks for people, such as advice on missing debug information.
    pub(super) notes: Vec<String>,
    /// The command that starts gdb for these positions.
    pub(super) debug_command: String,
}

/// A process, and how it ended.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Process {
    /// Its number, as `--process` takes it.
    pub(super) number: u32,
    /// The path of its program, if that is known.
    pub(super) program: Option<String>,
    /// Its arguments, if they are known.
    pub(super) arguments: Option<Vec<String>>,
    /// Its exit status, if it has exited.
    pub(super) status: Option<i32>,
    /// The name of the signal that has killed it.
    pub(super) signal: Option<String>,
}

/// A failure at one place, or a hang.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum Failure {
    /// The process has failed at one place.
    At {
        /// What went wrong.
        kind: FailureKind,
        /// The bad address or pointer, in hexadecimal.
        address: Option<String>,
        /// For `floating_point`, the exception.
        trap: Option<Trap>,
        #[serde(flatten)]
        site: Box<Site>,
    },
    /// The process has not ended by itself. The key `locks` of the answer has its threads.
    Hang {
        /// Whether it has deadlocked.
        kind: HangKind,
    },
}

/// The kind of a failure at one place.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum FailureKind {
    /// A read faulted.
    BadRead,
    /// A write faulted.
    BadWrite,
    /// A call, jump or return went where there is no code.
    BadJump,
    /// An integer division faulted.
    Division,
    /// A floating-point exception trapped.
    FloatingPoint,
    /// The stack ran out.
    StackOverflow,
    /// A block was freed twice.
    DoubleFree,
    /// `free` rejected a pointer that the process had not allocated.
    BadFree,
    /// The allocator found its own data damaged.
    CorruptHeap,
    /// The program called `abort`, as a failed assertion does, or `MPI_Abort`.
    Abort,
    /// A Rust or Go program panicked.
    Panic,
    /// A Go test was marked as failed.
    FailedTest,
    /// Another signal ended the process.
    Signal,
    /// The process exited.
    Exit,
    /// The rank has ended inside an MPI call, of a fatal error or a crash of the library.
    InMpiCall,
    /// Its recording ends before it did.
    Unfinished,
}

/// The kind of a hang.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum HangKind {
    /// Some threads wait for good.
    Deadlock,
    /// No deadlock was found.
    Unfinished,
}

/// A place: one execution of one instruction.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Site {
    /// The rank, in an MPI job.
    pub(super) rank: Option<u32>,
    /// The number of the process.
    pub(super) process: u32,
    /// The thread's name, such as `0.1`.
    pub(super) thread: String,
    /// The logical thread, such as `goroutine 7` or `thread 0.1`.
    pub(super) logical_thread: String,
    /// The argument for `--at` and for gdb's `goto`.
    pub(super) position: String,
    /// The innermost frame of the user's code.
    pub(super) place: FrameJson,
    /// The text of its line.
    pub(super) source: Option<String>,
    /// The frames, innermost first.
    pub(super) stack: Vec<FrameJson>,
    /// The locks that the thread held, by name or address.
    pub(super) locks: Vec<String>,
}

/// An exception of Python, Java or JavaScript.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Exception {
    /// What has become of it.
    pub(super) kind: ExceptionKind,
    /// Its class and message.
    pub(super) text: String,
    /// The innermost frame of the user's code.
    pub(super) place: Option<FrameJson>,
    /// Where it was raised, innermost first.
    pub(super) stack: Vec<FrameJson>,
    /// Its cause, two more members of its group, and an earlier exception that has ended a thread.
    pub(super) related: Vec<Exception>,
}

/// What has become of an exception.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum ExceptionKind {
    /// It has ended the main program, or a process of `multiprocessing`.
    Uncaught,
    /// It is the first that pytest or unittest counted as a failure or an error.
    FailedTest,
    /// It was being handled when the program exited.
    HandledAtExit,
    /// It has ended a thread other than the main one.
    EndedThread,
    /// The program has named it as the cause of the reported one, as `raise … from` does.
    Cause,
    /// It is in one exception group with the reported one.
    InSameGroup,
    /// It is the last one in the program's output.
    Printed,
}

/// The history of one value, from the failure backwards.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Chain {
    /// What the value is to an earlier chain, if this one explains that.
    pub(super) subject: Option<Subject>,
    /// The links, latest first.
    pub(super) links: Vec<ChainLink>,
    /// Why there are no more.
    pub(super) end: End,
    /// The command that goes on, if the end is `limit`.
    pub(super) command: Option<String>,
}

/// Something that a thread did with the value of a chain.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct ChainLink {
    #[serde(flatten)]
    pub(super) link: Link,
    /// How the value was computed, if that is known.
    pub(super) computation: Option<Computation>,
}

/// Something that a thread did with a value.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Link {
    /// What it did.
    pub(super) kind: Action,
    /// The address of the memory or the heap block, in hexadecimal.
    pub(super) address: Option<String>,
    /// The size of the value, or of an allocated block, in bytes.
    pub(super) size: Option<u64>,
    /// The variable at that address, or for the heap the type and member.
    pub(super) variable: Option<String>,
    /// The value, formatted by its type.
    pub(super) value: Option<String>,
    /// The MPI function that has sent or received it.
    pub(super) mpi_function: Option<String>,
    /// It is a store of only a part of the value that the later link has read.
    pub(super) is_part: bool,
    /// The value only passed through the thread's own stack.
    pub(super) is_local: bool,
    /// The system call, if the value reports its failure.
    pub(super) call: Option<FailedCall>,
    /// The race detector has found that this store races with the later link.
    pub(super) races: bool,
    #[serde(flatten)]
    pub(super) site: Site,
}

/// One arithmetic operation.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Computation {
    /// The operation with the values of its operands, such as `2.5 * -1e30`.
    pub(super) expression: String,
    /// The operands.
    pub(super) operands: Vec<Operand>,
    /// The index of the one with which the chain goes on.
    pub(super) followed: Option<usize>,
    /// The reason for that choice.
    pub(super) rule: Option<Rule>,
}

/// An input of a computation.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Operand {
    /// Its value.
    pub(super) value: String,
    /// The command that follows it.
    pub(super) command: String,
}
