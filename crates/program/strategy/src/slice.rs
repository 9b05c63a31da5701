//! Time slices, measured in the ticks of one thread. Asking about a slice does not change it, so a debugger may stop
//! the thread as often as it likes.

use crate::random::Random;

/// The limit of a slice before any doubling. It is small, so that the recordings of a short program differ.
const FIRST_LIMIT: u64 = 1 << 12;
const DOUBLINGS_MAX: u64 = 9;
/// The longest slice: about a millisecond of a tight loop, and a hundred times the cost of a switch.
pub(crate) const LENGTH_MAX: u64 = FIRST_LIMIT << DOUBLINGS_MAX;
/// A script must be able to join several slices into one run.
pub(crate) const SCRIPTED_LENGTH: u64 = 8 * LENGTH_MAX;

/// Draws the length of a slice whose limit has doubled this many times.
pub(crate) fn random_length(random: &mut Random, doublings: u64) -> u64 {
    1 + random.below(FIRST_LIMIT << doublings.min(DOUBLINGS_MAX))
}

/// Slices for a strategy that wants few switches besides its own. They are long until threads use them up, as one that
/// polls does. They are random, because each wake-up of a third thread gives the polling one a new slice: it would never
/// reach the end of a fixed one.
#[derive(Debug, Default)]
pub(crate) struct ShrinkingSlices {
    ended: u64,
}

impl ShrinkingSlices {
    pub(crate) fn length(&self, random: &mut Random) -> u64 {
        const SLICES_PER_HALVING: u64 = 4;
        const HALVINGS_MAX: u64 = 5;
        random_length(random, DOUBLINGS_MAX - (self.ended / SLICES_PER_HALVING).min(HALVINGS_MAX))
    }

    pub(crate) fn end_one(&mut self) {
        self.ended += 1;
    }
}

/// How long a thread may run while another one could.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slice {
    length: u64,
    last_tick: u64,
}

impl Slice {
    /// The slice of a thread that has not run yet.
    pub const EMPTY: Self = Self { length: 0, last_tick: 0 };

    pub(crate) fn new(now: u64, length: u64) -> Self {
        assert!(length > 0, "a thread makes progress in each slice");
        assert!(length <= SCRIPTED_LENGTH, "a spinning thread soon lets the others run");
        Self { length, last_tick: now.saturating_add(length) }
    }

    /// Makes a new slice at least `length` ticks long.
    pub fn extend_to(&mut self, length: u64) {
        self.last_tick = self.last_tick.saturating_add(length.saturating_sub(self.length));
        self.length = self.length.max(length);
    }

    /// Shortens the slice, for work that takes time but makes few ticks.
    pub fn charge(&mut self, ticks: u64) {
        self.last_tick = self.last_tick.saturating_sub(ticks);
    }

    /// The number of ticks that the thread may still make after tick `now`.
    pub fn left(self, now: u64) -> u64 {
        self.last_tick.saturating_sub(now)
    }

    /// How much of the slice has passed or been charged by tick `now`.
    pub fn used(self, now: u64) -> u64 {
        self.length.saturating_sub(self.left(now))
    }

    /// Whether tick `now` lies beyond the slice.
    pub fn is_over(self, now: u64) -> bool {
        now > self.last_tick
    }
}
