//! Collects the last accesses of all threads when one thread ends the process.
//!
//! A thread submits its accesses when it synchronises. A thread that is still running user code at exit never does so
//! again, and the recording does not say how far it got. The exiting thread therefore lets the others run briefly,
//! locks them out of the detector, and reads their logs itself. Everything in a log belongs to its thread's current
//! segment, because clocks advance and logs are drained only inside the detector. No thread is stopped or signalled,
//! and every wait is bounded.

use super::entry_lock::EntryLock;
use crate::state::control::{self, Mode};
use crate::state::thread;
use crate::tools::dbi::{self, RemoteToolMemory};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicU32, Ordering};
use relive_sys::linux::{procfs, syscall};
use relive_sys::sync::lock::Lock;
use relive_trace::control::timeout::Timeout;

/// A thread that uses this much CPU time without touching a new line is taken to be in a loop, and is no longer waited
/// for.
const LOOP_CPU_NS: u64 = 50_000_000;
/// The polling interval and the maximum number of polls. After these two seconds, the logs are read as they are.
const POLL_INTERVAL_MS: u32 = 5;
const POLLS_MAX: u32 = 400;
/// How long to wait for other threads to leave the detector, where they never block. On expiry their logs are not read.
const ENTRY_LOCK_TIMEOUT_MS: u32 = 1000;

/// The running threads of the process, tracked for the thread that ends it.
#[derive(Debug)]
pub(super) struct ProcessExit {
    /// The running threads, by index.
    running: Lock<BTreeMap<u32, ThreadLog>>,
}

/// A thread's kernel id and the location of its access log.
#[derive(Clone, Copy, Debug)]
pub(super) struct ThreadLog {
    pub(super) tid: u32,
    pub(super) memory: RemoteToolMemory,
}

impl ProcessExit {
    pub(super) const fn new() -> Self {
        Self { running: Lock::new(BTreeMap::new()) }
    }

    /// Registers the calling thread as running, unless it is registered already.
    pub(super) fn register(&self, me: u32) {
        let here = || ThreadLog { tid: syscall::gettid(), memory: dbi::memory_for_others() };
        self.running.lock().entry(me).or_insert_with(here);
    }

    /// Unregisters the calling thread, which is exiting.
    pub(super) fn unregister(&self, me: u32) {
        self.running.lock().remove(&me);
    }

    /// Runs `fork` while holding the lock on the list of threads.
    pub(super) fn around(&self, entry_lock: &EntryLock, fork: &mut dyn FnMut()) {
        let _running = self.running.lock();
        fork();
        if syscall::getpid() != control::pid() {
            // The child continues even if its parent is exiting.
            entry_lock.open();
        }
    }

    /// Clears the list in a fork child, whose only thread is inside the detector.
    pub(super) fn fork(&self) {
        self.running.lock().clear();
    }

    /// All running threads except `me`.
    pub(super) fn others(&self, me: u32) -> Vec<(u32, ThreadLog)> {
        let running = self.running.lock();
        running.iter().filter(|&(&index, _)| index != me).map(|(&index, &log)| (index, log)).collect()
    }

    /// Locks the other threads out of the detector, waits until none is inside, and calls `each` with every other
    /// thread's log. The exiting thread calls this after `let_others_run`.
    pub(super) fn collect_logs(&self, me: u32, entry_lock: &EntryLock, mut each: impl FnMut(u32, &RemoteToolMemory)) {
        entry_lock.close(me);
        for _ in 0..ENTRY_LOCK_TIMEOUT_MS {
            if entry_lock.is_empty(me) {
                for (index, log) in self.others(me) {
                    each(index, &log.memory);
                }
                return;
            }
            pause(1);
        }
        control::expired(Timeout::Detector);
    }

    /// Waits until every other thread is blocked or is only touching lines that it has touched before.
    pub(super) fn let_others_run(&self, me: u32) {
        // For each thread, its number of touched lines and its CPU time when that number last changed.
        let mut seen: BTreeMap<u32, (u64, u64)> = BTreeMap::new();
        for _ in 0..POLLS_MAX {
            let mut busy = false;
            for (index, log) in self.others(me).into_iter().filter(|(_, log)| procfs::is_running(log.tid)) {
                let (lines, time) = (dbi::lines_of(&log.memory), procfs::cpu_time_ns(log.tid));
                let since = seen.entry(index).or_insert_with(|| {
                    // The identification pass logs hardly any lines by itself.
                    relive_accesses::filter::open(&log.memory);
                    (lines, time)
                });
                if since.0 != lines {
                    *since = (lines, time);
                }
                busy |= time.saturating_sub(since.1) < LOOP_CPU_NS;
            }
            if !busy {
                return;
            }
            // The watchdog must not take a thread that is allowed to run for one that is stuck.
            if let Some(thread) = thread::current_if_known().filter(|_| control::process_mode() == Mode::Replay) {
                thread.replay.slot().calls.fetch_add(1, Ordering::Relaxed);
            }
            pause(POLL_INTERVAL_MS);
        }
        control::expired(Timeout::LastAccesses);
    }
}

/// Sleeps for the given time.
pub(super) fn pause(milliseconds: u32) {
    static NEVER: AtomicU32 = AtomicU32::new(0);
    syscall::futex_wait(&NEVER, 0, Some(milliseconds));
}
