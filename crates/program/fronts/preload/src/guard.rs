//! relive's implementation of the guards of C++ function-local statics.
//!
//! Compiled code tests byte 0 before it calls `__cxa_guard_acquire`, so a thread that finds it set cannot join the
//! initialiser's clock. While recording, byte 0 therefore stays clear until every live thread's clock has passed the
//! end of the initialisation. A replay sets it only before the process has had a second thread. So does a serial
//! recording, whose program must take the same branches in both modes. Since calls can be skipped, a call count cannot
//! identify a guard. It is identified by its module and its offset there, which do not depend on the load address.
//!
//! ```text
//! byte 0      tested by compiled code
//! bytes 2-3   calls since completion, to check only rarely whether all threads have passed
//! bytes 4-7   state, see `once`
//! ```

use crate::module;
use core::ffi::c_int;
use core::sync::atomic::{AtomicU8, AtomicU16, AtomicU32, Ordering};
use relive_rt::gate::objects::once::{self, Entered};
use relive_rt::state::thread;
use relive_rt::{Mode, mode};
use relive_sys::front;
use relive_sys::image::real_symbol::is_single_threaded;

/// A guard of the Itanium C++ ABI: eight bytes, initially zero. The ABI defines only byte 0.
#[derive(Debug)]
#[repr(C, align(8))]
pub(crate) struct Guard {
    open: AtomicU8,
    unused: u8,
    calls: AtomicU16,
    state: AtomicU32,
}

const _: () = assert!(size_of::<Guard>() == 8);

front!(
    /// `__cxa_guard_acquire`
    __cxa_guard_acquire,
    1,
    acquire
);

unsafe extern "C" fn acquire(guard: *const Guard, pc: usize) -> c_int {
    // SAFETY: the compiler passes a guard that is never freed while it is in use.
    let guard = unsafe { &*guard };
    if guard.open.load(Ordering::Acquire) != 0 {
        return 0;
    }
    let entered = once::enter(&guard.state, || name(guard), pc);
    if entered == Entered::Done {
        guard.found_done();
    }
    c_int::from(entered == Entered::Run)
}

impl Guard {
    /// Lets compiled code skip the call from now on, once no thread needs to join the initialiser's clock.
    fn found_done(&self) {
        match mode() {
            Mode::Off => self.open.store(1, Ordering::Release),
            _ if is_single_threaded() || is_rank_without_threads() => self.open.store(1, Ordering::Release),
            Mode::Replay => {}
            Mode::Record => {
                let calls = self.calls.load(Ordering::Relaxed).wrapping_add(1);
                self.calls.store(calls, Ordering::Relaxed);
                if calls.is_power_of_two() && self.may_open() {
                    self.open.store(1, Ordering::Release);
                }
            }
        }
    }

    fn may_open(&self) -> bool {
        thread::current_if_known().is_some_and(|thread| !thread.serial.is_on())
            && once::all_threads_reached(once::clock_of(&self.state).clock.load(Ordering::Acquire))
    }
}

/// `MPI_Init` ends libc's single-threaded state for the library's threads. The rank may still come under the scheduler
/// later, so until then both modes must open the same guards.
fn is_rank_without_threads() -> bool {
    thread::current_if_known().is_some_and(|thread| thread.was_always_single_threaded() && !thread.serial.is_on())
}

front!(
    /// `__cxa_guard_release`
    __cxa_guard_release,
    1,
    release
);

unsafe extern "C" fn release(guard: *const Guard, pc: usize) {
    // SAFETY: as in `acquire`.
    unsafe { once::ended(&(*guard).state, true, pc) };
}

front!(
    /// `__cxa_guard_abort`
    __cxa_guard_abort,
    1,
    abort
);

unsafe extern "C" fn abort(guard: *const Guard, pc: usize) {
    // SAFETY: as in `acquire`.
    unsafe { once::ended(&(*guard).state, false, pc) };
}

/// Computes a guard's key from its module's file name and its offset in the module.
fn name(guard: &Guard) -> u64 {
    let address = core::ptr::from_ref(guard).addr();
    // A guard outside all modules comes from a JIT compiler. All such guards share one key.
    let Some(module) = module::find(address) else { return once::location_key(0, 0) };
    once::location_key(relive_trace::fnv::hash(module.file), (address - module.bias) as u64)
}
