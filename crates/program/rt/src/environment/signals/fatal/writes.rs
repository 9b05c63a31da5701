//! Keeps a process alive until the writes that have taken effect are in the trace.
//!
//! A write to the session's output wakes its reader, which often runs at once, before the writer has stored its record.
//! If the process ended then, a replay would not show output that the user saw. So a thread that ends the process stops
//! new writes, and waits for those in progress. A write that blocks on a full pipe is given up after [`TIMEOUT_MS`].

use crate::state::control;
use crate::state::thread::{self, Thread};
use core::sync::atomic::{AtomicU32, Ordering, compiler_fence};
use relive_sys::linux::constants::SI_TIMER;
use relive_sys::linux::signal::{Info, Timer};
use relive_sys::linux::syscall;
use relive_trace::control::timeout::Timeout;

/// How long a dying process waits for a write. After that the process dies without the write's record. The expiry is
/// counted.
const TIMEOUT_MS: u32 = 250;

/// The number of writes whose records are not complete.
static IN_PROGRESS: AtomicU32 = AtomicU32::new(0);
/// The thread that ends the process, or 0.
static ENDED_BY: AtomicU32 = AtomicU32::new(0);
/// The signal that this thread sends again after its write, or 0.
static DEFERRED: AtomicU32 = AtomicU32::new(0);

/// Forgets the parent's threads in a fork child.
pub(crate) fn reset_after_fork() {
    for word in [&IN_PROGRESS, &ENDED_BY, &DEFERRED] {
        word.store(0, Ordering::Relaxed);
    }
}

/// Announces a write. Does not return if another thread is ending the process.
pub(crate) fn begin(thread: &Thread) {
    // The flag is still set if the last write was cancelled, or if a signal handler interrupted it.
    if !thread.is_writing.replace(true) {
        compiler_fence(Ordering::SeqCst);
        IN_PROGRESS.fetch_add(1, Ordering::SeqCst);
    }
    if ENDED_BY.load(Ordering::SeqCst) != 0 {
        end(thread);
        wait_for_death();
    }
}

/// Marks the write as recorded. Does not return if a fatal signal arrived during it.
pub(crate) fn end(thread: &Thread) {
    if thread.is_writing.get() {
        IN_PROGRESS.fetch_sub(1, Ordering::SeqCst);
        compiler_fence(Ordering::SeqCst);
        thread.is_writing.set(false);
    }
    compiler_fence(Ordering::SeqCst);
    let signal = DEFERRED.load(Ordering::Relaxed);
    if signal != 0 && ENDED_BY.load(Ordering::Relaxed) == thread.tid.get() {
        syscall::tgkill(control::pid(), thread.tid.get(), signal);
    }
}

/// Whether a fatal signal has interrupted a write, and must wait until the thread has recorded it.
pub(super) fn defer(info: &Info) -> bool {
    const BACKSTOP: u64 = u64::from_le_bytes(*b"RLVFATAL");
    let Some(thread) = thread::current_if_known().filter(|thread| thread.is_writing.get()) else { return false };
    if info.code == SI_TIMER && info.value == BACKSTOP {
        return false;
    }
    if !claim_end() || DEFERRED.swap(info.number as u32, Ordering::Relaxed) != 0 {
        return true;
    }
    // The thread may be just before a write that blocks for ever. Then this timer ends the process.
    Timer::new(thread.tid.get(), info.number as u32, BACKSTOP).map(|timer| timer.set(TIMEOUT_MS)).is_some()
}

/// Stops new writes and waits for those of other threads. If another thread is already ending the process, that one
/// decides how it ends.
pub(crate) fn finish_all() {
    let own = u32::from(thread::current_if_known().is_some_and(|thread| thread.is_writing.get()));
    if !claim_end() {
        return wait_for_death();
    }
    for _ in 0..TIMEOUT_MS {
        let count = IN_PROGRESS.load(Ordering::SeqCst);
        if count <= own {
            return;
        }
        if !crate::scheduler::direct::let_others_run(1000) {
            syscall::futex_wait(&IN_PROGRESS, count, Some(1));
        }
    }
    control::expired(Timeout::LastWrites);
}

/// Whether the calling thread is the first to end the process.
pub(super) fn claim_end() -> bool {
    let tid = syscall::gettid();
    ENDED_BY.compare_exchange(0, tid, Ordering::SeqCst, Ordering::SeqCst).err().is_none_or(|first| first == tid)
}

/// Waits for another thread to end the process. Returns only if the signal did not kill, because the program changed
/// its action in the meantime.
fn wait_for_death() {
    /// After this many times `TIMEOUT_MS` the thread assumes that the signal did not kill. The expiry is counted.
    const PERIODS: u32 = 8;
    if !crate::scheduler::direct::let_others_run(u64::from(PERIODS * TIMEOUT_MS) * 1000) {
        let never = AtomicU32::new(0);
        for _ in 0..PERIODS {
            syscall::futex_wait(&never, 0, Some(TIMEOUT_MS));
        }
    }
    control::expired(Timeout::FatalSignal);
    ENDED_BY.store(0, Ordering::SeqCst);
}
