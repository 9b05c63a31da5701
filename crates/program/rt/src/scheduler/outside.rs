//! Lets a recorded thread work outside its runs, at something that a replay does not do.
//!
//! The MPI library is to the scheduler what the kernel is: a thread ends its run before a call that may block, and
//! needs a new one before it touches the program's state again. In between it runs in parallel with the holder.

use super::queue::State;
use super::{natively, position, recording};
use crate::state::control::{self, Mode};
use crate::state::thread::{self, Thread};
use core::sync::atomic::Ordering::Relaxed;
use relive_trace::schedule::Entry;

#[inline]
fn scheduled_thread() -> Option<&'static Thread> {
    thread::current_if_known().filter(|thread| thread.serial.is_on() && control::process_mode() == Mode::Record)
}

/// Ends the calling thread's run. Returns `false` if it has none.
#[inline]
pub fn end_run() -> bool {
    let Some(thread) = scheduled_thread().filter(|thread| thread.serial.outside_since.get().is_none()) else {
        return false;
    };
    natively(|| {
        recording::suspend(thread, Entry::Wait(position(thread)), State::InKernel, |_| {});
        let progress = thread.serial.progress();
        progress.owner.store(0, Relaxed);
        thread.serial.outside_since.set(Some(progress.ticks()));
    });
    true
}

/// Waits for a new run after [`end_run`]. Returns `false` if the thread is not outside its runs.
pub fn begin_run() -> bool {
    let Some(thread) = scheduled_thread() else { return false };
    let Some(since) = thread.serial.outside_since.take() else { return false };
    natively(|| {
        let progress = thread.serial.progress();
        progress.owner.store(core::ptr::from_ref(thread).addr(), Relaxed);
        thread.serial.base.set(thread.serial.base.get() + (progress.ticks() - since));
        recording::continue_or_resume(thread, None);
        recording::charge_syscall(thread);
    });
    true
}

/// Runs `work` outside the calling thread's runs. It must take no event.
#[inline]
pub fn run<R>(work: impl FnOnce() -> R) -> R {
    let has_ended = end_run();
    let result = work();
    if has_ended {
        begin_run();
    }
    result
}

/// Runs `work`, whose length differs in a replay, without ticks and context switches. It must not wait for a thread.
pub fn without_ticks(work: impl FnOnce()) {
    if thread::current_if_known().is_some_and(|thread| thread.serial.is_on()) { natively(work) } else { work() }
}

/// Shortens the slice of a thread that polls and has found nothing. Such a loop makes few ticks.
#[inline]
pub fn polled() {
    if let Some(thread) = scheduled_thread() {
        recording::charge_syscall(thread);
    }
}
