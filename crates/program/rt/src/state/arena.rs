//! A bump allocator over anonymous mappings, for the runtime's permanent data.
//!
//! The runtime must not use the program's heap: that allocator may be interposed, it may call the gate while holding
//! its locks, and the addresses that it returns must not depend on the runtime.

use relive_sys::linux::syscall;
use relive_sys::sync::lock::Lock;

const SLAB_BYTES: usize = 64 * 1024;

#[derive(Debug)]
struct Slab {
    next: usize,
    end: usize,
}

static SLAB: Lock<Slab> = Lock::new(Slab { next: 0, end: 0 });

/// Allocates `bytes` zeroed bytes, aligned to 64 and never freed. Returns `None` if memory is exhausted.
pub fn allocate(bytes: usize) -> Option<*mut u8> {
    let bytes = bytes.next_multiple_of(64);
    assert!(bytes <= SLAB_BYTES, "an arena allocation fits into one slab");
    let mut slab = SLAB.lock();
    if slab.end - slab.next < bytes {
        let fresh = syscall::mmap(SLAB_BYTES, syscall::MAP_PRIVATE_ANONYMOUS, -1, 0);
        if fresh < 0 {
            return None;
        }
        (slab.next, slab.end) = (fresh as usize, fresh as usize + SLAB_BYTES);
    }
    let block = slab.next as *mut u8;
    slab.next += bytes;
    Some(block)
}

/// Resets the arena's lock in a fork child.
///
/// # Safety
/// Call only in a fork child while it has one thread.
pub unsafe fn reset_after_fork() {
    // SAFETY: guaranteed by the caller.
    unsafe { SLAB.reset_after_fork() };
}
