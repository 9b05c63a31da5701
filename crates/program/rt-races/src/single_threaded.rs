//! Skips instrumentation during the single-threaded phases of a process.
//!
//! What the only thread does before it creates another thread happens before everything that other threads do. What it
//! does after it has joined them all happens after their accesses and before those of any thread it creates later. Such
//! accesses cannot race and are not instrumented (`RecPlay`'s segments without a concurrent segment; Ronsse,
//! Christiaens & De Bosschere 2003, section 4). Only what matters later is still tracked: clocks, freed heap blocks,
//! and the bytes that locked instructions touch.
//!
//! A phase ends when a thread is created and begins when the last other thread is joined. A fork child starts in one.
//! The code is translated once for these phases and once for the others, and switching between the two views has a
//! cost, because blocks must be found and linked again. If the recording has no more threads to create, that cost is
//! paid once. Otherwise the view is switched only if the previous phase took longer than a few switches. A program that
//! joins each thread before creating the next does too little in between.
//!
//! There are no such phases once the process shares memory with other processes, which may be waiting for its stores,
//! or once it has had a pending MPI buffer.
//!
//! Switching does not affect the findings. The only thread's accesses are ignored in both views; otherwise a use after
//! free would be reported in one run and not in the next.
//!
//! The same switch is used while all other threads of a pool wait; `quiescent.rs` decides when.

use crate::access_tool;
use core::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use relive_rt::state::control;
use relive_sys::linux::{procfs, syscall};
use relive_trace::control::turn;

static UNINSTRUMENTED: AtomicBool = AtomicBool::new(true);

/// True while accesses are not instrumented, because they are ordered with everything that the other threads do.
#[inline(always)]
pub(crate) fn is_uninstrumented() -> bool {
    UNINSTRUMENTED.load(Ordering::Relaxed)
}

/// The only thread's CPU time in nanoseconds when the current phase began, if it may create more threads. Otherwise
/// `NEVER`.
static PHASE_START_NS: AtomicU64 = AtomicU64::new(NEVER);
const NEVER: u64 = u64::MAX;
/// The CPU time that the last view switch took.
static SWITCH_COST_NS: AtomicU64 = AtomicU64::new(0);
/// True if the last phase was long enough to pay for two view switches.
static WORTH_SWITCHING: AtomicBool = AtomicBool::new(true);
/// True once [`always_instrument`] has been called.
static IS_ALWAYS_INSTRUMENTED: AtomicBool = AtomicBool::new(false);
/// The cost of a phase in view switches: one at each end, and as much again until all blocks are relinked.
const SWITCHES_PER_PHASE: u64 = 4;
/// A lower bound on the slowdown that instrumentation causes.
const INSTRUMENTED_SLOWDOWN: u64 = 2;

/// True if the process has a single thread (which may create others), or is in a quiescent phase that is being skipped.
pub(crate) fn has_one_thread() -> bool {
    is_uninstrumented() || PHASE_START_NS.load(Ordering::Relaxed) != NEVER
}

/// Ends the single-threaded phase, because a thread is about to be created.
///
/// The creator continues in relive's own code, which is never instrumented, and then returns to the other view.
pub(super) fn ends() {
    quiescence_ends(PHASE_START_NS.swap(NEVER, Ordering::Relaxed));
}

/// Begins a quiescent phase (`quiescent.rs`). Turns instrumentation off if that paid off last time. Returns the current
/// CPU time.
pub(super) fn quiescence_begins() -> u64 {
    if WORTH_SWITCHING.load(Ordering::Relaxed) && !UNINSTRUMENTED.swap(true, Ordering::Relaxed) {
        switch_view();
    }
    cpu_time_ns()
}

/// Ends a phase without concurrency that began at CPU time `since`. Returns true if instrumentation was off.
pub(super) fn quiescence_ends(since: u64) -> bool {
    let was_uninstrumented = UNINSTRUMENTED.swap(false, Ordering::Relaxed);
    if since != NEVER {
        let took = cpu_time_ns().saturating_sub(since) / if was_uninstrumented { 1 } else { INSTRUMENTED_SLOWDOWN };
        WORTH_SWITCHING.store(took > SWITCHES_PER_PHASE * SWITCH_COST_NS.load(Ordering::Relaxed), Ordering::Relaxed);
    }
    if was_uninstrumented {
        switch_view();
    }
    was_uninstrumented
}

fn switch_view() {
    let before = cpu_time_ns();
    access_tool::switch_view();
    SWITCH_COST_NS.store(cpu_time_ns().saturating_sub(before), Ordering::Relaxed);
}

fn cpu_time_ns() -> u64 {
    procfs::cpu_time_ns(syscall::gettid())
}

/// Instruments the only thread's accesses from now on, because other processes or the MPI library share its memory.
pub(super) fn always_instrument() {
    if !IS_ALWAYS_INSTRUMENTED.swap(true, Ordering::Relaxed) && is_uninstrumented() {
        PHASE_START_NS.store(cpu_time_ns(), Ordering::Relaxed);
        UNINSTRUMENTED.store(false, Ordering::Relaxed);
        switch_view();
    }
}

/// All threads of this process with a smaller index have been created.
static CREATED_BELOW: AtomicU32 = AtomicU32::new(0);

/// True if all recorded threads of this process have been created.
///
/// A program that joins each thread before creating the next calls this once per thread, so the scan resumes where it
/// stopped.
fn all_are_created() -> bool {
    let (plan, process, turns) = (control::plan(), control::process(), control::turns());
    let is_made = |index: u32| {
        turns[index as usize].state.load(Ordering::Acquire) != turn::UNBORN || plan.thread(index).process != process
    };
    let count = control::control_block().thread_count;
    let made = (CREATED_BELOW.load(Ordering::Relaxed)..count).find(|&index| !is_made(index)).unwrap_or(count);
    CREATED_BELOW.store(made, Ordering::Relaxed);
    made == count
}

/// Begins a single-threaded phase: the calling thread is the only one left and happens after all the others.
pub(super) fn begins() {
    let is_always = IS_ALWAYS_INSTRUMENTED.load(Ordering::Relaxed);
    let others_follow = !all_are_created();
    if others_follow || is_always {
        PHASE_START_NS.store(cpu_time_ns(), Ordering::Relaxed);
    }
    let is_worth_it = WORTH_SWITCHING.load(Ordering::Relaxed);
    if !is_always && (!others_follow || is_worth_it) && !UNINSTRUMENTED.swap(true, Ordering::Relaxed) {
        switch_view();
    }
}

/// Begins a single-threaded phase in a fork child, which has its own set of recorded threads.
pub(super) fn forked() {
    CREATED_BELOW.store(0, Ordering::Relaxed);
    begins();
}
