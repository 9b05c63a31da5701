//! Interceptors of `pthread_once` and C11's `call_once`. `std::call_once` also comes through here.
//!
//! They reimplement the protocol on the program's control word, because a thread must know which attempt it makes
//! before the routine runs, and libc does not expose that. The routine is called from a trampoline, since an exception
//! or a cancellation may unwind it.

use crate::{module, real};
use core::sync::atomic::AtomicU32;
use relive_rt::gate::objects::once::{self, Entered};
use relive_rt::gate::operation::Action;
use relive_rt::state::thread;
use relive_sys::interpose::trampoline::Frame;
use relive_sys::trampoline;

/// Slot of [`Frame::scratch`]: nonzero if this call runs the routine.
const RUNS: usize = 0;

unsafe fn control<'a>(frame: *mut Frame) -> &'a AtomicU32 {
    // SAFETY: the first argument is the program's `pthread_once_t` or `once_flag`, one aligned word.
    unsafe { &*((*frame).args[0] as *const AtomicU32) }
}

/// Whether the call comes from the unwinder's one-time initialisation, which is not recorded. It runs after an
/// exception or cancellation has begun and before the runtime notices, so no call count could identify it. Its result
/// is the same in any thread.
fn is_unwinder(pc: usize, control: &AtomicU32) -> bool {
    // The unwinder's first call always finds its control word not yet done.
    module::is_known_unwinder(pc) || !once::is_done(control) && module::is_unwinder(pc)
}

unsafe extern "C" fn before(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame, and its first argument is the program's control word.
    unsafe {
        (*frame).scratch[RUNS] = 0;
        if is_unwinder((*frame).pc, control(frame)) {
            // On the runtime stack the serial level counts no ticks, so it does not matter which thread is first.
            (*frame).result = real::once((*frame).args[0] as real::Object, (*frame).args[1]) as usize;
            return 0;
        }
    }
    // Count every call, even if the initialisation is done. Unlike C++ guards, libc has no inline fast path that could
    // skip a call.
    let number = thread::current_if_known().map_or(0, thread::Thread::count_once_call);
    Action::CallsOnce.report();
    // SAFETY: `frame` is the trampoline's live frame, and its first argument is the program's control word.
    unsafe {
        let entered = once::enter(control(frame), || number as u64, (*frame).pc);
        (*frame).scratch[RUNS] = usize::from(entered == Entered::Run);
        (*frame).result = 0;
        if entered == Entered::Done {
            return 0;
        }
        (*frame).watch(unwound);
        (*frame).args[1]
    }
}

unsafe extern "C" fn after(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame, and its first argument is the program's control word.
    unsafe {
        if (*frame).scratch[RUNS] != 0 {
            (*frame).unwatch();
            once::ended(control(frame), true, (*frame).pc);
        }
    }
    0
}

unsafe extern "C" fn unwound(frame: *mut Frame) {
    // SAFETY: `frame` is the trampoline's live frame, and its first argument is the program's control word.
    unsafe { once::ended(control(frame), false, (*frame).pc) };
}

trampoline!(
    /// `pthread_once`
    pthread_once,
    before,
    after
);
trampoline!(
    /// `__pthread_once`
    __pthread_once,
    before,
    after
);
trampoline!(
    /// `call_once` (C11)
    call_once,
    before,
    after
);
