//! The part of the data race detector that runs inside a replayed process, and the hooks through which the runtime
//! calls it.
//!
//! The detection pass finds the racing bytes, using the histories of `relive-race`. `relive-accesses` logs each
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
//! translated. When race detection is off, each hook costs one flag test.

mod annotations;
mod channels;
mod content;
mod detect;
mod edges;
mod entry_lock;
mod fatal_signal;
mod hand_overs;
mod hooks;
mod identify;
mod last_reads;
mod memory;
mod misuse;
mod openmp;
mod process_exit;
mod quiescent;
mod redundant_unlocks;
mod release_epoch;
mod result_file;
pub(crate) mod robust;
mod segment_stats;
mod single_threaded;
mod thread_names;
mod tls;
mod translator;

use crate::state::object_clock::ObjectClock;
use crate::state::{control, thread};
pub(crate) use content::Content;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering};
use detect::{Detector, OrderedAccess};
pub(crate) use hand_overs::{installs_handler, leaves_stream_buffer, starts_handler};
pub(crate) use hooks::is_hooked;
pub(crate) use identify::{is_hot, is_saturated};
pub(crate) use misuse::unlocks_foreign_mutex;
pub(crate) use openmp::follows_constructs as follows_openmp_constructs;
use relive_order::Kind;
pub(crate) use relive_race::Touch;
use relive_sys::linux::constants::PR_SET_NAME;
use relive_sys::linux::syscall::number::PRCTL;
use relive_trace::control::flag;
pub(crate) use single_threaded::{has_one_thread, is_uninstrumented};
use thread_names::Name;
pub(crate) use translator::{
    Access, AccessLog, access, around_fork, counted, give_up, history_cells, hook, log_full, may_speculate,
    process_dies, process_ends, report_misspeculation, thread_ends, watched_lines,
};

static ON: AtomicBool = AtomicBool::new(false);

/// Something that a thread did and the detector must handle.
#[derive(Debug)]
enum DetectorEvent<'a> {
    /// A replay event with the object clocks that identify its objects. `exact` is true if the first clock belongs to a
    /// single object of a single process.
    Event { kind: Kind, cells: &'a [&'a ObjectClock], exact: bool },
    /// The thread has started.
    Started,
    /// The thread has created the given thread, which is not running yet.
    Created(u32),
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
    Misuse(relive_race::Kind, u64),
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
}

/// True if race detection is on in this process.
#[inline(always)]
pub(crate) fn is_on() -> bool {
    ON.load(Ordering::Relaxed)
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

/// Starts race detection at start-up, if the launcher has requested it. Returns false if there is not enough memory.
#[must_use]
pub(crate) fn begin() -> bool {
    let Some(pass) = wanted() else { return true };
    let begun = Detector::begin(pass, thread::current().index.get());
    hooks::look_up();
    tls::look_up(thread::current().handle.get() as u64);
    ON.store(true, Ordering::Release);
    begun
}

/// Reports an event. Call it during the event's turn, before any other event on its objects. `exact` is as for
/// [`crate::gate::replay::leave`].
#[inline(always)]
pub(crate) fn event(kind: Kind, cells: &[&ObjectClock], exact: bool) {
    if is_on() {
        dispatch(&DetectorEvent::Event { kind, cells, exact });
    }
}

/// A faster [`event`] for a mutex that has an object clock of its own.
#[inline(always)]
pub(crate) fn mutex(kind: Kind, cell: &ObjectClock) {
    let by = |function| relive_dbi::native(function, core::ptr::from_ref(cell).addr());
    match kind {
        Kind::Lock if release_epoch::is_enabled() => {
            if !release_epoch::adds_no_edge(cell) {
                by(detect::mutexes::locks);
            }
        }
        Kind::Unlock if release_epoch::is_enabled() => {
            if !redundant_unlocks::try_skip(cell) {
                by(detect::mutexes::unlocks);
            }
        }
        _ => event(kind, &[cell], true),
    }
}

/// True if the instructions that the recording orders must be reported to [`ordered_access`].
#[inline]
pub(crate) fn follows_atomic_edges() -> bool {
    is_on() && Detector::get().follows_atomic_edges()
}

/// Reports that the ordered instruction at `pc` has accessed `address` during its turn, so that it acquires or
/// releases.
pub(crate) fn ordered_access(pc: usize, code: &'static [u8], address: usize) {
    dispatch(&DetectorEvent::OrderedAccess(OrderedAccess { pc, code, address }));
}

/// True if events of this kind only release, or get their result from memory.
pub(crate) fn is_release_or_atomic(kind: Kind) -> bool {
    kind == Kind::Atomic || edges::only_releases(kind)
}

/// Reports that the calling thread, which another thread of the process created, has started.
pub(crate) fn started() {
    if is_on() {
        dispatch(&DetectorEvent::Started);
    }
}

/// Reports that the calling thread is about to create thread `index`.
pub(crate) fn created(index: u32) {
    if is_on() {
        dispatch(&DetectorEvent::Created(index));
    }
}

/// Reports that the calling thread has joined thread `index`.
pub(crate) fn joined(index: u32) {
    if is_on() {
        dispatch(&DetectorEvent::Joined(index));
    }
}

/// Reports that the calling thread has locked (`taken`, possibly recursively) or unlocked a robust mutex.
pub(crate) fn robust(cell: &ObjectClock, taken: bool) {
    if is_on() {
        dispatch(&DetectorEvent::Robust { cell, taken });
    }
}

/// Reports that the calling thread found a once initialiser completed.
pub(crate) fn once_done(cell: &ObjectClock) {
    if is_on() {
        dispatch(&DetectorEvent::OnceDone(cell));
    }
}

/// Reports that the calling thread must wait for its turn. The awaited event is not ordered before it yet, so its
/// segment usually ends here.
pub(crate) fn pauses() {
    if is_on() {
        dispatch(&DetectorEvent::Pauses);
    }
}

/// Reports that the calling thread is about to wait for a long time, or has diverged. Its accesses are submitted now,
/// in case it never continues.
pub(crate) fn waits() {
    if is_on() {
        dispatch(&DetectorEvent::Waits);
    }
}

/// Reports that the calling thread is about to create a process.
pub(crate) fn creates_process() {
    if is_on() {
        dispatch(&DetectorEvent::DescriptorsShared);
    }
}

/// Resets the detector in a fork child. The child's only thread must have its identity by now.
pub(crate) fn forked() {
    if is_on() {
        dispatch(&DetectorEvent::Forked);
    }
}

/// Reports that the process is about to call `execve`.
pub(crate) fn leaves_image() {
    if is_on() {
        relive_dbi::native(report_process_end, 0);
    }
}

extern "C" fn report_process_end(_: usize) {
    process_ends();
}

/// Resets the shadow state of a range that now holds a new object, such as a stack or a mapping.
#[inline]
pub(crate) fn reset_range(start: usize, bytes: usize) {
    if is_on() {
        dispatch(&DetectorEvent::Reset(range(start, bytes)));
    }
}

/// Reports that a heap block was allocated for a request of `asked` bytes.
#[inline]
pub(crate) fn allocated(start: usize, bytes: usize, asked: usize) {
    if is_on() {
        dispatch(&DetectorEvent::Allocated { block: range(start, bytes), asked: asked as u64 });
    }
}

/// Reports that a heap block is about to be freed.
#[inline]
pub(crate) fn freed(start: usize, bytes: usize) {
    if is_on() {
        dispatch(&DetectorEvent::Freed(range(start, bytes)));
    }
}

/// Whether the calling thread runs glibc's allocator. Its calls of `memset` and `memcpy` are instrumented, but touch
/// blocks that still have the history of their previous owners. The event at its entry has drained the thread's log.
#[inline]
fn is_in_allocator() -> bool {
    thread::current_if_known().is_some_and(|thread| thread.malloc.holds_arenas())
}

/// Drops the accesses of glibc's allocator, which the calling thread is about to leave.
#[inline]
pub(crate) fn leaves_allocator() {
    if is_on() && is_in_allocator() {
        dispatch(&DetectorEvent::LeavesAllocator);
    }
}

/// Reports a futex wait or wake on `word`. That makes it a synchronisation variable, like a word that locked
/// instructions touch.
#[inline]
pub(crate) fn futex_word(word: usize) {
    if is_on() && control::has_flag(flag::RACES) {
        relive_dbi::native(note_variable, word);
    }
}

extern "C" fn note_variable(word: usize) {
    if thread::current_if_known().is_some() {
        Detector::get().futex_word(thread::current().index.get(), &range(word, size_of::<u32>()));
    }
}

/// Reports that a system call wrote its result to a range.
#[inline]
pub(crate) fn written(start: usize, bytes: usize) {
    if is_on() && !has_one_thread() {
        dispatch(&DetectorEvent::SyscallAccess { written: true, range: range(start, bytes) });
    }
}

/// Reports that a system call read a range.
#[inline]
pub(crate) fn syscall_read(start: usize, bytes: usize) {
    if is_on() && !has_one_thread() && bytes > 0 {
        dispatch(&DetectorEvent::SyscallAccess { written: false, range: range(start, bytes) });
    }
}

/// Reports a system call of the calling thread, successful or not.
///
/// # Safety
/// The memory that its arguments point to must be readable.
pub(crate) unsafe fn syscall_returned(number: usize, arguments: &[usize; 6], result: isize) {
    if (number, arguments[0], result) == (PRCTL, PR_SET_NAME, 0) {
        // SAFETY: the caller guarantees that the name is readable.
        unsafe { named(thread::current().index.get(), arguments[1]) };
    }
    // A vfork child shares the detector, but has its own descriptors.
    if let Some(effect) = channels::Effect::of(number).filter(|_| !thread::current().vfork.is_running()) {
        dispatch(&DetectorEvent::Syscall(channels::Syscall { effect, arguments, result }));
    }
}

/// Reports that the program has named a thread.
///
/// # Safety
/// `name` must be readable up to its terminating zero or the kernel's limit for thread names.
pub(crate) unsafe fn named(thread: u32, name: usize) {
    if is_on() {
        // SAFETY: the caller guarantees that the name is readable.
        dispatch(&DetectorEvent::Named { thread, name: unsafe { thread_names::read(name) } });
    }
}

fn range(start: usize, bytes: usize) -> Range<u64> {
    start as u64..start.saturating_add(bytes) as u64
}

#[inline(always)]
fn dispatch(detector_event: &DetectorEvent<'_>) {
    // Foreign threads are ignored.
    if thread::current_if_known().is_some() {
        relive_dbi::native(handle_natively, core::ptr::from_ref(detector_event).addr());
    }
}

/// Reports that the process now shares memory with other processes, which may wait for its stores even while it has one
/// thread. This matters only if the next recording can order those accesses.
pub(crate) fn memory_shared() {
    if is_on() && control::has_flag(flag::ATOMICS) {
        dispatch(&DetectorEvent::MemoryShared);
    }
}

extern "C" fn handle_natively(detector_event: usize) {
    // SAFETY: `dispatch` keeps the event borrowed until this function returns.
    let detector_event = unsafe { &*(detector_event as *const DetectorEvent<'_>) };
    if let DetectorEvent::Created(_) = detector_event {
        Detector::get().end_quiescence(thread::current().index.get());
        single_threaded::ends();
    }
    Detector::get().handle(thread::current().index.get(), detector_event);
}
