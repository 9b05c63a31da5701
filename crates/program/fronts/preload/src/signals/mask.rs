//! Interceptors of signal mask changes. Each change is an event without an object.
//!
//! A delivery is recorded by the number of the event that it precedes. Since mask changes are events, replay never
//! finds a signal blocked where the recording ran its handler.

use crate::real::{self, Object};
use core::ffi::c_int;
use relive_order::Kind;
use relive_rt::gate::{imposed, record, replay, signals};
use relive_rt::state::thread;
use relive_rt::{Mode, mode};
use relive_sys::front;

fn change(pc: usize, effect: impl FnOnce() -> c_int) -> c_int {
    let mark = |is_event| {
        if let Some(thread) = thread::current_if_known() {
            thread.signals.mask_call_is_event.set(is_event);
        }
    };
    let effect = || {
        mark(true);
        let result = effect();
        mark(false);
        result
    };
    match mode() {
        Mode::Off => effect(),
        Mode::Record => {
            imposed::announce();
            record::without_object(Kind::LibcCall);
            let result = effect();
            // Pending signals that were unblocked must be handled before the call returns.
            signals::deliver_before_return();
            result
        }
        Mode::Replay => {
            replay::enter(Kind::LibcCall, pc);
            // A pending signal that the call unblocks may end the process, and its parent may be waiting for the event.
            let is_last = replay::is_last();
            if is_last {
                replay::leave(Kind::LibcCall, &[], false);
            }
            let result = effect();
            if is_last {
                replay::deliver_async();
            } else {
                replay::leave(Kind::LibcCall, &[], false);
            }
            signals::deliver_before_return();
            result
        }
    }
}

front!(
    /// `sigprocmask`
    sigprocmask,
    3,
    process_mask
);

unsafe extern "C" fn process_mask(how: c_int, new: Object, old: Object, pc: usize) -> c_int {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    let effect = || unsafe { real::sigprocmask(how, new, old) };
    // A query changes nothing and needs no event.
    if new.is_null() { effect() } else { change(pc, effect) }
}

front!(
    /// `pthread_sigmask`
    pthread_sigmask,
    3,
    thread_mask
);

unsafe extern "C" fn thread_mask(how: c_int, new: Object, old: Object, pc: usize) -> c_int {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    let effect = || unsafe { real::thread_mask(how, new, old) };
    if new.is_null() { effect() } else { change(pc, effect) }
}

/// Defines interceptors of the older functions, which take a mask or a signal number.
macro_rules! older {
    ($($(#[$doc:meta])* $name:ident, $target:ident;)*) => {$(
        front!($(#[$doc])* $name, 1, $target);

        unsafe extern "C" fn $target(argument: c_int, place: usize) -> c_int {
            // SAFETY: the arguments are passed on unchanged, under the same contract.
            change(place, || unsafe { real::$name(argument) })
        }
    )*};
}

older! {
    /// `sigblock`
    sigblock, block;
    /// `sigsetmask`
    sigsetmask, set_mask;
    /// `sighold`
    sighold, hold;
    /// `sigrelse`
    sigrelse, relse;
}
