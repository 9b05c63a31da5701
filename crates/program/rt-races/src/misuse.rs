//! Notices misused mutexes: one that a thread unlocks while another holds it, and one that is destroyed while locked.
//!
//! The detection pass has the mutex watched. The identification pass, which knows where each lock was taken, reports it.

use super::hooks::Call;
use super::{DetectorEvent, dispatch, is_on};
use relive_happens_before::Kind;

/// Reports that the calling thread is about to unlock `mutex`, which it does not hold.
pub(crate) fn unlocks_foreign_mutex(mutex: usize) {
    if is_on() {
        dispatch(&DetectorEvent::Misuse(Kind::ForeignUnlock, mutex as u64));
    }
}

/// The mutex that a call of `pthread_mutex_destroy` destroys, if it is locked.
pub(super) fn destroyed_while_locked(call: &Call) -> Option<u64> {
    /// The index of `__kind` among the mutex's `int`s, and its bits for a robust and a process-shared mutex. The holder
    /// of those may be dead, or in another process.
    const KIND: usize = 4;
    const ROBUST_OR_SHARED: u32 = 16 | 128;
    let mutex = call.arguments[0];
    if mutex < relive_sys::linux::constants::PAGE as u64 {
        return None;
    }
    // SAFETY: the program passed a mutex, and libc is about to read it too.
    let [lock, kind] = [0, KIND].map(|index| unsafe { (mutex as *const u32).add(index).read_unaligned() });
    (lock != 0 && kind & ROBUST_OR_SHARED == 0).then_some(mutex)
}
