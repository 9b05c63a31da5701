//! Finds the segments of a serial replay that no other thread can tell apart.
//!
//! If a thread releases one variable twice in a row within a run, no thread has acquired the first release, and the second
//! replaces it. No clock will ever lie between the two segments, so they can share their entries in the history. Otherwise
//! an atomic counter in an inner loop would give each line an entry for each of its elements.

use core::ops::Range;
use relive_happens_before::Epoch;

/// The variable of the last release in this run, with the first and the last of the consecutive segments that it ended.
#[derive(Default)]
pub(super) struct RepeatedReleases(Option<(Range<u64>, Epoch, Epoch)>);

impl RepeatedReleases {
    /// Notes that a release of `variable` ends `segment`. Returns the earliest segment that can stand for that one.
    pub(super) fn first_segment(&mut self, variable: Range<u64>, segment: Epoch) -> Epoch {
        let first = match &self.0 {
            Some((known, first, last)) if *known == variable && last.next() == segment => *first,
            _ => segment,
        };
        self.0 = Some((variable, first, segment));
        first
    }

    /// Call this before another thread runs.
    pub(super) fn clear(&mut self) {
        self.0 = None;
    }
}

#[cfg(test)]
mod tests {
    use super::{Epoch, RepeatedReleases};

    #[test]
    fn only_consecutive_releases_of_one_variable_in_one_run_share_a_segment() {
        let mut releases = RepeatedReleases::default();
        let all = [(8, 1), (8, 2), (8, 3), (16, 4), (8, 5), (8, 7), (8, 8)];
        let firsts = all.map(|(start, time)| releases.first_segment(start..start + 8, Epoch::new(1, time)).time());
        assert_eq!(firsts, [1, 1, 1, 4, 5, 7, 7]);
        releases.clear();
        assert_eq!(releases.first_segment(8..16, Epoch::new(1, 9)).time(), 9);
    }
}
