//! The `pthread_rwlock_t` in the first 56 bytes of a shared object.
//!
//! Programs wait by entering an object in a loop, so neither readers nor writers may starve. The lock prefers writers,
//! and a writer that finds readers waiting lets them go first.

use super::clocks::shared_object_clock;
use crate::rwlock::{PREFERENCE, STATE};
use crate::{real, rwlock};
use core::ffi::c_int;
use core::sync::atomic::{AtomicU32, Ordering};
use relive_interface::{Access, Object};
use relive_order::Kind;
use relive_rt::gate::operation::Wait;

/// `PTHREAD_RWLOCK_PREFER_WRITER_NONRECURSIVE_NP`
const PREFER_WRITERS: u32 = 2;

/// The parts of `__readers`: a writer has the lock; readers wait for a writer that does not have it yet; and the number
/// of readers that hold the lock or, in a write phase, wait for it.
const WRITE_PHASE: u32 = 1;
const READERS_WAITING: u32 = 4;
const READER_COUNT_SHIFT: u32 = 3;

fn as_rwlock(object: &Object) -> real::Object {
    core::ptr::from_ref(object).cast_mut().cast()
}

fn rwlock_field(object: &Object, offset: usize) -> &AtomicU32 {
    // SAFETY: the offsets in this file are aligned and lie within the object, which consists of atomics.
    unsafe { AtomicU32::from_ptr(as_rwlock(object).byte_add(offset).cast()) }
}

/// Does what `pthread_rwlock_init` would, since objects start as zeros. Threads that race here store the same values.
fn set_rwlock_attributes(object: &Object) {
    for (offset, value) in [(rwlock::SHARED, 1), (PREFERENCE, PREFER_WRITERS)] {
        let field = rwlock_field(object, offset);
        if field.load(Ordering::Relaxed) != value {
            field.store(value, Ordering::Relaxed);
        }
    }
}

/// glibc hands the lock from writer to writer as long as one waits, so polling writers could keep readers out for good.
/// A writer therefore first queues with the waiting readers. It accesses no data then, so this is not an event.
fn let_waiting_readers_pass(object: &Object) {
    let state = rwlock_field(object, STATE).load(Ordering::Relaxed);
    let readers_wait = state & READERS_WAITING != 0 || (state & WRITE_PHASE != 0 && state >> READER_COUNT_SHIFT != 0);
    // SAFETY: the object holds a lock, which is unlocked only if this thread got it.
    unsafe {
        if readers_wait && real::rwlock_rdlock(as_rwlock(object)) == 0 {
            real::rwlock_unlock(as_rwlock(object));
        }
    }
}

/// Takes the lock as an event. Returns 0 or glibc's error number.
pub(super) fn lock_shared_object(object: &Object, access: Access, pc: usize) -> c_int {
    set_rwlock_attributes(object);
    let lock = as_rwlock(object);
    // SAFETY: zeros with these attributes are an initialised lock.
    unsafe {
        match access {
            Access::Read => rwlock::acquire(lock, shared_object_clock, (Kind::ReadLock, Wait::Forever), pc, || {
                real::rwlock_rdlock(lock)
            }),
            Access::Write => rwlock::acquire(lock, shared_object_clock, (Kind::WriteLock, Wait::Forever), pc, || {
                let_waiting_readers_pass(object);
                real::rwlock_wrlock(lock)
            }),
        }
    }
}

/// Releases the lock as an event.
///
/// # Safety
/// The calling thread must hold it.
pub(super) unsafe fn unlock_shared_object(object: &Object, pc: usize) {
    // SAFETY: the caller holds the lock.
    unsafe { rwlock::release_rwlock(as_rwlock(object), shared_object_clock, pc) };
}
