//! Where a time lies within its second.

use std::time::{Duration, SystemTime};

/// `time` without its whole seconds.
pub(super) fn fraction(time: Duration) -> Duration {
    Duration::new(0, time.subsec_nanos())
}

/// How far `time` is into its second.
pub(super) fn phase_of(time: SystemTime) -> Duration {
    fraction(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}
