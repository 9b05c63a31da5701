//! Quiescent phases: one thread works while all other threads of its pool wait on condition variables.
//!
//! The worker's segments have no concurrent segment and are not instrumented (as in `single_threaded.rs`) if two
//! conditions hold. First, the worker happens after everything that the others did, which the vector clocks show when
//! it wakes. Second, whatever they do next happens after the whole phase. That lies in the future, but the trace tells
//! which event of the worker the first wake-up follows (`crates/program/rt/src/gate/replay/wake_prediction.rs`), and the phase
//! ends there.
//!
//! The trace contains more order than happens-before, so this is a speculation. Each thread that wakes checks that it
//! happens after the last phase; if not, the detection pass is repeated without speculation. There are also no phases
//! once another thread has freed a heap block, because a use after free is reported even when it is ordered. The
//! findings therefore never depend on a quiescent phase.
//!
//! Pools that wait at barriers or semaphores have no quiescent phases: what a thread does on its way there is a
//! concurrent segment.

use super::single_threaded;
use alloc::collections::BTreeMap;
use core::sync::atomic::{AtomicU32, Ordering::Relaxed};
use relive_happens_before::{Clocks, Epoch};
use relive_order::Kind;
use relive_rt::gate::replay::wake_prediction::WakeDeps;
use relive_rt::state::thread;
use relive_sys::sync::lock::Lock;

/// Special values in place of a thread index.
const NO_THREAD: u32 = u32::MAX;
const SEVERAL: u32 = u32::MAX - 1;

/// The quiescent-phase state of this process.
pub(super) struct Quiescence {
    allowed: bool,
    /// The worker of the current phase.
    worker: AtomicU32,
    /// The thread that has freed heap blocks.
    freer: AtomicU32,
    pool: Lock<Pool>,
}

#[derive(Default)]
struct Pool {
    /// The threads that wait on a condition variable.
    waiting: BTreeMap<u32, WakeDeps>,
    /// The worker's event that ends the phase.
    until: u64,
    /// The worker's CPU time when the phase began.
    since: u64,
    /// The last segment that was not instrumented.
    skipped: Option<Epoch>,
}

/// An uninstrumented segment turned out to have a concurrent segment.
pub(super) struct Misspeculated;

impl Quiescence {
    pub(super) fn new(allowed: bool) -> Self {
        let (worker, freer) = (AtomicU32::new(NO_THREAD), AtomicU32::new(NO_THREAD));
        Self { allowed, worker, freer, pool: Lock::new(Pool::default()) }
    }

    /// True if `thread` is the worker of a quiescent phase.
    #[inline(always)]
    pub(super) fn is_worker(&self, thread: u32) -> bool {
        self.worker.load(Relaxed) == thread
    }

    /// Ends the calling thread's phase if it has reached the final event. Call this before applying an event's edges.
    #[inline(always)]
    pub(super) fn before_event(&self, me: u32, clocks: &Clocks) {
        if self.is_worker(me) && thread::current().replay.now() >= self.pool.lock().until {
            self.end(me, clocks);
        }
    }

    /// Tracks condition waits and wake-ups, and may begin a phase. Call this after applying an event's edges.
    #[inline(always)]
    pub(super) fn after_event(&self, me: u32, kind: Kind, clocks: &Clocks) -> Result<(), Misspeculated> {
        match kind {
            Kind::WaitRelease if self.allowed && self.freer.load(Relaxed) != SEVERAL => {
                self.pool.lock().waiting.insert(me, thread::current().replay.next_wake_deps());
                Ok(())
            }
            Kind::Wake | Kind::Deliver if self.allowed => self.wakes(me, kind, clocks),
            _ => Ok(()),
        }
    }

    fn wakes(&self, me: u32, kind: Kind, clocks: &Clocks) -> Result<(), Misspeculated> {
        let mut pool = self.pool.lock();
        let worker = self.worker.load(Relaxed);
        if pool.waiting.remove(&me).is_none() || worker == me {
            return Ok(());
        }
        if worker != NO_THREAD && single_threaded::is_uninstrumented()
            || pool.skipped.is_some_and(|last| !clocks.current(me).happens_after(last))
        {
            return Err(Misspeculated);
        }
        let all_wait = !pool.waiting.is_empty() && pool.waiting.len() + 1 == clocks.running_count();
        if kind == Kind::Wake
            && worker == NO_THREAD
            && all_wait
            && [NO_THREAD, me].contains(&self.freer.load(Relaxed))
            && let Some(until) = thread::current().replay.sole_runner_until(me, pool.waiting.values())
            && clocks.happens_after_all_ended(me)
        {
            self.worker.store(me, Relaxed);
            (pool.until, pool.since) = (until, single_threaded::quiescence_begins());
        }
        Ok(())
    }

    /// Ends the calling thread's quiescent phase, if it has one.
    pub(super) fn end(&self, me: u32, clocks: &Clocks) {
        if self.is_worker(me) {
            let mut pool = self.pool.lock();
            if single_threaded::quiescence_ends(pool.since) {
                pool.skipped = Some(clocks.current(me).epoch());
            }
            self.worker.store(NO_THREAD, Relaxed);
        }
    }

    /// Notes that thread `me` frees a heap block.
    pub(super) fn frees(&self, me: u32) {
        let next = |freer| match freer {
            NO_THREAD => Some(me),
            SEVERAL => None,
            one => (one != me).then_some(SEVERAL),
        };
        let _ = self.freer.try_update(Relaxed, Relaxed, next);
    }

    /// Resets the state in a fork child, which has no pool.
    pub(super) fn fork(&self) {
        self.worker.store(NO_THREAD, Relaxed);
        self.freer.store(NO_THREAD, Relaxed);
        *self.pool.lock() = Pool::default();
    }
}
