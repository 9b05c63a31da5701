//! The points at which a run lowers a priority or holds a thread back. They are drawn before the run starts, so that
//! each of its points is as likely as another.

use crate::random::Random;

const CHANGES_MAX: usize = 3;
const MAGNITUDES: u64 = 12;

/// The numbers of the points, and zeros for unused entries. Two draws may give the same point.
#[derive(Debug)]
pub(crate) struct ChangePoints([u64; CHANGES_MAX]);

impl ChangePoints {
    /// Draws up to `count` of the first `expected_points` points.
    pub(crate) fn draw(random: &mut Random, count: u32, expected_points: u64) -> Self {
        // Without an earlier run to go by, any order of magnitude is as likely as another.
        let last = if expected_points == 0 { 4 << random.below(MAGNITUDES) } else { expected_points };
        let mut points = [0; CHANGES_MAX];
        for point in points.iter_mut().take(count as usize) {
            *point = 1 + random.below(last);
        }
        Self(points)
    }

    /// Whether `point` is a change point that has not been reached before.
    pub(crate) fn take(&mut self, point: u64) -> bool {
        assert!(point > 0, "points are numbered from 1");
        let is_change = self.0.contains(&point);
        self.0 = self.0.map(|other| if other == point { 0 } else { other });
        is_change
    }
}
