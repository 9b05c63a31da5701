//! The header of a glibc chunk: the word before each block, which holds the chunk's size and three flags.

use crate::state::checked_memory;

const FLAGS: usize = 7;
/// The chunk has a mapping of its own.
pub(super) const IS_MMAPPED: usize = 2;
/// The chunk lies in a heap, whose first word points to the arena.
pub(super) const NON_MAIN_ARENA: usize = 4;
pub(super) const ALIGN: usize = 16;

/// Reads the header. Only the lowest flag can change meanwhile, when another thread frees or takes the chunk before.
///
/// # Safety
/// glibc must have returned `block`, or be about to read its header too.
#[inline(always)]
pub(super) unsafe fn header(block: *const u8) -> usize {
    // SAFETY: guaranteed by the caller.
    unsafe { block.cast::<usize>().wrapping_sub(1).read_unaligned() }
}

#[inline(always)]
pub(super) const fn size(header: usize) -> usize {
    header & !FLAGS
}

/// The number of bytes that the program may use, or 0 if it has destroyed the header.
///
/// # Safety
/// As for [`header`].
pub(super) unsafe fn usable_bytes(block: *const u8) -> usize {
    const UNCHECKED_BYTES_MAX: usize = 1 << 20;
    // SAFETY: guaranteed by the caller.
    let header = unsafe { header(block) };
    let overhead = if header & IS_MMAPPED == 0 { size_of::<usize>() } else { ALIGN };
    let bytes = size(header).saturating_sub(overhead);
    let is_mapped = || checked_memory::read(block.addr().saturating_add(bytes - 1), &mut [0]);
    if bytes <= UNCHECKED_BYTES_MAX || is_mapped() { bytes } else { 0 }
}

/// Overwrites a block that is being freed, so that a later use fails. `MALLOC_PERTURB_` skips the blocks of the thread's cache.
///
/// # Safety
/// As for `free`.
#[cold]
pub(super) unsafe fn poison(block: *mut u8) {
    /// Eight of these are no canonical address.
    const POISON: u8 = 0xA5;
    /// glibc writes the first two words itself, and recognises a double free by them.
    const KEPT_BYTES: usize = 16;
    const BYTES_MAX: usize = 64 << 10;
    // SAFETY: the caller gives up the block.
    unsafe {
        if header(block) & IS_MMAPPED == 0 {
            block
                .wrapping_add(KEPT_BYTES)
                .write_bytes(POISON, usable_bytes(block).min(BYTES_MAX).saturating_sub(KEPT_BYTES));
        }
    }
}
