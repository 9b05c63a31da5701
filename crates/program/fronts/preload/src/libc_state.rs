//! Interceptors for libc state that all threads share under an internal lock: random number generators, fork handlers,
//! thread-specific data keys, environment variables and named semaphores.
//!
//! These calls neither block nor run the program's code, so each takes one event. libc's own lock cannot be held across
//! both the event and the call, so a lock of the runtime is held instead.

use crate::mpi::{draw_random, is_absent_in_replay, put_variable, remove_variable, seed_random, set_variable};
use crate::real::{Object, real as declare};
use core::ffi::{CStr, c_char, c_int, c_long, c_uint};
use core::sync::atomic::{AtomicU32, Ordering};
use relive_order::Kind;
use relive_rt::gate::operation::Action;
use relive_rt::gate::{imposed, record, replay};
use relive_rt::state::object_clock::{Internal, internal};
use relive_rt::state::{control, opaque, thread};
use relive_rt::{Mode, lifecycle, mode};
use relive_sys::front;
use relive_sys::image::real_symbol::environ_address;
use relive_sys::linux::constants::neg_errno;
use relive_sys::linux::syscall::{futex_wait, futex_wake};
use relive_trace::control::flag;

/// Returns the calling thread's mode. A thread that has no thread state, as at start-up, is in [`Mode::Off`].
#[inline]
pub(crate) fn thread_mode() -> Mode {
    match mode() {
        Mode::Off => Mode::Off,
        mode => match thread::current_if_known() {
            None => Mode::Off,
            Some(thread) => {
                if thread.forking.get().is_some() {
                    lifecycle::init_fork_child(thread);
                }
                mode
            }
        },
    }
}

/// Like [`thread_mode`], but returns [`Mode::Off`] as long as the process has never had a second thread, since there is
/// nothing to order. Replay gets the same answer, because it depends only on the thread's own history.
#[inline]
pub(crate) fn multithreaded_mode() -> Mode {
    let mode = thread_mode();
    let is_single_threaded =
        || thread::current_if_known().is_some_and(relive_rt::state::thread::Thread::was_always_single_threaded);
    if mode == Mode::Off || is_single_threaded() { Mode::Off } else { mode }
}

/// Whether threads run in parallel in a trace with inputs. Not in a rank, which must take the events of its order trace.
pub(crate) fn is_parallel() -> bool {
    control::has_environment() && !control::has_flag(flag::SERIAL | flag::MPI) && multithreaded_mode() != Mode::Off
}

/// A lock that is free in a fork child, because it stores its holder's process id.
#[derive(Debug)]
pub(crate) struct ForkSafeLock(AtomicU32);

const WAITED_FOR: u32 = 1;

impl ForkSafeLock {
    pub(crate) const fn new() -> Self {
        Self(AtomicU32::new(0))
    }

    pub(crate) fn acquire(&self) {
        self.acquire_within(None);
    }

    /// Fails if the lock is not released for `limit_ms`.
    pub(crate) fn acquire_within(&self, limit_ms: Option<u32>) -> bool {
        let held = control::tag(control::pid()) << 1;
        let mut wanted = held;
        let mut seen = self.0.load(Ordering::Relaxed);
        loop {
            if seen & !WAITED_FOR != held {
                match self.0.compare_exchange_weak(seen, wanted, Ordering::Acquire, Ordering::Relaxed) {
                    Ok(_) => return true,
                    Err(now) => seen = now,
                }
                continue;
            }
            wanted = held | WAITED_FOR;
            let is_marked =
                seen == wanted || self.0.compare_exchange(seen, wanted, Ordering::Relaxed, Ordering::Relaxed).is_ok();
            if is_marked && futex_wait(&self.0, wanted, limit_ms) == neg_errno::ETIMEDOUT {
                return false;
            }
            seen = self.0.load(Ordering::Relaxed);
        }
    }

    pub(crate) fn release(&self) {
        if self.0.swap(0, Ordering::Release) & WAITED_FOR != 0 {
            futex_wake(&self.0, 1);
        }
    }
}

/// A part of libc's internal state, with the lock and the object clock that order its uses.
#[derive(Debug)]
pub(crate) struct State {
    lock: ForkSafeLock,
    object: Internal,
}

impl State {
    pub(crate) const fn new(object: Internal) -> Self {
        Self { lock: ForkSafeLock::new(), object }
    }

    /// Takes one event and runs `effect`, both under the lock. The effect may take more events when it maps memory. The
    /// next holder is ordered after those too, since replay could otherwise deadlock.
    pub(crate) fn call<R>(&self, pc: usize, effect: impl FnOnce() -> R) -> R {
        match multithreaded_mode() {
            Mode::Off => effect(),
            Mode::Record => {
                imposed::wait_and_announce(pc);
                self.lock.acquire();
                record::shared(&internal(self.object).clock, Kind::LibcCall);
                let result = effect();
                record::raise(&internal(self.object).clock);
                self.lock.release();
                result
            }
            Mode::Replay => {
                // `getenv` does not take libc's lock, so it races with any change.
                if core::ptr::eq(self, &raw const ENVIRONMENT) {
                    Action::Writes(environ_address(), size_of::<usize>()).report();
                }
                replay::enter(Kind::LibcCall, pc);
                replay::after_last_holder(|| self.lock.acquire());
                replay::leave(Kind::LibcCall, &[internal(self.object)], false);
                let result = effect();
                self.lock.release();
                result
            }
        }
    }
}

static RANDOM: State = State::new(Internal::Random);
static DRAND48: State = State::new(Internal::Drand48);
static AT_FORK: State = State::new(Internal::Processes);
static KEYS: State = State::new(Internal::Keys);
static ENVIRONMENT: State = State::new(Internal::Environment);
static NAMES: State = State::new(Internal::Names);

/// Defines interceptors. Each row has the function's name, its number of arguments, its [`State`], its symbol, its C
/// signature, and optionally a condition and a replacement for calls by the MPI library.
macro_rules! calls {
    ($($name:ident, $arity:tt, $state:ident, $symbol:literal $(@ $version:literal)?,
       $front:ident($($arg:ident: $ty:ty),*) $(-> $ret:ty)? $(, $when:expr => $instead:expr)?;)*) => {
        mod real {
            use super::*;
            declare! { $($name = $symbol $(@ $version)?, fn($($arg: $ty),*) $(-> $ret)?;)* }
        }
        $(
            front!(#[doc = concat!("`", stringify!($name), "`")] $name, $arity, $front);

            unsafe extern "C" fn $front($($arg: $ty,)* place: usize) $(-> $ret)? {
                $(if $when {
                    #[allow(unused_unsafe, reason = "some replacements take pointers")]
                    // SAFETY: the caller upholds the function's contract.
                    return unsafe { $instead };
                })?
                // SAFETY: the arguments are passed on unchanged, and the program upholds the function's contract.
                $state.call(place, || unsafe { real::$name($($arg),*) })
            }
        )*
    };
}

/// Not in the table, because its result is in a floating-point register.
mod drand48 {
    use super::{DRAND48, declare, front};

    declare! { real = c"drand48", fn() -> f64; }
    front!(/** `drand48` */ number drand48, 0, drawn);

    unsafe extern "C" fn drawn(pc: usize) -> f64 {
        // SAFETY: `drand48` takes no arguments.
        DRAND48.call(pc, || unsafe { real() })
    }
}

type Text = *const c_char;

// Fork handlers and key destructors of the MPI library are dropped, because they would run as the program's code. Its
// key destructors only free memory, and a fork child must not use MPI.
calls! {
    rand, 0, RANDOM, c"rand", rand_front() -> c_int, opaque::is_on() => draw_random();
    srand, 1, RANDOM, c"srand", srand_front(seed: c_uint), opaque::is_on() => seed_random(seed);
    random, 0, RANDOM, c"random", random_front() -> c_long, opaque::is_on() => draw_random().into();
    srandom, 1, RANDOM, c"srandom", srandom_front(seed: c_uint), opaque::is_on() => seed_random(seed);
    initstate, 3, RANDOM, c"initstate", initstate_front(seed: c_uint, state: Object, size: usize) -> Object;
    setstate, 1, RANDOM, c"setstate", setstate_front(state: Object) -> Object;

    lrand48, 0, DRAND48, c"lrand48", lrand48_front() -> c_long;
    mrand48, 0, DRAND48, c"mrand48", mrand48_front() -> c_long;
    srand48, 1, DRAND48, c"srand48", srand48_front(seed: c_long);
    seed48, 1, DRAND48, c"seed48", seed48_front(seed: Object) -> Object;
    lcong48, 1, DRAND48, c"lcong48", lcong48_front(parameters: Object);

    __register_atfork, 4, AT_FORK, c"__register_atfork",
        atfork_front(prepare: usize, parent: usize, child: usize, module: usize) -> c_int,
        opaque::is_on() => real::__register_atfork(0, 0, 0, module);
    pthread_atfork, 3, AT_FORK, c"pthread_atfork" @ c"GLIBC_2.2.5",
        old_atfork_front(prepare: usize, parent: usize, child: usize) -> c_int;

    pthread_key_create, 2, KEYS, c"pthread_key_create", key_create_front(key: Object, end: usize) -> c_int,
        opaque::is_on() => real::pthread_key_create(key, 0);
    __pthread_key_create, 2, KEYS, c"__pthread_key_create", old_key_create_front(key: Object, end: usize) -> c_int;
    pthread_key_delete, 1, KEYS, c"pthread_key_delete", key_delete_front(key: c_uint) -> c_int;
    tss_create, 2, KEYS, c"tss_create", tss_create_front(key: Object, end: usize) -> c_int;
    tss_delete, 1, KEYS, c"tss_delete", tss_delete_front(key: c_uint);

    setenv, 3, ENVIRONMENT, c"setenv", setenv_front(name: Text, value: Text, overwrite: c_int) -> c_int,
        is_absent_in_replay() => set_variable(CStr::from_ptr(name), CStr::from_ptr(value), overwrite != 0);
    unsetenv, 1, ENVIRONMENT, c"unsetenv", unsetenv_front(name: Text) -> c_int,
        is_absent_in_replay() => remove_variable(CStr::from_ptr(name));
    putenv, 1, ENVIRONMENT, c"putenv", putenv_front(assignment: Text) -> c_int,
        is_absent_in_replay() => put_variable(CStr::from_ptr(assignment));
    clearenv, 0, ENVIRONMENT, c"clearenv", clearenv_front() -> c_int;

    sem_open, 4, NAMES, c"sem_open",
        sem_open_front(name: Text, flags: c_int, permissions: c_uint, value: c_uint) -> Object;
    sem_close, 1, NAMES, c"sem_close", sem_close_front(semaphore: Object) -> c_int;
    sem_unlink, 1, NAMES, c"sem_unlink", sem_unlink_front(name: Text) -> c_int;
}
