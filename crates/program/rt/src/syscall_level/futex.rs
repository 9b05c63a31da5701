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
use relive_sys::linux::constants::futex::{
    self, BITSET_MATCH_ANY, CLOCK_REALTIME, CMP_REQUEUE_PI, LOCK_PI, LOCK_PI2, OWNER_DIED, PRIVATE_FLAG, TID_MASK,
    TRYLOCK_PI, UNLOCK_PI, WAIT_BITSET, WAIT_REQUEUE_PI, WAITERS, WAKE, WAKE_OP,
};
use relive_sys::linux::constants::neg_errno::{EAGAIN, EINVAL, ENOSYS};
use relive_sys::linux::syscall::number::FUTEX;

const ANY: usize = BITSET_MATCH_ANY as usize;

fn plain(arguments: [usize; 6]) -> Outcome {
    let result = pass_on(Task::current(), FUTEX, &arguments);
    if result < 0 { Err(result) } else { Ok(result) }
}

pub(super) fn call(task: &Task, arguments: &[usize; 6]) -> Outcome {
    let [address, operation, value, timeout, other, last] = *arguments;
    let flags = operation & (PRIVATE_FLAG | CLOCK_REALTIME);
    let wake = |address, count| plain([address, WAKE | flags, count, 0, 0, 0]);
    match operation as u32 as usize & !flags {
        _ if !address.is_multiple_of(align_of::<u32>()) => Err(EINVAL),
        WAKE_OP => {
            let holds = apply(other, last as u32)?;
            Ok(wake(address, value)? + if holds { wake(other, timeout)? } else { 0 })
        }
        LOCK_PI => lock(task, address, flags | CLOCK_REALTIME, Some(timeout)),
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

/// The last argument of `FUTEX_WAKE_OP`.
#[derive(Debug, PartialEq, Eq)]
struct WakeOperation {
    operation: u32,
    operand: i32,
    comparison: u32,
    bound: i32,
}

impl WakeOperation {
    /// From the highest bit on, the word has an operation and a comparison of 4 bits, and two signed numbers of 12 bits.
    fn decode(word: u32) -> Self {
        const CODE_BITS: u32 = 4;
        const NUMBER_BITS: u32 = 12;
        let code = |before: u32| word << before >> (u32::BITS - CODE_BITS);
        let number = |before: u32| (word << before).cast_signed() >> (u32::BITS - NUMBER_BITS);
        let operand = number(2 * CODE_BITS);
        let is_shift = code(0) & futex::OP_OPARG_SHIFT != 0;
        Self {
            operation: code(0) & !futex::OP_OPARG_SHIFT,
            operand: if is_shift { 1i32.wrapping_shl(operand.cast_unsigned()) } else { operand },
            comparison: code(CODE_BITS),
            bound: number(2 * CODE_BITS + NUMBER_BITS),
        }
    }
}

/// Changes the word at `address` for `FUTEX_WAKE_OP`, and returns the result of the comparison.
fn apply(address: usize, encoded: u32) -> Outcome<bool> {
    let WakeOperation { operation, operand, comparison, bound } = WakeOperation::decode(encoded);
    let old = load::<u32>(address)?.cast_signed();
    let new = match operation {
        futex::OP_SET => operand,
        futex::OP_ADD => old.wrapping_add(operand),
        futex::OP_OR => old | operand,
        futex::OP_ANDN => old & !operand,
        futex::OP_XOR => old ^ operand,
        _ => return Err(ENOSYS),
    };
    store(address, &new.cast_unsigned())?;
    match comparison {
        futex::OP_CMP_EQ => Ok(old == bound),
        futex::OP_CMP_NE => Ok(old != bound),
        futex::OP_CMP_LT => Ok(old < bound),
        futex::OP_CMP_LE => Ok(old <= bound),
        futex::OP_CMP_GT => Ok(old > bound),
        futex::OP_CMP_GE => Ok(old >= bound),
        _ => Err(ENOSYS),
    }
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
    words.filter(|(_, word)| word & TID_MASK == task.state.tid.get())
}

/// Marks the robust futexes that an ending thread holds.
pub(super) fn release_robust(task: &Task) {
    for (address, word) in held_robust(task) {
        if store(address, &(word & WAITERS | OWNER_DIED)).is_ok() {
            wake_unrecorded(address, 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{WakeOperation, futex};

    #[test]
    fn a_wake_operation_has_signed_numbers_and_may_shift() {
        let plain = WakeOperation { operation: futex::OP_ADD, operand: -1, comparison: futex::OP_CMP_GT, bound: 5 };
        assert_eq!(WakeOperation::decode(0x14FF_F005), plain);
        let shifted = WakeOperation { operation: futex::OP_OR, operand: 8, comparison: futex::OP_CMP_NE, bound: -2 };
        assert_eq!(WakeOperation::decode(0xA102_3FFE), shifted);
    }
}
