//! Interceptor of `_Unwind_Backtrace`, which C++ and Rust use to walk the stack with one callback per frame.
//!
//! The stack is walked twice. The first walk finds what follows each signal trampoline, and the second passes the
//! visible frames to the program's callback. `libgcc_s`, which defines the real function, may have been loaded only for
//! another library, where `RTLD_NEXT` does not find it.

use super::hides_frames;
use super::scan::Scan;
use crate::loader::{LOADER, redirects_lookups};
use crate::real::{Real, in_time};
use crate::variadic::{Call, entry, steps};
use core::ffi::{CStr, c_char, c_int, c_void};
use relive_rt::gate::imposed;
use relive_rt::scheduler;
use relive_sys::image::real_symbol::{next_symbol, symbol_in};
use relive_sys::interpose::trampoline::Frame;
use relive_sys::trampoline;

/// Static data of the entry point.
#[derive(Debug)]
struct Unwinder {
    real: Real,
}

type Running = Call<Unwinder>;

/// `_Unwind_GetIP`, which returns the program counter of an unwind context.
static GET_IP: Real = Real::new(c"_Unwind_GetIP", None);
in_time!(GET_IP);

/// Values of [`Call::state`].
mod state {
    pub(super) const ASKED: usize = 0;
    pub(super) const SEEN: usize = 1;
    pub(super) const SHOWN: usize = 2;
}

/// Slots of [`Call::own`]: the program's callback, its user argument, and a [`Scan`].
const FUNCTION: usize = 0;
const ARGUMENT: usize = 1;
const SCAN: usize = 2;
const _: () =
    assert!(size_of::<Scan>() <= (8 - SCAN) * size_of::<usize>() && align_of::<Scan>() <= align_of::<usize>());

steps!(unwinding, step);

unsafe extern "C" fn step(call: *mut Running) -> usize {
    // SAFETY: `call` is the live frame that the assembly entry set up.
    let call = unsafe { &mut *call };
    match call.state {
        state::ASKED => {
            find(&call.subject.real, call.frame.pc);
            if GET_IP.known() == 0 {
                call.state = state::SHOWN;
                return call.subject.real.address();
            }
            [call.own[FUNCTION], call.own[ARGUMENT]] = [call.frame.args[0], call.frame.args[1]];
            // SAFETY: the slots are large enough and aligned for a `Scan`, as asserted above.
            unsafe { scan(call).write(Scan::new()) };
            call.frame.args[0] = see as *const () as usize;
            call.frame.args[1] = core::ptr::from_mut(call) as usize;
            call.state = state::SEEN;
            scheduler::unrepeatable_code_begins();
        }
        state::SEEN => {
            // SAFETY: the `Scan` was initialised in the previous step.
            unsafe { (*scan(call)).start_second_pass() };
            call.frame.args[0] = show as *const () as usize;
            call.state = state::SHOWN;
        }
        _ => {
            scheduler::unwinder_returns();
            return 0;
        }
    }
    call.subject.real.address()
}

fn scan(call: &mut Running) -> *mut Scan {
    (&raw mut call.own[SCAN]).cast()
}

/// Returns the program counter of the frame that `context` describes.
unsafe fn counter(context: usize) -> usize {
    // SAFETY: `_Unwind_GetIP` has this signature, and `context` comes from the unwinder.
    unsafe {
        let counter: unsafe extern "C" fn(usize) -> usize = core::mem::transmute(GET_IP.known());
        counter(context)
    }
}

trampoline!(private see, before_seen, after);
trampoline!(private show, before_shown, after);

unsafe extern "C" fn before_seen(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame. Its arguments are an unwind context and the `Call` that `step`
    // passed.
    unsafe {
        let call = &mut *((*frame).args[1] as *mut Running);
        let (pc, caller) = (counter((*frame).args[0]), call.frame.pc);
        (*scan(call)).see(pc, caller);
        (*frame).result = 0;
    }
    0
}

unsafe extern "C" fn before_shown(frame: *mut Frame) -> usize {
    // SAFETY: as above.
    unsafe {
        let call = &mut *((*frame).args[1] as *mut Running);
        let (pc, caller) = (counter((*frame).args[0]), call.frame.pc);
        (*frame).result = 0;
        if !(*scan(call)).is_visible(pc, caller, hides_frames()) {
            return 0;
        }
        scheduler::unwinder_returns();
        (*frame).args[1] = call.own[ARGUMENT];
        call.own[FUNCTION]
    }
}

unsafe extern "C" fn after(frame: *mut Frame) -> usize {
    scheduler::unrepeatable_code_begins();

    // SAFETY: `frame` is the trampoline's live frame.
    unsafe { (*frame).result }
}

/// Resolves the unwinder's functions if they were missing at start-up. The lookup is ordered with the other users of
/// the dynamic linker's lock.
fn find(real: &Real, pc: usize) {
    type Open = unsafe extern "C" fn(*const c_char, c_int) -> *mut c_void;
    const NAME: &CStr = c"libgcc_s.so.1";
    const RTLD_LAZY: c_int = 1;
    const RTLD_NOLOAD: c_int = 4;
    if real.known() != 0 && GET_IP.known() != 0 {
        return;
    }
    let is_ordered = redirects_lookups();
    if is_ordered {
        imposed::wait_and_announce(pc);
        LOADER.enter(pc);
    }
    real.look_up_if_present();
    GET_IP.look_up_if_present();
    if real.known() == 0 {
        // SAFETY: this is libc's `dlopen`, and the name is NUL-terminated. The caller is linked against that library,
        // so it stays loaded.
        unsafe {
            let open: Open = core::mem::transmute(next_symbol(c"dlopen", None));
            let library = open(NAME.as_ptr(), RTLD_LAZY | RTLD_NOLOAD);
            for real in [real, &GET_IP] {
                real.set_address(symbol_in(library, real.name()));
            }
        }
    }
    if is_ordered {
        imposed::announce();
        LOADER.leave(pc);
    }
}

entry!(_Unwind_Backtrace, unwinding, Unwinder = Unwinder { real: Real::new(c"_Unwind_Backtrace", None) });
