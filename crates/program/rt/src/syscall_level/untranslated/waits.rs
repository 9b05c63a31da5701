//! Lets a signal that has waited for the thread's next system call interrupt that call, if it may block.
//!
//! If the handler ran just before the call, a loop that tests a flag and then waits would miss the signal nearly every time.
//! So the call is made, and a timer sends the same signal in case it blocks. That is what happens natively if a signal comes
//! a little later.

use super::super::actions;
use super::super::calls::mask_at;
use super::super::task::Task;
use crate::scheduler;
use relive_sys::linux::constants::SI_TIMER;
use relive_sys::linux::signal::{self, Info, Timer, bit};
use relive_sys::linux::syscall::{self, number::RT_SIGTIMEDWAIT};

/// The value that the timer sends.
const MARK: u64 = u64::from_le_bytes(*b"RLVWAITS");
/// If the timer expired before the call began, the call would start again after the handler.
const DELAY_MS: u32 = 1;

/// A signal that is kept aside during a call.
pub(super) struct Postponed {
    signal: Info,
    timer: Timer,
}

/// Returns `None` if the signal that has arrived is to be delivered before the call.
pub(super) fn postpone_signal(task: &Task, number: usize, arguments: &[usize; 6]) -> Option<Postponed> {
    let (row, signal) = (relive_syscall_table::row(number), task.block.signal()?);
    let is_masked = |place| mask_at(place, arguments).is_ok_and(|mask| mask & bit(signal.number as u32) != 0);
    // That call could accept the timer's signal.
    if !row.may_block(arguments) || row.mask.is_some_and(is_masked) || number == RT_SIGTIMEDWAIT {
        return None;
    }
    let timer = Timer::new(syscall::gettid(), signal.number as u32, MARK)?;
    task.block.take_signal();
    actions::apply_mask(task);
    timer.set(DELAY_MS);
    Some(Postponed { signal, timer })
}

impl Postponed {
    /// Makes the signal the one that has arrived again.
    pub(super) fn finish(self, task: &Task) {
        let is_from_timer = |info: &Info| info.code == SI_TIMER && info.value == MARK;
        syscall::set_signal_mask(u64::MAX);
        self.timer.delete();
        if task.block.signal().is_some_and(|info| is_from_timer(&info)) {
            task.block.take_signal();
        } else {
            // Before Linux 6.13 a deleted timer's signal stays pending.
            if let Some(info) = signal::take_pending(self.signal.number as u32).filter(|info| !is_from_timer(info)) {
                actions::give_back(&info);
            }
            actions::block_all(task, u64::MAX);
        }
        task.block.put_signal(self.signal);
        actions::apply_mask(task);
        scheduler::request_stop(task.thread());
    }
}
