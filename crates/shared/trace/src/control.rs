//! The control block: memory shared by the launcher and all recorded or replayed processes.
//!
//! Each session has one memfd, which every process maps. Besides the environment variables below, it is the only thing
//! that crosses into the guest. Either side may die at any time, so each mutable word is atomic. The only lock guards
//! an instruction on process-shared memory, and its holder is known.
//!
//! Recording: a process whose data file must grow stores [`ProcessSlot::wanted`], then increments and wakes
//! [`Control::doorbell`]. The launcher calls `fallocate`, stores `reserved` or `error`, then increments and wakes
//! `reply`. Growing the file in the process could kill the program under `RLIMIT_FSIZE`.
//!
//! Replay: the header is followed by one [`TurnSlot`] for each recorded thread, and then by the plan ([`crate::plan`]).

use crate::declared::DeclaredAccesses;
use crate::scan_cache::ScanTable;
use crate::snapshot::LivenessQuery;
use core::sync::atomic::{AtomicI32, AtomicU32, AtomicU64};
pub use divergence::{Divergence, cause, claim};
pub use shared::{SharedFile, SharedLine, SharedObject};

pub mod children;
pub mod debugger;
pub mod disk;
mod divergence;
pub mod first_text;
pub mod flag;
pub mod flight;
pub mod rank;
pub mod redaction;
pub mod saved_code;
pub mod scheduler;
pub mod search;
mod shared;
pub mod timeout;

/// Environment variable with the path of the control block, e.g. `/proc/PID/fd/N`.
pub const ENV_CONTROL: &str = "RELIVE_CONTROL";
/// Environment variable with the parent link, `thread.child-number.clock` in decimal. Absent in the first process.
pub const ENV_LINK: &str = "RELIVE_LINK";
/// Environment variable that is set in a process that runs under the binary translator.
pub const ENV_TRANSLATE: &str = "RELIVE_TRANSLATE";
/// `Control::magic`.
pub const CONTROL_MAGIC: u64 = u64::from_le_bytes(*b"RLVCTRL\x01");
/// Maximum number of process images that record at the same time.
pub const PROCESS_SLOTS: usize = 1024;
/// Number of clocks for process-shared objects other than mutexes. Further objects share these clocks.
pub const SHARED_OBJECTS: usize = 1 << 14;
/// Number of [`SharedLine`]s. Further cache lines of process-shared memory share these entries.
pub const SHARED_LINES: usize = 1 << 12;
/// [`ProcessSlot::state`] while a process uses the slot.
pub const IN_USE: u32 = 1;
/// Maximum number of code ranges in a scan cache.
pub const SCAN_CACHE_ENTRIES: usize = 1024;
/// Maximum number of result words in a scan cache, over all its code ranges.
pub const SCAN_CACHE_WORDS: usize = 1 << 18;
/// Maximum number of files that are mapped `MAP_SHARED` and writable.
pub const SHARED_FILES: usize = 2048;
/// The room for each of them in a replay. Only the pages that are used take memory.
pub const SHARED_FILE_BYTES: u64 = 1 << 44;
/// Maximum number of `cpuid` leaves.
pub const CPUID_LEAVES: usize = 256;
/// Number of debugger stops: one for each access of a race.
pub const STOPS: usize = 2;
/// Number of breakpoint hits that gdb can count in about a second. The runtime counts larger numbers itself.
pub const GDB_HITS_MAX: u64 = 2000;
/// Maximum length of a folder's path.
pub const FOLDER_BYTES_MAX: usize = 4096;
/// The size of [`Control::job_command`].
pub const JOB_COMMAND_BYTES: usize = 16 << 10;

/// Bits of the write count in [`Control::last_output`].
pub const OUTPUT_COUNT_BITS: u32 = 40;
/// Capacity of [`Control::redacted`].
pub const PATTERN_BYTES_MAX: usize = 4096;
/// Capacity of [`Control::auxv`], including the terminating entry.
pub const AUXV_ENTRIES_MAX: usize = 32;

/// Values of [`Control::mode`].
pub mod mode {
    /// The session is over: stop recording.
    pub const CLOSED: u32 = 0;
    /// Recording.
    pub const RECORD: u32 = 1;
    /// Replaying.
    pub const REPLAY: u32 = 2;
    /// The recording reached its time or size limit, or an invariant is broken: stop recording silently.
    pub const LIMIT_REACHED: u32 = 3;
}

/// Values of [`Control::status_line`]: what the terminal's current line holds.
pub mod status_line {
    /// Nothing.
    pub const EMPTY: u32 = 0;
    /// The launcher is writing its progress there.
    pub const DRAWING: u32 = 1;
    /// The launcher's progress, which the program's next output replaces.
    pub const PROGRESS: u32 = 2;
    /// Output of the program.
    pub const OUTPUT: u32 = 3;
    /// The characters that erase the line.
    pub const ERASE: &str = "\r\x1b[K";
}

/// Maximum number of instructions in [`Accesses`].
pub const ACCESSES_MAX: usize = 1 << 18;

/// The header of the control block.
#[derive(Debug)]
#[repr(C)]
pub struct Control {
    /// [`CONTROL_MAGIC`].
    pub magic: u64,
    /// [`crate::layout::FORMAT_VERSION`].
    pub version: u32,
    /// The format version of the recording. In a replay it may be older than `version`.
    pub recorded_version: u32,
    /// One of [`mode`].
    pub mode: AtomicU32,
    /// Process id of the launcher.
    pub launcher: u32,
    /// Number of processors available to the launcher.
    pub processors: u32,
    /// Bits of [`flag`].
    pub flags: u32,
    /// Futex that a process increments to notify the launcher of a request.
    pub doorbell: AtomicU32,
    /// Index of the next process image. The launcher creates the data file of image 0.
    pub next_process: AtomicU32,
    /// Index of the next thread (recording). Thread 0 is the first process's main thread.
    pub next_thread: AtomicU32,
    /// Number of [`TurnSlot`]s and plan threads (replay).
    pub thread_count: u32,
    /// Byte offset of the turn slots in the control block; a multiple of 64.
    pub turns_offset: u64,
    /// Byte offset of the plan; a multiple of 64.
    pub plan_offset: u64,
    /// Size of the whole control block.
    pub total_bytes: u64,
    /// Length of `folder`.
    pub folder_len: u32,
    /// Length of `source`.
    pub source_len: u32,
    /// Length of `races`.
    pub races_len: u32,
    /// Device and inode of the launcher's standard output and standard error (recording).
    pub outputs: [[AtomicU64; 2]; 2],
    /// Bytes of standard output and standard error that the replay has produced so far.
    pub output_bytes: [AtomicU64; 2],
    /// Bytes of each that an earlier attempt at this replay has echoed. They are not echoed again.
    pub output_bytes_before: [AtomicU64; 2],
    /// The last process that the replay ended at an exec, because the new program was not recorded.
    pub left_out: AtomicU32,
    /// All replayed threads with a smaller index have run their last event, except thread 0, which usually outlives the
    /// others.
    pub finished_below: AtomicU32,
    /// One more than the largest index of a thread that was created in this replay.
    pub created_below: AtomicU32,
    /// Number of threads created in this replay. A scan of the turn slots must be repeated if it changed meanwhile.
    pub created_count: AtomicU32,
    /// The largest clock that any thread had before a call that may wake another thread through the kernel (recording).
    /// A thread that returns from such a wait advances its clock to this value.
    pub kernel_clock: AtomicU64,
    /// The size limit of the trace in bytes (recording).
    pub bytes_limit: AtomicU64,
    /// Bytes of chunks and inputs written so far.
    pub bytes_used: AtomicU64,
    /// The last timestamp that belongs to a recording that reached a limit; `u64::MAX` until then.
    pub cut: AtomicU64,
    /// Number of futex waits that the program made directly while such waits were not ordered (recording).
    pub unordered_waits: AtomicU64,
    /// Futex: one of [`debugger`], when a single process is replayed under a debugger.
    pub debugger: AtomicU32,
    /// Absolute path of the folder to write to: the trace (recording) or the derived order (replay).
    pub folder: [u8; FOLDER_BYTES_MAX],
    /// Absolute path of the trace folder.
    pub source: [u8; FOLDER_BYTES_MAX],
    /// Absolute path of the folder for the race detector's files; see [`crate::races`].
    pub races: [u8; FOLDER_BYTES_MAX],
    /// Absolute path of the event log that a replay writes, and then zeros; empty if it writes none.
    pub event_log: [u8; FOLDER_BYTES_MAX],
    /// Byte offset of the list of packed files (replay of a packed trace). An entry has the file's device and inode on
    /// this machine, then those in the recording.
    pub files_offset: u64,
    /// Number of entries at `files_offset`.
    pub files_count: u64,
    /// Absolute path of the folder through which traces share saved files, and then zeros; may be empty.
    pub file_store: [u8; FOLDER_BYTES_MAX],
    /// Words that each end in a zero, and then zeros (recording). The first has the names of MPI launchers, with blanks
    /// between them. The others are the command that is put before such a launcher. May be empty.
    pub job_command: [u8; JOB_COMMAND_BYTES],
    /// Start of the recording, in seconds and nanoseconds; `u64::MAX` if no files are saved.
    pub save_files_since: [u64; 2],
    /// Byte offset of the list of saved files (replay). An entry has [`crate::saved_files::ENTRY_WORDS`] words.
    pub saved_files_offset: u64,
    /// Number of entries at `saved_files_offset`.
    pub saved_files_count: u64,
    /// The recorded auxiliary vector entries that describe the machine (replay), up to the first of type 0. Empty if
    /// the recording has none.
    pub auxv: [[u64; 2]; AUXV_ENTRIES_MAX],
    /// The first divergence.
    pub divergence: Divergence,
    /// The first non-fatal divergence, after which the replay went on.
    pub nonfatal: Divergence,
    /// Number of non-fatal divergences.
    pub nonfatal_count: AtomicU64,
    /// One slot for each running process image.
    pub processes: [ProcessSlot; PROCESS_SLOTS],
    /// Clocks of process-shared objects.
    pub shared: [SharedObject; SHARED_OBJECTS],
    /// Clocks that order atomic instructions on process-shared memory, by cache line.
    pub lines: [SharedLine; SHARED_LINES],
    /// The launcher's descriptor of the memory that backs all shared file mappings (replay).
    pub pool: u32,
    /// In a confined replay, the inherited socket on which the launcher takes requests; otherwise 0. Such a replay has
    /// also inherited the launcher's descriptors that this block names, under the same numbers.
    pub requests: u32,
    /// Files that are mapped `MAP_SHARED` and writable.
    pub files: [SharedFile; SHARED_FILES],
    /// Results of scanning code for system calls.
    pub syscall_scans: ScanTable,
    /// Results of scanning code for nondeterministic instructions.
    pub nondet_scans: ScanTable,
    /// Results of scanning code for atomic read-modify-write instructions.
    pub atomic_scans: ScanTable,
    /// The recorded `cpuid` results, if the environment is recorded.
    pub cpuid: Cpuid,
    /// A replayed process's query about its own code, and the launcher's answer.
    pub liveness: LivenessQuery,
    /// Length of `redacted`.
    pub redacted_len: u32,
    /// NUL-terminated name patterns of the environment variables to redact (recording); see [`crate::pattern`].
    pub redacted: [u8; PATTERN_BYTES_MAX],
    /// The values of those variables.
    pub redaction: redaction::Redaction,
    /// The log of system calls that `relive pack` asks for (replay).
    pub call_log: crate::call_log::Request,
    /// The last write to the session's output (recording). The low [`OUTPUT_COUNT_BITS`] bits count all writes; the
    /// other bits hold the writer's thread index plus one.
    pub last_output: AtomicU64,
    /// The largest clock that a thread had at such a write (recording).
    pub output_clock: AtomicU64,
    /// For each of the two outputs, the kernel id of the thread that is writing to it, or 0 (recording). If both are
    /// the same file, only the first entry is used.
    pub writing: [AtomicU32; 2],
    /// 1 once a thread of a multi-threaded process has ended a timed wait, or will do so while an order is derived.
    pub has_timed_waits: AtomicU32,
    /// Number of recorded writes that have been echoed (replay).
    pub echoed: AtomicU64,
    /// Futex that is incremented with `echoed` while `echo_waiters` is not 0.
    pub echo_futex: AtomicU32,
    /// Number of threads that are waiting until other threads' writes have been echoed.
    pub echo_waiters: AtomicU32,
    /// The errno that stopped the echo of output, e.g. for a closed pipe or a full disk; 0 if none.
    pub echo_errno: AtomicU32,
    /// Where threads stop for the debugger (replay).
    pub stops: [Stop; STOPS],
    /// Index plus one of the thread that an earlier replay found stuck in a spin loop; 0 if none is known.
    pub stuck_thread: u64,
    /// Plain accesses that are ordered like atomic instructions.
    pub accesses: Accesses,
    /// Accesses that debug information declares atomic (recording).
    pub declared: DeclaredAccesses,
    /// The terminated paths of the files that get copies of standard output and standard error, or zeros.
    pub output_copies: [[core::sync::atomic::AtomicU8; rank::COPY_PATH_BYTES]; 2],
    /// State that only an MPI rank uses.
    pub rank: rank::Rank,
    /// Recorded processes that have no slot in `processes`.
    pub children: children::Children,
    /// The waits that have ended by a timeout.
    pub expiries: timeout::Expiries,
    /// The statement of the first broken invariant of the runtime.
    pub broken: first_text::FirstText,
    /// The first interference of each kind, by the number of the kind (recording).
    pub interference: [first_text::FirstText; crate::interference::Kind::ALL.len()],
    /// The times at which the syscall level logs marks and takes snapshots.
    pub flight: flight::Flight,
    /// One of [`status_line`] (replay).
    pub status_line: AtomicU32,
    /// For each of the two outputs, 1 if it is a terminal on which the launcher may show its progress (replay).
    pub terminals: [AtomicU32; 2],
    /// State that only the serial level uses.
    pub scheduler: scheduler::Scheduler,
    /// Under the gdb server: the locks that the debugged process holds.
    pub locks: debugger::HeldLocks,
    /// The order of racing accesses, for `relive replay --search` and the traces that it has solved.
    pub search: search::Search,
    /// The files with translated code (recording).
    pub saved_code: saved_code::SavedCode,
    /// The link to the gdb server. It is the last field, and the only one that a checkpoint does not restore.
    pub gdb: debugger::Link,
}

/// Instructions whose plain accesses are known to race, and are therefore ordered.
#[derive(Debug)]
#[repr(C)]
pub struct Accesses {
    /// Number of entries in `list`.
    pub count: u32,
    /// One bit for each entry of `list`, set once a process of the session has mapped that instruction.
    pub mapped: [AtomicU64; ACCESSES_MAX / u64::BITS as usize],
    /// The file key ([`crate::accesses::key`]) and file offset of each instruction, in ascending order.
    pub list: [[u64; 2]; ACCESSES_MAX],
}

/// A point in a replay at which a thread calls a function on which the debugger has a breakpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct Stop {
    /// The thread's index plus one; 0 if the stop is unused.
    pub thread: u64,
    /// Number of events that the thread has completed at that point.
    pub event: u64,
    /// The instruction before which the thread is to stop.
    pub instruction: u64,
    /// The instruction whose hits are counted: `instruction`, or the next one if that has a `rep` prefix.
    pub counted: u64,
    /// How often the thread reaches `counted` after the event. 0 if the thread is already inside the call that makes
    /// the access, or if `counted` comes after the access.
    pub count: u64,
}

/// The `cpuid` results of the recording's processor. The program gets these instead of executing `cpuid`.
#[derive(Debug)]
#[repr(C)]
pub struct Cpuid {
    /// Number of leaves; 0 if the program may execute `cpuid` itself.
    pub count: u32,
    /// Leaf, subleaf, and the four result registers.
    pub leaves: [[u32; 6]; CPUID_LEAVES],
}

/// The slot of a running process image.
#[derive(Debug)]
#[repr(C, align(64))]
pub struct ProcessSlot {
    /// 0 if free, else [`IN_USE`]. The process claims and frees it; the launcher frees it if the process died.
    pub state: AtomicU32,
    /// Process id.
    pub pid: AtomicU32,
    /// Index of the image.
    pub process: AtomicU32,
    /// Futex that the launcher increments with each reply.
    pub reply: AtomicU32,
    /// The data file size in bytes that the process requests.
    pub wanted: AtomicU64,
    /// Bytes of the data file that the process may use.
    pub reserved: AtomicU64,
    /// errno of a failed reservation, 0 if none.
    pub error: AtomicI32,
    /// Futex: 1 while the child that writes a snapshot still has the program's descriptors.
    pub is_forking: AtomicU32,
    /// The low half is the number of windows of the inputs file that are complete. The high half is the file's index.
    pub complete_inputs: AtomicU64,
}

/// Values of [`TurnSlot::state`].
pub mod turn {
    /// Not created yet.
    pub const UNBORN: u32 = 0;
    /// Running the program's code.
    pub const RUNNING: u32 = 1;
    /// Waiting for its turn: see `waits_for` and `wants`.
    pub const WAITING: u32 = 2;
    /// Blocked without a timeout in a real primitive (a join or a static initialiser).
    pub const BLOCKED: u32 = 3;
    /// Held after its last recorded event, because the recording ended before the thread did.
    pub const PARKED: u32 = 4;
    /// The thread has ended.
    pub const ENDED: u32 = 5;
    /// Stopped at a divergence.
    pub const DIVERGED: u32 = 6;
    /// In a timed wait: waiting, for a limited time, until other threads reach their recorded progress.
    pub const TIMED_WAIT: u32 = 7;
    /// Inside an MPI call, where it may wait for other ranks.
    pub const IN_MPI: u32 = 8;
    /// Switched out at the serial level, and waiting for its next run.
    pub const SUSPENDED: u32 = 9;
}

/// The fields that other threads poll while they wait for a thread. They have their own cache lines, away from the
/// fields written at every event: a store to a polled line costs a cache line transfer, inside a critical section.
#[derive(Debug)]
#[repr(C, align(128))]
pub struct Awaited {
    /// Timestamp of the thread's next event; `u64::MAX` before its creation and past its last event.
    pub next: AtomicU64,
    /// [`TurnSlot::events`] as of the last event that other threads are likely to wait for; never greater than it.
    pub published_events: AtomicU64,
    /// While an order is derived: the clock that the thread joined in its next timed wait, or in the one that it has
    /// just left. 0 before the thread starts, `u64::MAX` if there is no such wait.
    pub timed_wait_clock: AtomicU64,
    /// Right after a timed wait, the value that `next` would have without that wait; otherwise 0.
    pub next_after_wait: AtomicU64,
    /// Number of timed waits that the thread has completed (only while an order is derived or followed).
    pub timed_waits_done: AtomicU64,
    /// In a rank that follows an order trace: the position of the last OpenMP operation that the thread has completed.
    pub openmp_position: AtomicU64,
    /// How often the thread has polled in waits for a turn that it gives up after a number of polls. While this grows,
    /// the replay is not stuck.
    pub limited_polls: AtomicU64,
}

/// The progress of one replayed thread. Other threads wait on it, and the launcher's watchdog reads it.
#[derive(Debug)]
#[repr(C)]
pub struct TurnSlot {
    /// What waiting threads poll.
    pub awaited: Awaited,
    /// Number of completed events, including their effects.
    pub events: AtomicU64,
    /// The smallest `next` (strict timestamp order) or `events` (derived order) that a sleeping thread waits for;
    /// `u64::MAX` if none sleeps.
    pub wake_at: AtomicU64,
    /// The program's call site of the current call; 0 if unknown.
    pub pc: AtomicU64,
    /// While `WAITING`: the timestamp (strict timestamp order) or event count (derived order) that `waits_for` must
    /// reach.
    pub wants: AtomicU64,
    /// Number of system call records that the thread has replayed.
    pub calls: AtomicU64,
    /// How often the race detector has run for this thread. While this grows, the thread is slow but not spinning.
    pub detector_runs: AtomicU64,
    /// Futex that is incremented when `wake_at` is reached.
    pub sequence: AtomicU32,
    /// One of [`turn`].
    pub state: AtomicU32,
    /// Kernel id of the thread in this replay.
    pub tid: AtomicU32,
    /// Process id in this replay.
    pub pid: AtomicU32,
    /// The thread it waits for, while `WAITING`.
    pub waits_for: AtomicU32,
    /// Kind of the current event (`order::Kind`); 0 if none.
    pub kind: AtomicU32,
    /// If this thread has run its last event, so have all threads from its index up to this one (exclusive). 0 if
    /// unknown.
    pub finished_until: AtomicU32,
    /// 1 once the thread has replayed all its events and system calls.
    pub is_done: AtomicU32,
    /// 1 while a conditional breakpoint searches for the point of an asynchronous signal, which slows the thread down.
    pub seeks_signal_point: AtomicU32,
    /// The MPI function that it entered last (`relive_mpi_table::id_of`).
    pub mpi_function: AtomicU32,
    /// The MPI calls that it has entered, as [`crate::mpi::Head::started`] counts them.
    pub mpi_calls: AtomicU64,
    /// 1 once it has made, or is inside, its last recorded MPI call.
    pub mpi_done: AtomicU32,
    /// 1 once it has received the signal that ends its process, as recorded.
    pub has_crashed: AtomicU32,
    /// Asynchronous signals whose recorded instruction the replay has not found, including the one it is looking for.
    pub unplaced_signals: AtomicU32,
    /// While `WAITING`: 1 if `wants` is a timestamp, and 0 if it is a count.
    pub wants_time: AtomicU32,
    /// Under the gdb server: the address of the thread's [`debugger::ThreadView`] while it lives, else 0.
    pub view: AtomicU64,
    /// Its last racing access; see [`search::Access::publish`].
    pub access: AtomicU64,
}

const _: () = assert!(size_of::<TurnSlot>() == 256);
const _: () = assert!(size_of::<ProcessSlot>() == 64);
const _: () = assert!(core::mem::offset_of!(Control, processes) % 64 == 0);
