//! Gaps: the times in which a process is not recorded under `--keep-last`, for a reason that may pass.
//!
//! The process still follows the marks, and its next snapshot ends the gap. The launcher lets no trace span one.

use crate::state::control::{self, Mode};
use core::sync::atomic::Ordering::{Relaxed, SeqCst};
use core::sync::atomic::{AtomicBool, AtomicU64};
use relive_trace::layout::stop;

/// The time of the last mark of this process, or of the one that it comes from. The largest value means no more marks.
pub(crate) static SEEN: AtomicU64 = AtomicU64::new(u64::MAX);
static IS_OPEN: AtomicBool = AtomicBool::new(false);

/// Whether a new segment could undo a stop for this `reason`.
pub(super) fn may_pass(reason: u32) -> bool {
    let is_shortage = matches!(reason, stop::NO_SPACE | stop::STALLED) || stop::resource_limit(reason).is_some();
    is_shortage && control::takes_snapshots() && control::process_mode() == Mode::Record
}

pub(super) fn open(reason: u32) {
    IS_OPEN.store(true, Relaxed);
    control::control_block().flight.gap_reason.store(reason, SeqCst);
    report();
}

/// Called when the process is recorded again, or will never be.
pub(super) fn close() {
    IS_OPEN.store(false, Relaxed);
}

/// Whether this process is in a gap.
pub(crate) fn is_open() -> bool {
    IS_OPEN.load(Relaxed)
}

/// Tells the launcher if this process is in a gap.
pub(crate) fn report() {
    if is_open() {
        let flight = &control::control_block().flight;
        flight.note_gap(SEEN.load(Relaxed).min(flight.now.load(SeqCst)));
    }
}
