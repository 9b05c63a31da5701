//! Keeps the order of real-time signals when one of them has gone back to the kernel.
//!
//! The kernel only appends to a thread's queue, so a signal that is queued again lands behind later instances. Moving it
//! to the front takes a pass over the queue, which is exact if no further instance is sent meanwhile. A scheduler
//! therefore makes that pass when the thread's turn has come, and not when the signal arrives.

use relive_sys::linux::signal::{self, Info};
use relive_sys::linux::syscall;

/// The first real-time signal. The kernel merges pending instances of lower ones.
const FIRST_QUEUED: i32 = 32;
/// The `si_code` of the signal that marks the end of a pass. The kernel accepts any negative code.
const SI_END: i32 = -0x524E;

/// Moves a signal that the calling thread has queued for itself before its other pending instances. The thread must
/// block the signal.
pub fn move_to_front(info: &Info) {
    if info.number < FIRST_QUEUED {
        return;
    }
    let (pid, tid) = (syscall::getpid(), syscall::gettid());
    if signal::queue(pid, tid, &Info::new(info.number, SI_END)) != 0 {
        return;
    }
    let mut has_copy = signal::queue(pid, tid, info) == 0;
    while let Some(next) = signal::take_pending(info.number as u32)
        && next.code != SI_END
    {
        let is_original = next.code == info.code && next.address() == info.address() && next.value == info.value;
        if has_copy && is_original {
            has_copy = false;
        } else {
            signal::queue(pid, tid, &next);
        }
    }
}
