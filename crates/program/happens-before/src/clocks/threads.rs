//! The vector clocks of threads.
//!
//! Each clock is under a lock that is biased towards its thread; other threads take it when they join that thread. The
//! low-water mark is needed more often, so each thread publishes a copy of its clock from time to time. Clocks only
//! grow, so a mark computed from stale copies may be low but is never wrong.

use crate::clock::{Clock, LowWater, PeerTimes};
use crate::epoch::{Epoch, THREADS_MAX};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use relive_sys::sync::lock::{BiasedGuard, BiasedLock, Lock};

/// All threads, indexed by thread number.
#[derive(Debug)]
pub(super) struct Threads {
    slots: Box<[ThreadSlot]>,
    /// The published clocks of the running threads. A new thread is inserted before its creator publishes a clock that
    /// the new thread's does not cover.
    published: Lock<BTreeMap<u32, Clock>>,
    /// The number of running threads.
    running: AtomicUsize,
    /// The slot at which [`Threads::all_ended_before`] starts its scan.
    scan_start: AtomicUsize,
    /// Held while a thread is created and while all clocks are read, so that a reader cannot miss a new thread.
    creation_lock: Lock<()>,
}

/// One thread's state, aligned to avoid false sharing.
#[derive(Debug)]
#[repr(align(128))]
struct ThreadSlot(BiasedLock<Option<Thread>>);

#[derive(Debug)]
struct Thread {
    clock: Clock,
    has_ended: bool,
}

/// The reason why a thread could not be registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddThreadError {
    /// Thread numbers must be below [`THREADS_MAX`].
    TooMany,
    /// A thread with that number is running, or its end did not happen before the creation of the new thread.
    InUse,
}

impl fmt::Display for AddThreadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AddThreadError::TooMany => write!(f, "more than {THREADS_MAX} threads"),
            AddThreadError::InUse => f.write_str("a thread with that number may still be running"),
        }
    }
}

#[inline]
fn registered<'a>(number: u32, slot: &'a mut Option<BiasedGuard<'_, Option<Thread>>>) -> &'a mut Thread {
    let thread = slot.as_mut().and_then(|slot| slot.as_mut());
    thread.unwrap_or_else(|| panic!("thread {number} is not registered"))
}

impl Threads {
    /// Allocates slots for thread numbers below `count`.
    pub(super) fn new(count: u32) -> Self {
        let count = count.min(THREADS_MAX);
        let slots = (0..count).map(|_| ThreadSlot(BiasedLock::new(None))).collect();
        let published = Lock::new(BTreeMap::new());
        Self {
            slots,
            published,
            running: AtomicUsize::new(0),
            scan_start: AtomicUsize::new(0),
            creation_lock: Lock::new(()),
        }
    }

    /// Forgets all threads.
    pub(super) fn reset(&self) {
        self.slots.iter().for_each(|slot| *slot.0.lock() = None);
        self.published.lock().clear();
        self.running.store(0, Relaxed);
    }

    /// Adds a thread that has no creator.
    pub(super) fn start(&self, number: u32) -> Result<(), AddThreadError> {
        let _creation_lock = self.creation_lock.lock();
        self.add(number, None)
    }

    /// Adds a thread that starts with its creator's clock, and ends the creator's segment.
    pub(super) fn create(&self, parent: u32, child: u32) -> Result<(), AddThreadError> {
        let _creation_lock = self.creation_lock.lock();
        self.add(child, Some(&self.clock(parent)))?;
        self.advance(parent);
        self.publish(parent);
        Ok(())
    }

    /// Adds a thread. It may reuse the number of a thread whose end happened before the creation, and then counts as a
    /// continuation of that thread.
    fn add(&self, number: u32, creator: Option<&Clock>) -> Result<(), AddThreadError> {
        let Some(slot) = self.slots.get(number as usize) else { return Err(AddThreadError::TooMany) };
        let mut thread = slot.0.lock();
        let epoch = match &*thread {
            None => Epoch::new(number, 1),
            Some(former) => {
                let known = creator.is_some_and(|creator| creator.happens_after(former.clock.epoch));
                if !former.has_ended || !known {
                    return Err(AddThreadError::InUse);
                }
                former.clock.epoch.next()
            }
        };
        let first = Clock::new(epoch, PeerTimes::EMPTY);
        let others = creator.map_or(PeerTimes::EMPTY, |creator| first.merged(creator));
        let clock = Clock::new(epoch, others);
        self.published.lock().insert(number, clock.clone());
        *thread = Some(Thread { clock, has_ended: false });
        self.running.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Calls `use_it` on a registered thread. Any thread may call this.
    fn with<R>(&self, number: u32, use_it: impl FnOnce(&mut Thread) -> R) -> R {
        use_it(registered(number, &mut self.slots.get(number as usize).map(|slot| slot.0.lock())))
    }

    /// Calls `use_it` on a running thread, by the lock's biased path. Meant to be called by that thread.
    #[inline(always)]
    fn running<R>(&self, number: u32, use_it: impl FnOnce(&mut Thread) -> R) -> R {
        let mut slot = self.slots.get(number as usize).map(|slot| slot.0.lock_often());
        let thread = registered(number, &mut slot);
        assert!(!thread.has_ended, "thread {number} has ended");
        use_it(thread)
    }

    /// The clock of a running thread.
    #[inline]
    pub(super) fn clock(&self, number: u32) -> Clock {
        self.running(number, |thread| thread.clock.clone())
    }

    /// Calls `use_it` on a running thread's clock, without copying it.
    #[inline(always)]
    pub(super) fn with_clock<R>(&self, number: u32, use_it: impl FnOnce(&mut Clock) -> R) -> R {
        self.running(number, |thread| use_it(&mut thread.clock))
    }

    /// The latest clock of a thread, which may have ended.
    pub(super) fn last_clock(&self, number: u32) -> Clock {
        self.with(number, |thread| thread.clock.clone())
    }

    /// Ends the thread's segment at a release and returns that segment's clock.
    #[inline]
    pub(super) fn advance(&self, number: u32) -> Clock {
        self.running(number, |thread| {
            let ended = thread.clock.clone();
            thread.clock.epoch = ended.epoch.next();
            ended
        })
    }

    /// Merges `clock` into the thread's clock. If that raises it, ends the segment and returns that segment's clock.
    #[inline]
    pub(super) fn acquire(&self, number: u32, clock: &Clock) -> Option<Clock> {
        self.running(number, |thread| {
            let own = &mut thread.clock;
            if own.covers(clock) {
                return None;
            }
            let ended = own.clone();
            own.advance_and_merge(clock);
            Some(ended)
        })
    }

    /// Publishes a running thread's clock.
    pub(super) fn publish(&self, number: u32) {
        let clock = self.clock(number);
        self.published.lock().insert(number, clock);
    }

    pub(super) fn end(&self, number: u32) {
        self.running(number, |thread| thread.has_ended = true);
        self.slots[number as usize].0.retire();
        self.published.lock().remove(&number);
        self.running.fetch_sub(1, Relaxed);
    }

    pub(super) fn forget(&self, number: u32) {
        if let Some(Some(thread)) = self.slots.get(number as usize).map(|slot| slot.0.lock()).as_deref_mut()
            && thread.has_ended
        {
            thread.clock.others = PeerTimes::EMPTY;
        }
    }

    /// The clocks of all running threads.
    #[cfg(test)]
    pub(super) fn running_clocks(&self) -> Vec<Clock> {
        let _creation_lock = self.creation_lock.lock();
        let running = |slot: &ThreadSlot| slot.0.lock().as_ref().filter(|it| !it.has_ended).map(|it| it.clock.clone());
        self.slots.iter().filter_map(running).collect()
    }

    /// Makes all running threads but `number` acquire `clock`. Returns the clocks that the other threads had before.
    pub(super) fn interrupt_others(&self, number: u32, clock: &Clock) -> Vec<Clock> {
        let _creation_lock = self.creation_lock.lock();
        let mut before = Vec::new();
        for (_, slot) in (0..).zip(&self.slots).filter(|(other, _)| *other != number) {
            if let Some(thread) = slot.0.lock().as_mut() {
                before.push(thread.clock.clone());
                if !thread.has_ended {
                    thread.clock.advance_and_merge(clock);
                }
            }
        }
        before
    }

    /// The number of running threads.
    pub(super) fn count(&self) -> usize {
        self.running.load(Relaxed)
    }

    /// True if every segment that has ended happened before `clock`.
    ///
    /// A program that joins 100,000 threads asks this as many times, so the scan starts at the thread that failed last
    /// time.
    pub(super) fn all_ended_before(&self, clock: &Clock) -> bool {
        let first = self.scan_start.load(Relaxed);
        let (before, after) = self.slots.split_at(first.min(self.slots.len()));
        let is_unordered = |thread: &Thread| {
            let epoch = thread.clock.epoch;
            clock.time_of(epoch.thread()) + u64::from(!thread.has_ended) < epoch.time()
        };
        let is_unknown = |slot: &ThreadSlot| slot.0.lock().as_ref().is_some_and(is_unordered);
        let found = after.iter().chain(before).position(is_unknown);
        if let Some(found) = found {
            self.scan_start.store((first + found) % self.slots.len(), Relaxed);
        }
        found.is_none()
    }

    /// The minimum of the published clocks of all running threads.
    pub(super) fn low_water(&self) -> LowWater {
        let published = self.published.lock();
        // Components beyond the narrowest clock have a minimum of 0 and need not be computed.
        let width = published.values().map(Clock::width).min().unwrap_or(0);
        let lowest = |number| published.values().map(|clock| clock.time_of(number)).min().unwrap_or(0);
        LowWater((0..width).map(lowest).collect())
    }

    pub(super) fn sweep(&self, low_water: &LowWater) {
        for slot in &self.slots {
            if let Some(thread) = &mut *slot.0.lock()
                && thread.has_ended
                && low_water.has_passed(thread.clock.epoch)
            {
                thread.clock.others = PeerTimes::EMPTY;
            }
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let share = |slot: &ThreadSlot| slot.0.lock().as_ref().map_or(0, |thread| thread.clock.share_bytes());
        let published = self.published.lock().len() * size_of::<(u32, Clock)>();
        size_of_val(&*self.slots) + self.slots.iter().map(share).sum::<usize>() + published
    }
}
