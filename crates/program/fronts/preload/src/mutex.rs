//! Interceptors of all types of pthread mutex.
//!
//! The lock event is taken after the mutex is acquired and the unlock event before it is released, so the mutex itself
//! protects its clock. glibc uses `__list` only in robust mutexes, so the others keep their clock in that field. Before
//! unlocking a mutex that checks its owner, the interceptor checks the owner too, because a thread whose unlock fails
//! must not touch the clock.

mod fields;
mod uncontended;

use crate::real::{self, Deadline};
use crate::sharing;
use core::ffi::c_int;
pub(crate) use fields::Mutex;
use fields::{ROBUST, SHARED, TYPE_BITS};
use relive_order::Kind;
use relive_rt::gate::operation::{Action, Details, Operation, Wait, are_accesses_wanted};
use relive_rt::gate::{call_sites, imposed, kernel_clock, record, replay};
use relive_rt::state::object_clock::{self, ObjectClock};
use relive_rt::state::{control, thread};
use relive_rt::{Mode, mode, scheduler};
use relive_sys::front;
use relive_sys::linux::constants::errno::EBUSY;
use relive_trace::control::flag;

/// How often a held mutex is polled before the thread sleeps on it. This takes one to four microseconds.
const SPIN_ITERATIONS: u32 = 100;

pub(crate) const EOWNERDEAD: c_int = 130;

/// A lock or an unlock of `m`. Its event must not have updated the mutex's clock yet.
#[inline(always)]
fn operation(m: *mut Mutex, kind: Kind, wait: Wait, pc: usize) -> Operation<impl Fn() -> Details> {
    Operation { kind, object: m.addr(), pc, details: move || details(m, kind, wait) }
}

fn details(m: *mut Mutex, kind: Kind, wait: Wait) -> Details {
    let bits = Mutex::kind_bits(m);
    // Initialising a mutex clears its inline clock. A replay in the derived order does not keep the clocks.
    let is_fresh = kind == Kind::Lock
        && Mutex::has_inline_clock(m)
        && Mutex::cell(m).clock.load(core::sync::atomic::Ordering::Relaxed) == 0
        && !control::has_flag(flag::DERIVED);
    Details {
        is_reentrant: matches!(bits & TYPE_BITS, 1 | 2),
        is_robust: bits & ROBUST != 0,
        is_fresh,
        ..sharing::details(m.addr(), bits & SHARED != 0, wait)
    }
}

/// Records that the calling thread now holds `m`.
unsafe fn record_held(m: *mut Mutex, kind: Kind) {
    if Mutex::has_inline_clock(m) {
        // SAFETY: the calling thread holds the mutex, which protects the object clock.
        unsafe { record::locked(Mutex::inline_cell(m), kind) };
    } else {
        record::shared(&Mutex::cell(m).clock, kind);
    }
    if Mutex::is_robust(m) {
        note_owner(m);
    }
}

/// Attempts to acquire the mutex and records the outcome.
#[inline(always)]
unsafe fn record_attempt(m: *mut Mutex, pc: usize, attempt: impl FnOnce() -> c_int) -> c_int {
    // SAFETY: the program passed a mutex.
    unsafe { record_acquired(m, imposed::acquire(Kind::Lock, pc, attempt, || real::mutex_lock(m.cast()))) }
}

/// Records and returns the result of an attempt to acquire the mutex.
#[inline(never)]
unsafe fn record_acquired(m: *mut Mutex, result: c_int) -> c_int {
    match result {
        0 => {
            // SAFETY: the attempt succeeded.
            unsafe { record_held(m, Kind::Lock) };
        }
        EOWNERDEAD => {
            join_dead_owner(m);
            record::result(EOWNERDEAD as i64);
            // SAFETY: the attempt succeeded, though the previous owner died.
            unsafe { record_held(m, Kind::Lock) };
        }
        error => record::failure(Kind::Lock, error),
    }
    result
}

fn note_owner(m: *mut Mutex) {
    if let Some(t) = thread::current_if_known() {
        Mutex::cell(m).set_last_accessor(object_clock::pack_event(t.index.get(), 0));
    }
}

/// Joins the clock of a robust mutex's dead owner, so that all its events precede the takeover.
pub(crate) fn join_dead_owner(m: *mut Mutex) {
    let Some((owner, _)) = object_clock::unpack_event(Mutex::cell(m).last_accessor()) else { return };
    // An owner in another process is not in the thread registry. The session's kernel wake-up clock covers its
    // progress.
    let clock = thread::clock_of(owner).max(kernel_clock::latest());
    if let Some(t) = thread::current_if_known() {
        t.join_clock(clock);
    }
}

/// Acquires the mutex in replay. Once the turn has come, the mutex is free.
unsafe fn replay_acquire(m: *mut Mutex, wait: Wait, pc: usize) -> c_int {
    if let Some(error) = replay::failure(Kind::Lock) {
        return error;
    }
    let operation = operation(m, Kind::Lock, wait, pc);
    operation.requested();
    let (bits, cell, is_exact) = (Mutex::kind_bits(m), Mutex::cell(m), Mutex::has_exact_clock(m));
    if is_exact {
        replay::enter_at(Kind::Lock, pc, cell);
    } else {
        replay::enter(Kind::Lock, pc);
    }
    let result = replay::value().map_or(0, |v| v as c_int);
    // SAFETY: the program passed a mutex.
    let actual = unsafe {
        // A faulty program may destroy the mutex while this thread waits for it. In glibc the waiter still gets it.
        let is_destroyed = bits == 0 && Mutex::kind_bits(m) != 0;
        if is_destroyed && uncontended::try_take_as_default(m) { 0 } else { take_free(m, Kind::Lock, result, pc) }
    };
    if actual != result {
        replay::failed(Kind::Lock, pc, result as i64, actual as i64);
    }
    operation.completed();
    replay::leave_mutex(Kind::Lock, cell, is_exact);
    if bits & ROBUST != 0 {
        Action::LocksRobustMutex(cell).report();
    }
    result
}

/// Takes a mutex that the replay order guarantees to be free or, if `result` is `EOWNERDEAD`, abandoned by a dead
/// owner.
#[inline(always)]
unsafe fn take_free(m: *mut Mutex, kind: Kind, result: c_int, pc: usize) -> c_int {
    // SAFETY: the program passed a mutex.
    let actual = unsafe {
        if result == EOWNERDEAD {
            // The dead owner's kernel thread may not be gone yet.
            scheduler::without_switch(|| real::mutex_lock(m.cast()))
        } else if uncontended::try_take(m) {
            0
        } else {
            real::mutex_trylock(m.cast())
        }
    };
    if actual == EBUSY {
        replay::busy(kind, pc, m as usize);
    }
    actual
}

/// In replay, reacquires `m` after a condition wait that returned `result`. Does not complete the event.
pub(crate) unsafe fn replay_retake(m: *mut Mutex, kind: Kind, result: c_int, pc: usize) -> c_int {
    // SAFETY: the program passed a mutex.
    let actual = unsafe { take_free(m, kind, result, pc) };
    operation(m, Kind::Lock, Wait::Forever, pc).completed();
    if Mutex::is_robust(m) {
        Action::LocksRobustMutex(Mutex::cell(m)).report();
    }
    actual
}

front!(
    /// `pthread_mutex_lock`
    pthread_mutex_lock,
    1,
    lock
);
front!(
    /// `__pthread_mutex_lock`
    __pthread_mutex_lock,
    1,
    lock
);

pub(crate) unsafe extern "C" fn lock(m: *mut Mutex, pc: usize) -> c_int {
    // SAFETY: the program passed a mutex. A thread has a chunk header only after relive's constructor has resolved the
    // real functions.
    unsafe {
        let header = record::header();
        if header.is_null() || !Mutex::has_inline_clock(m) {
            return lock_replay_fast(m, pc);
        }
        call_sites::note_in(header, pc);
        if !uncontended::try_take(m) {
            return lock_by_libc(m);
        }
        if record::try_locked(Mutex::inline_cell(m), Kind::Lock) { 0 } else { lock_done(m, 0) }
    }
}

/// The part of [`lock`] for a mutex that is contended or not of the default kind.
#[inline(never)]
unsafe extern "C" fn lock_by_libc(m: *mut Mutex) -> c_int {
    // SAFETY: as in `lock`.
    unsafe {
        if (&raw const (*m).lock).read_volatile() != 0 {
            wait_briefly(m);
        }
        let result = real::known::mutex_lock(m.cast());
        if result == 0 && record::try_locked(Mutex::inline_cell(m), Kind::Lock) {
            return 0;
        }
        lock_done(m, result)
    }
}

/// Wraps [`record_acquired`] and hides the result from the optimiser. A caller that knew that it returns its argument
/// would spill registers.
#[inline(never)]
unsafe extern "C" fn lock_done(m: *mut Mutex, result: c_int) -> c_int {
    // SAFETY: after a success the caller holds the mutex, which protects the clock. `lock` comes here only for mutexes
    // with an inline clock.
    let result = unsafe {
        let taken = result == 0 && record::try_jump(Mutex::inline_cell(m), Kind::Lock);
        if taken { 0 } else { record_acquired(m, result) }
    };
    core::hint::black_box(result)
}

/// Spins briefly on a held normal mutex before the caller sleeps on it. Events make critical sections a few nanoseconds
/// longer. Without this spin, short critical sections would collide and put threads to sleep twice as often as in a
/// native run.
#[cold]
#[inline(never)]
unsafe fn wait_briefly(m: *mut Mutex) {
    // SAFETY: the program passed a mutex.
    unsafe {
        if (*m).kind & TYPE_BITS != 0 {
            return;
        }
        for _ in 0..SPIN_ITERATIONS {
            core::hint::spin_loop();
            if (&raw const (*m).lock).read_volatile() == 0 {
                return;
            }
        }
    }
}

/// The replay fast path of [`lock`], which handles most locks.
#[inline(never)]
unsafe fn lock_replay_fast(m: *mut Mutex, pc: usize) -> c_int {
    call_sites::note(pc);
    // SAFETY: the program passed a mutex. A mutex of the default kind has an inline clock.
    unsafe {
        let takes =
            |_| uncontended::try_take(m).then(|| operation(m, Kind::Lock, Wait::Forever, pc).completed()).is_some();
        let done = (*m).kind == 0 && replay::try_fast_path(Kind::Lock, pc, Mutex::cell(m), takes);
        if done { 0 } else { lock_slow(m, pc) }
    }
}

#[inline(never)]
unsafe fn lock_slow(m: *mut Mutex, pc: usize) -> c_int {
    // SAFETY: the program passed a mutex.
    unsafe {
        match mode() {
            Mode::Off => real::mutex_lock(m.cast()),
            Mode::Record => record_attempt(m, pc, || real::mutex_lock(m.cast())),
            Mode::Replay => replay_acquire(m, Wait::Forever, pc),
        }
    }
}

front!(
    /// `pthread_mutex_trylock`
    pthread_mutex_trylock,
    1,
    trylock
);
front!(
    /// `__pthread_mutex_trylock`
    __pthread_mutex_trylock,
    1,
    trylock
);

pub(crate) unsafe extern "C" fn trylock(m: *mut Mutex, pc: usize) -> c_int {
    // SAFETY: the program passed a mutex.
    unsafe {
        match mode() {
            Mode::Off => real::mutex_trylock(m.cast()),
            Mode::Record => record_attempt(m, pc, || real::mutex_trylock(m.cast())),
            Mode::Replay => replay_acquire(m, Wait::MayFail, pc),
        }
    }
}

front!(
    /// `pthread_mutex_timedlock`
    pthread_mutex_timedlock,
    2,
    timedlock
);

pub(crate) unsafe extern "C" fn timedlock(m: *mut Mutex, deadline: Deadline, pc: usize) -> c_int {
    // SAFETY: the program passed a mutex and a deadline.
    unsafe {
        match mode() {
            Mode::Off => real::mutex_timedlock(m.cast(), deadline),
            Mode::Record => record_attempt(m, pc, || real::mutex_timedlock(m.cast(), deadline)),
            Mode::Replay => replay_acquire(m, Wait::MayFail, pc),
        }
    }
}

front!(
    /// `pthread_mutex_clocklock`
    pthread_mutex_clocklock,
    3,
    clocklock
);

unsafe extern "C" fn clocklock(m: *mut Mutex, clock: c_int, deadline: Deadline, pc: usize) -> c_int {
    // SAFETY: the program passed a mutex and a deadline.
    unsafe {
        match mode() {
            Mode::Off => real::mutex_clocklock(m.cast(), clock, deadline),
            Mode::Record => record_attempt(m, pc, || real::mutex_clocklock(m.cast(), clock, deadline)),
            Mode::Replay => replay_acquire(m, Wait::MayFail, pc),
        }
    }
}

front!(
    /// `pthread_mutex_unlock`
    pthread_mutex_unlock,
    1,
    unlock
);
front!(
    /// `__pthread_mutex_unlock`
    __pthread_mutex_unlock,
    1,
    unlock
);

pub(crate) unsafe extern "C" fn unlock(m: *mut Mutex, pc: usize) -> c_int {
    // SAFETY: the program passed a mutex. A thread has a chunk header only after relive's constructor has resolved the
    // real functions.
    unsafe {
        if (*m).kind & !(SHARED | 256 | 512) == 0 && record::try_same_thread(Mutex::inline_cell(m), Kind::Unlock) {
            return if uncontended::try_free(m) { 0 } else { real::known::mutex_unlock(m.cast()) };
        }
        unlock_replay_fast(m, pc)
    }
}

/// The replay fast path of [`unlock`], which handles most unlocks.
#[inline(never)]
unsafe fn unlock_replay_fast(m: *mut Mutex, pc: usize) -> c_int {
    // SAFETY: as in `lock_replay_fast`. No thread can take or destroy the mutex before the event is complete.
    unsafe {
        let frees = |tid| {
            ((*m).owner as u32 == tid && uncontended::try_free(m))
                .then(|| operation(m, Kind::Unlock, Wait::Forever, pc).completed())
                .is_some()
        };
        let done = (*m).kind == 0 && replay::try_fast_path(Kind::Unlock, pc, Mutex::cell(m), frees);
        if done { 0 } else { unlock_slow(m, pc) }
    }
}

#[inline(never)]
unsafe fn unlock_slow(m: *mut Mutex, pc: usize) -> c_int {
    // SAFETY: the program passed a mutex.
    unsafe {
        if mode() == Mode::Off || !Mutex::may_unlock(m) {
            // This unlock fails because of the program's own state, so it fails in replay too.
            return real::mutex_unlock(m.cast());
        }
        release(m, Kind::Unlock, pc, || if uncontended::try_free(m) { 0 } else { real::mutex_unlock(m.cast()) })
    }
}

/// Takes the event that precedes the release of `m`, and releases it by calling `effect`.
pub(crate) unsafe fn release(m: *mut Mutex, kind: Kind, pc: usize, effect: impl FnOnce() -> c_int) -> c_int {
    match mode() {
        Mode::Off => effect(),
        Mode::Record => {
            // SAFETY: the calling thread holds the mutex.
            unsafe { record_release(m, kind) };
            effect()
        }
        Mode::Replay => {
            // glibc lets any thread unlock a normal mutex, so check that this thread is the owner.
            if kind == Kind::Unlock && Mutex::has_exact_clock(m) && Mutex::is_own(m) {
                replay::enter_holding(kind, pc);
            } else if kind == Kind::WaitRelease && Mutex::has_exact_clock(m) && Mutex::is_own(m) {
                replay::enter_waiting(pc);
            } else {
                replay::enter(kind, pc);
            }
            if are_accesses_wanted() && Mutex::is_foreign(m) {
                Action::UnlocksForeignMutex(m as usize).report();
            }
            let robust = Mutex::is_robust(m).then(|| Mutex::cell(m));
            // Normally the clock must not be touched once the mutex is free, because its memory may be reused. In
            // replay no thread can take the mutex before this event is complete, so either order is safe.
            let (cell, exact) = (Mutex::cell(m), Mutex::has_exact_clock(m));
            operation(m, Kind::Unlock, Wait::Forever, pc).completed();
            let result = effect();
            replay::leave_mutex(kind, cell, exact);
            if let Some(cell) = robust {
                Action::UnlocksRobustMutex(cell).report();
            }
            result
        }
    }
}

/// Records that the calling thread is about to release `m`.
pub(crate) unsafe fn record_release(m: *mut Mutex, kind: Kind) {
    if Mutex::has_inline_clock(m) {
        record::set_last_thread(Mutex::cell(m));
        // SAFETY: the calling thread holds the mutex, which protects the clock.
        unsafe { record::exclusive(&raw mut (*m).clock, kind) };
    } else {
        record::shared(&Mutex::cell(m).clock, kind);
    }
}

/// Records that the calling thread woke from a wait on `condition` and holds `m` again.
pub(crate) unsafe fn record_wake(m: *mut Mutex, condition: &ObjectClock) {
    if Mutex::has_inline_clock(m) {
        // SAFETY: the calling thread holds the mutex, which protects the clock.
        unsafe { record::conditions::wakes((&raw mut (*m).clock).cast(), condition) };
        record::set_last_thread(Mutex::cell(m));
    } else {
        let clock = condition.clock.load(core::sync::atomic::Ordering::Acquire);
        record::shared_joining(&Mutex::cell(m).clock, clock, Kind::Wake);
    }
}
