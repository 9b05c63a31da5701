//! Edge sources: the unlocks of each thread at which a needed happens-before edge begins.
//!
//! If threads take many mutexes, most edges from an unlock to the next lock are transitive: the locking thread already
//! depends on a later event of the unlocking thread. A recording stores the other edges (the transitive reduction:
//! Netzer 1993, section 3), each at its target, as the timestamp of its source. This module reverses them, so that a
//! thread knows at an unlock whether any other thread will need it. If none will, the race detector need not end the
//! segment there.
//!
//! The set is conservative, for two reasons. A timestamp does not identify its thread. And each source is stored as one
//! byte, its distance from the previous one, so sources are at most 255 events apart.
//!
//! The replay order never depends on the sources. They are a prediction, which the race detector checks.

#[cfg(feature = "std")]
mod finding;

#[cfg(feature = "std")]
pub use finding::find;

/// A cursor over the edge sources of one thread.
#[derive(Clone, Debug)]
pub struct Sources<'a> {
    /// The event number of the current source, from 1.
    next: u64,
    rest: &'a [u8],
}

impl<'a> Sources<'a> {
    /// Creates a cursor at the start of a thread's distances. Every event after their end counts as a source.
    pub const fn new(distances: &'a [u8]) -> Self {
        Self { next: 0, rest: distances }
    }

    /// Whether the event with this number, from 0, is a source. Event numbers must not decrease between calls.
    #[inline(always)]
    pub fn has(&mut self, event: u64) -> bool {
        while self.next <= event {
            let Some((&distance, rest)) = self.rest.split_first() else { return true };
            (self.next, self.rest) = (self.next + u64::from(distance), rest);
        }
        self.next == event + 1
    }
}
