//! Interceptors of the functions that show a thread's kernel id.
//!
//! libc reads the id from memory, not by a system call. Where the environment is recorded, the id is therefore stored
//! as the result of an event, so that a replay returns the same as `gettid` does.

use crate::libc_state::thread_mode;
use crate::newer::is_supported_by_trace;
use core::ffi::c_int;
use relive_order::Kind;
use relive_rt::Mode;
use relive_rt::gate::{record, replay};
use relive_rt::state::{control, thread};
use relive_sys::linux::constants::errno::ESRCH;
use relive_sys::{detour, front};

mod real {
    use crate::real::real as declare;
    use core::ffi::c_int;

    declare! {
        cpu_clock = c"pthread_getcpuclockid", fn(handle: usize, clock: *mut c_int) -> c_int;
    }
}

/// The kernel's id of a thread's CPU clock is the complement of the thread id, followed by these three bits.
const THREAD_CLOCK: c_int = 6;
const CLOCK_KIND_BITS: u32 = 3;

detour!(
    /// `pthread_getcpuclockid`
    pthread_getcpuclockid,
    choose_cpu_clock
);

/// An older serial trace has counted the ticks of libc's function, so that must run as the program's own code does.
unsafe extern "C" fn choose_cpu_clock(_: usize, _: usize, _: usize, _: usize, _: usize, _: usize) -> usize {
    if control::has_environment() && !control::quirks().lacks_cpu_clock_events {
        recorded_cpu_clock as *const () as usize
    } else {
        real::at::cpu_clock.address()
    }
}

front!(private recorded_cpu_clock(usize, *mut c_int), "rdx", cpu_clock);

unsafe extern "C" fn cpu_clock(handle: usize, clock: *mut c_int, pc: usize) -> c_int {
    // SAFETY: the program passed a handle and an output pointer.
    unsafe {
        let id @ 1.. = thread_id(handle, pc) else { return ESRCH };
        clock.write(!id << CLOCK_KIND_BITS | THREAD_CLOCK);
    }
    0
}

front!(
    /// `pthread_gettid_np`
    pthread_gettid_np,
    1,
    thread_id
);

unsafe extern "C" fn thread_id(handle: usize, pc: usize) -> c_int {
    let mut clock = 0;
    // SAFETY: the program passed a handle. This function exists in every glibc, and fails once the thread has exited.
    let failed = unsafe { real::cpu_clock(handle, &raw mut clock) } != 0;
    let present = if failed { -1 } else { !(clock >> CLOCK_KIND_BITS) };
    match thread_mode() {
        Mode::Record if control::has_environment() => {
            record::result(present.into());
            record::without_object(Kind::LibcCall);
            present
        }
        Mode::Replay if control::has_environment() && is_supported_by_trace() => {
            replay::enter(Kind::LibcCall, pc);
            let recorded = replay::value().map_or(present, |value| value as c_int);
            replay::leave(Kind::LibcCall, &[], false);
            if let Some(target) = thread::find(handle).filter(|_| recorded > 0) {
                // SAFETY: this is the state of a thread that has not been joined. `tgkill` uses this field to translate
                // the id.
                unsafe { (*target).recorded_tid.set(recorded as u32) };
            }
            recorded
        }
        _ => present,
    }
}
