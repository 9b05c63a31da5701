//! Interceptors of calls that cannot be recorded, such as those that create threads without passing an interceptor.
//! Each is reported in one line and ends the recording.

use crate::callbacks::asks_for_thread;
use crate::real::{Object, Real};
use core::ffi::c_int;
use relive_rt::environment::process::refuse_clone;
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

/// Defines interceptors that pass their call site to a function that refuses the call, and then run the real function.
macro_rules! refused {
    ($($name:ident = $symbol:literal, $refuse:expr;)*) => {
        $(
            mod $name {
                use super::*;

                static REAL: Real = Real::new($symbol, None);
                $crate::real::in_time!(REAL);

                pub(super) extern "C" fn before(_: usize, _: usize, _: usize, _: usize, _: usize, pc: usize) -> usize {
                    $refuse(pc);
                    REAL.address()
                }
            }
            detour!($name, $name::before);
        )*
    };
}

fn refuse_ceiling(pc: usize) {
    refuse("pthread_mutex_setprioceiling", pc);
}

refused! {
    clone = c"clone", refuse_clone;
    __clone = c"__clone", refuse_clone;
    pthread_mutex_setprioceiling = c"pthread_mutex_setprioceiling", refuse_ceiling;
}
