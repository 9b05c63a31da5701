//! Bits of [`super::Control::flags`]: the options that the launcher sets for all processes of a session.

/// Replay follows the timestamps and writes the derived order to `learn-p{process:05}.trace`.
pub const DERIVE_ORDER: u32 = 1;
/// Replay follows the derived order of the plan.
pub const DERIVED: u32 = 2;
/// A debugger is attached, so the runtime never gives up on its own.
pub const DEBUGGER: u32 = 4;
/// `membarrier` works: publishers need no fence (`MEMBARRIER_CMD_GLOBAL_EXPEDITED`).
pub const MEMBARRIER: u32 = 8;
/// The program may have been rebuilt: stdio operations that are not in the recording run without an event.
pub const REBUILT: u32 = 16;
/// The environment (system calls and other inputs) is part of the recording.
pub const ENVIRONMENT: u32 = 32;
/// File names resolve to the files of a packed trace instead of this machine's.
pub const PACKED: u32 = 1 << 10;
/// The race detector's detection pass: the replay finds which bytes race.
pub const RACES: u32 = 1 << 12;
/// The race detector's identification pass: the replay watches the racing bytes.
pub const RACES_WATCHED: u32 = 1 << 13;
/// With [`RACES_WATCHED`]: collect the instructions that access watched bytes, instead of reporting races.
pub const COLLECT_ACCESSES: u32 = 1 << 22;
/// The recording stops before the disk is full; see [`super::disk`].
pub const SPARES_DISK: u32 = 1 << 14;
/// With [`RACES`]: log every read in every segment, so that no cache line's result depends on speculation.
pub const EACH_READ: u32 = 1 << 24;
/// With [`RACES`] or [`RACES_WATCHED`]: OpenMP's edges come from its constructs, and its runtime is not instrumented.
pub const OPENMP_CONSTRUCTS: u32 = 1 << 31;
/// All code of the program runs under the translator.
pub const TRANSLATED: u32 = 1 << 11;
/// Replay: a trace of the serial or the atomics level is replayed at the sync level.
pub const WITHOUT_SCHEDULES: u32 = 1 << 16;
/// With [`WITHOUT_SCHEDULES`]: the atomic events of the trace were dropped, and the others have new numbers.
pub const WITHOUT_ATOMICS: u32 = 1 << 15;
/// Relaxed order: an event need not wait for smaller timestamps that can't affect it. Set only if a replay that
/// diverges will be retried in strict timestamp order.
pub const RELAXED_ORDER: u32 = 1 << 17;
/// Atomic read-modify-write instructions are events.
pub const ATOMICS: u32 = 1 << 20;
/// Print no informational messages, only errors.
pub const QUIET: u32 = 1 << 18;
/// Hide what the program writes to its standard error.
pub const SILENT: u32 = 1 << 25;
/// Replay a single process. The plan gives each process its role.
pub const SINGLE_PROCESS: u32 = 256;
/// The processes are one rank of an MPI job: MPI calls are intercepted, and the MPI library is opaque.
pub const MPI: u32 = 1 << 26;
/// With [`MPI`] and [`ENVIRONMENT`]: a self-contained trace is being derived from an order trace. The plan of the order
/// trace guides the program during this recording.
pub const GUIDED: u32 = 1 << 27;
/// Recording: every process comes under the serial scheduler when it needs it. Replay: some thread has a schedule.
pub const SERIAL: u32 = 1 << 28;
/// With [`SYSCALL`]: a process runs untranslated until it needs the scheduler.
pub const UNTRANSLATED: u32 = 1 << 29;
/// Replay: the serial scheduler also drives the processes that have no schedule.
pub const DRIVEN: u32 = 1 << 30;
/// The race detector takes no edge from an unlock to a lock, and so finds the races that another order might show.
pub const IGNORES_LOCKS: u32 = 1 << 23;
/// The program is a test, which may check what its children print. So a warning goes to the launcher instead of a
/// redirected standard error.
pub const TEST: u32 = 512;
/// The test must have its native verdict. A program that might not have it when recorded runs unrecorded.
pub const KEEPS_VERDICT: u32 = 1 << 19;
/// Every program runs at the syscall level.
pub const SYSCALL: u32 = 64;
/// Those programs do that the preloaded library cannot record.
pub const SYSCALL_IF_NEEDED: u32 = 128;
/// Replay: the error of the runtime's last lookup stays in the program's heap, as it did in the recording.
pub const KEEPS_FAILED_LOOKUP: u32 = 1 << 21;
