//! The result of `relive why`. Its text is as the program's files have it, so it may contain control characters.

use super::number::Hint;
use relive_checkpoints::operands::Slot;
use relive_debuginfo::names::Frame;
use relive_languages::Language;
use relive_languages::exceptions::Exception;
use schemars::JsonSchema;
use serde::Serialize;
use std::ffi::OsString;

/// How a process failed, and where the values that made it fail came from.
#[derive(Clone, Debug)]
pub struct Explanation {
    /// The arguments of the process.
    pub arguments: Option<Vec<OsString>>,
    /// The language of its runtime, if it has one.
    pub language: Option<Language>,
    /// The exception behind its exit status, in Python, Java or JavaScript.
    pub exception: Option<Exception>,
    /// What went wrong.
    pub failure: Failure,
    /// Where and when.
    pub site: Site,
    /// One chain for each value.
    pub chains: Vec<Chain>,
    /// Advice on files without debug information.
    pub notes: Vec<String>,
}

/// What went wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// A read or a write faulted.
    BadAccess {
        /// The first address that could not be accessed.
        address: u64,
        /// Whether it was a write.
        writes: bool,
    },
    /// A call, jump or return went where there is no code.
    BadJump {
        /// Its target.
        address: u64,
    },
    /// An integer division faulted.
    Division {
        /// Otherwise it overflowed.
        is_by_zero: bool,
    },
    /// A floating-point exception trapped.
    Trap(Trap),
    /// The stack ran out.
    StackOverflow,
    /// A block was freed twice.
    DoubleFree {
        /// The block.
        address: u64,
    },
    /// `free` rejected a pointer that the process had not allocated.
    BadFree {
        /// The pointer.
        address: u64,
    },
    /// The allocator found its own data damaged.
    CorruptHeap,
    /// The program called `abort`, as a failed assertion does.
    Abort,
    /// A Rust or Go program panicked.
    Panic,
    /// A Go test was marked as failed.
    FailedTest,
    /// Another signal ended the process.
    Signal,
    /// The process exited.
    Exit,
    /// It has ended inside an MPI call, of a fatal error or a crash of the library.
    InMpiCall {
        /// The function, as [`relive_mpi_table::find_by_id`] takes it.
        function: u32,
    },
    /// Its recording ends before it did.
    Unfinished,
    /// Nothing: the user has asked about this position.
    Position,
}

/// A floating-point exception.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Trap {
    /// `FE_INVALID`
    Invalid,
    /// `FE_DIVBYZERO`
    Division,
    /// `FE_OVERFLOW`
    Overflow,
    /// `FE_UNDERFLOW`
    Underflow,
    /// An operand is subnormal.
    Denormal,
}

/// A system call that has failed.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct FailedCall {
    /// The kernel's name for it.
    pub name: &'static str,
    /// The name of the error, such as `EBADF`.
    pub errno: String,
    /// What `strerror` says about that.
    pub meaning: String,
    /// Its path in quotes, or its descriptor.
    pub object: Option<String>,
}

/// One execution of one instruction.
#[derive(Clone, Debug)]
pub struct Site {
    /// The rank, in an MPI job.
    pub rank: Option<u32>,
    /// The number of the process.
    pub process: u32,
    /// The thread's name, such as `0.1`.
    pub thread: String,
    /// The logical thread, such as `goroutine 7` or `thread 0.1`.
    pub logical_thread: String,
    /// The argument for gdb's `goto`.
    pub position: String,
    /// The frames, innermost first.
    pub stack: Vec<Frame>,
    /// The innermost frame of the user's code.
    pub place: Frame,
    /// The text of its line.
    pub source: Option<String>,
    /// The locks that the thread held, by name or address.
    pub locks: Vec<String>,
}

/// The history of one value, from the failure backwards.
#[derive(Clone, Debug)]
pub struct Chain {
    /// What the value is to an earlier chain, if this one explains that.
    pub subject: Option<Subject>,
    /// The links, latest first.
    pub links: Vec<Link>,
    /// Why there are no more.
    pub end: End,
    /// If an MPI call may have written the value in the last link: what is needed to go on in the sender.
    pub received: Option<Received>,
    /// Where the value is, if the process may have inherited it.
    pub(crate) unwritten: Option<(Slot, Hint)>,
}

/// What a further chain is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// The size of the block that was overrun.
    Size,
    /// The address of the store that has overrun it.
    Address,
    /// The reference count of a block that was freed too early.
    Count,
}

/// A value that a rank has got from outside.
#[derive(Clone, Debug)]
pub struct Received {
    /// The index of the thread.
    pub thread: u32,
    /// The rank's MPI steps before and after the write.
    pub steps: [u64; 2],
    /// The value's address.
    pub address: u64,
    /// The value.
    pub contents: Vec<u8>,
    pub(crate) scalar: Option<relive_debuginfo::names::Scalar>,
    pub(crate) hint: Hint,
}

/// Something that a thread did with the value.
#[derive(Clone, Debug)]
pub struct Link {
    /// What it did.
    pub action: Action,
    /// Where and when.
    pub site: Site,
    /// The address of the memory or the heap block.
    pub address: Option<u64>,
    /// The size of the value, or of an allocated block.
    pub size: u64,
    /// The variable at that address, or for the heap the type and member.
    pub variable: Option<String>,
    /// The value, formatted by its type.
    pub value: Option<String>,
    /// The MPI function that has sent or received it, without `MPI_`.
    pub mpi_function: Option<&'static str>,
    /// It is a store of only a part of the value that the later link has read.
    pub is_part: bool,
    /// The value only passed through the thread's own stack.
    pub is_local: bool,
    /// How it was computed, if that is known.
    pub computation: Option<Computation>,
    /// The system call, if the value reports its failure.
    pub call: Option<FailedCall>,
    /// The race detector has found that this store races with the later link.
    pub races: bool,
}

/// One arithmetic operation.
#[derive(Clone, Debug)]
pub struct Computation {
    /// The operation with the values of its operands, such as `2.5 * -1e30`.
    pub expression: String,
    /// It compares them.
    pub is_comparison: bool,
    /// The operands.
    pub operands: Vec<Operand>,
    /// The index of the one with which the chain goes on, and the reason.
    pub followed: Option<(usize, Rule)>,
}

/// An input of a [`Computation`].
#[derive(Clone, Debug)]
pub struct Operand {
    /// Its value.
    pub value: String,
    /// The argument of `--value` that names it at the link's position.
    pub selector: String,
}

/// Why an operand is taken to explain a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Rule {
    /// There is no other.
    Only,
    /// The others are literals.
    Variable,
    /// It is the first NaN, or else the first infinity.
    NotFinite,
    /// A minimum, a maximum or a mask has let it through.
    Selected,
    /// It outweighs the other term.
    Dominant,
    /// It is the larger term of a result that is far too large.
    Larger,
    /// It is the factor or divisor that does most to the size of the result.
    Extreme,
    /// It is a huge factor whose chain leads to a store, while that of the larger factor finds no origin.
    Origin,
    /// It is a factor or a divisor of zero.
    Zero,
    /// It is the first that counts or marks an error.
    NotZero,
    /// It is the side of a comparison that was written last, so the other is its limit.
    Latest,
    /// It gives the result its sign.
    Negative,
    /// No operand stands out, and this one has contributed most to what is wrong with the result.
    Guess,
    /// It is a running total, which has the larger part of this round's change.
    Updated,
    /// It is what this round has added to a running total.
    Added,
}

/// The kind of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// The variable that the user named had the value.
    Held,
    /// The thread branched on it, in its last test before it chose the bad value.
    Tested,
    /// The thread loaded it.
    Read,
    /// It stored it.
    Stored,
    /// It put a constant into a register.
    Set,
    /// It computed it from several inputs.
    Computed,
    /// A system call or an intercepted function returned it.
    Returned,
    /// A system call or an intercepted function wrote it to memory.
    Received,
    /// The thread passed it to an MPI call.
    Sent,
    /// It passed it to a reduction.
    Contributed,
    /// The chain has passed over rounds of a loop, to the first moment with such a value.
    Skipped,
    /// The thread forked the process of the later links, which inherited the value.
    Forked,
    /// The thread allocated the block.
    Allocated,
    /// It freed the block.
    Freed,
    /// It closed the descriptor.
    Closed,
}

/// Why a chain ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum End {
    /// The value is a constant, or the address of a variable.
    Constant,
    /// The chain has ended at a constant that does not explain the value.
    Unknown,
    /// A system call has failed because its descriptor had been closed.
    Closed,
    /// The store lies beyond the end of the block.
    Overrun,
    /// It was computed from several inputs.
    Computed,
    /// It came from the kernel, or from a function that relive intercepts.
    Outside,
    /// Nothing has written the memory since the process started.
    Initial,
    /// Nothing has written it since the snapshot at which the trace begins.
    Dropped,
    /// Nothing has written it since its block was allocated.
    Unwritten,
    /// The value is the address of a new block.
    Allocation,
    /// The block had been freed.
    Freed,
    /// A reduction has made it, and none of the contributions stands out.
    Reduction,
    /// It came from an MPI call, and could not be found in the sender.
    Message,
    /// It has built up over many rounds of a loop.
    Accumulated,
    /// It came from the parent process, and could not be followed there.
    Inherited,
    /// This process has not written the memory, which it shares with a file or another process.
    Shared,
    /// The chain is longer than relive follows.
    Limit,
}
