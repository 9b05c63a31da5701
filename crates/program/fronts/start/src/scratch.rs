//! Temporary memory that the starter uses until the program runs.

use crate::fail;
use relive_sys::image::address_map::SCRATCH;
use relive_sys::linux::constants::{MAP_FIXED_NOREPLACE, READ_WRITE};
use relive_sys::linux::syscall::number::MMAP;
use relive_sys::linux::syscall::{self, MAP_PRIVATE_ANONYMOUS, syscall6};

/// The arguments and the environment take 6 MiB at most, and the rest is small.
const BYTES: usize = 16 << 20;

/// A bump allocator whose memory is freed all at once.
#[derive(Debug)]
pub(crate) struct Scratch {
    next: usize,
}

/// Maps zeroed memory at `at`. Fails if something is already mapped there.
pub(crate) fn map(at: usize, bytes: usize, flags: usize, protection: usize) -> isize {
    let flags = MAP_PRIVATE_ANONYMOUS as usize | MAP_FIXED_NOREPLACE | flags;
    // SAFETY: `MAP_FIXED_NOREPLACE` never replaces an existing mapping.
    unsafe { syscall6(MMAP, at, bytes, protection, flags, usize::MAX, 0) }
}

/// Maps readable and writable memory at `at`, or exits with a message.
pub(crate) fn need(at: usize, bytes: usize, flags: usize) {
    let found = map(at, bytes, flags, READ_WRITE);
    if found != at as isize {
        fail(c"the program", "its memory can't be mapped", found);
    }
}

impl Scratch {
    pub(crate) fn new() -> Self {
        need(SCRATCH, BYTES, 0);
        Self { next: SCRATCH }
    }

    /// Allocates zeroed memory, aligned to 16 bytes.
    pub(crate) fn take(&mut self, bytes: usize) -> *mut u8 {
        let at = self.next;
        self.next = (at + bytes).next_multiple_of(16);
        assert!(self.next <= SCRATCH + BYTES, "the arguments fit into the scratch memory");
        at as *mut u8
    }

    /// Unmaps all scratch memory.
    ///
    /// # Safety
    /// None of it may be used afterwards.
    pub(crate) unsafe fn give_back() {
        // SAFETY: guaranteed by the caller.
        unsafe { syscall::munmap(SCRATCH, BYTES) };
    }
}
