//! The report that a replayed process leaves in the control block when it diverges.

use core::sync::atomic::{AtomicU32, AtomicU64};

/// Values of [`Divergence::cause`].
pub mod cause {
    /// None so far.
    pub const NONE: u32 = 0;
    /// The check hash differs: one of the last 256 events was of another kind.
    pub const HASH: u32 = 1;
    /// The event's recorded clock jump does not match the object's recomputed clock.
    pub const CLOCK: u32 = 2;
    /// The thread goes on after its last recorded event although it ended in the recording.
    pub const MORE_EVENTS: u32 = 3;
    /// The thread ended with recorded events left.
    pub const FEWER_EVENTS: u32 = 4;
    /// A thread was created that the recording doesn't have.
    pub const MORE_THREADS: u32 = 5;
    /// The program skipped an operation that has a recorded result, or made one whose result is not recorded.
    pub const VALUE: u32 = 6;
    /// An object was not free although it was this thread's turn.
    pub const BUSY: u32 = 7;
    /// A call that succeeded in the recording failed in the replay, e.g. thread creation.
    pub const FAILED: u32 = 8;
    /// A stream of the plan is malformed.
    pub const MALFORMED: u32 = 9;
    /// The program made a different system call than recorded, or used incompatible arguments.
    pub const CALL: u32 = 10;
    /// Memory can't be mapped at its recorded address.
    pub const ADDRESS: u32 = 11;
    /// Not a divergence: the process shares memory with other processes, so it can't be replayed on its own.
    pub const SHARED: u32 = 12;
    /// The program wrote different bytes than in the recording.
    pub const OUTPUT: u32 = 13;
    /// Like [`OUTPUT`], for a write to a file; the replay goes on.
    pub const NONFATAL_OUTPUT: u32 = 14;
    /// A child was killed by the signal in `found`, but ended by itself in the recording.
    pub const KILLED: u32 = 15;
    /// An MPI call differs from the recorded one; [`crate::control::rank::Rank::text`] says how.
    pub const MPI: u32 = 16;
    /// A thread crashed with the signal in `found` at the instruction in `pc`, which is not the recorded crash.
    pub const CRASH: u32 = 17;
    /// A thread did not pass the point at which the serial scheduler switched it out, or blocked where it had not.
    pub const SCHEDULE: u32 = 18;
    /// Like [`OUTPUT`], in a trace with redacted variables; the replay goes on.
    pub const REDACTED_OUTPUT: u32 = 19;
    /// Not a divergence: [an invariant](crate::control::Control::broken) of the runtime is broken.
    pub const INVARIANT: u32 = 20;
}

/// Values of [`Divergence::claimed`].
pub mod claim {
    /// No thread has diverged.
    pub const FREE: u32 = 0;
    /// A thread is filling in the fields.
    pub const BEGUN: u32 = 1;
    /// The fields are complete.
    pub const COMPLETE: u32 = 2;
    /// The launcher has formatted the report, which requires the process to be alive.
    pub const FORMATTED: u32 = 3;
}

/// The first divergence of a replay. The diverged process waits for the launcher's verdict.
#[derive(Debug)]
#[repr(C)]
pub struct Divergence {
    /// One of [`claim`].
    pub claimed: AtomicU32,
    /// One of [`cause`].
    pub cause: AtomicU32,
    /// Index of the thread that diverged.
    pub thread: AtomicU32,
    /// Kind of the operation that the program attempted (`order::Kind`).
    pub did: AtomicU32,
    /// The thread's event number.
    pub event: AtomicU64,
    /// What was recorded: the hash, clock or value.
    pub expected: AtomicU64,
    /// What the replay found instead.
    pub found: AtomicU64,
    /// The call site in the program.
    pub pc: AtomicU64,
    /// Address of the object.
    pub object: AtomicU64,
}
