//! Calls that cannot be recorded. Each is reported in one line and ends the recording.

use crate::callbacks::asks_for_thread;
use crate::real::{Object, Real};
use core::ffi::c_int;
use relive_rt::stream::unsupported;
use relive_sys::detour;

/// Reports that the calling thread does something unsupported, and ends the recording.
pub(crate) fn refuse(what: &str, pc: usize) {
    unsupported::refuse(what, pc);
}

/// Offset of `aio_sigevent` in glibc's `struct aiocb`.
const REQUEST_EVENT: usize = 32;

/// Whether any of these requests, or the list as a whole, asks for a callback thread.
///
/// # Safety
/// Same contract as `lio_listio`.
pub(crate) unsafe fn list_by_thread(list: usize, count: usize, event: usize) -> bool {
    // SAFETY: `list` is the program's array of `count` requests, some of which may be null.
    unsafe {
        let requests = (0..count as c_int).map(|i| (list as *const usize).offset(i as isize).read());
        asks_for_thread(event as Object)
            || requests.filter(|&r| r != 0).any(|r| asks_for_thread((r + REQUEST_EVENT) as Object))
    }
}

static SET_CEILING: Real = Real::new(c"pthread_mutex_setprioceiling", None);
crate::real::in_time!(SET_CEILING);

extern "C" fn refuse_ceiling(_: usize, _: usize, _: usize, _: usize, _: usize, pc: usize) -> usize {
    refuse("pthread_mutex_setprioceiling", pc);
    SET_CEILING.address()
}

detour!(pthread_mutex_setprioceiling, refuse_ceiling);
