//! Forces libc's lazy initialisation to happen early, at an ordered point. This covers state that is first used inside
//! functions that are not intercepted or are called too often to order.
//!
//! A locale's wide character tables are loaded at the first conversion, and libc's message catalogue at the first
//! message. `qsort` queries the size of physical memory once.

use crate::real::Real;
use core::ffi::{c_char, c_int};
use core::mem::MaybeUninit;
use core::sync::atomic::{AtomicBool, Ordering};
use relive_rt::environment::memory::malloc;
use relive_rt::environment::seccomp::enforcement::unfiltered;
use relive_rt::state::control;

type Entry = [usize; 4];

mod real {
    use super::Entry;
    use crate::real::real as declare;
    use core::ffi::{c_char, c_int};

    declare! {
        use_locale = c"uselocale", fn(locale: usize) -> usize;
        convert = c"mbrtowc", fn(wide: *mut i32, text: *const c_char, bytes: usize, state: *mut u64) -> usize;
        message = c"dcgettext", fn(domain: *const c_char, message: *const c_char, category: c_int) -> usize;
        sort = c"qsort", fn(start: *mut u64, count: usize, size: usize, order: extern "C" fn(usize, usize) -> c_int);
        protocol = c"getprotobynumber_r",
            fn(number: c_int, entry: *mut Entry, room: *mut c_char, size: usize, found: *mut usize) -> c_int;
        time_zone = c"tzset", fn();
    }
}

/// `LC_GLOBAL_LOCALE`.
const LC_GLOBAL_LOCALE: usize = usize::MAX;

/// Runs `work`, which the program has not asked for, apart from its heap and its seccomp filters.
#[inline]
fn out_of_sight(work: impl FnOnce()) {
    unfiltered(|| malloc::on_own_heap(work));
}

/// Converts a character and looks up a libc message in the calling thread's locale, which loads that locale's tables.
fn own_locale() {
    const LC_MESSAGES: c_int = 5;
    let errno = crate::real::errno();
    let (mut wide, mut state) = (0, 0);
    // SAFETY: the pointers refer to local variables and string constants.
    out_of_sight(|| unsafe {
        real::convert(&raw mut wide, c"a".as_ptr(), 1, &raw mut state);
        real::message(c"libc".as_ptr(), c"Success".as_ptr(), LC_MESSAGES);
    });
    crate::real::set_errno(errno);
}

/// Pre-initialises a newly created locale. Does nothing if `locale` is 0.
pub(super) fn new_locale(locale: usize) {
    if locale == 0 {
        return;
    }
    // SAFETY: the locale is valid, and the thread's own locale is restored immediately.
    unsafe {
        let own = real::use_locale(locale);
        own_locale();
        real::use_locale(own);
    }
}

/// Pre-initialises the global locale after it was set.
pub(super) fn global_locale() {
    new_locale(LC_GLOBAL_LOCALE);
}

extern "C" fn equal(_: usize, _: usize) -> c_int {
    0
}

/// Pre-initialises `qsort` and the current locales. Called before the process creates its second thread.
pub(crate) fn preinit_before_threads() {
    /// `qsort` sorts smaller arrays without querying the size of memory.
    const SORTED: usize = 1024 / size_of::<u64>();
    static DONE: AtomicBool = AtomicBool::new(false);
    if !control::has_environment() || DONE.swap(true, Ordering::Relaxed) {
        return;
    }
    let mut numbers = [0; SORTED];
    // SAFETY: the pointers refer to local variables.
    out_of_sight(|| unsafe { real::sort(numbers.as_mut_ptr(), SORTED, size_of::<u64>(), equal) });
    own_locale();
    global_locale();
}

/// Pre-initialises libc before the MPI library starts, while a self-contained trace is recorded or replayed. Otherwise
/// the library would be the first to use these parts of libc in the recording, and the program in the replay.
pub(crate) fn preinit_before_mpi() {
    static GETPWUID: Real = Real::new(c"getpwuid", None);
    preinit_before_threads();
    time_zone();
    names();
    let errno = crate::real::errno();
    // SAFETY: libc's function has this signature. It allocates its buffer at the first call.
    unsafe { core::mem::transmute::<usize, unsafe extern "C" fn(u32) -> usize>(GETPWUID.address())(0) };
    crate::real::set_errno(errno);
}

/// Makes libc load its NSS configuration. Any database triggers that, so a rarely used one is queried.
pub(super) fn names() {
    static DONE: AtomicBool = AtomicBool::new(false);
    if DONE.swap(true, Ordering::Relaxed) {
        return;
    }
    let (mut entry, mut found) = (Entry::default(), 0);
    let mut buffer = MaybeUninit::<[c_char; 1024]>::uninit();
    let errno = crate::real::errno();
    // SAFETY: the pointers refer to local variables.
    unfiltered(|| unsafe {
        real::protocol(0, &raw mut entry, buffer.as_mut_ptr().cast(), size_of_val(&buffer), &raw mut found);
    });
    crate::real::set_errno(errno);
}

/// Loads the time zone, which `syslog` needs for its timestamps.
pub(super) fn time_zone() {
    let errno = crate::real::errno();
    // SAFETY: `tzset` takes no arguments.
    unsafe { real::time_zone() };
    crate::real::set_errno(errno);
}
