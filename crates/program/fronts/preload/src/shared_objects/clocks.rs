//! Finds the Lamport clocks of a shared object: in the process's table, or in the session's if processes share it.
//!
//! An object does not declare which it is, and asking the kernel takes a read of `/proc/self/maps`. So the answer is
//! kept in the eight bytes after the lock, the *location word*:
//!
//! | value | meaning |
//! |---|---|
//! | the object's address | private memory; the value no longer matches once the object has been moved |
//! | odd | shared memory; the value is the key of the clocks in the session's table |
//! | anything else | not known |

use crate::{real, sharing};
use core::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use relive_rt::state::control;
use relive_rt::state::object_clock::{self, ObjectClock};
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::maps;

const LOCATION_WORD: usize = 56;

/// The addresses of objects that were found to be private, by page number.
static PRIVATE_OBJECTS: [AtomicUsize; 256] = [const { AtomicUsize::new(0) }; 256];

/// Returns the clock at `offset` for the shared object that begins with `lock`.
pub(super) fn shared_object_clock(lock: real::Object, offset: usize) -> &'static ObjectClock {
    let address = lock as usize;
    // SAFETY: the program passed an object.
    match unsafe { session_key(address) } {
        None => object_clock::clock_at(address + offset),
        Some(key) => object_clock::process_shared_clock(key.wrapping_add(offset as u64)),
    }
}

/// # Safety
/// The word must be mapped for `'a`, and `address` must be aligned like an object.
unsafe fn location_word<'a>(address: usize) -> &'a AtomicU64 {
    // SAFETY: guaranteed by the caller.
    unsafe { AtomicU64::from_ptr((address + LOCATION_WORD) as *mut u64) }
}

/// The object's key in the session's table; `None` if its memory is private.
///
/// # Safety
/// There must be an object at `address`.
unsafe fn session_key(address: usize) -> Option<u64> {
    // SAFETY: guaranteed by the caller.
    let word = unsafe { location_word(address) };
    match word.load(Ordering::Relaxed) {
        known if known == address as u64 => return None,
        key if key & 1 == 1 => return Some(key),
        _ => {}
    }
    // The page cache of `sharing` is invalidated by `mmap` only where system calls are recorded.
    let identity = if control::has_environment() {
        sharing::identity(address)
    } else {
        // SAFETY: the caller's promise.
        unsafe { fresh_identity(address) }
    };
    let key = identity.map(|identity| identity | 1);
    // A replay with recorded inputs maps other files, so a stored key would make its memory differ from the
    // recording's.
    if key.is_none() || !control::has_environment() {
        word.store(key.unwrap_or(address as u64), Ordering::Relaxed);
    }
    key
}

/// Reads the mapping's identity from the kernel, unless another object on the same page is marked as private. That mark
/// would be gone if the page had been remapped. So an array of objects costs one query per page.
///
/// # Safety
/// There must be an object at `address`.
unsafe fn fresh_identity(address: usize) -> Option<u64> {
    let page_of_word = |address: usize| (address + LOCATION_WORD) / PAGE;
    let slot = &PRIVATE_OBJECTS[page_of_word(address) % PRIVATE_OBJECTS.len()];
    let neighbour = slot.load(Ordering::Relaxed);
    if page_of_word(neighbour) == page_of_word(address)
        // SAFETY: the word lies on the same page as that of the caller's object.
        && unsafe { location_word(neighbour) }.load(Ordering::Relaxed) == neighbour as u64
    {
        return None;
    }
    let identity = maps::identity(address);
    if identity.is_none() {
        slot.store(address, Ordering::Relaxed);
    }
    identity
}
