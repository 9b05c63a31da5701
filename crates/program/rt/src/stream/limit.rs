//! Ends a recording that has reached its time or size limit, while the program keeps running.
//!
//! Both chunks and inputs count towards the size. The control block holds the cutoff: the last timestamp that the trace
//! includes. A thread whose clock is below the cutoff keeps writing until it gets there, since other threads may depend
//! on its events. Later events are dropped. A system call has no timestamp, so a thread that has seen the limit records
//! no more system calls and moves its clock past the cutoff.

use crate::state::{control, thread};
use core::sync::atomic::Ordering;
use relive_trace::control::mode;

/// Whether the recording has reached its time or size limit.
#[inline]
pub fn is_reached() -> bool {
    control::control_block().mode.load(Ordering::Acquire) == mode::LIMIT_REACHED
}

/// Whether the limit is reached and `clock` is greater than the cutoff.
pub(crate) fn is_past_the_end(clock: u64) -> bool {
    is_reached() && clock > control::control_block().cut.load(Ordering::Acquire)
}

/// Charges `bytes` against the size limit and returns whether the trace may grow by that much. If not, the limit is
/// reached, and the cutoff includes everything that this process's threads have done so far.
pub(crate) fn may_grow(bytes: u64) -> bool {
    let control = control::control_block();
    if control.mode.load(Ordering::Acquire) != mode::RECORD {
        return control.mode.load(Ordering::Acquire) != mode::LIMIT_REACHED;
    }
    let spent = control.bytes_used.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes);
    if spent <= control.bytes_limit.load(Ordering::Relaxed) {
        return true;
    }
    let mut clock = control.kernel_clock.load(Ordering::Acquire);
    thread::each(|thread| {
        clock = clock.max(thread.clock());
        true
    });
    // If several threads get here, the first one sets the cutoff.
    let _ = control.cut.compare_exchange(u64::MAX, clock, Ordering::AcqRel, Ordering::Acquire);
    let recording = (mode::RECORD, mode::LIMIT_REACHED);
    let _ = control.mode.compare_exchange(recording.0, recording.1, Ordering::AcqRel, Ordering::Relaxed);
    control::notify_launcher();
    false
}

/// Lowers the cutoff of a recording that has reached its limit, so that it excludes the event at `clock`.
pub(crate) fn end_before(clock: u64) {
    control::control_block().cut.fetch_min(clock.saturating_sub(1), Ordering::AcqRel);
}
