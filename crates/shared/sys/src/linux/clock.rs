//! Deadlines on the kernel's clocks, and futex waits with a precise timeout.

use crate::linux::constants::neg_errno::ETIMEDOUT;
use crate::linux::syscall::number::{CLOCK_GETTIME, FUTEX};
use crate::linux::syscall::syscall6;
use core::sync::atomic::AtomicU32;

const REALTIME: usize = 0;
const MONOTONIC: usize = 1;
const NANOSECONDS: u64 = 1_000_000_000;

/// A point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadline {
    clock: usize,
    nanoseconds: u64,
}

/// The time of the clock with this id, in nanoseconds.
pub fn now(clock: usize) -> u64 {
    let mut time = [0u64; 2];
    // SAFETY: the kernel writes a `struct timespec`.
    unsafe { syscall6(CLOCK_GETTIME, clock, time.as_mut_ptr().addr(), 0, 0, 0, 0) };
    time[0] * NANOSECONDS + time[1]
}

/// The time of the monotonic clock, in nanoseconds.
pub fn monotonic_ns() -> u64 {
    now(MONOTONIC)
}

/// The processor time that the calling thread has used, in nanoseconds.
pub fn thread_cpu_ns() -> u64 {
    const THREAD_CPUTIME: usize = 3;
    now(THREAD_CPUTIME)
}

impl Deadline {
    /// The time that is this many nanoseconds from now.
    pub fn after(nanoseconds: u64) -> Self {
        Self { clock: MONOTONIC, nanoseconds: now(MONOTONIC).saturating_add(nanoseconds) }
    }

    /// The deadline that the bytes of a `struct timespec` give. `None` if the kernel would reject them.
    pub fn of_timespec(bytes: [u8; 16], is_absolute: bool, is_realtime: bool) -> Option<Self> {
        let words = u128::from_le_bytes(bytes);
        let (seconds, fraction) = (u64::try_from(words as i64).ok()?, (words >> 64) as u64);
        let nanoseconds = seconds.saturating_mul(NANOSECONDS).saturating_add(fraction);
        let clock = if is_realtime { REALTIME } else { MONOTONIC };
        (fraction < NANOSECONDS)
            .then(|| if is_absolute { Self { clock, nanoseconds } } else { Self::after(nanoseconds) })
    }

    /// How long it is until the deadline; 0 once it has passed.
    pub fn nanoseconds_left(self) -> u64 {
        self.nanoseconds.saturating_sub(now(self.clock))
    }
}

/// Sleeps while `word` is `expected`, for at most `nanoseconds`. Returns whether the time ran out.
pub fn futex_wait(word: &AtomicU32, expected: u32, nanoseconds: Option<u64>) -> bool {
    let limit = nanoseconds.map(|all| [all / NANOSECONDS, all % NANOSECONDS]);
    let limit = limit.as_ref().map_or(0, |limit| limit.as_ptr().addr());
    // SAFETY: the word and the time limit outlive the call.
    unsafe { syscall6(FUTEX, word.as_ptr().addr(), 0, expected as usize, limit, 0, 0) == ETIMEDOUT }
}

#[cfg(test)]
mod tests {
    use super::{Deadline, futex_wait};
    use core::sync::atomic::AtomicU32;

    fn timespec(seconds: i64, nanoseconds: i64) -> [u8; 16] {
        [seconds.to_le_bytes(), nanoseconds.to_le_bytes()].concat().try_into().unwrap()
    }

    #[test]
    fn invalid_times_give_no_deadline_and_distant_ones_do_not_overflow() {
        for (seconds, nanoseconds) in [(-1, 0), (0, -1), (0, 1_000_000_000)] {
            assert_eq!(Deadline::of_timespec(timespec(seconds, nanoseconds), true, true), None);
        }
        let left = |seconds, is_absolute| Deadline::of_timespec(timespec(seconds, 0), is_absolute, true).unwrap();
        assert_eq!(left(1, true).nanoseconds_left(), 0);
        assert!(left(i64::MAX, false).nanoseconds_left() > 1 << 63);
    }

    #[test]
    fn a_wait_times_out_only_if_the_word_has_the_expected_value() {
        assert!(futex_wait(&AtomicU32::new(1), 1, Some(1000)));
        assert!(!futex_wait(&AtomicU32::new(1), 2, None));
    }
}
