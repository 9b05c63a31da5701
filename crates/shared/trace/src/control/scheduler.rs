//! The part of the control block for the serial level: the run queue of a recording, the shared turn of a replay, and
//! what `relive hunt` exchanges with the scheduler.

use core::sync::atomic::{AtomicU8, AtomicU32, AtomicU64};

/// Maximum number of threads under the scheduler at one time, over all processes.
pub const MEMBERS: usize = 1 << 14;
/// Number of futex words on which replayed threads wait for their tickets.
/// Each switch also wakes the other threads that wait on the same one.
pub const BELLS: usize = 1024;
/// Maximum number of instructions in [`Chaos::accesses`].
pub const CHAOS_ACCESSES: usize = 64;
/// Maximum number of programs in [`Chaos::spared`].
pub const SPARED_PROGRAMS: usize = 16;
/// The size of [`Chaos::points`].
pub const POINT_SLOTS: usize = 1 << u8::BITS;

/// The state of the serial level.
#[derive(Debug)]
#[repr(C)]
pub struct Scheduler {
    /// The number of images that have started at the syscall level.
    pub syscall_level_images: AtomicU32,
    /// The kernel id of the thread that may change `shared` and `members`, or 0.
    pub lock: AtomicU32,
    /// All members from this index on are free.
    pub used: AtomicU32,
    /// When `used` reaches this number, the members of dead processes are freed.
    pub sweep_at: AtomicU32,
    /// The id of a process in which every thread waits for another one; otherwise 0.
    pub deadlock: AtomicU32,
    /// Whether a signal handler may still end that deadlock, as a value of [`signalled`].
    pub may_be_signalled: AtomicU32,
    /// Counts how often a thread has started to wait, which orders the queues.
    pub arrivals: AtomicU64,
    /// The number of context switches in the processes whose replay the scheduler drives.
    pub switches: AtomicU64,
    /// A checksum of their positions.
    pub checksum: AtomicU64,
    /// The scheduler of all processes that share memory (recording).
    pub shared: Domain,
    /// Its turn (replay).
    pub turn: Turn,
    /// How schedules are chosen.
    pub chaos: Chaos,
    /// The context switches around which a replay reports accesses.
    pub inspection: Inspection,
    /// A bit for each process image that the race detector leaves out.
    pub unanalysed: [AtomicU64; 64],
    /// In a recording: for how many nanoseconds threads have waited for their turns while they could have computed.
    pub crowded_ns: AtomicU64,
    /// The most threads of one scheduler that could run at once then.
    pub crowd: AtomicU32,
    /// The threads under the scheduler (recording).
    pub members: [Member; MEMBERS],
}

/// A set of threads of which one runs at a time.
#[derive(Debug, Default)]
#[repr(C)]
pub struct Domain {
    /// The index plus one of the member that may run, or 0. The highest bit is set once it has begun its run.
    pub holder: AtomicU32,
    /// 1 while some member is woken ([`Member::is_woken`]).
    pub has_woken: AtomicU32,
    /// The process and thread id of a thread whose exit the next holder must wait for, or zeros.
    pub exiting: [AtomicU32; 2],
    /// The ticket of the next run.
    pub ticket: AtomicU64,
    /// The largest clock that a thread had at the end of a run.
    pub clock: AtomicU64,
}

/// Values of [`Scheduler::may_be_signalled`].
pub mod signalled {
    /// The process has no such handler.
    pub const NEVER: u32 = 0;
    /// It has one, or has sent a signal to one of its threads.
    pub const PERHAPS: u32 = 1;
    /// It has only handlers of the signals that ask a program to end, which another process may send.
    pub const BY_OTHER_PROCESS: u32 = 2;
}

/// Values of [`Member::state`].
pub mod member {
    /// The entry is unused.
    pub const FREE: u32 = 0;
    /// The thread runs, or could run.
    pub const RUNNABLE: u32 = 1;
    /// The thread is in a system call that may block.
    pub const IN_KERNEL: u32 = 2;
    /// The thread waits on a futex that the scheduler emulates.
    pub const WAITING: u32 = 3;
    /// Like [`WAITING`], with a timeout.
    pub const WAITING_TIMED: u32 = 4;
    /// The thread was killed during a run.
    pub const KILLED: u32 = 5;
}

/// A thread under the scheduler.
#[derive(Debug, Default)]
#[repr(C, align(64))]
pub struct Member {
    /// One of [`member`].
    pub state: AtomicU32,
    /// The index of its process image.
    pub process: AtomicU32,
    /// 1 if it belongs to [`Scheduler::shared`], 0 if it belongs to its process's own scheduler.
    pub is_shared: AtomicU32,
    /// Its process id.
    pub pid: AtomicU32,
    /// Its kernel id; that of its creator until it has started.
    pub tid: AtomicU32,
    /// The futex word on which it sleeps. The thread that wakes it increments the word.
    pub bell: AtomicU32,
    /// While it waits on a futex: the value that it expects there.
    pub expected: AtomicU32,
    /// The bitset of that wait.
    pub bitset: AtomicU32,
    /// 1 if it has become runnable after a wait, and has not run since.
    pub is_woken: AtomicU32,
    /// Its index among the threads of the trace.
    pub thread: AtomicU32,
    /// The address of the futex on which it waits.
    pub address: AtomicU64,
    /// [`Scheduler::arrivals`] when it last started to wait.
    pub arrival: AtomicU64,
    /// Under the strategies that use priorities, the runnable thread with the greatest one runs.
    pub priority: AtomicU64,
}

/// Whose run it is in a replay.
#[derive(Debug)]
#[repr(C)]
pub struct Turn {
    /// The ticket of the current run, or [`Turn::OVER`].
    pub ticket: AtomicU64,
    /// The kernel id of the thread that has begun that run, or 0.
    pub holder: AtomicU32,
    /// The process and thread id of a thread whose exit the next run must wait for.
    pub exiting: [AtomicU32; 2],
    /// A thread waits for ticket `t` on the futex `bells[t % BELLS]`.
    pub bells: [AtomicU32; BELLS],
}

impl Turn {
    /// A turn that is at ticket 0.
    pub const fn first() -> Self {
        Self {
            ticket: AtomicU64::new(0),
            holder: AtomicU32::new(0),
            exiting: [const { AtomicU32::new(0) }; 2],
            bells: [const { AtomicU32::new(0) }; BELLS],
        }
    }

    /// The recording ends inside the current run, so no later one can be replayed.
    pub const OVER: u64 = u64::MAX;
}

/// Values of [`Chaos::strategy`].
pub mod strategy {
    /// No chaos: threads take turns.
    pub const ROUND_ROBIN: u32 = 0;
    /// Probabilistic concurrency testing (Burckhardt et al. 2010): random priorities, lowered at random points.
    pub const PRIORITIES: u32 = 1;
    /// A thread chosen uniformly runs after each point.
    pub const UNIFORM: u32 = 2;
    /// At random points a thread is held back for a while, even if no other one can run.
    pub const STARVATION: u32 = 3;
    /// Random priorities, lowered at the instructions in [`super::Chaos::accesses`].
    pub const ACCESSES: u32 = 4;
    /// Random priorities, lowered for every thread that reaches one of a few places.
    pub const HOLD_BACK: u32 = 5;
    /// One thread sleeps before one of the instructions in [`super::Chaos::accesses`].
    pub const DELAYED_ACCESS: u32 = 6;
    /// The threads follow the [script](crate::script).
    pub const SCRIPT: u32 = 7;
    /// Random priorities, lowered at random around the operations on a few objects.
    pub const FEW_OBJECTS: u32 = 8;
    /// Like [`UNIFORM`], and from a random point on all threads but one sleep often.
    pub const SLOW_THREADS: u32 = 9;
    /// Threads are preempted while their last stores are still buffered.
    pub const DELAYED_STORES: u32 = 10;
    /// The named accesses are pairs, and the second of each waits for the first.
    pub const RACE_ORDER: u32 = 11;
    /// Like [`ROUND_ROBIN`], with the translations and the script file of the other runs of a hunt.
    pub const PLAIN: u32 = 12;
    /// Like [`UNIFORM`], and a thread that has woken another one often sleeps.
    pub const WOKEN_FIRST: u32 = 13;
    /// Random priorities, lowered only at [listed instructions](crate::stalls::Kind::Listed).
    pub const FIXED_ORDER: u32 = 14;
}

/// Bits of [`Chaos::options`].
pub mod option {
    /// `free` overwrites its block. A replay does that too.
    pub const POISONS: u32 = 1;
    /// Other threads run between a `vfork` or `posix_spawn` and its `execve`.
    pub const DELAYS_EXEC: u32 = 2;
    /// Some waits on condition variables and futexes end without a wake-up.
    pub const WAKES_SPURIOUSLY: u32 = 4;
    /// The replay has an [`Inspection`](super::Inspection).
    pub const INSPECTS: u32 = 8;
}

/// The most switches of an [`Inspection`].
pub const INSPECTED_SWITCHES: usize = 3;
/// The most address ranges of an [`Inspection`].
pub const INSPECTED_RANGES: usize = 48;

/// Makes a replay log the accesses of one process, from shortly before a context switch on.
#[derive(Debug)]
#[repr(C)]
pub struct Inspection {
    /// The index of the process.
    pub process: AtomicU32,
    /// The number of `switches`.
    pub switch_count: AtomicU32,
    /// In their order: a ticket, the ticks since that run began, the anchors and the ticks of the position, and
    /// the address of the next instruction or 0 for a wait. A replay may begin a run a tick later than the recording did.
    pub switches: [[AtomicU64; 5]; INSPECTED_SWITCHES],
    /// The number of `ranges`. With 0, all accesses are logged, but without their stacks.
    pub range_count: AtomicU32,
    /// The start and end of the memory whose accesses are logged.
    pub ranges: [[AtomicU64; 2]; INSPECTED_RANGES],
}

/// The launcher's parameters for an adversarial schedule, and what the run reports back.
#[derive(Debug)]
#[repr(C)]
pub struct Chaos {
    /// One of [`strategy`].
    pub strategy: AtomicU32,
    /// How often a run lowers a priority or holds a thread back.
    pub changes: AtomicU32,
    /// The seed of all random choices.
    pub seed: AtomicU64,
    /// Bits of [`option`].
    pub options: AtomicU32,
    /// The seed of the choices that `options` ask for.
    pub options_seed: AtomicU64,
    /// The length of the sleep under [`strategy::DELAYED_ACCESS`].
    pub delay_us: AtomicU64,
    /// How many switches each process may spread over its points.
    pub switches: AtomicU64,
    /// The programs that get [`strategy::PLAIN`], each as its [`program_key`].
    pub spared: [AtomicU64; SPARED_PROGRAMS],
    /// Not 0 once all programs are to change to that strategy.
    pub spares_all: AtomicU32,
    /// If this is more than 1, the program's clocks run so many times more slowly than the kernel's.
    pub clock_divisor: AtomicU32,
    /// The time of each clock from which it does so, in nanoseconds.
    pub clock_origins: [AtomicU64; crate::script::source::CLOCKS],
    /// The zero-terminated path of the [script file](crate::script), if there is one.
    pub script_path: [AtomicU8; 48],
    /// The same for the [file of stalls](crate::stalls).
    pub stalls_path: [AtomicU8; 48],
    /// The kernel's monotonic time at which the latest stall ends.
    pub stalled_until_ns: AtomicU64,
    /// How far the program's wall clock is ahead of the kernel's.
    pub wall_clock_offset_ns: AtomicU64,
    /// How many points a process is expected to have, by a hash of its arguments. A test has far fewer than its runner.
    pub expected_points: [AtomicU64; POINT_SLOTS],
    /// How many points the processes of this run have had.
    pub points: [AtomicU64; POINT_SLOTS],
    /// Addresses of instructions at which threads may be preempted. A zero ends the list.
    pub accesses: [AtomicU64; CHAOS_ACCESSES],
}

/// A hash of the file name in `path`, which is never 0.
pub fn program_key(path: &[u8]) -> u64 {
    let name = path.iter().rev().take_while(|&&byte| byte != b'/');
    name.fold(0u64, |hash, &byte| hash.wrapping_mul(257).wrapping_add(byte.into())) | 1 << 63
}

const _: () = assert!(size_of::<Member>() == 64);
