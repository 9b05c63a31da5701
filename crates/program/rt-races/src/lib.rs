//! The part of the data race detector that runs inside a replayed process, and the hooks through which the runtime
//! calls it.
//!
//! The detection pass finds the racing bytes, using the histories of `relive-happens-before`. `relive-accesses` logs each
//! thread's accesses since its last synchronisation. When the thread synchronises, they are checked against those of
//! other threads. This happens before a release takes effect, so segments are submitted in an order consistent with
//! happens-before. New findings are written to a file for the launcher at once, as byte masks of cache lines, because a
//! replay may end at any moment.
//!
//! The identification pass watches only those lines. It saves each access to them with its registers and stack words,
//! and writes each racing pair to the findings.
//!
//! Happens-before edges come from the replay's events, in the recorded order, according to the meaning of each kind
//! ([`edges`]).
//!
//! The detector runs natively (`relive_dbi::native`) with all signals deferred, while the rest of the runtime is
//! translated. At the syscall level all of the runtime runs natively. When race detection is off, each hook costs one flag test.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod access_tool;
mod allocators;
mod annotations;
mod atomics;
mod channels;
mod content;
mod detect;
mod edges;
mod entry_lock;
mod fatal_signal;
mod hand_overs;
mod hooks;
mod host;
mod identify;
mod last_reads;
mod libc;
mod memory;
mod misuse;
mod observer;
mod openmp;
mod periods;
mod process_exit;
mod quiescent;
mod redundant_unlocks;
mod release_epoch;
mod result_file;
pub(crate) mod robust;
mod single_threaded;
mod spinning;
mod thread_names;
mod tls;
mod translator;
mod unseen;

pub(crate) use content::Content;
use core::ops::Range;
use detect::{Detector, OrderedAccess};
pub(crate) use hooks::is_hooked;
pub(crate) use identify::{is_hot, is_saturated};
pub use observer::RaceDetector;
pub(crate) use openmp::follows_constructs as follows_openmp_constructs;
use relive_dbi::{Emulator, Error};
pub(crate) use relive_happens_before::Touch;
use relive_order::Kind;
use relive_rt::gate::observer::Interest;
use relive_rt::state::object_clock::ObjectClock;
use relive_rt::state::{control, level, thread};
use relive_trace::control::flag;
pub(crate) use single_threaded::{has_one_thread, is_uninstrumented};
use thread_names::Name;
pub(crate) use translator::{
    Access, AccessLog, access, around_fork, counted, history_cells, hook, log_full, may_speculate, process_dies,
    process_ends, report_misspeculation, thread_ends, watched_lines,
};

/// Something that a thread did and the detector must handle.
#[derive(Debug)]
enum DetectorEvent<'a> {
    /// A replay event with the object clocks that identify its objects. `exact` is true if the first clock belongs to a
    /// single object of a single process.
    Event { kind: Kind, cells: &'a [&'a ObjectClock], exact: bool },
    /// The thread has started.
    Started,
    /// The thread has created the given thread, which is not running yet. It `is_restored` from a snapshot.
    Created { child: u32, is_restored: bool },
    /// The thread has joined the given thread.
    Joined(u32),
    /// The thread has locked (`taken`) or unlocked a robust mutex.
    Robust { cell: &'a ObjectClock, taken: bool },
    /// The thread found that another thread has completed a once initialiser.
    OnceDone(&'a ObjectClock),
    /// The thread releases the object with this key, outside any event.
    Release(u64),
    /// The thread acquires the object with this key, outside any event.
    Acquire(u64),
    /// All accesses to the range so far, including the thread's own, can no longer race.
    Forget(Range<u64>),
    /// The thread is about to misuse the mutex at this address.
    Misuse(relive_happens_before::Kind, u64),
    /// The thread uses the synchronisation object with this first byte.
    UsesObject(Range<u64>),
    /// The thread has called `membarrier` in a serial trace.
    FencesAllThreads,
    /// The thread has to wait, at least briefly.
    Pauses,
    /// The thread is about to wait, perhaps forever.
    Waits,
    /// From now on, the process shares memory with other processes.
    MemoryShared,
    /// The thread is about to create a process, which inherits the descriptors.
    DescriptorsShared,
    /// The process is a new fork child, and this is its only thread.
    Forked,
    /// The range now holds a new object, so its shadow state is reset.
    Reset(Range<u64>),
    /// A heap block was allocated for a request of `asked` bytes.
    Allocated { block: Range<u64>, asked: u64 },
    /// A heap block is about to be freed.
    Freed(Range<u64>),
    /// An MPI call reads or writes these bytes.
    PassesBuffer { ranges: &'a [Range<u64>], is_written: bool },
    /// The MPI library keeps these bytes until the buffer with this number is completed.
    PostsBuffer { number: u64, ranges: &'a [Range<u64>], is_written: bool },
    /// The buffer with this number is the program's again.
    CompletesBuffer(u64),
    /// The thread is about to leave glibc's allocator.
    LeavesAllocator,
    /// The program has named a thread.
    Named { thread: u32, name: Name },
    /// An instruction that the recording orders has accessed memory.
    OrderedAccess(OrderedAccess),
    /// A system call that concerns descriptors or file names has returned.
    Syscall(channels::Syscall<'a>),
    /// A system call read or wrote the range, either in the kernel or emulated from the recording.
    SyscallAccess { written: bool, range: Range<u64> },
    /// A write to this descriptor has failed with `EBADF`.
    WriteToClosed(u32),
}

/// True if race detection is on in this process.
#[inline(always)]
pub(crate) fn is_on() -> bool {
    Interest::Accesses.is_declared()
}

/// The pass that the launcher has requested, if any.
fn wanted() -> Option<Pass> {
    if control::process_mode() != control::Mode::Replay {
        return None;
    }
    if control::has_flag(flag::RACES) {
        Some(Pass::Detect)
    } else if control::has_flag(flag::RACES_WATCHED) {
        Some(Pass::Identify)
    } else {
        None
    }
}

/// The detection pass, which finds racing bytes, or the identification pass, which finds the accesses to them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pass {
    Detect,
    Identify,
}

/// Starts race detection and the translation of the process, if the launcher has requested a pass.
///
/// # Safety
/// Must be called once, at start-up, while the initial thread is the only thread.
pub unsafe fn begin(dispatched: bool) -> Option<Result<(), Error>> {
    let pass = wanted()?;
    // SAFETY: guaranteed by the caller.
    Some(begin_pass(pass, |engine| unsafe { engine.begin(dispatched) }))
}

/// Like [`begin`] at the syscall level, where the caller starts the translator.
pub fn begin_emulated() -> Option<&'static dyn Emulator> {
    let pass = wanted()?;
    if let Some(why) = unseen::obstacle() {
        unseen::report(pass, why);
        return None;
    }
    begin_pass(pass, |engine| Ok(engine as &dyn Emulator)).ok()
}

fn begin_pass<T>(
    pass: Pass,
    start: impl FnOnce(&'static access_tool::AccessEngine) -> Result<T, Error>,
) -> Result<T, Error> {
    let has_memory = Detector::begin(pass, thread::current().index.get());
    Interest::Accesses.declare();
    if Detector::get().follows_atomic_edges() {
        Interest::OrderedAccesses.declare();
    }
    let begun = if has_memory { access_tool::create().and_then(start) } else { Err(Error::Memory) };
    if begun.is_err() {
        Interest::Accesses.withdraw();
        release_epoch::end();
        Detector::get().report_native_run();
    }
    begun
}

/// Calls `function` with `data` outside the translator.
#[inline(always)]
fn native(function: extern "C" fn(usize), data: usize) {
    if level::is_syscall_level() { function(data) } else { relive_dbi::native(function, data) }
}

/// Whether the calling thread runs glibc's allocator. Its calls of `memset` and `memcpy` are instrumented, but touch
/// blocks that still have the history of their previous owners. The event at its entry has drained the thread's log.
#[inline]
fn is_in_allocator() -> bool {
    thread::current_if_known().is_some_and(|thread| thread.malloc.holds_arenas())
}

fn range(start: usize, bytes: usize) -> Range<u64> {
    start as u64..start.saturating_add(bytes) as u64
}

#[inline(always)]
fn dispatch(detector_event: &DetectorEvent<'_>) {
    // Foreign threads are ignored.
    if thread::current_if_known().is_some() {
        native(handle_natively, core::ptr::from_ref(detector_event).addr());
    }
}

extern "C" fn handle_natively(detector_event: usize) {
    // SAFETY: `dispatch` keeps the event borrowed until this function returns.
    let detector_event = unsafe { &*(detector_event as *const DetectorEvent<'_>) };
    if let DetectorEvent::Created { .. } = detector_event {
        Detector::get().end_quiescence(thread::current().index.get());
        single_threaded::ends();
    }
    Detector::get().handle(thread::current().index.get(), detector_event);
}
