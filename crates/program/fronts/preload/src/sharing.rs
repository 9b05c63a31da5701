//! Finds the clock of an object that may be shared between processes.
//!
//! A private object has its clock in the process's table, keyed by address. A shared object has it in the session's
//! memory, keyed by device, inode and offset. Computing that key takes a read of `/proc/self/maps`, so recent answers
//! are cached by page.

use core::sync::atomic::{AtomicU64, Ordering};
use relive_rt::gate::operation::{Details, Wait};
use relive_rt::state::control;
use relive_rt::state::object_clock::{self, ObjectClock};
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::maps;

const CACHE_SLOTS: usize = 256;

/// The cache. Each entry has the page address combined with the count of shared mappings so far, and the identity of
/// the page's first byte or [`PRIVATE`]. Two threads may store at once, so the address is written last.
static PAGES: [(AtomicU64, AtomicU64); CACHE_SLOTS] = [const { (AtomicU64::new(0), AtomicU64::new(0)) }; CACHE_SLOTS];

/// The cached identity of a page that is not in shared memory.
const PRIVATE: u64 = 1;

/// Returns the clock of the object at `address`, given the object's own process-shared flag.
pub(crate) fn cell(address: usize, shared: bool) -> &'static ObjectClock {
    if shared { cell_by_mapping(address) } else { object_clock::clock_at(address) }
}

/// Returns the clock of an object without a process-shared flag. Its mapping decides whether it is shared.
pub(crate) fn cell_by_mapping(address: usize) -> &'static ObjectClock {
    if control::control().is_none() {
        return object_clock::clock_at(address);
    }
    let Some(key) = identity(address) else { return object_clock::clock_at(address) };
    object_clock::process_shared_clock(key)
}

/// Returns a key for the byte at `address` that is the same in every process that maps it, or `None` if the memory is
/// private.
pub(crate) fn identity(address: usize) -> Option<u64> {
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

/// The details of an operation on the object at `address`, given its own process-shared flag.
pub(crate) fn details(address: usize, is_shared: bool, wait: Wait) -> Details {
    Details { shared_key: is_shared.then(|| identity(address)).flatten(), wait, ..Details::default() }
}
