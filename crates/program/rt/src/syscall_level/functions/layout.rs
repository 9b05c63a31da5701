//! Reads the fields of synchronisation objects, as glibc and musl lay them out.

use super::symbols::Libc;
use relive_dbi::read_own_memory;
use relive_sys::linux::constants::PAGE_U64;

/// The bits of a thread id in a futex word.
const OWNER_BITS: u32 = 0x3FFF_FFFF;

/// The word at `offset` in `object`. The program may pass any pointer, and then crashes in the function itself.
pub(super) fn field(object: u64, offset: u64, is_known: bool) -> u32 {
    let address = object.wrapping_add(offset);
    if is_known && address >= PAGE_U64 {
        // SAFETY: the caller knows that the function has used the object.
        return unsafe { (address as *const u32).read_unaligned() };
    }
    let mut bytes = [0; 4];
    read_own_memory(address, &mut bytes);
    u32::from_le_bytes(bytes)
}

/// The type of a mutex.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MutexType {
    /// It is recursive, or checks for errors.
    pub(super) is_reentrant: bool,
    pub(super) is_robust: bool,
    pub(super) is_known: bool,
}

impl Libc {
    /// With `is_known`, the mutex has been locked before, and its memory is still mapped.
    pub(super) fn mutex_type(self, mutex: u64, is_known: bool) -> MutexType {
        let (offset, robust) = if self == Self::Glibc { (16, 16) } else { (0, 4) };
        let bits = field(mutex, offset, is_known);
        MutexType { is_reentrant: matches!(bits & 3, 1 | 2), is_robust: bits & robust != 0, is_known }
    }

    /// Whether an unlock by the thread `tid` fails, because the mutex checks its owner.
    pub(super) fn refuses_unlock(self, mutex: u64, kind: MutexType, tid: u32) -> bool {
        let owner = match self {
            Self::Glibc if kind.is_robust => 0,
            Self::Glibc => 8,
            Self::Musl => 4,
        };
        (kind.is_reentrant || kind.is_robust) && field(mutex, owner, kind.is_known) & OWNER_BITS != tid
    }

    /// The thread that holds `mutex`. That of a robust or shared one may be dead, or in another process. musl does not store
    /// it in a normal mutex, where it is the `last_locker`.
    pub(super) fn holder(self, mutex: u64, is_known: bool, last_locker: impl FnOnce() -> u32) -> Option<u32> {
        const ROBUST_OR_SHARED: u32 = 16 | 128;
        let at = |offset| field(mutex, offset, is_known);
        let holder = match self {
            Self::Glibc => (at(16) & ROBUST_OR_SHARED == 0).then(|| at(8)),
            Self::Musl => (at(0) == 0 && at(4) != 0).then(last_locker),
        };
        holder.filter(|&holder| holder != 0)
    }

    /// The number of threads that a barrier waits for.
    pub(super) fn parties(self, barrier: u64) -> u32 {
        let count = field(barrier, 8, false);
        if self == Self::Glibc { count } else { (count & i32::MAX as u32) + 1 }
    }

    pub(super) fn semaphore_value(self, semaphore: u64) -> u32 {
        let value = field(semaphore, 0, false);
        // musl marks waiters with -1, and from 1.2.4 on with the highest bit.
        if self == Self::Musl && value == u32::MAX { 0 } else { value & i32::MAX as u32 }
    }
}
