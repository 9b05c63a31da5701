//! Collects the last accesses of all threads when one thread ends the process.
//!
//! A thread submits its accesses when it synchronises. A thread that is still running user code at exit never does so
//! again. A schedule says at which tick it stopped, but a parallel recording does not say how far it got. There the exiting
//! thread lets the others run briefly, and the analysis is incomplete unless they all block. It then locks them out of
//! the detector, and reads their logs itself.
//!
//! Everything in a log belongs to its thread's current
//! segment, because clocks advance and logs are drained only inside the detector. No thread is stopped or signalled,
//! and every wait is bounded.

use super::entry_lock::EntryLock;
use crate::access_tool;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicU32, Ordering};
use relive_dbi::RemoteToolMemory;
use relive_rt::scheduler;
use relive_rt::state::control::{self, Mode};
use relive_rt::state::{thread, vfork_child};
use relive_sys::linux::{procfs, syscall};
use relive_sys::sync::lock::Lock;
use relive_trace::control::timeout::Timeout;

/// A thread that uses this much CPU time without touching a new line is taken to be in a loop, and is no longer waited
/// for. It may have left that loop in the recording, so the analysis is then incomplete, unless the thread is inside
/// the OpenMP runtime.
const LOOP_CPU_NS: u64 = 50_000_000;
/// The polling interval and the maximum number of polls. After these two seconds, the logs are read as they are, and
/// the analysis is incomplete.
const POLL_INTERVAL_MS: u32 = 5;
const POLLS_MAX: u32 = 400;
/// A thread counts as blocked once it has slept at so many polls in a row. A single one may find it waiting for a lock
/// of the translator.
const ASLEEP_POLLS: u32 = 3;
/// How long to wait for other threads to leave the detector, where they never block. On expiry their logs are not read,
/// and the analysis is incomplete.
const ENTRY_LOCK_TIMEOUT_MS: u32 = 1000;

/// The running threads of the process, tracked for the thread that ends it.
#[derive(Debug)]
pub(super) struct ProcessExit {
    /// The running threads, by index.
    running: Lock<BTreeMap<u32, ThreadLog>>,
    /// The number of recorded threads that have been created and are not running yet.
    starting: AtomicU32,
}

/// A thread's kernel id and the location of its access log.
#[derive(Clone, Copy, Debug)]
pub(super) struct ThreadLog {
    pub(super) tid: u32,
    pub(super) memory: RemoteToolMemory,
}

impl ProcessExit {
    pub(super) const fn new() -> Self {
        Self { running: Lock::new(BTreeMap::new()), starting: AtomicU32::new(0) }
    }

    /// Notes that the thread `child` is being created. If the recording has it, it may have got anywhere before the exit.
    pub(super) fn expect(&self, child: u32) {
        let is_recorded = child < control::control_block().thread_count
            && control::plan().thread(child).process == control::process();
        self.starting.fetch_add(is_recorded.into(), Ordering::Relaxed);
    }

    /// Registers the calling thread, which has just started.
    pub(super) fn started(&self, me: u32) {
        self.register(me);
        let _ = self.starting.try_update(Ordering::Release, Ordering::Relaxed, |count| count.checked_sub(1));
    }

    /// Registers the calling thread as running, unless it is registered already.
    pub(super) fn register(&self, me: u32) {
        let here = || ThreadLog { tid: syscall::gettid(), memory: access_tool::memory_for_others() };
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
        if !vfork_child::is_own_process() {
            // The child continues even if its parent is exiting.
            entry_lock.open();
        }
    }

    /// Clears the list in a fork child, whose only thread is inside the detector.
    pub(super) fn fork(&self) {
        self.running.lock().clear();
        self.starting.store(0, Ordering::Relaxed);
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

    /// Waits until every other thread is blocked or is only touching lines that it has touched before. `is_analysed` says whether
    /// the accesses that a thread makes now matter.
    pub(super) fn let_others_run(&self, me: u32, entry_lock: &EntryLock, is_analysed: impl Fn(u32) -> bool) {
        if thread::current_if_known().is_some_and(scheduler::replays_run) {
            return;
        }
        let mut seen: BTreeMap<u32, Activity> = BTreeMap::new();
        for _ in 0..POLLS_MAX {
            let mut busy = self.starting.load(Ordering::Acquire) > 0;
            let mut loops = false;
            for (index, log) in self.others(me) {
                let activity = seen.entry(index).or_insert_with(|| {
                    // The identification pass logs hardly any lines by itself.
                    relive_accesses::filter::open(&log.memory);
                    Activity::default()
                });
                let is_asleep = !procfs::is_active(log.tid);
                match activity.poll(access_tool::lines_of(&log.memory), procfs::cpu_time_ns(log.tid), is_asleep) {
                    Doing::Works => busy = true,
                    Doing::Loops => loops |= is_analysed(index),
                    Doing::Sleeps => {}
                }
            }
            if !busy {
                if loops {
                    control::expired(Timeout::Loop);
                }
                return;
            }
            // The watchdog must not take a thread that is allowed to run for one that is stuck.
            if let Some(thread) = thread::current_if_known()
                && control::process_mode() == Mode::Replay
            {
                thread.replay.slot().calls.fetch_add(1, Ordering::Relaxed);
            }
            pause(POLL_INTERVAL_MS);
            // A thread's CPU clock goes on while a hypervisor has paused its processor. The fence waits for that
            // processor, so such a pause counts as one poll.
            entry_lock.fence_other_threads();
        }
        control::expired(Timeout::LastAccesses);
    }
}

/// What a thread seems to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Doing {
    /// It may yet touch new lines.
    Works,
    Loops,
    Sleeps,
}

/// What the polls have seen of one thread.
#[derive(Default)]
struct Activity {
    lines: u64,
    cpu_time_ns: u64,
    /// The CPU time since `lines` last changed.
    looped_ns: u64,
    asleep_polls: u32,
}

impl Activity {
    /// Takes the values of the next poll.
    fn poll(&mut self, lines: u64, cpu_time_ns: u64, is_asleep: bool) -> Doing {
        // One slow page fault, or a pause of a virtual machine, also counts as CPU time.
        let ran_ns = cpu_time_ns.saturating_sub(self.cpu_time_ns).min(u64::from(POLL_INTERVAL_MS) * 1_000_000);
        self.looped_ns = if lines == self.lines { self.looped_ns + ran_ns } else { 0 };
        self.asleep_polls = if is_asleep { self.asleep_polls + 1 } else { 0 };
        self.lines = lines;
        self.cpu_time_ns = cpu_time_ns;
        if self.asleep_polls >= ASLEEP_POLLS {
            Doing::Sleeps
        } else if self.looped_ns >= LOOP_CPU_NS && !is_asleep {
            Doing::Loops
        } else {
            Doing::Works
        }
    }
}

/// Sleeps for the given time.
pub(super) fn pause(milliseconds: u32) {
    static NEVER: AtomicU32 = AtomicU32::new(0);
    syscall::futex_wait(&NEVER, 0, Some(milliseconds));
}

#[cfg(test)]
mod tests {
    use super::Activity;
    use super::Doing::{Loops, Sleeps, Works};

    #[test]
    fn one_poll_never_decides_that_a_thread_is_done() {
        let mut activity = Activity::default();
        assert_eq!(activity.poll(1, 0, true), Works);
        assert_eq!(activity.poll(1, 1_000_000_000, false), Works);
        assert_eq!([true; 3].map(|asleep| activity.poll(1, 1_000_000_000, asleep)), [Works, Works, Sleeps]);
    }

    #[test]
    fn a_loop_over_known_lines_is_no_longer_awaited() {
        let mut activity = Activity::default();
        assert_eq!((0..100).find(|poll| activity.poll(1, poll * 5_000_000, false) == Loops), Some(10));
    }
}
