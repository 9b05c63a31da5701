//! The real functions that the interceptors wrap, each resolved once.
//!
//! A function is resolved before its first call, and all are resolved before the process creates its first thread or
//! loads a library. Resolving takes the dynamic linker's lock, which causes two problems later on. A child forked
//! meanwhile inherits the lock held and hangs at its own first lookup. And in replay, a lookup that waits for another
//! thread's `dlopen` can deadlock if that `dlopen` waits for this thread.

use core::ffi::{CStr, c_char, c_int, c_uint, c_void};
use core::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use relive_rt::Mode;
use relive_rt::state::control;
use relive_sys::image::real_symbol::{self, next_default_symbol, next_symbol};
use relive_trace::control::flag;

/// The next definition of a function in the search order, identified by name and optionally by symbol version.
#[derive(Debug)]
pub(crate) struct Real {
    address: AtomicUsize,
    name: &'static CStr,
    version: Option<&'static CStr>,
}

impl Real {
    pub(crate) const fn new(name: &'static CStr, version: Option<&'static CStr>) -> Self {
        Self { address: AtomicUsize::new(0), name, version }
    }

    pub(crate) const fn name(&self) -> &'static CStr {
        self.name
    }

    /// Returns the function's address, resolving it first if necessary.
    #[inline(always)]
    pub(crate) fn address(&self) -> usize {
        let known = self.address.load(Ordering::Relaxed);
        if known == 0 { self.look_up() } else { known }
    }

    #[inline(always)]
    pub(crate) fn known(&self) -> usize {
        self.address.load(Ordering::Relaxed)
    }

    fn find(&self) -> usize {
        match self.version {
            None if crate::newer::is_supported_by_trace() => next_default_symbol(self.name),
            version => next_symbol(self.name, version),
        }
    }

    /// Resolves the function. The address stays 0 if libc does not have it.
    pub(crate) fn look_up_if_present(&self) {
        let found = self.find();
        self.address.store(found, Ordering::Relaxed);
        if found == 0 {
            // The program's `dlerror` would return the failure. A lookup that succeeds clears it.
            next_symbol(c"dlerror", None);
        }
    }

    /// Stores an address that was resolved by other means.
    pub(crate) fn set_address(&self, address: usize) {
        self.address.store(address, Ordering::Relaxed);
    }

    #[cold]
    #[inline(never)]
    pub(crate) fn look_up(&self) -> usize {
        let found = match self.find() {
            0 => crate::newer::substitute(self.name),
            found => found,
        };
        if found == 0 {
            let name = self.name.to_str().unwrap_or("?");
            panic!("the C library has no {name}");
        }
        self.address.store(found, Ordering::Relaxed);
        found
    }
}

/// Registers a [`Real`] to be resolved by [`look_up_all`].
macro_rules! in_time {
    ($real:expr) => {
        const _: () = {
            #[used]
            #[unsafe(link_section = "relive_reals")]
            static REGISTERED: &$crate::real::Real = &$real;
        };
    };
}
pub(crate) use in_time;

static ALL_LOOKED_UP: AtomicBool = AtomicBool::new(false);

pub(crate) fn are_all_looked_up() -> bool {
    ALL_LOOKED_UP.load(Ordering::Relaxed)
}

/// Resolves all registered functions, once. Called before the first thread is created, or at the start of the first
/// `dlopen` or similar call, because any lookup clears the pending `dlerror` message.
pub(crate) fn look_up_all() {
    if are_all_looked_up() || ALL_LOOKED_UP.swap(true, Ordering::Relaxed) {
        return;
    }
    // Some builds of older releases made this lookup last, and did not clear its error.
    let keeps_error = control::process_mode() == Mode::Replay && control::has_flag(flag::KEEPS_FAILED_LOOKUP);
    let is_last = |real: &Real| keeps_error && real.name == c"_Unwind_Backtrace";
    let unknown = || all().iter().filter(|real| real.known() == 0);
    unknown().filter(|real| !is_last(real)).for_each(|real| real.look_up_if_present());
    unknown().filter(|real| is_last(real)).for_each(|real| real.set_address(real.find()));
}

fn all() -> &'static [&'static Real] {
    let [first, end] =
        [&raw const __start_relive_reals, &raw const __stop_relive_reals].map(<*const u8>::cast::<&Real>);
    // SAFETY: the linker defines these symbols as the bounds of the section, which contains only such references.
    unsafe { core::slice::from_raw_parts(first, end.offset_from_unsigned(first)) }
}

/// Returns the interceptor of the function that `dlsym` found at `found` under `name`. Returns `None` if the function
/// is not intercepted, or if `found` is not the definition that the interceptor calls.
pub(crate) fn interceptor_of(found: usize, name: &CStr) -> Option<usize> {
    // Only these names are certain to resolve. A failed lookup would be visible through `dlerror`.
    let is_one = all().iter().any(|real| real.known() != 0 && real.name == name);
    if is_one { real_symbol::interceptor_for(found, name) } else { None }
}

unsafe extern "C" {
    static __start_relive_reals: u8;
    static __stop_relive_reals: u8;
}

/// Declares real functions. Each gets a [`Real`] static in `at` and a typed wrapper.
macro_rules! real {
    ($($(#[$doc:meta])* $name:ident = $symbol:literal $(@ $version:literal)?, fn($($arg:ident: $ty:ty),*) $(-> $ret:ty)?;)*) => {
        #[allow(non_upper_case_globals)]
        pub(crate) mod at {
            use $crate::real::Real;
            $(
                $(#[$doc])* pub(crate) static $name: Real = Real::new($symbol, $crate::real::real!(@version $($version)?));
                $crate::real::in_time!($name);
            )*
        }
        /// Wrappers that skip the check for an unresolved address. `Real::look_up` must have run.
        #[allow(dead_code)]
        pub(crate) mod known {
            use super::*;
            $(
                #[inline(always)]
                pub(crate) unsafe fn $name($($arg: $ty),*) $(-> $ret)? {
                    // SAFETY: as for the checked wrapper of the same name.
                    unsafe {
                        let f: unsafe extern "C" fn($($ty),*) $(-> $ret)? = core::mem::transmute(at::$name.known());
                        f($($arg),*)
                    }
                }
            )*
        }
        $(
            // Interceptors that are trampolines use only the address.
            #[allow(dead_code)]
            #[inline(always)]
            pub(crate) unsafe fn $name($($arg: $ty),*) $(-> $ret)? {
                // SAFETY: the symbol has this C signature, and the caller upholds the function's contract.
                unsafe {
                    let f: unsafe extern "C" fn($($ty),*) $(-> $ret)? = core::mem::transmute(at::$name.address());
                    f($($arg),*)
                }
            }
        )*
    };
    (@version) => { None };
    (@version $version:literal) => { Some($version) };
}
pub(crate) use real;

/// Resolves functions in a constructor. Resolving takes the dynamic linker's lock, and the first call may come from a
/// signal handler or a fork child, which must not wait for that lock. A function that this libc lacks is never called.
macro_rules! look_up_early {
    ($($real:expr),* $(,)?) => {
        #[used]
        #[unsafe(link_section = ".init_array")]
        static LOOK_UP: unsafe extern "C" fn() = {
            unsafe extern "C" fn look_up() {
                $($real.look_up_if_present();)*
            }
            look_up
        };
    };
}
pub(crate) use look_up_early;

/// A pointer to any libc object.
pub(crate) type Object = *mut c_void;
/// `const struct timespec *`.
pub(crate) type Deadline = *const c_void;

real! {
    mutex_lock = c"pthread_mutex_lock", fn(m: Object) -> c_int;
    get_specific = c"pthread_getspecific", fn(key: c_uint) -> Object;
    set_specific = c"pthread_setspecific", fn(key: c_uint, value: Object) -> c_int;
    mutex_trylock = c"pthread_mutex_trylock", fn(m: Object) -> c_int;
    mutex_timedlock = c"pthread_mutex_timedlock", fn(m: Object, t: Deadline) -> c_int;
    mutex_clocklock = c"pthread_mutex_clocklock", fn(m: Object, clock: c_int, t: Deadline) -> c_int;
    mutex_unlock = c"pthread_mutex_unlock", fn(m: Object) -> c_int;
    cond_wait = c"pthread_cond_wait" @ c"GLIBC_2.3.2", fn(c: Object, m: Object) -> c_int;
    cond_timedwait = c"pthread_cond_timedwait" @ c"GLIBC_2.3.2", fn(c: Object, m: Object, t: Deadline) -> c_int;
    cond_clockwait = c"pthread_cond_clockwait", fn(c: Object, m: Object, clock: c_int, t: Deadline) -> c_int;
    cond_signal = c"pthread_cond_signal" @ c"GLIBC_2.3.2", fn(c: Object) -> c_int;
    cond_destroy = c"pthread_cond_destroy" @ c"GLIBC_2.3.2", fn(c: Object) -> c_int;
    cond_broadcast = c"pthread_cond_broadcast" @ c"GLIBC_2.3.2", fn(c: Object) -> c_int;
    rwlock_rdlock = c"pthread_rwlock_rdlock", fn(l: Object) -> c_int;
    rwlock_tryrdlock = c"pthread_rwlock_tryrdlock", fn(l: Object) -> c_int;
    rwlock_timedrdlock = c"pthread_rwlock_timedrdlock", fn(l: Object, t: Deadline) -> c_int;
    rwlock_clockrdlock = c"pthread_rwlock_clockrdlock", fn(l: Object, clock: c_int, t: Deadline) -> c_int;
    rwlock_wrlock = c"pthread_rwlock_wrlock", fn(l: Object) -> c_int;
    rwlock_trywrlock = c"pthread_rwlock_trywrlock", fn(l: Object) -> c_int;
    rwlock_timedwrlock = c"pthread_rwlock_timedwrlock", fn(l: Object, t: Deadline) -> c_int;
    rwlock_clockwrlock = c"pthread_rwlock_clockwrlock", fn(l: Object, clock: c_int, t: Deadline) -> c_int;
    rwlock_unlock = c"pthread_rwlock_unlock", fn(l: Object) -> c_int;
    sem_init = c"sem_init", fn(s: Object, shared: c_int, value: c_uint) -> c_int;
    sem_post = c"sem_post", fn(s: Object) -> c_int;
    sem_wait = c"sem_wait", fn(s: Object) -> c_int;
    sem_trywait = c"sem_trywait", fn(s: Object) -> c_int;
    sem_timedwait = c"sem_timedwait", fn(s: Object, t: Deadline) -> c_int;
    sem_clockwait = c"sem_clockwait", fn(s: Object, clock: c_int, t: Deadline) -> c_int;
    sem_getvalue = c"sem_getvalue", fn(s: Object, value: *mut c_int) -> c_int;
    barrier_init = c"pthread_barrier_init", fn(b: Object, attributes: Object, count: c_uint) -> c_int;
    barrier_destroy = c"pthread_barrier_destroy", fn(b: Object) -> c_int;
    barrier_wait = c"pthread_barrier_wait", fn(b: Object) -> c_int;
    spin_lock = c"pthread_spin_lock", fn(l: Object) -> c_int;
    spin_trylock = c"pthread_spin_trylock", fn(l: Object) -> c_int;
    spin_unlock = c"pthread_spin_unlock", fn(l: Object) -> c_int;
    create = c"pthread_create", fn(handle: *mut usize, attributes: Object, start: usize, argument: usize) -> c_int;
    join = c"pthread_join", fn(handle: usize, result: Object) -> c_int;
    tryjoin = c"pthread_tryjoin_np", fn(handle: usize, result: Object) -> c_int;
    timedjoin = c"pthread_timedjoin_np", fn(handle: usize, result: Object, t: Deadline) -> c_int;
    clockjoin = c"pthread_clockjoin_np", fn(handle: usize, result: Object, clock: c_int, t: Deadline) -> c_int;
    detach = c"pthread_detach", fn(handle: usize) -> c_int;
    thread_self = c"pthread_self", fn() -> usize;
    exit_thread = c"pthread_exit", fn(result: usize);
    thread_kill = c"pthread_kill", fn(handle: usize, number: c_int) -> c_int;
    thread_queue = c"pthread_sigqueue", fn(handle: usize, number: c_int, value: Object) -> c_int;
    kill = c"kill", fn(pid: c_int, number: c_int) -> c_int;
    killpg = c"killpg", fn(group: c_int, number: c_int) -> c_int;
    tgkill = c"tgkill", fn(pid: c_int, tid: c_int, number: c_int) -> c_int;
    sigqueue = c"sigqueue", fn(pid: c_int, number: c_int, value: Object) -> c_int;
    sigaction = c"sigaction", fn(number: c_int, new: Object, old: Object) -> c_int;
    sigblock = c"sigblock", fn(mask: c_int) -> c_int;
    sigsetmask = c"sigsetmask", fn(mask: c_int) -> c_int;
    sighold = c"sighold", fn(number: c_int) -> c_int;
    sigrelse = c"sigrelse", fn(number: c_int) -> c_int;
    sigprocmask = c"sigprocmask", fn(how: c_int, new: Object, old: Object) -> c_int;
    thread_mask = c"pthread_sigmask", fn(how: c_int, new: Object, old: Object) -> c_int;
    raise = c"raise", fn(number: c_int) -> c_int;
    setuid = c"setuid", fn(user: usize) -> c_int;
    setgid = c"setgid", fn(group: usize) -> c_int;
    seteuid = c"seteuid", fn(user: usize) -> c_int;
    setegid = c"setegid", fn(group: usize) -> c_int;
    setreuid = c"setreuid", fn(real: usize, effective: usize) -> c_int;
    setregid = c"setregid", fn(real: usize, effective: usize) -> c_int;
    setresuid = c"setresuid", fn(real: usize, effective: usize, saved: usize) -> c_int;
    setresgid = c"setresgid", fn(real: usize, effective: usize, saved: usize) -> c_int;
    setgroups = c"setgroups", fn(count: usize, list: usize) -> c_int;
    system_call = c"syscall", fn();
    control = c"fcntl", fn(fd: c_int, command: c_int, argument: usize) -> c_int;
    request = c"ioctl", fn(fd: c_int, request: usize, argument: usize) -> c_int;
    once = c"pthread_once", fn(control: Object, routine: usize) -> c_int;
    attributes_mask = c"pthread_attr_getsigmask_np", fn(attributes: Object, mask: Object) -> c_int;
    cancel = c"pthread_cancel", fn(handle: usize) -> c_int;
    testcancel = c"pthread_testcancel", fn();
    set_cancel_state = c"pthread_setcancelstate", fn(state: c_int, old: *mut c_int) -> c_int;
    set_cancel_type = c"pthread_setcanceltype", fn(kind: c_int, old: *mut c_int) -> c_int;
    c11_create = c"thrd_create", fn(handle: *mut usize, start: usize, argument: usize) -> c_int;
    c11_join = c"thrd_join", fn(handle: usize, result: *mut c_int) -> c_int;
    c11_exit_thread = c"thrd_exit", fn(result: c_int);
    attributes_detached = c"pthread_attr_getdetachstate", fn(attributes: Object, state: *mut c_int) -> c_int;
    attributes_default = c"pthread_getattr_default_np", fn(attributes: Object) -> c_int;
    attributes_size = c"pthread_attr_getstacksize", fn(attributes: Object, size: *mut usize) -> c_int;
    attributes_guard = c"pthread_attr_getguardsize", fn(attributes: Object, size: *mut usize) -> c_int;
    attributes_address = c"pthread_attr_getstackaddr", fn(attributes: Object, address: *mut Object) -> c_int;
    attributes_of = c"pthread_getattr_np", fn(handle: usize, attributes: Object) -> c_int;
    set_name = c"pthread_setname_np", fn(handle: usize, name: *const c_char) -> c_int;
    attributes_set_guard = c"pthread_attr_setguardsize", fn(attributes: Object, size: usize) -> c_int;
    attributes_set_stack = c"pthread_attr_setstack", fn(attributes: Object, address: usize, size: usize) -> c_int;
    backtrace = c"backtrace", fn(places: *mut usize, count: c_int) -> c_int;
    abort = c"abort", fn();
    find_object = c"_dl_find_object", fn(address: usize, found: Object) -> c_int;
    errno_location = c"__errno_location", fn() -> *mut c_int;
    exit = c"exit", fn(code: c_int);
    exit_now = c"_exit", fn(code: c_int);
    libc_start_main = c"__libc_start_main", fn(main: usize, argc: c_int, argv: *mut *mut c_char, init: usize, fini: usize, rtld_fini: usize, stack_end: Object) -> c_int;
}

/// Returns the calling thread's `errno`.
pub(crate) fn errno() -> c_int {
    // SAFETY: the location is valid for the calling thread.
    unsafe { *errno_location() }
}

/// Converts an error number to the C convention: returns 0, or sets `errno` and returns -1.
pub(crate) fn errno_result(error: c_int) -> c_int {
    if error == 0 {
        return 0;
    }
    set_errno(error);
    -1
}

/// Sets `errno` of the calling thread.
pub(crate) fn set_errno(value: c_int) {
    // SAFETY: the location is valid for the calling thread.
    unsafe { *errno_location() = value };
}

/// Enables or disables the calling thread's cancellation. Returns whether it was enabled.
pub(crate) fn allow_cancellation(is_allowed: bool) -> bool {
    let mut was_disabled = 0;
    // SAFETY: 0 and 1 are `PTHREAD_CANCEL_ENABLE` and `PTHREAD_CANCEL_DISABLE`, and the pointer is valid.
    unsafe { set_cancel_state(c_int::from(!is_allowed), &raw mut was_disabled) };
    was_disabled == 0
}

/// Runs `work` where no cancellation can act.
pub(crate) fn without_cancellation<R>(work: impl FnOnce() -> R) -> R {
    let was_allowed = allow_cancellation(false);
    let result = work();
    allow_cancellation(was_allowed);
    result
}
