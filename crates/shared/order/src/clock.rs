//! The Lamport clock update rule that recording and replay share.
//!
//! The gate applies the rule at every event. It is a pure function, so tests can compare it with a simple oracle.

/// The timestamp an event takes and how far its thread's clock jumped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The event's Lamport timestamp: the new clock of the thread and the object.
    pub time: u64,
    /// The clock jump: by how much the increment of the thread's clock exceeded one. A trace does not store a jump
    /// of 0.
    pub jump: u64,
}

/// Computes an event's timestamp, `max(thread, object) + 1` (ROLT 1994, section 3).
///
/// `thread` is the timestamp of the thread's last event, `object` the clock of the object that the event touches.
#[inline(always)]
pub const fn stamp(thread: u64, object: u64) -> Stamp {
    if object > thread {
        Stamp { time: object + 1, jump: object - thread }
    } else {
        Stamp { time: thread + 1, jump: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::{Stamp, stamp};
    use proptest::prelude::*;

    #[test]
    fn a_thread_ahead_of_the_object_steps_by_one() {
        assert_eq!(stamp(7, 3), Stamp { time: 8, jump: 0 });
        assert_eq!(stamp(7, 7), Stamp { time: 8, jump: 0 });
    }

    #[test]
    fn a_thread_with_a_smaller_clock_jumps_past_the_object() {
        assert_eq!(stamp(3, 7), Stamp { time: 8, jump: 4 });
    }

    proptest! {
        #[test]
        fn timestamps_exceed_both_clocks_and_extra_explains_the_jump(t in 0..1u64 << 40, a in 0..1u64 << 40) {
            let s = stamp(t, a);
            prop_assert_eq!(s.time, t.max(a) + 1);
            prop_assert_eq!(s.time, t + 1 + s.jump);
        }
    }
}
