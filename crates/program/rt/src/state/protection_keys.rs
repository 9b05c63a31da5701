//! The protection keys that the program has allocated, and the register PKRU with a thread's rights to them. Snapshots store both.

use core::arch::asm;
use core::sync::atomic::{AtomicU32, Ordering::Relaxed};
use relive_sys::linux::syscall::number::{PKEY_ALLOC, PKEY_FREE};
use relive_sys::linux::syscall::syscall6;

const KEYS: usize = 16;

/// A bit for each allocated key. Bit 0 is set once there has been one, which shows that the processor has PKRU.
static ALLOCATED: AtomicU32 = AtomicU32::new(0);

/// Called with the kernel's `result` of a system call on the address space.
pub(crate) fn follow(number: usize, key: usize, result: isize) {
    match (number, result) {
        (PKEY_ALLOC, 1..) => _ = ALLOCATED.fetch_or(1 << result | 1, Relaxed),
        (PKEY_FREE, 0) => _ = ALLOCATED.fetch_and(!(1 << (key % KEYS)) | 1, Relaxed),
        _ => {}
    }
}

/// See [`ALLOCATED`].
pub(crate) fn allocated() -> u32 {
    ALLOCATED.load(Relaxed)
}

/// Allocates the keys in `set`. `assign` runs while all keys are allocated, since a mapping may have one that was freed.
pub(crate) fn restore(set: u32, assign: impl FnOnce()) {
    // SAFETY: the two calls take no pointer.
    let call = |number, key| follow(number, key, unsafe { syscall6(number, key, 0, 0, 0, 0, 0) });
    (1..KEYS).for_each(|_| call(PKEY_ALLOC, 0));
    assign();
    (1..KEYS).filter(|key| set >> key & 1 == 0).for_each(|key| call(PKEY_FREE, key));
}

/// The calling thread's rights, if the program uses keys.
#[inline]
pub(crate) fn rights() -> Option<u32> {
    (allocated() != 0).then(|| {
        let rights;
        // SAFETY: the kernel has given out a key, so the instruction exists.
        unsafe { asm!("rdpkru", in("ecx") 0, out("eax") rights, out("edx") _, options(nomem, nostack)) };
        rights
    })
}

/// Runs `work` with access to the memory of all keys.
pub(crate) fn with_all_rights<R>(work: impl FnOnce() -> R) -> R {
    let Some(before) = rights() else { return work() };
    set_rights(0);
    let result = work();
    set_rights(before);
    result
}

/// Gives the calling thread all rights, for 0, or those that [`rights`] has returned.
pub(crate) fn set_rights(rights: u32) {
    if allocated() != 0 {
        // SAFETY: the kernel has given out a key, so the instruction exists. Too few rights can only cause a fault.
        unsafe { asm!("wrpkru", in("eax") rights, in("ecx") 0, in("edx") 0, options(nostack)) };
    }
}
