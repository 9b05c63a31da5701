//! Finds out whether an address lies in process-shared memory, that is, in a writable `MAP_SHARED` mapping.
//!
//! An object there is the same object for all processes, whatever its address in each. It is identified by its offset
//! in the mapped file, which is the same in replay. Objects at the same offset of different files count as one, which
//! only adds order.
//!
//! Every ordered instruction does this lookup, so the ranges are cached. The kernel's list of mappings is read again
//! only after a shared mapping was created or removed.

use super::object_clock;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering, fence};
use relive_sys::linux::{maps, syscall};

/// The bits of an offset that count. They are the same within a file's slot in the replay's pool.
const OFFSETS: u64 = u32::MAX as u64;
/// Objects in any further mappings are ordered only within each process.
const RANGES_MAX: usize = 256;

/// For each shared mapping: its start, its end, and the value to add to an address to get the file offset.
static RANGES: [[AtomicU64; 3]; RANGES_MAX] = [const { [const { AtomicU64::new(0) }; 3] }; RANGES_MAX];
/// The start and the end of a range that contains them all.
pub(crate) static SPAN: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];
static COUNT: AtomicUsize = AtomicUsize::new(0);
/// The value of the shared-mapping change counter when `RANGES` was last filled.
pub(crate) static KNOWN: AtomicU64 = AtomicU64::new(0);
/// A sequence lock: odd while a thread refills `RANGES`.
static VERSION: AtomicU64 = AtomicU64::new(0);

/// The file offset that `address` maps; `None` if the address is not process-shared.
#[inline]
pub(crate) fn shared_offset(address: usize) -> Option<u64> {
    while object_clock::shared_mapping_count() != KNOWN.load(Ordering::Acquire) {
        refresh();
    }
    if COUNT.load(Ordering::Relaxed) == 0 { None } else { find(address as u64) }
}

/// Whether `address` is private as far as that shows without a call.
#[inline(always)]
pub(crate) fn is_known_private(address: usize) -> bool {
    let is_current = object_clock::shared_mapping_count() == KNOWN.load(Ordering::Acquire);
    is_current && !(SPAN[0].load(Ordering::Relaxed)..SPAN[1].load(Ordering::Relaxed)).contains(&(address as u64))
}

fn find(address: u64) -> Option<u64> {
    loop {
        let version = VERSION.load(Ordering::Acquire);
        let count = COUNT.load(Ordering::Relaxed).min(RANGES_MAX);
        let found = RANGES[..count].iter().find_map(|range| {
            let [start, end, shift] = range.each_ref().map(|word| word.load(Ordering::Relaxed));
            (start..end).contains(&address).then(|| address.wrapping_add(shift) & OFFSETS)
        });
        fence(Ordering::Acquire);
        if version.is_multiple_of(2) && VERSION.load(Ordering::Relaxed) == version {
            return found;
        }
        core::hint::spin_loop();
    }
}

/// Whether a known shared mapping overlaps `range`.
pub(crate) fn is_any_in(range: &Range<usize>) -> bool {
    RANGES[..COUNT.load(Ordering::Relaxed).min(RANGES_MAX)].iter().any(|known| {
        let [start, end] = [0, 1].map(|word| known[word].load(Ordering::Relaxed) as usize);
        start < range.end && range.start < end
    })
}

/// Refills `RANGES` from the kernel's list, or yields if another thread is doing so.
#[cold]
fn refresh() {
    let version = VERSION.load(Ordering::Relaxed);
    if !version.is_multiple_of(2)
        || VERSION.compare_exchange(version, version + 1, Ordering::AcqRel, Ordering::Relaxed).is_err()
    {
        return syscall::sched_yield();
    }
    let mappings = object_clock::shared_mapping_count();
    let mut count = 0;
    maps::each_shared(|range, offset| {
        if count < RANGES_MAX {
            let [start, end] = [range.start, range.end].map(|address| address as u64);
            let words = [start, end, offset.wrapping_sub(start)];
            RANGES[count].iter().zip(words).for_each(|(slot, word)| slot.store(word, Ordering::Relaxed));
            count += 1;
        }
    });
    COUNT.store(count, Ordering::Relaxed);
    let start = RANGES[..count].first().map_or(0, |[start, ..]| start.load(Ordering::Relaxed));
    let end = RANGES[..count].last().map_or(0, |[_, end, _]| end.load(Ordering::Relaxed));
    // An old start with a new end, or the reverse, still contains each mapping that has stayed.
    SPAN[0].store(start, Ordering::Relaxed);
    SPAN[1].store(end, Ordering::Relaxed);
    KNOWN.store(mappings, Ordering::Release);
    VERSION.store(version + 2, Ordering::Release);
}

/// Releases the sequence lock in a fork child if another thread of the parent held it, and forces a refill.
pub(crate) fn reset_after_fork() {
    if !VERSION.load(Ordering::Relaxed).is_multiple_of(2) {
        VERSION.fetch_add(1, Ordering::Relaxed);
        object_clock::note_shared_mapping();
    }
}

/// The size of a file's slot in the pool.
pub(crate) const SLOT_BYTES: u64 = relive_trace::control::SHARED_FILE_BYTES;

/// Whether this process, or an ancestor since the last `execve`, has requested shared, writable memory.
pub(crate) static WAS_REQUESTED: AtomicBool = AtomicBool::new(false);

/// Whether other processes may see this process's writes to memory. If so, its I/O is ordered even if it has one
/// thread.
pub fn has_shared_memory() -> bool {
    WAS_REQUESTED.load(Ordering::Relaxed)
}

/// Whether `address` lies in process-shared memory.
pub fn is_process_shared(address: usize) -> bool {
    shared_offset(address).is_some()
}
