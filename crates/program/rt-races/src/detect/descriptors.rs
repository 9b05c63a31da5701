//! Finds the use of a file descriptor that is unordered with its `close`, as a race on a byte that stands for it.
//!
//! A parallel replay may open a number again before another thread has closed it. Such a number is not checked.

use super::Detector;
use crate::channels::{Effect, Syscall};
use crate::single_threaded;
use core::ops::Range;
use relive_sys::linux::constants::neg_errno::EBADF;
use relive_trace::races::DESCRIPTORS;

/// The byte that stands for a descriptor. Programs replace the standard ones under their other threads on purpose.
fn byte_of(descriptor: u32) -> Option<Range<u64>> {
    let address = DESCRIPTORS.start + u64::from(descriptor);
    (descriptor > 2 && DESCRIPTORS.contains(&address)).then_some(address..address + 1)
}

impl Detector {
    /// Follows a system call of thread `me` that has returned.
    pub(super) fn follow_syscall(&self, me: u32, call: &Syscall<'_>) {
        let descriptor = call.arguments[0] as u32;
        let mut channels = self.channels.lock();
        let is_checked = channels.is_sole(descriptor) || call.result == EBADF;
        channels.follow(me, call);
        drop(channels);
        let uses =
            [Effect::Reads, Effect::Lists, Effect::Accepts, Effect::Closes, Effect::Duplicates, Effect::Replaces];
        if is_checked && uses.contains(&call.effect) {
            self.touch_descriptor(me, descriptor, call.effect == Effect::Closes && call.result == 0);
        }
        // `dup2` replaces its target atomically, so other threads may use that meanwhile, but not close it.
        if call.effect == Effect::Replaces && call.result >= 0 {
            return self.writes_to(me, call.arguments[1] as u32);
        }
        call.created().into_iter().flatten().filter_map(byte_of).for_each(|byte| self.forget_history(me, &byte));
    }

    /// Notes that thread `me` is about to write to a descriptor. That precedes its release, so a reader may close it.
    pub(super) fn writes_to(&self, me: u32, descriptor: u32) {
        let is_checked = self.channels.lock().is_sole(descriptor);
        if is_checked {
            self.touch_descriptor(me, descriptor, false);
        }
    }

    pub(super) fn touch_descriptor(&self, me: u32, descriptor: u32, closes: bool) {
        if let Some(byte) = byte_of(descriptor).filter(|_| !single_threaded::has_one_thread()) {
            self.syscall_access(me, closes, &byte);
        }
    }
}
