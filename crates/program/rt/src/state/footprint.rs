//! The [footprint](relive_trace::footprint) of a hunt's run, and the waits that keep it from what the hunt forbids.

use core::ptr::null_mut;
use core::sync::atomic::Ordering::{Relaxed, SeqCst};
use core::sync::atomic::{AtomicPtr, AtomicU32};
use relive_sys::linux::syscall;
use relive_trace::footprint::{FootprintLog, allowed};

/// How often a waiting call looks at the log again.
const POLL_MS: u32 = 1;

static LOG: AtomicPtr<FootprintLog> = AtomicPtr::new(null_mut());

pub(crate) fn start(log: &'static FootprintLog) {
    log.is_kept.store(1, Relaxed);
    LOG.store(core::ptr::from_ref(log).cast_mut(), Relaxed);
}

/// `None` outside a hunt, and once the run has the machine to itself for good.
#[inline]
pub(crate) fn log() -> Option<&'static FootprintLog> {
    // SAFETY: the pointer is null, or comes from a static reference.
    let log = unsafe { LOG.load(Relaxed).as_ref() }?;
    (log.needs.load(SeqCst) == 0 || log.allowed.load(SeqCst) != allowed::ANYTHING).then_some(log)
}

pub(crate) fn pause() {
    syscall::futex_wait(&AtomicU32::new(0), 0, Some(POLL_MS));
}

/// Returns only if no other run is under way; otherwise the hunt ends this one. `parts` name the reason.
///
/// The hunt forbids everything before it reads `needs`, so it never ends a run that has passed this point.
pub(crate) fn need_to_be_alone(parts: &[&[u8]]) {
    let Some(log) = log() else { return };
    if log.needs.load(SeqCst) == 0 {
        let _ = log.needs.compare_exchange(0, log.name(parts), SeqCst, SeqCst);
    }
    while log.allowed.load(SeqCst) != allowed::ANYTHING {
        pause();
    }
}
