//! The program's own `futex` calls.
//!
//! Below the `atomics` level they are not recorded: replay really waits and wakes, as often as necessary. The recording
//! only counts the waits, so that the user can be warned before a replay diverges.
//!
//! At the `serial` level the call is emulated, and the schedule says when the thread runs again.
//!
//! At the `atomics` level a real wait could deadlock: the kernel may wake another waiter than in the recording, while the
//! thread that has the turn sleeps on. So the call is emulated, with an event on the futex word before it if it wakes
//! and after it if it waited. Having the turn implies that the wait is over.

use super::io::IoSync;
use crate::environment::code::atomics;
use crate::environment::dispatch::active_thread;
use crate::state::control::{self, Mode};
use crate::state::thread;
use core::sync::atomic::Ordering;
use relive_sys::linux::constants::futex::WAKE_OP;
use relive_sys::linux::syscall::number::FUTEX;

const COMMANDS: usize = 0x7F;
const WAITS: [usize; 2] = [0, 9];
/// `FUTEX_WAKE`, `FUTEX_REQUEUE`, `FUTEX_CMP_REQUEUE` and `FUTEX_WAKE_BITSET`. Requeueing may move waiters to another
/// word.
const WAKES: [usize; 4] = [1, 3, 4, 10];

/// Whether a `futex` call only waits or wakes.
fn is_plain(arguments: &[usize; 6]) -> bool {
    let command = arguments[1] & COMMANDS;
    WAITS.contains(&command) || WAKES.contains(&command)
}

/// Called before a system call of the program. For a futex call, counts a wait or takes the event of a wake.
pub(crate) fn begins(sync: IoSync, arguments: &[usize; 6], pc: usize) {
    if sync != IoSync::FUTEX || !is_plain(arguments) {
        return;
    }
    if let Some(thread) = thread::current_if_known().filter(|thread| thread.serial.is_on()) {
        thread.ordered_operation.futex_word.set(Some(arguments[0]));
        return;
    }
    if !atomics::are_ordered() {
        if control::mode() == Mode::Record && WAITS.contains(&(arguments[1] & COMMANDS)) && active_thread().is_some() {
            control::control_block().unordered_waits.fetch_add(1, Ordering::Relaxed);
        }
        return;
    }
    if let Some(thread) = thread::current_if_known() {
        thread.ordered_operation.futex_word.set(Some(arguments[0]));
    }
    if WAKES.contains(&(arguments[1] & COMMANDS)) {
        atomics::futex_event(arguments[0], pc);
    }
}

/// Whether the calling thread's current call is an ordered futex call of the program, whose result is recorded.
pub(crate) fn is_recorded(number: usize, arguments: &[usize; 6]) -> bool {
    // Compare the word, because libc may wait on its own futexes in between.
    number == FUTEX
        && is_plain(arguments)
        && thread::current_if_known()
            .is_some_and(|thread| thread.ordered_operation.futex_word.get() == Some(arguments[0]))
}

/// Called after a system call of the program. Takes the event that follows an ordered futex call.
pub(crate) fn ended(sync: IoSync, pc: usize) {
    if sync != IoSync::FUTEX {
        return;
    }
    if let Some(word) = thread::current_if_known().and_then(|thread| thread.ordered_operation.futex_word.take())
        && atomics::are_ordered()
    {
        atomics::futex_event(word, pc);
    }
}

/// Whether this is a call of a scheduled thread that libc never makes, and whose result is recorded too.
pub(crate) fn is_rare_call(thread: &thread::Thread, number: usize, arguments: &[usize; 6]) -> bool {
    thread.serial.is_on()
        && (number != FUTEX || arguments[1] & COMMANDS == WAKE_OP)
        && !control::quirks().lacks_rare_futex_results
}
