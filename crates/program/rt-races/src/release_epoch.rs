//! Caches the epoch of an object's last release next to its object clock.
//!
//! A thread that takes many locks usually happens after a lock's last release already, through another lock. The cached
//! epoch shows this. It is stored in a word of the object clock that a replay otherwise needs only while deriving an
//! order. Such an acquire then touches neither the object's shard nor its vector clock, which would be in another
//! thread's cache, and does not enter the detector, which runs natively.
//!
//! The word is never older than the process's last release of the object, because each release overwrites or clears it.
//! A word left by a former object at the same address can at worst say that there is nothing to acquire, cause a
//! lookup, or make the pass run again (`redundant_unlocks.rs`).

use super::Pass;
use core::cell::Cell;
use core::sync::atomic::AtomicBool;
use core::sync::atomic::Ordering::Relaxed;
use relive_happens_before::{Clock, Epoch};
use relive_rt::state::object_clock::ObjectClock;
use relive_rt::state::thread::Local;
use relive_rt::state::{control, thread};
use relive_trace::control::flag;

/// A small cache of the thread's vector clock: pairs of a thread number and a lower bound on that thread's component.
/// The cache is direct-mapped by thread number modulo [`CACHE_SLOTS`].
static HAPPENS_AFTER: Local<[Cell<(u32, u64)>; CACHE_SLOTS]> = Local::new(|_| [const { Cell::new((u32::MAX, 0)) }; _]);

const CACHE_SLOTS: usize = 16;

/// Flag beside the epoch: the release was skipped, so it ended no segment and is not in the object's vector clock
/// (`redundant_unlocks.rs`).
const SKIPPED: u64 = Epoch::SPARE[0];
/// Flag, with or without an epoch: some thread has waited on a condition variable with this mutex.
const WAITED: u64 = Epoch::SPARE[1];

/// True if threads may use the cached epochs to skip acquires.
static ON: AtomicBool = AtomicBool::new(false);

/// True if the cached epochs are in use: in a detection pass that neither derives an order nor counts segments.
#[inline(always)]
pub(super) fn is_enabled() -> bool {
    ON.load(Relaxed)
}

/// Disables the cached epochs because race detection has been turned off.
pub(super) fn end() {
    ON.store(false, Relaxed);
}

/// True if the calling thread can tell from its cache that acquiring this object would add no edge.
#[inline(always)]
pub(super) fn adds_no_edge(cell: &ObjectClock) -> bool {
    let (Some(last), Some(thread)) = (last(cell), thread::current_if_known()) else { return false };
    let known = HAPPENS_AFTER.of(thread)[last.thread() as usize % CACHE_SLOTS].get();
    // The last owner of a mutex is hard to predict, so avoid a separate branch on it.
    (last.thread() == thread.index.get()) | (known.0 == last.thread()) & (last.time() <= known.1)
}

/// The epoch of the object's last release, if that release covers all earlier ones.
#[inline]
pub(super) fn last(cell: &ObjectClock) -> Option<Epoch> {
    let word = cell.last_accessor();
    (word & !WAITED != 0).then(|| Epoch::from_bits(word))
}

/// The epoch of the last release, if that release was skipped and so did not end its segment.
pub(super) fn last_skipped(cell: &ObjectClock) -> Option<Epoch> {
    last(cell).filter(|_| is_enabled() && cell.last_accessor() & SKIPPED != 0)
}

/// Records a skipped unlock in `segment`, which covers all earlier releases and continues.
#[inline(always)]
pub(super) fn unlock_skipped(cell: &ObjectClock, segment: Epoch) {
    cell.set_last_accessor(segment.bits() | SKIPPED);
}

/// Records that a thread waits on a condition variable with this mutex.
pub(super) fn waits_with(cell: &ObjectClock) {
    if is_enabled() {
        cell.set_last_accessor(cell.last_accessor() | WAITED);
    }
}

/// True if any thread has waited on a condition variable with this mutex.
#[inline(always)]
pub(super) fn was_waited_with(cell: &ObjectClock) -> bool {
    cell.last_accessor() & WAITED != 0
}

/// Enables the cached epochs at start-up, unless the replay needs their words itself.
pub(super) fn begin(pass: Pass) {
    ON.store(pass == Pass::Detect && !control::has_flag(flag::DERIVE_ORDER | flag::IGNORES_LOCKS), Relaxed);
}

/// Caches the component for `other` of the calling thread's `clock`.
#[inline]
pub(super) fn cache_component(clock: &Clock, other: u32) {
    if let Some(cache) = HAPPENS_AFTER.existing(thread::current()) {
        cache[other as usize % CACHE_SLOTS].set((other, clock.time_of(other)));
    }
}

/// Records a release. `known` is its epoch, if the object is private to the process and this release covers all earlier
/// ones.
#[inline]
pub(super) fn released(cell: &ObjectClock, known: Option<Epoch>) {
    if is_enabled() {
        cell.set_last_accessor(known.map_or(0, Epoch::bits) | cell.last_accessor() & WAITED);
    }
}

/// Clears the cache in a fork child, where all clocks restart.
pub(super) fn forked() {
    HAPPENS_AFTER.abandon(thread::current());
}
