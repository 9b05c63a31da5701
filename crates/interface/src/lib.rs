//! The C interface through which `relive-sync`, `relive-rpc` and `relive.h` reach a runtime of relive.
//!
//! A runtime exports one function, [`SYMBOL`], of the type [`Lookup`]. A library calls it once, before `main`, with
//! [`VERSION`]. If the symbol is absent, the program runs without relive and the library does not use this interface.
//!
//! A stored trace replays a program that has these types compiled in. So a released version never changes, and a runtime
//! serves it as long as it replays such traces: add a version instead. `crates/sync/include/relive.h` declares the same
//! types for C.
#![no_std]

#[cfg(feature = "client")]
extern crate alloc;

#[cfg(feature = "client")]
mod client;
#[cfg(feature = "client")]
mod value;

#[cfg(feature = "client")]
pub use client::{rpc_event_log, rpc_extension, runtime};
#[cfg(feature = "client")]
pub use value::Value;

use core::ffi::{CStr, c_void};
use core::fmt;
use core::sync::atomic::AtomicU64;

/// The version of the types in this file, and of the RPC records in `relive-tape`.
pub const VERSION: u32 = 1;

/// The name of a runtime's [`Lookup`] function.
pub const SYMBOL: &CStr = c"relive_interface";

/// Returns the interface, or null if this process is not recorded. Ends the process with [`Mismatch`] as its message if
/// the runtime does not serve `version`.
pub type Lookup = unsafe extern "C" fn(version: u32) -> *const Interface;

/// The error message for a library that asks for this version.
#[derive(Clone, Copy, Debug)]
pub struct Mismatch(pub u32);

impl fmt::Display for Mismatch {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "the program's relive library needs interface version {}, but this relive has version {VERSION}; use a \
             relive and a library of the same release",
            self.0
        )
    }
}

/// The runtime's state for one shared object. It starts as zeros and may lie in memory that processes share.
#[derive(Debug, Default)]
#[repr(C)]
pub struct Object([AtomicU64; 8]);

impl Object {
    /// An object that has not been accessed yet.
    pub const fn new() -> Self {
        Self([const { AtomicU64::new(0) }; 8])
    }
}

/// How a thread accesses an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Access {
    /// Together with other readers.
    Read = 0,
    /// Exclusively. The access creates a new version of the object.
    Write = 1,
}

/// What the runtime does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Mode {
    /// It records at the library level.
    Record = 0,
    /// It replays at the library level.
    Replay = 1,
    /// It records or replays at another level, where the libraries must do the same in both cases.
    OtherLevel = 2,
}

/// The index that [`Interface::poll_end`] takes for a poll that failed.
pub const NOT_READY: usize = usize::MAX;

/// The functions of a runtime.
///
/// A thread leaves each object that it has entered, with the same [`Access`], and does not enter it again before.
#[derive(Debug)]
#[repr(C)]
pub struct Interface {
    /// What the runtime does.
    pub mode: Mode,
    /// Waits until the thread may access the object.
    pub enter: unsafe extern "C" fn(&Object, Access),
    /// Ends an access.
    pub exit: unsafe extern "C" fn(&Object, Access),
    /// Starts polling this many objects. Returns the index to try first: in a replay, the one that was ready.
    pub poll_begin: unsafe extern "C" fn(count: usize) -> usize,
    /// Enters an object to test whether it is ready.
    pub poll_enter: unsafe extern "C" fn(&Object, Access),
    /// With the object's index, turns the test into an access that `exit` ends. With [`NOT_READY`], leaves the object.
    pub poll_end: unsafe extern "C" fn(&Object, Access, index: usize),
    /// Records these bytes. In a replay, overwrites them with the recorded ones.
    pub value: unsafe extern "C" fn(bytes: *mut u8, length: usize),
    /// The functions for RPC; only at the library level.
    pub rpc: Option<&'static Rpc>,
}

/// The runtime's handle for the tape of an RPC processor.
pub type Tape = *mut c_void;

/// The functions for RPC processors. The library encodes the records; the runtime only stores them. Calls on one tape
/// must not overlap.
#[derive(Debug)]
#[repr(C)]
pub struct Rpc {
    /// Opens the tape of the processor with this name. Ends the run if the name is taken, or unknown to the replay.
    pub open: unsafe extern "C" fn(name: Slice) -> Tape,
    /// Appends records, unless this is a replay, and sets the number of events that the processor has completed.
    pub append: unsafe extern "C" fn(Tape, records: Slice, events: u64),
    /// In a replay, describes the trace's processor with this index. Returns `false` past the last one.
    pub recorded: unsafe extern "C" fn(index: usize, into: &mut Recorded) -> bool,
    /// Says what the processor waits for; an empty text if nothing. relive prints this if the replay stalls.
    pub describe_wait: unsafe extern "C" fn(Tape, text: Slice),
    /// Reports a divergence and ends the run.
    pub diverge: unsafe extern "C" fn(text: Slice) -> !,
}

/// The name of a runtime's [`RpcExtension`], which is a static. A relive has it from trace format 17 on.
pub const RPC_EXTENSION_SYMBOL: &CStr = c"relive_rpc_extension";

/// Further functions for RPC processors.
#[derive(Debug)]
#[repr(C)]
pub struct RpcExtension {
    /// Replaces 1 or 8 bytes at this offset in the tape's records, with a single store.
    pub overwrite: unsafe extern "C" fn(Tape, offset: usize, bytes: Slice),
    /// Whether this replay accepts messages that differ from the recording.
    pub allows_other_data: extern "C" fn() -> bool,
    /// Passes a line to the user. relive prints the first one of a replay.
    pub warn: unsafe extern "C" fn(text: Slice),
}

/// The name of a runtime's [`EventLogLookup`] function. It is optional, so that it needs no new [`VERSION`].
pub const EVENT_LOG_SYMBOL: &CStr = c"relive_rpc_event_log";

/// Returns the function that logs RPC events for the timeline, or null if this process writes no event log.
pub type EventLogLookup = unsafe extern "C" fn() -> Option<LogRpcEvent>;

/// Logs an event of the processor with this tape. `texts` has the task, and then what the event names, each on a line.
pub type LogRpcEvent = unsafe extern "C" fn(Tape, RpcEvent, texts: Slice);

/// What a task of a replayed processor does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum RpcEvent {
    /// The main task starts. It names the processor.
    Start = 0,
    /// The task begins a call. It names the request and the method.
    Request = 1,
    /// A request has reached this processor, and has no task yet. It names the request.
    Arrival = 2,
    /// The task, a handler, is admitted. It names the request, the method and the entry point.
    Admission = 3,
    /// The task, a handler or a spawned task, has ended.
    End = 4,
    /// A call of the task has ended, or is dropped. It names the request.
    Result = 5,
    /// The task spawns the task that it names.
    Spawn = 6,
    /// The task starts to wait for the task that it names.
    Await = 7,
    /// The task has got the result of the task that it names.
    Join = 8,
    /// The request that has just arrived needs a place at an entry point with a limit. It names the request, the limit
    /// and the entry point.
    Queue = 9,
    /// The task, a handler, has returned the headers of its reply.
    Headers = 10,
    /// The task, a handler, was cancelled in the recording, or its request broke off.
    Abandoned = 11,
    /// The wait that the task has just begun has a time limit. It names the request or the awaited task.
    Timed = 12,
    /// The task starts to wait for a mutex. It names a request, whose `Result` ends the wait, and the mutex.
    LockRequest = 13,
    /// The task has locked the mutex that it names.
    Lock = 14,
    /// The mutex that the task has locked, and names, is unlocked.
    Unlock = 15,
}

impl RpcEvent {
    /// Every event, by ascending code.
    pub const ALL: [Self; 16] = [
        Self::Start,
        Self::Request,
        Self::Arrival,
        Self::Admission,
        Self::End,
        Self::Result,
        Self::Spawn,
        Self::Await,
        Self::Join,
        Self::Queue,
        Self::Headers,
        Self::Abandoned,
        Self::Timed,
        Self::LockRequest,
        Self::Lock,
        Self::Unlock,
    ];
}

/// A processor in the trace that is replayed. The slices stay valid until the process ends.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Recorded {
    /// Its name.
    pub name: Slice,
    /// Its records.
    pub records: Slice,
    /// The number of events that it completed.
    pub events: u64,
    /// Whether its process exited, as opposed to crashing, being killed or outliving the recording.
    pub has_exited: bool,
}

/// Borrowed bytes.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Slice {
    start: *const u8,
    length: usize,
}

impl Slice {
    /// Refers to `bytes`.
    pub const fn new(bytes: &[u8]) -> Self {
        Self { start: bytes.as_ptr(), length: bytes.len() }
    }

    /// The bytes.
    ///
    /// # Safety
    /// They must stay valid and unchanged for `'a`.
    pub unsafe fn get<'a>(self) -> &'a [u8] {
        // SAFETY: `new` took both from a slice, which the caller keeps alive.
        unsafe { core::slice::from_raw_parts(self.start, self.length) }
    }
}

const _: () = assert!(size_of::<Object>() == 64 && size_of::<Interface>() == 64);
