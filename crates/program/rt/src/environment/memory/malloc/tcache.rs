//! The fast path: takes a block from glibc's thread cache, or puts one there, as glibc does.
//!
//! Such a call involves no other thread, so it needs neither an event nor the runtime stack. Whatever glibc would check
//! more closely, such as a block that may be in the cache already, is left to glibc.
//!
//! The cache's layout is private. A thread uses the fast path only after it has seen glibc's `free` do exactly what
//! [`Tcache::put`] does. With an unknown layout every call goes to glibc.

use super::chunk::{self, ALIGN, IS_MMAPPED};
use super::{GLIBC, thread_local};
use core::ptr::null_mut;
use core::sync::atomic::Ordering::Relaxed;

/// The number of lists that each hold chunks of one size.
const BINS: usize = 64;
const CHUNK_BYTES_MIN: usize = 32;
const REQUEST_BYTES_MAX: usize = CHUNK_BYTES_MIN + (BINS - 1) * ALIGN - size_of::<usize>();

/// The layout of `tcache_perthread_struct`: an array of counters, and then the heads of the lists.
#[derive(Clone, Copy, Debug)]
struct Layout {
    /// The size of the chunk that holds the structure.
    chunk_bytes: usize,
    counters: usize,
    /// What a further block adds to its list's counter, modulo 2^16.
    step: u16,
    /// The counter of a list from which glibc takes nothing.
    empty: u16,
    /// The lowest and the highest counter of a list that has room.
    room: [u16; 2],
}

/// glibc counts the blocks up to version 2.41, and the free places from 2.42 on.
const LAYOUTS: [Layout; 2] = [
    Layout { chunk_bytes: 0x290, counters: 64, step: 1, empty: 0, room: [0, 6] },
    Layout { chunk_bytes: 0x300, counters: 76, step: u16::MAX, empty: u16::MAX, room: [1, u16::MAX] },
];

/// A block in the cache.
#[repr(C)]
struct Entry {
    next: usize,
    /// A random number, by which `free` notices that the block may be in the cache.
    key: usize,
}

/// Encodes or decodes the link in the block at `entry`, as glibc's `PROTECT_PTR` does.
#[inline(always)] // A call would leave the address of the cache, which differs in a replay, on the program's stack.
fn protect(entry: *const Entry, link: usize) -> usize {
    entry.addr() >> 12 ^ link
}

/// The list for a block, if it has one.
#[inline(always)]
unsafe fn bin_of(block: *const u8) -> Option<usize> {
    if !block.addr().is_multiple_of(ALIGN) {
        return None;
    }
    // SAFETY: the caller passes an argument of `free`.
    let header = unsafe { chunk::header(block) };
    let bin = chunk::size(header).wrapping_sub(CHUNK_BYTES_MIN) / ALIGN;
    (bin < BINS && header & (IS_MMAPPED | (ALIGN / 2)) == 0).then_some(bin)
}

/// One thread's cache.
#[derive(Clone, Copy, Debug)]
pub struct Tcache {
    counters: *mut u16,
    heads: *mut *mut Entry,
    key: usize,
    layout: Layout,
}

impl Tcache {
    /// Runs `free`, which frees `block`. Returns the calling thread's cache if the block went there as expected.
    ///
    /// # Safety
    /// As for `free`.
    pub(super) unsafe fn observe(block: *mut u8, free: impl FnOnce()) -> Option<Self> {
        // SAFETY: the chunk of the cache has room for its layout. The block is read only if it is in the cache.
        unsafe {
            let Some((tcache, bin)) = Self::guess().zip(bin_of(block)) else {
                free();
                return None;
            };
            let counter = tcache.counters.add(bin).read();
            let head = tcache.heads.add(bin).read();
            free();
            let entry = block.cast::<Entry>();
            let is_as_expected = tcache.heads.add(bin).read() == entry
                && tcache.counters.add(bin).read() == counter.wrapping_add(tcache.layout.step)
                && (*entry).next == protect(entry, head.addr());
            is_as_expected.then(|| Self { key: (*entry).key, ..tcache })
        }
    }

    /// The calling thread's cache, judging by its size.
    fn guess() -> Option<Self> {
        let address = thread_local(&GLIBC.tcache);
        // From version 2.43 on, a thread without a cache points to a constant.
        if address == 0 || GLIBC.contains(address) || GLIBC.has_tuned_tcache.load(Relaxed) {
            return None;
        }
        // SAFETY: glibc has allocated the cache as a chunk.
        let chunk_bytes = chunk::size(unsafe { chunk::header(address as *const u8) });
        // glibc does not split off a remainder that is too small to be a chunk.
        let fits = |layout: &Layout| [layout.chunk_bytes, layout.chunk_bytes + ALIGN].contains(&chunk_bytes);
        let layout = LAYOUTS.into_iter().find(fits)?;
        let counters = address as *mut u16;
        Some(Self { counters, heads: counters.wrapping_add(layout.counters).cast(), key: 0, layout })
    }

    /// Takes a block of `size` bytes. Returns null if glibc must run.
    ///
    /// # Safety
    /// The cache must be the calling thread's.
    #[inline(always)]
    pub unsafe fn take(&self, size: usize) -> *mut u8 {
        if size > REQUEST_BYTES_MAX {
            return null_mut();
        }
        let bin = size.saturating_sub(size_of::<usize>() + 1) / ALIGN;
        // SAFETY: guaranteed by the caller. If the program has destroyed the list, glibc would fault too.
        unsafe {
            let entry = self.heads.add(bin).read();
            let counter = self.counters.add(bin).read();
            if entry.is_null() || !entry.addr().is_multiple_of(ALIGN) || counter == self.layout.empty {
                return null_mut();
            }
            self.heads.add(bin).write(protect(entry, (*entry).next) as *mut Entry);
            self.counters.add(bin).write(counter.wrapping_sub(self.layout.step));
            (*entry).key = 0;
            entry.cast()
        }
    }

    /// Frees a block of glibc. Returns `false` if glibc must run.
    ///
    /// # Safety
    /// The cache must be the calling thread's, and `block` an argument of `free` other than null.
    #[inline(always)]
    pub unsafe fn put(&self, block: *mut u8) -> bool {
        let entry = block.cast::<Entry>();
        // SAFETY: guaranteed by the caller. If the block is invalid, glibc would fault too.
        unsafe {
            let Some(bin) = bin_of(block) else { return false };
            let counter = self.counters.add(bin).read();
            if (*entry).key == self.key || !(self.layout.room[0]..=self.layout.room[1]).contains(&counter) {
                return false;
            }
            entry.write(Entry { next: protect(entry, self.heads.add(bin).read().addr()), key: self.key });
            self.heads.add(bin).write(entry);
            self.counters.add(bin).write(counter.wrapping_add(self.layout.step));
        }
        true
    }
}
