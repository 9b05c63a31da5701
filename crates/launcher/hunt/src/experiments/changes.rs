//! The stalls and variations of a run.

use relive_trace::stalls::{Action, Change, Visit};
use std::time::{Duration, SystemTime};

/// The period of the wall clock's phase, and so the longest that a trial waits for its phase.
pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// A stall or a variation that a run has had.
#[derive(Clone, Copy, Debug)]
pub struct Made {
    /// What was planned.
    pub change: Change,
    /// Where it happened.
    pub visit: Visit,
}

impl Made {
    pub(crate) fn among(visits: &[Visit], changes: &[Change]) -> Vec<Self> {
        visits.iter().filter_map(|&visit| Some(Self { change: *changes.get(visit.change? as usize)?, visit })).collect()
    }

    /// Its length, if it is a stall.
    pub fn stall(&self) -> Option<Duration> {
        let is_stall = matches!(self.change.action, Action::Stall(_) | Action::EndSecond(_));
        is_stall.then(|| Duration::from_nanos(self.visit.length_ns()))
    }
}

/// The most that the stalls among `changes` take.
pub(crate) fn total(changes: &[Change]) -> Duration {
    let length = |change: &Change| match change.action {
        Action::Stall(length_ns) | Action::EndSecond(length_ns) => Duration::from_nanos(length_ns),
        Action::ShortRead(_) | Action::Reorder(_) | Action::SkipSecond => Duration::ZERO,
    };
    changes.iter().map(length).sum()
}

/// How far `time` is into its second.
pub(crate) fn phase_of(time: SystemTime) -> Duration {
    Duration::new(0, time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().subsec_nanos())
}

/// The phase at which to start, so that a second ends after `time`.
pub(crate) fn phase_before(time: Duration) -> Duration {
    SECOND.saturating_sub(Duration::new(0, time.subsec_nanos()))
}
