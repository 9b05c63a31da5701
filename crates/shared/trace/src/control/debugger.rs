//! The part of the control block through which the gdb server drives the debugged process.
//!
//! The server writes a request while the process is halted, and sets [`Link::state`] to [`RUNNING`]. The process runs
//! until the request is met, writes a [`Stop`], and sets the state to [`HALTED`]. Both sides wait on that word.
//! `docs/internals/debugger.md` describes the design.

pub mod conditions;
pub mod history;
mod locks;
pub mod processes;
pub mod store_buffer;

use core::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
pub use locks::{Claim, HELD_LOCKS_MAX, HeldLocks};

/// [`Control::debugger`](super::Control::debugger), for a gdb that uses ptrace: the process has not started yet.
pub const NONE: u32 = 0;
/// The process is waiting for such a gdb to attach.
pub const WANTED: u32 = 1;
/// It has attached.
pub const ATTACHED: u32 = 2;

/// [`Link::state`] while the process works on a request.
pub const RUNNING: u32 = 0;
/// [`Link::state`] while it waits for the next one.
pub const HALTED: u32 = 1;
/// The id that libc and gdb have for thread 0. The other threads follow by index. The kernel's ids are smaller.
pub const FIRST_FIXED_TID: u32 = 10_000_001;
/// [`Link::copy`] if the process could not be copied.
pub const NO_COPY: u32 = u32::MAX;

/// Values of [`Link::command`].
pub mod command {
    /// Run until the request is met.
    pub const RUN: u32 = 0;
    /// Take a checkpoint, and halt again.
    pub const CHECKPOINT: u32 = 1;
    /// Leave the recording, and run from [`Link::registers`](super::Link::registers).
    pub const DIVERT: u32 = 2;
    /// Let the other threads run until all of them wait for this one, and halt again.
    pub const CATCH_UP: u32 = 3;
}

/// The maximum number of breakpoint addresses.
pub const BREAKPOINTS_MAX: usize = 4096;
/// The size of [`Link::caught_syscalls`].
pub const SYSCALL_WORDS: usize = 8;
/// The size of a thread's name, as in the kernel.
pub const THREAD_NAME_BYTES: usize = 16;
/// The maximum number of watched ranges.
pub const WATCHES_MAX: usize = 256;

/// A point of a process's execution, before one instruction. Later moments compare greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// The number of ticks and preemptions of all threads so far.
    pub clock: u64,
    /// The address of the instruction, which only grows while the clock stands.
    pub ip: u64,
}

impl Moment {
    /// Precedes every instruction.
    pub const START: Self = Self { clock: 0, ip: 0 };
    /// Is never reached.
    pub const NEVER: Self = Self::after(u64::MAX);

    /// Code that is not counted runs after all other instructions of its tick. So its moments have this bit in `ip`.
    const UNCOUNTED: u64 = 1 << 63;
    const KERNEL: u64 = 3 << 62;

    /// The first instruction, at `entry`, of a function that is not counted and that the program calls.
    pub const fn of_call(clock: u64, entry: u64) -> Self {
        Self { clock, ip: Self::UNCOUNTED | entry }
    }

    /// The inverse of [`Self::of_call`].
    pub fn called(self) -> Option<u64> {
        (self.ip & Self::KERNEL == Self::UNCOUNTED).then_some(self.ip ^ Self::UNCOUNTED)
    }

    /// The entry to or the return from a system call, a fork, or the delivery of a signal to its handler. `count` of those
    /// have come before it in the same tick.
    pub const fn in_kernel(clock: u64, count: u64) -> Self {
        Self { clock, ip: Self::KERNEL | count }
    }

    /// Whether [`Self::in_kernel`] has made it.
    pub const fn is_in_kernel(self) -> bool {
        self.ip >= Self::KERNEL && self.ip != u64::MAX
    }

    /// Follows every instruction that runs at `clock`.
    pub const fn after(clock: u64) -> Self {
        Self { clock, ip: u64::MAX }
    }
}

/// A [`Moment`] in shared memory.
#[derive(Debug, Default)]
#[repr(C)]
pub struct SharedMoment([AtomicU64; 2]);

impl SharedMoment {
    /// Returns a cell that holds [`Moment::START`].
    pub const fn new() -> Self {
        Self([AtomicU64::new(0), AtomicU64::new(0)])
    }

    /// Reads the moment.
    pub fn get(&self) -> Moment {
        Moment { clock: self.0[0].load(Relaxed), ip: self.0[1].load(Relaxed) }
    }

    /// Writes the moment.
    pub fn set(&self, moment: Moment) {
        self.0[0].store(moment.clock, Relaxed);
        self.0[1].store(moment.ip, Relaxed);
    }
}

/// Why a thread has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// It has reached [`Link::limit`] or [`Link::event`].
    Limit,
    /// It has made a step.
    Step,
    /// It has reached a breakpoint.
    Breakpoint,
    /// It has changed the watched range with this index, or has read it.
    Watch(u32),
    /// The server has asked it to.
    Interrupt,
    /// This signal is about to end the process.
    Signal(u32),
    /// The dynamic loader has loaded a library.
    Library,
    /// Outside the recording, it is about to wait for another thread.
    Blocked,
    /// Outside the recording, it is about to exit.
    Exit,
    /// It enters or leaves the system call in [`Link::syscall`].
    Syscall,
    /// It is about to run the program's handler of this signal.
    Handler(u32),
    /// It has created the process with this recorded id.
    Fork(u32),
    /// The same for a child that has shared its memory, and no longer does.
    Vfork(u32),
    /// It has reached [`Link::mpi_goal`].
    MpiStep,
}

/// A stop of the process, or one that a scan has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stop {
    /// When it happened.
    pub at: Moment,
    /// The index of the thread.
    pub thread: u32,
    /// Why it happened.
    pub reason: Reason,
    /// For a watch, the moment before the instruction that made the access, if that is the program's.
    pub access: Option<Moment>,
}

/// An optional [`Stop`] in shared memory.
#[derive(Debug)]
#[repr(C)]
pub struct SharedStop {
    at: SharedMoment,
    access: SharedMoment,
    /// The thread, the kind of reason or 0 for no stop, and the reason's number.
    words: [AtomicU32; 3],
}

impl SharedStop {
    /// Reads the stop.
    pub fn get(&self) -> Option<Stop> {
        let [thread, kind, number] = self.words.each_ref().map(|word| word.load(Relaxed));
        let reason = match kind {
            1 => Reason::Limit,
            2 => Reason::Step,
            3 => Reason::Breakpoint,
            4 => Reason::Watch(number),
            5 => Reason::Interrupt,
            6 => Reason::Signal(number),
            7 => Reason::Library,
            8 => Reason::Blocked,
            9 => Reason::Exit,
            10 => Reason::Syscall,
            11 => Reason::Handler(number),
            12 => Reason::Fork(number),
            13 => Reason::Vfork(number),
            14 => Reason::MpiStep,
            _ => return None,
        };
        let access = Some(self.access.get()).filter(|&access| access != Moment::START);
        Some(Stop { at: self.at.get(), thread, reason, access })
    }

    /// Writes the stop.
    pub fn set(&self, stop: Stop) {
        let (kind, number) = match stop.reason {
            Reason::Limit => (1, 0),
            Reason::Step => (2, 0),
            Reason::Breakpoint => (3, 0),
            Reason::Watch(index) => (4, index),
            Reason::Interrupt => (5, 0),
            Reason::Signal(number) => (6, number),
            Reason::Library => (7, 0),
            Reason::Blocked => (8, 0),
            Reason::Exit => (9, 0),
            Reason::Syscall => (10, 0),
            Reason::Handler(number) => (11, number),
            Reason::Fork(child) => (12, child),
            Reason::Vfork(child) => (13, child),
            Reason::MpiStep => (14, 0),
        };
        self.at.set(stop.at);
        self.access.set(stop.access.unwrap_or(Moment::START));
        self.words.iter().zip([stop.thread, kind, number]).for_each(|(word, value)| word.store(value, Relaxed));
    }

    /// Removes the stop.
    pub fn clear(&self) {
        self.words[1].store(0, Relaxed);
    }
}

/// A watched range of memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watch {
    /// Its first address.
    pub address: u64,
    /// Its length, which is below 2³¹.
    pub bytes: u32,
    /// Whether a read stops the thread.
    pub on_read: bool,
    /// Whether a write does. Without `on_read`, only a write that changes the value counts.
    pub on_write: bool,
    /// Whether a write of an equal value counts all the same.
    pub on_equal_write: bool,
}

/// A list of [`Watch`]es in shared memory.
#[derive(Debug)]
#[repr(C)]
pub struct Watches {
    count: AtomicU64,
    entries: [[AtomicU64; 2]; WATCHES_MAX],
}

impl Watches {
    /// Returns an empty list.
    pub const fn empty() -> Self {
        Self { count: AtomicU64::new(0), entries: [const { [const { AtomicU64::new(0) }; 2] }; WATCHES_MAX] }
    }

    /// Reads the list.
    pub fn get(&self) -> impl Iterator<Item = Watch> + Clone {
        self.entries.iter().take(self.count.load(Relaxed) as usize).map(|[address, rest]| {
            let (address, rest) = (address.load(Relaxed), rest.load(Relaxed));
            let has = |bit: u32| rest >> bit & 1 != 0;
            Watch { address, bytes: rest as u32, on_read: has(32), on_write: has(33), on_equal_write: has(34) }
        })
    }

    /// Replaces the list with the first [`WATCHES_MAX`] of `watches`.
    pub fn set(&self, watches: impl Iterator<Item = Watch>) {
        let mut count = 0;
        for ([address, rest], watch) in self.entries.iter().zip(watches) {
            address.store(watch.address, Relaxed);
            let kinds =
                u64::from(watch.on_read) | u64::from(watch.on_write) << 1 | u64::from(watch.on_equal_write) << 2;
            rest.store(u64::from(watch.bytes) | kinds << 32, Relaxed);
            count += 1;
        }
        self.count.store(count, Relaxed);
    }
}

/// An ascending list of instruction addresses in shared memory.
#[derive(Debug)]
#[repr(C)]
pub struct Breakpoints {
    count: AtomicU64,
    addresses: [AtomicU64; BREAKPOINTS_MAX],
}

impl Breakpoints {
    /// Returns an empty list.
    #[expect(clippy::large_stack_arrays, reason = "it initialises a static")]
    pub const fn empty() -> Self {
        Self { count: AtomicU64::new(0), addresses: [const { AtomicU64::new(0) }; BREAKPOINTS_MAX] }
    }

    fn used(&self) -> &[AtomicU64] {
        &self.addresses[..(self.count.load(Relaxed) as usize).min(BREAKPOINTS_MAX)]
    }

    /// Reads the list.
    pub fn get(&self) -> impl Iterator<Item = u64> {
        self.used().iter().map(|address| address.load(Relaxed))
    }

    /// Whether the list has `address`.
    pub fn contains(&self, address: u64) -> bool {
        self.used().binary_search_by_key(&address, |it| it.load(Relaxed)).is_ok()
    }

    /// Replaces the list with the first [`BREAKPOINTS_MAX`] of `ascending`.
    pub fn set(&self, ascending: impl Iterator<Item = u64>) {
        let stored = self.addresses.iter().zip(ascending).map(|(word, address)| word.store(address, Relaxed));
        self.count.store(stored.count() as u64, Relaxed);
    }
}

/// Where the registers of a thread are, as addresses in the debugged process. The thread's
/// [`TurnSlot::view`](super::TurnSlot::view) points to it.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C)]
pub struct ThreadView {
    /// The sixteen general registers in encoding order, the flags and the instruction pointer. They are the program's
    /// only while the word at `outer` is zero.
    pub context: u64,
    /// The `xsave` image, or 0.
    pub vectors: u64,
    /// The thread pointer.
    pub fs_base: u64,
    /// The word that holds the stack pointer at which the thread entered the runtime.
    pub outer: u64,
    /// The word that holds the innermost frame of an interceptor that has called the program's code.
    pub frames: u64,
    /// The [`THREAD_NAME_BYTES`] of its name.
    pub name: u64,
    /// The object, return address, event and kind of its last [`Claim`] that may have had to wait.
    pub awaited: [u64; 4],
}

/// The link between the server and the debugged process.
#[derive(Debug)]
#[repr(C)]
pub struct Link {
    /// One more than the index of the debugged process image, or 0 if there is no server.
    pub process: AtomicU32,
    /// [`RUNNING`] or [`HALTED`].
    pub state: AtomicU32,
    /// One of [`command`].
    pub command: AtomicU32,
    /// Futex: the id of the checkpoint that is to make a copy of itself, or 0.
    pub restore: AtomicU32,
    /// Futex: the id of the new checkpoint or copy, or [`NO_COPY`]. The server clears it first.
    pub copy: AtomicU32,
    /// The processes of the last checkpoint.
    pub processes: processes::CopiedProcesses,
    /// The server sets this to make a running process halt soon.
    pub interrupt: AtomicU32,
    /// The kernel's id of the debugged process, once it has started.
    pub pid: AtomicU32,
    /// The address of its auxiliary vector.
    pub auxv: AtomicU64,
    /// The address of its [`store_buffer::Buffers`].
    pub store_buffers: AtomicU64,
    /// The start and end of the runtime's code in it.
    pub runtime: [AtomicU64; 2],
    /// Its clock at the last system call, and the thread that made the call.
    pub last_call: [AtomicU64; 2],
    /// The process halts at the first moment that is not before this one.
    pub limit: SharedMoment,
    /// It also halts once a thread, given as its index plus one, has completed this many events.
    pub event: [AtomicU64; 2],
    /// If given in the same way, only the breakpoint hits of this thread count, and it halts at the one with this number.
    pub hit: [AtomicU64; 2],
    /// Its MPI steps so far: the start of each MPI call is one, and its end is another.
    pub mpi_steps: AtomicU64,
    /// If not 0, it halts at the MPI step with this number.
    pub mpi_goal: AtomicU64,
    /// For [`command::DIVERT`]: a context as in [`ThreadView::context`], and the thread pointer.
    pub registers: [AtomicU64; 19],
    /// If not 0, the request is a *scan*: it passes breakpoints, watches and steps, and notes the last of them.
    pub is_scan: AtomicU32,
    /// One more than the index of the thread that steps, or 0.
    pub stepper: AtomicU32,
    /// That thread steps once the clock has this value.
    pub steps_from: AtomicU64,
    /// The value of its [`ThreadView::frames`] word where the user is. A step passes over intercepted calls below it.
    pub step_frames: AtomicU64,
    /// A step passes over the instructions in this range of addresses.
    pub step_range: [AtomicU64; 2],
    /// One more than the last clock value at which that thread has run, or 0.
    pub stepper_ran_until: AtomicU64,
    /// Why the process has halted.
    pub stop: SharedStop,
    /// The last breakpoint or watch that a scan has passed.
    pub last_hit: SharedStop,
    /// The last step that it has passed.
    pub last_step: SharedStop,
    /// The number of breakpoints and watches that it has passed.
    pub hit_count: AtomicU64,
    /// If not 0, it notes only the breakpoints at which the stack pointer has this value.
    pub hit_stack: AtomicU64,
    /// The thread runs of a recorded schedule.
    pub run: history::Run,
    /// If not 0, translated code need not keep the registers and flags that the program no longer uses.
    pub ignores_dead_values: AtomicU64,
    /// The log of its steps.
    pub step_log: history::StepLog,
    /// The heap block that it watches.
    pub heap: history::HeapWatch,
    /// The breakpoints of the request.
    pub breakpoints: Breakpoints,
    /// Those among them that are at the start of a function of libc, and that do not count if its interceptor calls that.
    pub intercepted: Breakpoints,
    /// Those that are at the start of a function that is not counted. Others in such code are never hit.
    pub entries: Breakpoints,
    /// Their conditions.
    pub conditions: conditions::Conditions,
    /// A bit for each system call at which the process halts.
    pub caught_syscalls: [AtomicU64; SYSCALL_WORDS],
    /// At such a halt: the call's number, its six arguments, 1 if it has returned, and its result.
    pub syscall: [AtomicU64; 9],
    /// The mask of the signals before whose handlers it halts.
    pub caught_signals: AtomicU64,
    /// The mask of those that it has handled so far.
    pub handled_signals: AtomicU64,
    /// If not 0, it halts when it has created a process.
    pub catches_forks: AtomicU32,
    /// If not 0, it has created one.
    pub has_forked: AtomicU32,
    /// At a halt for a signal: the address of its `siginfo_t`.
    pub siginfo: AtomicU64,
    /// Its watches.
    pub watches: Watches,
}
