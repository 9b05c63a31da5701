//! Lets a thread creation proceed when its turn does not come.
//!
//! A creation touches no object, so the events with smaller timestamps cannot tell whether it ran early. It still waits
//! for a while, because that keeps unordered behaviour, such as racing accesses, closest to the recording. But another
//! thread may be spinning on an unrecorded variable until the new thread exists, and then its event never comes. This
//! happens when threads meet at a hand-written barrier before they start work.

use super::{Replay, turn};
use relive_order::Kind;
use relive_trace::record::Record;

impl Replay {
    /// Whether the next event is a creation whose wait for its turn has timed out. After one timeout the thread's later
    /// creations do not wait. A creation with a clock jump, from reusing a stack, always waits for its turn.
    #[inline]
    pub(super) fn goes_before_its_turn(&self, kind: Kind, index: u32) -> bool {
        kind == Kind::Create && !crate::scheduler::holds::is_on() && self.goes_before(index)
    }

    #[inline(never)]
    fn goes_before(&self, index: u32) -> bool {
        if matches!(self.order.at(self.events.get()), Some(Record::ClockJump { .. })) {
            return false;
        }
        self.create_timed_out.set(self.create_timed_out.get() || !turn::comes_soon(index, self.next_time.get()));
        self.create_timed_out.get()
    }
}
