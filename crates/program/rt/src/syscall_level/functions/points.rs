//! Tells a recording with `--chaos` where the program synchronises through libc. That only chooses its context switches.
//!
//! The point of such a call is its entry. libc's own atomic instructions would give several points for one call, and many in
//! `malloc` and `pthread_create`. Each needless point makes a strategy less likely to choose the one that matters.

use super::STATE;
use super::hand_overs::HandOver;
use super::table::Function;
use crate::state::level;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use relive_order::Kind;
use relive_sys::linux::syscall::number::FUTEX;

static ARE_WANTED: AtomicBool = AtomicBool::new(false);

/// Called at the start of a recording with `--chaos`.
pub(super) fn want() {
    ARE_WANTED.store(true, Relaxed);
}

pub(super) fn are_wanted() -> bool {
    ARE_WANTED.load(Relaxed)
}

/// Whether `code` has the entry of an observed function.
pub(crate) fn may_be_in(code: &Range<u64>) -> bool {
    are_wanted() && STATE.lock().symbols.has_entry_in(code)
}

/// Whether a function that synchronises begins at `ip`.
pub(crate) fn is_entry(ip: u64) -> bool {
    let is_point = |function: Function| {
        function.synchronises() || matches!(function, Function::HandOver(HandOver::Once | HandOver::Stream(..)))
    };
    may_be_in(&(ip..ip + 1)) && STATE.lock().symbols.entry_at(ip).is_some_and(|(function, _)| is_point(function))
}

/// Whether a wait on a condition variable begins at `ip`.
pub(crate) fn is_condition_wait(ip: u64) -> bool {
    are_wanted() && matches!(STATE.lock().symbols.entry_at(ip), Some((Function::ConditionWait(_), _)))
}

/// Whether a function that gives up a lock begins at `ip`.
pub(crate) fn is_unlock(ip: u64) -> bool {
    let entry = || STATE.lock().symbols.entry_at(ip);
    are_wanted() && matches!(entry(), Some((Function::Release(Kind::Unlock | Kind::RwUnlock), _)))
}

/// Whether `ip` is in a libc whose functions have their points at their entries.
pub(crate) fn is_inside(ip: u64) -> bool {
    are_wanted() && {
        let symbols = &mut STATE.lock().symbols;
        symbols.update();
        symbols.is_in_libc(ip)
    }
}

/// Whether the calling thread's system call is a part of such a function, or of loading a library.
pub(in crate::syscall_level) fn is_internal_call(number: usize) -> bool {
    level::program_registers().is_some_and(|context| {
        is_inside(context.ip) && {
            let symbols = &STATE.lock().symbols;
            symbols.is_in_loader(context.ip) || number == FUTEX && !symbols.is_raw_call(context.ip)
        }
    })
}
