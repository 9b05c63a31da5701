//! The priorities of threads. The run queue stores them, because it can span several processes, each with a policy of
//! its own. Every lowered priority is below every initial one.

use crate::random::Random;

/// Priorities that were never lowered are at least this.
const HIGH: u64 = 1 << 63;

/// The priority of a thread that has received a signal, which may be meant to end the process.
pub const SIGNALLED: u64 = u64::MAX;

pub(crate) fn initial(random: &mut Random) -> u64 {
    HIGH + random.below(HIGH)
}

/// A priority below all others, for the thread with the latest [`arrival`](crate::Candidate::arrival).
pub fn lowered(arrival: u64) -> u64 {
    (HIGH - 1).saturating_sub(arrival)
}

/// The priority of a thread whose next run has this index in a script.
pub fn scripted(index: usize) -> u64 {
    SIGNALLED - 1 - index as u64
}

/// Like [`lowered`], and also below the threads that arrive soon after. The window that a preemption opens then stays open
/// while the other threads wait for each other, but not for ever.
pub fn held_back(arrival: u64) -> u64 {
    const ARRIVALS: u64 = 1000;
    lowered(arrival.saturating_add(ARRIVALS))
}
