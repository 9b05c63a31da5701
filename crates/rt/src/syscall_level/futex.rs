//! The futex operations that change memory.
//!
//! A plain wait or wake is a record, which a replay does not execute. The other operations are built from those two here,
//! and run in both modes. No other thread runs meanwhile, so they need no atomic instructions.

pub(super) mod inheritance;

use super::calls::pass_on;
use super::memory::{Outcome, load, store};
use super::task::Task;
use super::{is_replay, real_calls};
use inheritance::lock;
use relive_dbi::RESTART;
use relive_sys::linux::constants::neg_errno::{EAGAIN, EINVAL, ENOSYS};
use relive_sys::linux::syscall::number::FUTEX;

const WAKE: usize = 1;
const WAKE_OP: usize = 5;
const LOCK_PI: usize = 6;
const UNLOCK_PI: usize = 7;
const TRYLOCK_PI: usize = 8;
const WAIT_BITSET: usize = 9;
const WAIT_REQUEUE_PI: usize = 11;
const CMP_REQUEUE_PI: usize = 12;
const LOCK_PI2: usize = 13;
const PRIVATE: usize = 128;
const REALTIME: usize = 256;
const ANY: usize = u32::MAX as usize;
/// The parts of a futex that has an owner.
const WAITERS: u32 = 1 << 31;
const OWNER_DIED: u32 = 1 << 30;
const OWNER: u32 = OWNER_DIED - 1;
const ESRCH: isize = -3;
const EDEADLK: isize = -35;

fn plain(arguments: [usize; 6]) -> Outcome {
    let result = pass_on(Task::current(), FUTEX, &arguments);
    if result < 0 { Err(result) } else { Ok(result) }
}

pub(super) fn call(task: &Task, arguments: &[usize; 6]) -> Outcome {
    let [address, operation, value, timeout, other, last] = *arguments;
    let flags = operation & (PRIVATE | REALTIME);
    let wake = |address, count| plain([address, WAKE | flags, count, 0, 0, 0]);
    match operation as u32 as usize & !flags {
        _ if !address.is_multiple_of(4) => Err(EINVAL),
        WAKE_OP => {
            let holds = apply(other, last as u32)?;
            Ok(wake(address, value)? + if holds { wake(other, timeout)? } else { 0 })
        }
        LOCK_PI => lock(task, address, flags | REALTIME, Some(timeout)),
        LOCK_PI2 => lock(task, address, flags, Some(timeout)),
        TRYLOCK_PI => lock(task, address, flags, None),
        UNLOCK_PI => inheritance::unlock(task, address, flags),
        WAIT_REQUEUE_PI => {
            plain([address, WAIT_BITSET | flags, value, timeout, 0, ANY])?;
            lock(task, other, flags, Some(timeout)).map_err(|error| if error == RESTART { EAGAIN } else { error })
        }
        CMP_REQUEUE_PI if load::<u32>(address)? != last as u32 => Err(EAGAIN),
        CMP_REQUEUE_PI => wake(address, (timeout as i32).saturating_add(1) as usize),
        _ => plain(*arguments),
    }
}

/// Changes the word at `address` for `FUTEX_WAKE_OP`, and returns the result of the comparison.
fn apply(address: usize, encoded: u32) -> Outcome<bool> {
    let [mut operand, bound] = [8, 20].map(|unused| (encoded << unused).cast_signed() >> 20);
    if encoded >> 31 != 0 {
        operand = 1 << (operand & 31);
    }
    let old = load::<u32>(address)?.cast_signed();
    let results = [operand, old.wrapping_add(operand), old | operand, old & !operand, old ^ operand];
    store(address, &results.get(encoded as usize >> 28 & 7).ok_or(ENOSYS)?.cast_unsigned())?;
    let comparisons = [old == bound, old != bound, old < bound, old <= bound, old > bound, old >= bound];
    comparisons.get(encoded as usize >> 24 & 15).copied().ok_or(ENOSYS)
}

/// Wakes `count` threads as the kernel does when another one exits.
pub(super) fn wake_unrecorded(address: usize, count: usize) {
    if !is_replay() {
        // SAFETY: a wake touches no memory.
        unsafe { real_calls::make(FUTEX, &[address, WAKE, count, 0, 0, 0]) };
    }
}

/// The robust futexes that a thread holds, with their values.
pub(super) fn held_robust(task: &Task) -> impl Iterator<Item = (usize, u32)> {
    /// The kernel's limit for a list that the program has corrupted.
    const ENTRIES_MAX: usize = 2048;
    let head = task.state.robust_list.get();
    // The lowest bit of a link marks priority inheritance.
    let next = move |&entry: &usize| load::<usize>(entry).ok().map(|link| link & !1).filter(|&entry| entry != head);
    let addresses = load::<[usize; 3]>(head).into_iter().flat_map(move |[_, offset, pending]| {
        let entries = core::iter::successors(next(&head), next).take(ENTRIES_MAX).chain([pending & !1]);
        entries.map(move |entry| entry.wrapping_add(offset))
    });
    let words = addresses.filter_map(|address| Some((address, load::<u32>(address).ok()?)));
    words.filter(|(_, word)| word & OWNER == task.state.tid.get())
}

/// Marks the robust futexes that an ending thread holds.
pub(super) fn release_robust(task: &Task) {
    for (address, word) in held_robust(task) {
        if store(address, &(word & WAITERS | OWNER_DIED)).is_ok() {
            wake_unrecorded(address, 1);
        }
    }
}
