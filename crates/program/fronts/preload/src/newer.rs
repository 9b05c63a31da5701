//! Interposed functions that not every supported glibc has.
//!
//! The library exports them on every glibc, so a program that probes for one with `dlsym` or a weak reference finds it
//! there. [`substitute`] names what is called then. The `__isoc23_*` stream functions are in `stdio/symbols.rs`.

use crate::cancel::points;
use crate::real::{Real, errno_result};
use core::ffi::{CStr, c_int};
use relive_rt::state::control::quirks;
use relive_rt::{Mode, mode};
use relive_sys::image::real_symbol::next_symbol;
use relive_sys::interpose::trampoline::Frame;
use relive_sys::linux::constants::errno::ENOSYS;
use relive_sys::{detour, trampoline};

/// False in the replay of an older trace, which must treat newer functions and layouts as its recorder did.
pub(crate) fn is_supported_by_trace() -> bool {
    mode() != Mode::Replay || !quirks().assumes_glibc_2_36
}

/// Looks a function up at start-up if the minor version of glibc is at least `$minor`. Unlike `in_time!`, this causes
/// no failing `dlsym` on older versions, which would allocate and move the heap of existing traces.
macro_rules! look_up_since {
    ($minor:expr, $real:expr) => {
        const _: () = {
            #[used]
            #[unsafe(link_section = ".init_array")]
            static LOOK_UP: extern "C" fn() = look_up;

            extern "C" fn look_up() {
                if relive_sys::image::real_symbol::glibc_minor() >= $minor {
                    $real.look_up_if_present();
                }
            }
        };
    };
}
pub(crate) use look_up_since;

/// The function to call in place of one that this glibc lacks, or 0.
pub(crate) fn substitute(name: &CStr) -> usize {
    let older = match name.to_bytes() {
        b"__isoc23_vfscanf" => c"__isoc99_vfscanf",
        b"__isoc23_vfwscanf" => c"__isoc99_vfwscanf",
        b"__isoc23_vscanf" => c"__isoc99_vscanf",
        b"__isoc23_vwscanf" => c"__isoc99_vwscanf",
        // Programs that probe for these also handle a kernel without them.
        b"epoll_pwait2" | b"openat2" | b"pidfd_send_signal" => return not_implemented as *const () as usize,
        _ => return 0,
    };
    next_symbol(older, None)
}

extern "C" fn not_implemented() -> c_int {
    errno_result(ENOSYS)
}

static OPENAT2: Real = Real::new(c"openat2", None);
look_up_since!(43, OPENAT2);

detour!(
    /// `openat2`
    openat2,
    choose_openat2
);

unsafe extern "C" fn choose_openat2(_: usize, _: usize, _: usize, _: usize, _: usize, _pc: usize) -> usize {
    if is_supported_by_trace() { openat2_point as *const () as usize } else { OPENAT2.address() }
}

trampoline!(private runtime_stack openat2_point, before_openat2, points::after);

unsafe extern "C" fn before_openat2(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame. The pointer to the flags may be invalid, so every call is treated
    // as creating a file.
    unsafe { points::before(frame, &OPENAT2, &points::CREATE) }
}
