//! Identifies a byte of shared memory by device, inode and offset.
//!
//! That takes a read of `/proc/self/maps`, so recent answers are cached by page.

use super::object_clock;
use core::sync::atomic::{AtomicU64, Ordering};
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::maps;

const CACHE_SLOTS: usize = 256;

/// The cache. Each entry has the page address combined with the count of shared mappings so far, and the identity of
/// the page's first byte or [`PRIVATE`]. Two threads may store at once, so the address is written last.
static PAGES: [(AtomicU64, AtomicU64); CACHE_SLOTS] = [const { (AtomicU64::new(0), AtomicU64::new(0)) }; CACHE_SLOTS];

/// The cached identity of a page that is not in shared memory.
const PRIVATE: u64 = 1;

/// Returns a key for the byte at `address` that is the same in every process that maps it, or `None` if the memory is
/// private.
pub fn identity(address: usize) -> Option<u64> {
    const ADDRESS_BITS: u32 = 47;
    let page = address & !(PAGE - 1);
    let name = page as u64 | object_clock::shared_mapping_count() << ADDRESS_BITS;
    let (cached_page, cached_identity) = &PAGES[(page / PAGE) % CACHE_SLOTS];
    let mut found = cached_identity.load(Ordering::Acquire);
    if cached_page.load(Ordering::Acquire) != name || cached_identity.load(Ordering::Acquire) != found {
        found = maps::identity(page).map_or(PRIVATE, |key| key | 2);
        cached_page.store(0, Ordering::Release);
        cached_identity.store(found, Ordering::Release);
        cached_page.store(name, Ordering::Release);
    }
    (found != PRIVATE).then(|| found.wrapping_add((address - page) as u64 * 4))
}
