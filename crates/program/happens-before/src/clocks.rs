//! Vector clocks of threads and synchronisation objects, which define the happens-before order of segments.
//!
//! A thread's segment ends at every release, and at every acquire that raises its clock. An object stores the clock of
//! its last release as a thread number, a time and a shared vector. A release thus costs one reference, and an acquire
//! that adds nothing costs one comparison. (`FastTrack`, Flanagan & Freund 2009, uses this for accesses; it holds for
//! releases as well.) An object needs a vector of its own only after unordered releases by several threads.
//!
//! Threads call this module concurrently. An operation locks its object and then its thread's clock (`objects.rs`,
//! `threads.rs`), so it does not block threads that use other objects. The caller must report the operations on each
//! object in execution order.

mod barriers;
mod objects;
mod records;
mod threads;

use crate::clock::{Clock, LowWater};
use crate::epoch::Epoch;
use barriers::Barriers;
use objects::{Object, Objects};
use relive_sys::sync::lock::Lock;
use threads::Threads;

pub(crate) use objects::accumulate;
pub use threads::AddThreadError;

/// The clocks of all threads and objects of a process.
///
/// [`Clocks::current`] is the clock of a thread's current segment. A release always ends that segment. The caller must
/// submit the segment's accesses to the histories *before* the release, or an acquiring thread may be checked first. An
/// acquire returns the clock of the segment that it ended, or `None` if the segment continues. The accesses of the
/// ended segment may be submitted at any time up to the thread's next release.
///
/// The caller chooses the keys of objects. Objects need not be registered.
///
/// # Panics
/// Every method that takes a thread panics if it was not registered ([`Clocks::start`], [`Clocks::create`]) or has
/// ended.
#[derive(Debug)]
pub struct Clocks {
    threads: Threads,
    objects: Objects,
    barriers: Lock<Barriers>,
}

impl Clocks {
    /// Creates an empty set of clocks for thread numbers below `threads`.
    pub fn new(threads: u32) -> Self {
        let barriers = Lock::new(Barriers::default());
        Self { threads: Threads::new(threads), objects: Objects::new(), barriers }
    }

    /// Restores the initial state, for a fork child. No thread may have been inside a method at the fork.
    pub fn reset(&self) {
        self.threads.reset();
        self.objects.reset();
        *self.barriers.lock() = Barriers::default();
    }

    /// Registers a thread that has no creator: the initial thread.
    ///
    /// # Errors
    /// See [`AddThreadError`].
    pub fn start(&self, thread: u32) -> Result<(), AddThreadError> {
        self.threads.start(thread)
    }

    /// Registers `child`, which starts with the clock of `parent`. This is a release by `parent`.
    ///
    /// # Errors
    /// See [`AddThreadError`]. Nothing is changed on error.
    pub fn create(&self, parent: u32, child: u32) -> Result<(), AddThreadError> {
        self.threads.create(parent, child)
    }

    /// Marks a thread as ended. This is its last release.
    pub fn end(&self, thread: u32) {
        self.threads.end(thread);
    }

    /// Records that `thread` has joined `other`. This is an acquire.
    ///
    /// # Panics
    /// If either thread is unknown.
    #[must_use]
    pub fn join(&self, thread: u32, other: u32) -> Option<Clock> {
        let left = self.threads.last_clock(other);
        self.threads.acquire(thread, &left)
    }

    /// Makes `thread` happen after `segment`. This is an acquire.
    #[must_use]
    pub fn acquire_clock(&self, thread: u32, segment: &Clock) -> Option<Clock> {
        self.threads.acquire(thread, segment)
    }

    /// Ends the thread's segment and returns its clock. This is a release to whatever acquires that clock.
    pub(crate) fn release_clock(&self, thread: u32) -> Clock {
        self.threads.advance(thread)
    }

    /// Makes `clock` the thread's clock, because the thread switches to another task. Returns the previous one.
    pub(crate) fn switch(&self, thread: u32, clock: Clock) -> Clock {
        self.threads.with_clock(thread, |own| core::mem::replace(own, clock))
    }

    /// Drops the clock of an ended thread that will not be joined again: it was detached or has been joined.
    pub fn forget_thread(&self, thread: u32) {
        self.threads.forget(thread);
    }

    /// The clock of a thread's current segment.
    #[inline]
    pub fn current(&self, thread: u32) -> Clock {
        self.threads.clock(thread)
    }

    /// Calls `look` with the current clock, without copying it. `look` must not use the clocks.
    #[inline(always)]
    pub fn with_current<R>(&self, thread: u32, look: impl FnOnce(&Clock) -> R) -> R {
        self.threads.with_clock(thread, |clock| look(clock))
    }

    /// The current clocks of all running threads.
    #[cfg(test)]
    pub(crate) fn running(&self) -> alloc::vec::Vec<Clock> {
        self.threads.running_clocks()
    }

    /// The number of running threads.
    pub fn running_count(&self) -> usize {
        self.threads.count()
    }

    /// True if `thread` is the only running thread and happens after everything that the other threads did.
    pub fn is_sole_thread(&self, thread: u32) -> bool {
        self.threads.count() == 1 && self.happens_after_all_ended(thread)
    }

    /// True if the current segment of `thread` happens after every segment that has ended.
    pub fn happens_after_all_ended(&self, thread: u32) -> bool {
        self.threads.all_ended_before(&self.threads.clock(thread))
    }

    /// Acquires an object: a mutex, spin lock or write lock was taken, a semaphore was decremented, or a condition
    /// signal or a completed once was observed.
    #[must_use]
    pub fn acquire(&self, thread: u32, key: u64) -> Option<Clock> {
        self.acquire_of(&*self.objects.get(key)?, thread)
    }

    /// Like [`Clocks::acquire`], for a thread that has submitted all its accesses and so does not need the ended
    /// segment's clock.
    pub fn acquire_in_place(&self, thread: u32, key: u64) {
        let Some(object) = self.objects.get(key) else { return };
        for left in [&object.exclusive, &object.shared].into_iter().flatten() {
            self.threads.with_clock(thread, |own| {
                if !own.covers(left) {
                    own.advance_and_merge(left);
                }
            });
        }
    }

    /// Whether an acquire of the synchronisation variable would raise the thread's clock.
    #[inline]
    pub fn has_news(&self, thread: u32, key: u64) -> bool {
        let Some(object) = self.objects.get(key) else { return false };
        object.exclusive.as_ref().is_some_and(|left| !self.threads.with_clock(thread, |own| own.covers(left)))
    }

    /// Whether an acquire of the synchronisation variable would put a thread after `segment`.
    pub fn passes_on(&self, key: u64, segment: Epoch) -> bool {
        self.objects
            .get(key)
            .is_some_and(|object| object.exclusive.as_ref().is_some_and(|it| it.happens_after(segment)))
    }

    #[inline]
    fn acquire_of(&self, object: &Object, thread: u32) -> Option<Clock> {
        let exclusive = object.exclusive.as_ref().and_then(|clock| self.threads.acquire(thread, clock));
        let shared = object.shared.as_ref().and_then(|clock| self.threads.acquire(thread, clock));
        // The segment that ended first holds the accesses. A segment between the two acquires is empty.
        exclusive.or(shared)
    }

    /// Acquires a read lock. The thread happens after earlier exclusive releases, but not after other readers'
    /// releases.
    #[must_use]
    pub fn acquire_shared(&self, thread: u32, key: u64) -> Option<Clock> {
        self.threads.acquire(thread, self.objects.get(key)?.exclusive.as_ref()?)
    }

    /// Releases an object. Call it before unlocking a mutex, spin lock or write lock, posting a semaphore, signalling a
    /// condition or completing a once. Unordered releases accumulate.
    ///
    /// Returns the ended segment if it covers all releases of the object. Until the next release, an acquire is then a
    /// no-op for any thread that already [happens after](Clock::happens_after) that segment.
    #[inline(always)]
    pub fn release(&self, thread: u32, key: u64) -> Option<Epoch> {
        self.release_of(&mut self.objects.get_or_create(key), thread)
    }

    #[inline(always)]
    fn release_of(&self, object: &mut Object, thread: u32) -> Option<Epoch> {
        self.threads.with_clock(thread, |clock| {
            if object.shared.as_ref().is_some_and(|shared| clock.covers(shared)) {
                object.shared = None;
            }
            objects::accumulate(&mut object.exclusive, clock);
            let ended = clock.epoch;
            clock.epoch = ended.next();
            let all = object.shared.is_none() && object.exclusive.as_ref().is_some_and(|left| left.epoch == ended);
            all.then_some(ended)
        })
    }

    /// The address that a release of the object will write to, if known, so that the caller can prefetch it.
    #[inline(always)]
    pub fn address_of(&self, key: u64) -> Option<*const u8> {
        self.objects.address_of(key)
    }

    /// Releases a read lock. Call it before the unlock. The next writer happens after this release; readers do not.
    pub fn release_shared(&self, thread: u32, key: u64) {
        let mut object = self.objects.get_or_create(key);
        objects::accumulate(&mut object.shared, &self.threads.advance(thread));
    }

    /// An atomic store: a release that replaces all earlier ones. A load of the value acquires only the writer's clock.
    pub fn store(&self, thread: u32, key: u64) {
        let mut object = self.objects.get_or_create(key);
        (object.exclusive, object.shared) = (Some(self.threads.advance(thread)), None);
    }

    /// An atomic read-modify-write: acquire and release.
    pub fn acquire_release(&self, thread: u32, key: u64) {
        let mut object = self.objects.get_or_create(key);
        // The caller has submitted the segment, as before any release, so the clock that the acquire returns is not
        // needed.
        drop(self.acquire_of(&object, thread));
        self.release_of(&mut object, thread);
    }

    /// A fence that `thread` forces on all others: it releases to each of them, and acquires from each. That does not
    /// order the others among themselves. All threads must have submitted their accesses.
    pub fn fence_all(&self, thread: u32) {
        let before = self.threads.advance(thread);
        for other in self.threads.interrupt_others(thread, &before) {
            drop(self.threads.acquire(thread, &other));
        }
    }

    /// Records an arrival at a barrier: a release to all departures of this generation. `parties` is the number of
    /// threads per generation. If it is unknown, a generation is complete when its first thread departs.
    pub fn arrive(&self, thread: u32, key: u64, parties: Option<u32>) {
        let mut barriers = self.barriers.lock();
        barriers.arrive(thread, key, parties, &self.threads.advance(thread));
    }

    /// Records a departure from a barrier: the thread happens after all arrivals of its generation.
    #[must_use]
    pub fn depart(&self, thread: u32, key: u64) -> Option<Clock> {
        let clock = self.barriers.lock().depart(thread, key)?;
        self.threads.acquire(thread, &clock)
    }

    /// Forgets an object that was destroyed or whose memory is reused.
    pub fn forget(&self, key: u64) {
        self.forget_range(key..key.saturating_add(1));
    }

    /// Like [`Clocks::forget`], for all objects in a range of keys. Useful when keys are addresses.
    pub fn forget_range(&self, keys: core::ops::Range<u64>) {
        self.objects.forget_range(&keys);
        self.barriers.lock().forget_range(&keys);
    }

    /// Publishes a thread's clock for the [low-water mark](Clocks::low_water). All of its ended segments must have been
    /// submitted.
    pub fn publish(&self, thread: u32) {
        self.threads.publish(thread);
    }

    /// Computes the low-water mark from the clock that each running thread had when it last
    /// [published](Clocks::publish) it, created a thread or started. No current clock is read, and every segment not
    /// yet submitted happens after the result. The cost is quadratic in the number of running threads.
    pub fn low_water(&self) -> LowWater {
        self.threads.low_water()
    }

    /// Forgets the objects and ended threads whose clocks the low-water mark covers.
    pub fn sweep(&self, low_water: &LowWater) {
        self.objects.sweep(low_water);
        self.threads.sweep(low_water);
    }

    /// Bytes of memory in use. Walks over all clocks.
    pub fn bytes(&self) -> usize {
        self.threads.bytes() + self.objects.bytes() + self.barriers.lock().bytes()
    }
}
