//! Maps the translator's memory.

use crate::state::allocator;
use core::ptr::NonNull;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use relive_dbi::{Memory, data_bytes};
use relive_sys::image::address_map::OWN;
use relive_sys::linux::constants::{HUGE_PAGE, MADV_HUGEPAGE, MAP_FIXED_NOREPLACE, READ_WRITE};
use relive_sys::linux::syscall::number::{MADVISE, MMAP, MPROTECT};
use relive_sys::linux::syscall::{self, CODE_CACHE, MAP_PRIVATE_ANONYMOUS, syscall6};
use relive_sys::linux::tight_limit::TightLimit;

/// The size of the code cache, enough for large programs. Only the part in use is touched.
const CODE_BYTES: usize = CODE_CACHE.end - CODE_CACHE.start;
/// Its size under a tight limit on the address space, against which it counts with fifteen times as much data.
const SMALL_CODE_BYTES: usize = 4 << 20;
/// The flags of both mappings. With `MAP_GROWSDOWN` they do not count against the program's limit on its data.
const RESERVED: u32 = MAP_PRIVATE_ANONYMOUS | 0x100;
/// The part of the code cache that has no huge pages. Clearing one takes as long as a hundred page faults.
const SMALL_PAGES_BYTES: usize = 1 << 20;
/// Room for the tables that the decoder allocates.
const DECODER_BYTES: usize = 1 << 20;
const READ_WRITE_EXECUTE: usize = 7;

/// The address of the room for the decoder's tables, until they are allocated.
static DECODER: AtomicUsize = AtomicUsize::new(0);

/// The address of the engine's data, if its cache is the large one at its usual address.
static LARGE_DATA: AtomicUsize = AtomicUsize::new(0);

/// Maps zeroed private memory.
pub fn map(bytes: usize) -> Option<NonNull<u8>> {
    let at = syscall::mmap(bytes, MAP_PRIVATE_ANONYMOUS, -1, 0);
    if at < 0 { None } else { NonNull::new(at as *mut u8) }
}

/// Like [`map`], at the start of a huge page.
fn map_aligned(bytes: usize) -> Option<NonNull<u8>> {
    let at = usize::try_from(syscall::mmap(bytes + HUGE_PAGE, RESERVED, -1, 0)).ok()?;
    NonNull::new(at.next_multiple_of(HUGE_PAGE) as *mut u8)
}

/// Maps the start of [`CODE_CACHE`], if the process has the fixed address map and that range is free.
fn map_near_libraries(bytes: usize) -> Option<NonNull<u8>> {
    if !OWN.contains(&(map_near_libraries as *const ()).addr()) {
        return None;
    }
    let flags = RESERVED as usize | MAP_FIXED_NOREPLACE;
    // SAFETY: a new mapping, at a free address or not at all, aliases nothing.
    let at = unsafe { syscall6(MMAP, CODE_CACHE.start, bytes, READ_WRITE, flags, usize::MAX, 0) };
    if at < 0 { None } else { NonNull::new(at as *mut u8) }
}

fn use_huge_pages(start: usize, bytes: usize) {
    // SAFETY: the advice changes no contents.
    unsafe { syscall6(MADVISE, start, bytes, MADV_HUGEPAGE, 0, 0, 0) };
}

/// Maps the engine's code cache and data.
pub(super) fn for_engine() -> Option<Memory> {
    let is_limited = TightLimit::limits_addresses(syscall::address_space_limit());
    with_code_bytes(if is_limited { SMALL_CODE_BYTES } else { CODE_BYTES })
}

fn with_code_bytes(code_bytes: usize) -> Option<Memory> {
    let code = map_near_libraries(code_bytes).or_else(|| map(code_bytes))?;
    // SAFETY: this changes the protection of the new mapping only.
    if unsafe { syscall6(MPROTECT, code.addr().get(), code_bytes, READ_WRITE_EXECUTE, 0, 0, 0) } != 0 {
        return None;
    }
    // Hot blocks lie far apart in a large program. A small one does not get as far as the first huge page. The upper
    // half has what rarely runs.
    use_huge_pages(code.addr().get() + SMALL_PAGES_BYTES, code_bytes / 2);
    let data_bytes = data_bytes(code_bytes);
    let decoder = map_aligned(DECODER_BYTES + data_bytes)?;
    // The data begins with the lookup tables. These and the decoder's fill one huge page, whatever the program is.
    use_huge_pages(decoder.addr().get(), HUGE_PAGE);
    DECODER.store(decoder.addr().get(), Relaxed);
    // SAFETY: the mapping has room for both parts.
    let data = unsafe { decoder.add(DECODER_BYTES) };
    let is_shrinkable = code_bytes == CODE_BYTES && code.addr().get() == CODE_CACHE.start;
    LARGE_DATA.store(if is_shrinkable { data.addr().get() } else { 0 }, Relaxed);
    Some(Memory { code, code_bytes, data, data_bytes })
}

/// Whether the engine has a cache that [`shrink`] can replace.
pub(super) fn can_shrink() -> bool {
    LARGE_DATA.load(Relaxed) != 0
}

/// Replaces the engine's memory by that for a small cache. The decoder's tables stay.
///
/// # Safety
/// [`can_shrink`] holds, and nothing uses the old memory any more.
pub(super) unsafe fn shrink() -> Option<Memory> {
    // SAFETY: guaranteed by the caller.
    unsafe {
        syscall::munmap(CODE_CACHE.start, CODE_BYTES);
        syscall::munmap(LARGE_DATA.load(Relaxed), data_bytes(CODE_BYTES));
    }
    with_code_bytes(SMALL_CODE_BYTES)
}

/// Makes the decoder's tables go to the memory that [`for_engine`] has mapped for them. Until then it is not touched.
pub(super) fn place_decoder() {
    if let start @ 1.. = DECODER.swap(0, Relaxed) {
        // SAFETY: the engine gets only the rest of that mapping.
        unsafe { allocator::continue_in(start, DECODER_BYTES) };
    }
}
