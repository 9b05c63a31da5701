//! Interceptors of reader-writer locks, which have two clocks each (Instant Replay's CREW protocol).
//!
//! A reader takes the timestamp `max(thread clock, W) + 1` and raises R to it. A writer joins both W and R. So readers
//! are ordered after the previous writer and before the next one, but not among themselves. `__cur_writer` shows
//! whether an unlock is a writer's.

use crate::real::{self, Deadline, Object};
use crate::sharing;
use core::ffi::c_int;
use core::sync::atomic::Ordering;
use relive_order::Kind;
use relive_rt::gate::operation::{Details, Operation, Wait};
use relive_rt::gate::{imposed, record, replay};
use relive_rt::state::object_clock::ObjectClock;
use relive_rt::state::thread;
use relive_rt::{Mode, mode};
use relive_sys::front;
use relive_sys::linux::constants::errno::EBUSY;

pub(crate) const CURRENT_WRITER: usize = 24;
/// Offset of `__shared` in a `pthread_rwlock_t`.
pub(crate) const SHARED: usize = 28;
/// Offsets of `__readers` and `__flags`.
pub(crate) const STATE: usize = 0;
pub(crate) const PREFERENCE: usize = 48;

fn field(lock: Object, offset: usize) -> u32 {
    // SAFETY: the program passed a lock of 56 bytes.
    unsafe { lock.cast::<u8>().add(offset).cast::<u32>().read_volatile() }
}

/// Offsets that are added to a lock's address to form the keys of its two clocks.
const WRITERS: usize = 0;
const READERS: usize = 8;

/// A function that maps a lock and one of these offsets to the object clock.
pub(crate) trait Clocks: Fn(Object, usize) -> &'static ObjectClock {}

impl<F: Fn(Object, usize) -> &'static ObjectClock> Clocks for F {}

fn pthread_clocks(lock: Object, offset: usize) -> &'static ObjectClock {
    sharing::cell(lock as usize + offset, field(lock, SHARED) != 0)
}

/// An operation on `lock`.
#[inline(always)]
fn operation(lock: Object, kind: Kind, wait: Wait, pc: usize) -> Operation<impl Fn() -> Details> {
    Operation {
        kind,
        object: lock.addr(),
        pc,
        details: move || sharing::details(lock.addr(), field(lock, SHARED) != 0, wait),
    }
}

fn record_acquired(lock: Object, clocks: impl Clocks, kind: Kind, result: c_int) -> c_int {
    let (w, r) = (clocks(lock, WRITERS), clocks(lock, READERS));
    match (result, kind) {
        (0, Kind::ReadLock) => record::raising(w.clock.load(Ordering::Acquire), &r.clock, kind),
        (0, _) => record::shared_joining(&w.clock, r.clock.load(Ordering::Acquire), kind),
        (error, _) => record::failure(kind, error),
    }
    result
}

/// Records or replays an attempt to acquire the lock. `attempt` makes the real call.
pub(crate) unsafe fn acquire(
    lock: Object,
    clocks: impl Clocks,
    (kind, wait): (Kind, Wait),
    pc: usize,
    attempt: impl FnOnce() -> c_int,
) -> c_int {
    match mode() {
        Mode::Off => attempt(),
        Mode::Record => {
            let blocking = if kind == Kind::ReadLock { real::rwlock_rdlock } else { real::rwlock_wrlock };
            // SAFETY: the program passed a lock.
            record_acquired(lock, clocks, kind, imposed::acquire(kind, pc, attempt, || unsafe { blocking(lock) }))
        }
        Mode::Replay => {
            if let Some(error) = replay::failure(kind) {
                return error;
            }
            let operation = operation(lock, kind, wait, pc);
            operation.requested();
            replay::enter(kind, pc);
            // SAFETY: the program passed a lock.
            let actual = unsafe {
                if kind == Kind::ReadLock { real::rwlock_tryrdlock(lock) } else { real::rwlock_trywrlock(lock) }
            };
            match actual {
                0 => {}
                EBUSY => replay::busy(kind, pc, lock as usize),
                error => replay::failed(kind, pc, 0, error as i64),
            }
            operation.completed();
            replay::leave(kind, &[clocks(lock, WRITERS)], false);
            0
        }
    }
}

macro_rules! acquire {
    ($($name:ident, $arity:tt, $front:ident, $kind:ident, $wait:ident, $real:ident($($arg:ident: $ty:ty),*);)*) => {$(
        front!(#[doc = concat!("`", stringify!($name), "`")] $name, $arity, $front);

        unsafe extern "C" fn $front(lock: Object, $($arg: $ty,)* place: usize) -> c_int {
            // SAFETY: the arguments are passed on unchanged, and the program upholds the function's contract.
            unsafe { acquire(lock, pthread_clocks, (Kind::$kind, Wait::$wait), place, || real::$real(lock, $($arg),*)) }
        }
    )*};
}

acquire! {
    pthread_rwlock_rdlock, 1, rdlock, ReadLock, Forever, rwlock_rdlock();
    __pthread_rwlock_rdlock, 1, rdlock_alias, ReadLock, Forever, rwlock_rdlock();
    pthread_rwlock_tryrdlock, 1, tryrdlock, ReadLock, MayFail, rwlock_tryrdlock();
    __pthread_rwlock_tryrdlock, 1, tryrdlock_alias, ReadLock, MayFail, rwlock_tryrdlock();
    pthread_rwlock_timedrdlock, 2, timedrdlock, ReadLock, MayFail, rwlock_timedrdlock(t: Deadline);
    pthread_rwlock_clockrdlock, 3, clockrdlock, ReadLock, MayFail, rwlock_clockrdlock(clock: c_int, t: Deadline);
    pthread_rwlock_wrlock, 1, wrlock, WriteLock, Forever, rwlock_wrlock();
    __pthread_rwlock_wrlock, 1, wrlock_alias, WriteLock, Forever, rwlock_wrlock();
    pthread_rwlock_trywrlock, 1, trywrlock, WriteLock, MayFail, rwlock_trywrlock();
    __pthread_rwlock_trywrlock, 1, trywrlock_alias, WriteLock, MayFail, rwlock_trywrlock();
    pthread_rwlock_timedwrlock, 2, timedwrlock, WriteLock, MayFail, rwlock_timedwrlock(t: Deadline);
    pthread_rwlock_clockwrlock, 3, clockwrlock, WriteLock, MayFail, rwlock_clockwrlock(clock: c_int, t: Deadline);
}

front!(
    /// `pthread_rwlock_unlock`
    pthread_rwlock_unlock,
    1,
    unlock
);
front!(
    /// `__pthread_rwlock_unlock`
    __pthread_rwlock_unlock,
    1,
    unlock
);

unsafe extern "C" fn unlock(lock: Object, pc: usize) -> c_int {
    // SAFETY: the arguments are passed on unchanged, and the program upholds the function's contract.
    unsafe { release_rwlock(lock, pthread_clocks, pc) }
}

/// Releases a read or write lock that the calling thread holds.
pub(crate) unsafe fn release_rwlock(lock: Object, clocks: impl Clocks, pc: usize) -> c_int {
    match mode() {
        Mode::Off => {}
        Mode::Record => record_release(lock, clocks),
        Mode::Replay => {
            replay::enter(Kind::RwUnlock, pc);
            let cell = clocks(lock, WRITERS);
            operation(lock, Kind::RwUnlock, Wait::Forever, pc).completed();
            // SAFETY: the program passed a lock.
            let result = unsafe { real::rwlock_unlock(lock) };
            replay::leave(Kind::RwUnlock, &[cell], false);
            return result;
        }
    }
    // SAFETY: the program passed a lock.
    unsafe { real::rwlock_unlock(lock) }
}

fn record_release(lock: Object, clocks: impl Clocks) {
    let (w, r) = (clocks(lock, WRITERS), clocks(lock, READERS));
    let is_writer = thread::current_if_known().is_some_and(|t| field(lock, CURRENT_WRITER) == t.libc_tid.get());
    if is_writer {
        record::shared_joining(&w.clock, r.clock.load(Ordering::Acquire), Kind::RwUnlock);
    } else {
        record::raising(w.clock.load(Ordering::Acquire), &r.clock, Kind::RwUnlock);
    }
}
