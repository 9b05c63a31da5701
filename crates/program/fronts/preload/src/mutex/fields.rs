//! The fields of glibc's mutex, and what they say about it.

use crate::sharing;
use core::ffi::c_int;
use relive_rt::state::object_clock::{self, ObjectClock};
use relive_rt::state::thread;

/// The layout of glibc's `pthread_mutex_t` (40 bytes).
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Mutex {
    pub(super) lock: c_int,
    count: u32,
    pub(super) owner: c_int,
    pub(super) users: u32,
    pub(super) kind: c_int,
    spins: i16,
    elision: i16,
    /// `__list`, which only robust mutexes use.
    pub(super) clock: u64,
    last: u64,
}

const _: () =
    assert!(size_of::<Mutex>() == 40 && core::mem::offset_of!(Mutex, clock) == object_clock::MUTEX_CLOCK_OFFSET);

pub(super) const TYPE_BITS: c_int = 3;
pub(super) const ROBUST: c_int = 16;
pub(super) const SHARED: c_int = 128;
const PRIORITY_INHERIT: c_int = 32;
/// The bits of `kind` that allow an inline clock: the type, process-shared, and glibc's two lock elision bits.
const INLINE_BITS: c_int = TYPE_BITS | SHARED | 256 | 512;

impl Mutex {
    #[inline(always)]
    pub(super) fn has_inline_clock(m: *mut Mutex) -> bool {
        // SAFETY: the program passed a mutex; its kind does not change while it is in use but for the elision bits.
        unsafe { (*m).kind & !INLINE_BITS == 0 }
    }

    /// Returns the address of the object clock inside a mutex that has an inline clock.
    #[inline(always)]
    pub(super) fn inline_cell(m: *mut Mutex) -> *mut ObjectClock {
        // SAFETY: the program passed a mutex, and no memory is read.
        unsafe { (&raw mut (*m).clock).cast::<ObjectClock>() }
    }

    /// Returns the object clock of a mutex.
    #[inline(always)]
    pub(crate) fn cell<'a>(m: *mut Mutex) -> &'a ObjectClock {
        if Self::has_inline_clock(m) {
            // SAFETY: these are sixteen unused bytes of the mutex, aligned to eight.
            unsafe { &*Self::inline_cell(m) }
        } else {
            sharing::cell(m as usize, Self::kind_bits(m) & SHARED != 0)
        }
    }

    pub(super) fn kind_bits(m: *mut Mutex) -> c_int {
        // SAFETY: the program passed a mutex.
        unsafe { (*m).kind }
    }

    /// Whether replay can compare this mutex's clock with the recording. It cannot if the clock is in shared memory,
    /// where another session may have left a value, or if other objects share the clock.
    pub(crate) fn has_exact_clock(m: *mut Mutex) -> bool {
        Self::has_inline_clock(m) && Self::kind_bits(m) & SHARED == 0
    }

    /// Whether the unlock of this mutex by the calling thread will succeed.
    pub(crate) fn may_unlock(m: *mut Mutex) -> bool {
        let bits = Self::kind_bits(m);
        bits & (TYPE_BITS | ROBUST | PRIORITY_INHERIT) == 0 || bits & TYPE_BITS == 3 || Self::is_own(m)
    }

    /// Whether glibc has noted the calling thread as the owner. It notes no owner for a normal mutex whose lock was
    /// elided.
    pub(super) fn is_own(m: *mut Mutex) -> bool {
        // SAFETY: the program passed a mutex. A stale owner never equals the calling thread.
        let owner = unsafe { (&raw const (*m).owner).read_volatile() };
        thread::current_if_known().is_some_and(|t| owner as u32 == t.libc_tid.get())
    }

    /// Whether another thread of this process may hold the mutex.
    pub(super) fn is_foreign(m: *mut Mutex) -> bool {
        // SAFETY: the program passed a mutex.
        Self::has_exact_clock(m) && !Self::is_own(m) && unsafe { (&raw const (*m).owner).read_volatile() != 0 }
    }

    /// Whether the fields have the values expected of a default mutex that the calling thread has locked. Used by the
    /// layout probe.
    pub(crate) fn is_locked_default(&self) -> bool {
        (self.lock, self.kind & !INLINE_BITS, self.clock, self.last) == (1, 0, 0, 0)
            && (self.owner as u32, self.users) == (relive_sys::linux::syscall::gettid(), 1)
    }

    /// Whether the kind is that of a recursive, robust, process-shared mutex.
    pub(crate) fn is_recursive_robust_shared(&self) -> bool {
        self.kind & (TYPE_BITS | ROBUST | SHARED | PRIORITY_INHERIT) == 1 | ROBUST | SHARED
    }

    pub(super) fn is_robust(m: *mut Mutex) -> bool {
        Self::kind_bits(m) & ROBUST != 0
    }
}
