//! An epoch: one segment of one thread, packed into a word.
//!
//! As in `FastTrack` (Flanagan & Freund 2009), it is enough to remember an access's thread and that thread's own time:
//! a vector clock that has reached this time covers the thread's whole clock at that point.
//!
//! The word has 18 bits of thread number, two bits that the history uses for frees and leases, and 44 bits of time.

use core::fmt;

const TIME_BITS: u32 = 44;
pub(crate) const TIME_MAX: u64 = (1 << TIME_BITS) - 1;
pub(crate) const FREE: u64 = 1 << TIME_BITS;
pub(crate) const LEASE: u64 = FREE << 1;
const THREAD_SHIFT: u32 = TIME_BITS + 2;

/// The exclusive upper bound on thread numbers.
pub const THREADS_MAX: u32 = (1 << (64 - THREAD_SHIFT)) - 1;

/// Identifies a segment by its thread and its number within that thread, starting at 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(u64);

impl Epoch {
    /// Bits that [`Epoch::bits`] never sets and [`Epoch::from_bits`] ignores. A caller that stores an epoch may use
    /// them as flags.
    pub const SPARE: [u64; 2] = [FREE, LEASE];

    /// The epoch of a clock merged from several threads, which belongs to no segment.
    pub(crate) const NONE: Self = Self(u64::MAX << THREAD_SHIFT);

    /// Creates an epoch from a thread number below [`THREADS_MAX`] and a segment number from 1 to 2^44 - 1.
    ///
    /// # Panics
    /// If either is out of range.
    pub const fn new(thread: u32, time: u64) -> Self {
        assert!(thread < THREADS_MAX && time > 0 && time <= TIME_MAX, "epoch thread or time out of range");
        Self((thread as u64) << THREAD_SHIFT | time)
    }

    /// The thread number.
    #[inline]
    pub const fn thread(self) -> u32 {
        (self.0 >> THREAD_SHIFT) as u32
    }

    /// The segment's number within its thread, starting at 1.
    #[inline]
    pub const fn time(self) -> u64 {
        self.0 & TIME_MAX
    }

    /// The segment that follows in the same thread.
    #[must_use]
    pub const fn next(self) -> Self {
        Self::new(self.thread(), self.time() + 1)
    }

    /// The packed representation, which is never 0.
    pub const fn bits(self) -> u64 {
        self.0
    }

    /// The inverse of [`Epoch::bits`]. Ignores the [spare](Epoch::SPARE) bits.
    pub const fn from_bits(bits: u64) -> Self {
        Self(bits & !(FREE | LEASE))
    }
}

impl fmt::Debug for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.thread(), self.time())
    }
}

#[cfg(test)]
mod tests {
    use super::{Epoch, FREE, LEASE, THREADS_MAX, TIME_MAX};

    #[test]
    fn thread_and_time_round_trip() {
        for (thread, time) in [(0, 1), (THREADS_MAX - 1, TIME_MAX), (5, 77)] {
            let epoch = Epoch::new(thread, time);
            assert_eq!((epoch.thread(), epoch.time()), (thread, time));
            assert_eq!(Epoch::from_bits(epoch.bits() | FREE | LEASE), epoch);
            assert!(epoch.bits() != 0 && epoch.thread() != Epoch::NONE.thread());
        }
    }
}
