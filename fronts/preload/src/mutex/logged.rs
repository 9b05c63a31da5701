//! Describes the operations of a mutex for the event log.

use super::{Mutex, ROBUST, SHARED, TYPE_BITS};
use crate::logged::{self, Wait};
use core::sync::atomic::Ordering;
use relive_rt::state::control;
use relive_rt::tools::event_log::{self, Object, Op, flag};

fn describe(m: *mut Mutex, wait: Wait) -> (Object, u64) {
    let bits = Mutex::kind_bits(m);
    // A recursive mutex admits its owner, and one that checks errors fails at once. A robust one outlives its owner.
    let reentrant = if matches!(bits & TYPE_BITS, 1 | 2) { flag::REENTRANT } else { 0 };
    let robust = if bits & ROBUST != 0 { flag::ROBUST } else { 0 };
    (logged::object(m.cast(), bits & SHARED != 0), wait.flags() | reentrant | robust)
}

/// Logs that the calling thread asks for `m`.
#[inline(always)]
pub(super) fn request(m: *mut Mutex, wait: Wait, pc: usize) {
    event_log::request(Op::Lock, pc, || describe(m, wait));
}

/// Logs that the calling thread has got `m`. The event must not have updated the mutex's clock yet.
#[inline(always)]
pub(super) fn locked(m: *mut Mutex, wait: Wait, pc: usize) {
    event_log::complete(Op::Lock, pc, || {
        // Initialising a mutex clears its inline clock. A replay in the derived order does not keep the clocks.
        let is_fresh = Mutex::has_inline_clock(m)
            && Mutex::cell(m).clock.load(Ordering::Relaxed) == 0
            && !control::has_flag(relive_trace::control::flag::DERIVED);
        let (object, flags) = describe(m, wait);
        (object, flags | if is_fresh { flag::FRESH } else { 0 })
    });
}

/// Logs that the calling thread releases `m`.
#[inline(always)]
pub(super) fn unlocked(m: *mut Mutex, pc: usize) {
    event_log::complete(Op::Unlock, pc, || describe(m, Wait::Forever));
}
