//! Interceptors of POSIX semaphores, named and unnamed.
//!
//! A post is recorded before it takes effect, and a wait after it has succeeded. Every prefix of the resulting order
//! therefore has enough posts for its waits, so in replay `sem_trywait` succeeds once the turn has come.

use crate::real::{self, Object, Real, errno, set_errno};
use crate::{cancel, sharing};
use core::ffi::c_int;
use relive_order::Kind;
use relive_rt::gate::imposed::{self, Attempt};
use relive_rt::gate::operation::{Details, Operation, Wait};
use relive_rt::gate::{self, record, replay};
use relive_rt::state::object_clock::ObjectClock;
use relive_rt::{Mode, mode};
use relive_sys::interpose::trampoline::Frame;
use relive_sys::linux::syscall;
use relive_sys::{front, trampoline};

/// Offset of the futex flag in glibc's `sem_t`: 0 if the semaphore is private to the process.
pub(crate) const SHARED: usize = 8;

/// Offset of the value.
const VALUE: usize = 0;

fn field(semaphore: Object, offset: usize) -> u32 {
    // SAFETY: the program passed a semaphore of 32 bytes.
    unsafe { semaphore.cast::<u8>().add(offset).cast::<u32>().read_volatile() }
}

fn cell(semaphore: Object) -> &'static ObjectClock {
    sharing::cell(semaphore as usize, field(semaphore, SHARED) != 0)
}

/// An operation on `semaphore`.
#[inline(always)]
fn operation(semaphore: Object, kind: Kind, wait: Wait, pc: usize) -> Operation<impl Fn() -> Details> {
    Operation {
        kind,
        object: semaphore.addr(),
        pc,
        details: move || Details {
            count: field(semaphore, VALUE),
            ..sharing::details(semaphore.addr(), field(semaphore, SHARED) != 0, wait)
        },
    }
}

/// Sets `errno` and returns -1.
fn fail(error: c_int) -> c_int {
    set_errno(error);
    -1
}

front!(
    /// `sem_post`
    sem_post,
    1,
    post
);

unsafe extern "C" fn post(semaphore: Object, pc: usize) -> c_int {
    let effect = || {
        operation(semaphore, Kind::Post, Wait::Forever, pc).completed();
        // SAFETY: the program passed a semaphore.
        unsafe { real::sem_post(semaphore) }
    };
    let result = gate::event(Kind::Post, pc, || cell(semaphore), effect);
    // Whether the value overflows can depend on waits that are not ordered with this post, so the failure is recorded.
    match mode() {
        Mode::Record if result != 0 => {
            let error = errno();
            record::failure(Kind::Post, error);
            set_errno(error);
            result
        }
        Mode::Replay => replay::failure_of_last(Kind::Post).map_or(result, fail),
        Mode::Record | Mode::Off => result,
    }
}

unsafe fn replay_wait(semaphore: Object, wait: Wait, pc: usize) -> c_int {
    if let Some(error) = replay::failure(Kind::SemWait) {
        return fail(error);
    }
    let operation = operation(semaphore, Kind::SemWait, wait, pc);
    operation.requested();
    replay::enter(Kind::SemWait, pc);
    // SAFETY: the program passed a semaphore.
    if unsafe { real::sem_trywait(semaphore) } != 0 {
        replay::busy(Kind::SemWait, pc, semaphore as usize);
    }
    operation.completed();
    replay::leave(Kind::SemWait, &[cell(semaphore)], false);
    0
}

/// Performs a wait as the guiding order trace dictates and returns its result. Returns `None` if there is no guide.
unsafe fn guided_wait(semaphore: Object, pc: usize) -> Option<c_int> {
    match imposed::attempt(Kind::SemWait, pc) {
        Attempt::Free => None,
        Attempt::Fails(error) => Some(fail(error)),
        Attempt::Blocks => {
            // The matching post has taken its event and is about to take effect.
            //
            // SAFETY: the program passed a semaphore.
            while unsafe { real::sem_trywait(semaphore) } != 0 {
                syscall::sched_yield();
            }
            Some(0)
        }
    }
}

fn record_waited(semaphore: Object, result: c_int) {
    if result == 0 {
        record::shared(&cell(semaphore).clock, Kind::SemWait);
    } else {
        let error = errno();
        record::failure(Kind::SemWait, error);
        set_errno(error);
    }
}

front!(
    /// `sem_trywait`
    sem_trywait,
    1,
    trywait
);

unsafe extern "C" fn trywait(semaphore: Object, pc: usize) -> c_int {
    // SAFETY: the program passed a semaphore.
    unsafe {
        match mode() {
            Mode::Off => real::sem_trywait(semaphore),
            Mode::Record => {
                let result = guided_wait(semaphore, pc).unwrap_or_else(|| real::sem_trywait(semaphore));
                record_waited(semaphore, result);
                result
            }
            Mode::Replay => replay_wait(semaphore, Wait::MayFail, pc),
        }
    }
}

unsafe fn before_any(frame: *mut Frame, real: &Real, wait: Wait) -> usize {
    // SAFETY: `frame` is the trampoline's live frame, and its first argument is the program's semaphore.
    unsafe {
        if cancel::enter(frame, cancel::unwound) {
            return cancel::cancel_self((*frame).pc);
        }
        let (semaphore, pc) = ((*frame).args[0] as Object, (*frame).pc);
        let result =
            if mode() == Mode::Replay { Some(replay_wait(semaphore, wait, pc)) } else { guided_wait(semaphore, pc) };
        let Some(result) = result else { return real.address() };
        (*frame).result = result as u32 as usize;
    }
    0
}

unsafe extern "C" fn after_any(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame, and its first argument is the program's semaphore.
    unsafe {
        cancel::leave(frame);
        if mode() == Mode::Record {
            record_waited((*frame).args[0] as Object, (*frame).result as c_int);
        }
        (*frame).result
    }
}

unsafe extern "C" fn before_wait(frame: *mut Frame) -> usize {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    unsafe { before_any(frame, &real::at::sem_wait, Wait::Forever) }
}

unsafe extern "C" fn before_timedwait(frame: *mut Frame) -> usize {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    unsafe { before_any(frame, &real::at::sem_timedwait, Wait::MayFail) }
}

unsafe extern "C" fn before_clockwait(frame: *mut Frame) -> usize {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    unsafe { before_any(frame, &real::at::sem_clockwait, Wait::MayFail) }
}

trampoline!(
    /// `sem_wait`
    runtime_stack sem_wait, before_wait, after_any
);
trampoline!(
    /// `sem_timedwait`
    runtime_stack sem_timedwait, before_timedwait, after_any
);
trampoline!(
    /// `sem_clockwait`
    runtime_stack sem_clockwait, before_clockwait, after_any
);

front!(
    /// `sem_getvalue`
    sem_getvalue,
    2,
    getvalue
);

/// The value depends on the timing of other threads, so it is stored as the result of its own event.
unsafe extern "C" fn getvalue(semaphore: Object, out: *mut c_int, pc: usize) -> c_int {
    // SAFETY: the program passed a semaphore and a valid output pointer.
    unsafe {
        match mode() {
            Mode::Off => real::sem_getvalue(semaphore, out),
            Mode::Record => {
                let result = real::sem_getvalue(semaphore, out);
                if result == 0 {
                    *out = imposed::result().unwrap_or(*out);
                    record::result(*out as i64);
                    imposed::announce();
                    record::without_object(Kind::LibcCall);
                }
                result
            }
            Mode::Replay => {
                replay::enter(Kind::LibcCall, pc);
                if let Some(value) = replay::value() {
                    *out = value as c_int;
                }
                replay::leave(Kind::LibcCall, &[], false);
                0
            }
        }
    }
}
