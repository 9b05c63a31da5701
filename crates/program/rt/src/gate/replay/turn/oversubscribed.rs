//! Waiting for turns under oversubscription: with many more threads than processors.
//!
//! The strategy for two threads has quadratic cost among hundreds. Each thread waits for all others in sequence and is
//! woken by each, all of them spin, and all sleepers wake every few milliseconds to recheck. The thread whose turn it
//! is then hardly gets a processor. So with many threads:
//!
//! - A thread waits first for its latest predecessor. By then most others have run too, and the turn passes with one
//!   wake-up.
//! - Only some threads spin. While many sleep, a thread spins briefly, and only for one that runs.
//! - The more sleepers there are, the less often each rechecks.
//!
//! None of this changes what a thread waits for, only how.

use crate::state::control;
use core::sync::atomic::{AtomicU32, Ordering};
use relive_trace::control::{TurnSlot, flag, turn};

/// Up to this many threads do not count as oversubscription.
const FEW_THREADS: u32 = 16;
/// The number of threads that may spin in timestamp order, where a thread waits for several others in a row (at a
/// barrier, for all).
const POLLING_BY_TIME: u32 = 64;
/// At most this many sleepers wake per millisecond just to recheck, which costs each some microseconds.
const RECHECKS_PER_MS: u32 = 8;

/// The number of threads in this process that are spinning beyond the first few rounds.
static POLLING: AtomicU32 = AtomicU32::new(0);
/// The number of threads in this process that sleep until their turn.
static SLEEPING: AtomicU32 = AtomicU32::new(0);

/// The thread to wait for first: the one of `threads` with the largest `next` less than `time`. Returns `None` if there
/// is none. Also returns `None`, without a scan, if `count`, an upper bound on their number, is at most
/// [`FEW_THREADS`].
pub(super) fn latest_before<T: Copy>(
    time: u64,
    count: usize,
    threads: impl Iterator<Item = T>,
    next: impl Fn(T) -> u64,
) -> Option<T> {
    if count <= FEW_THREADS as usize {
        return None;
    }
    let earlier = threads.map(|thread| (next(thread), thread)).filter(|&(next, _)| next < time);
    earlier.max_by_key(|&(next, _)| next).map(|(_, thread)| thread)
}

/// Whether so many threads sleep that the next turn will probably go to one of them. Spinning would keep it from a
/// processor.
pub(super) fn has_many_sleepers() -> bool {
    SLEEPING.load(Ordering::Relaxed) > FEW_THREADS.max(control::control_block().processors)
}

/// Whether a wait for the thread of `slot` will certainly outlast a brief spin.
pub(super) fn is_far(slot: &TurnSlot) -> bool {
    has_many_sleepers() && slot.state.load(Ordering::Relaxed) == turn::WAITING
}

/// Counts the calling thread as spinning during `poll`, whose argument is true if too many threads spin already.
pub(super) fn while_polling<R>(poll: impl FnOnce(bool) -> R) -> R {
    let most = if control::has_flag(flag::DERIVED) { FEW_THREADS } else { POLLING_BY_TIME };
    let ended = poll(POLLING.fetch_add(1, Ordering::Relaxed) >= most.max(control::control_block().processors));
    POLLING.fetch_sub(1, Ordering::Relaxed);
    ended
}

/// Counts the calling thread among the sleepers during `sleep`.
pub(super) fn while_sleeping<R>(sleep: impl FnOnce() -> R) -> R {
    SLEEPING.fetch_add(1, Ordering::Relaxed);
    let ended = sleep();
    SLEEPING.fetch_sub(1, Ordering::Relaxed);
    ended
}

/// How long a thread sleeps before it rechecks. `base_ms` is the interval for a single sleeper.
pub(super) fn sleep_ms(base_ms: u32) -> u32 {
    base_ms.max(SLEEPING.load(Ordering::Relaxed) / RECHECKS_PER_MS)
}

/// Resets the counts in a fork child, which has none of the parent's waiting threads.
pub(crate) fn reset_after_fork() {
    POLLING.store(0, Ordering::Relaxed);
    SLEEPING.store(0, Ordering::Relaxed);
}

#[cfg(test)]
mod tests {
    use super::{latest_before, sleep_ms, while_sleeping};

    #[test]
    fn the_latest_predecessor_is_awaited_first_only_under_oversubscription() {
        let latest = |time, count| latest_before(time, count, [3, 9, 10, 7, u64::MAX].into_iter(), |next| next);
        assert_eq!([latest(10, 17), latest(11, 17), latest(3, 17), latest(10, 16)], [Some(9), Some(10), None, None]);
    }

    #[test]
    fn sleepers_recheck_less_often_while_they_are_many() {
        fn among(sleepers: u32) -> u32 {
            if sleepers == 0 { sleep_ms(2) } else { while_sleeping(|| among(sleepers - 1)) }
        }
        assert_eq!([among(16), among(400), among(1)], [2, 50, 2]);
    }
}
