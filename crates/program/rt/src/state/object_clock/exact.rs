//! A collision-free table of object clocks, used during race detection.
//!
//! In the recorder's table, objects may share a clock. For replay ordering that only costs time. For happens-before it
//! would add an edge that the program does not have, and hide a race. This table uses open addressing, and its entries
//! are claimed once and never freed. Nearby objects get nearby entries, because most programs have few objects and each
//! touched page costs memory.
//!
//! An object whose probed slots are all taken falls back on the recorder's table.

use super::ObjectClock;
use core::sync::atomic::{AtomicPtr, AtomicUsize, Ordering};
use relive_sys::linux::syscall;

/// Objects in the same aligned block of `2^NEAR_BITS` bytes get adjacent entries.
const NEAR_BITS: u32 = 10;
/// The base-2 logarithm of the smallest object size in bytes.
const OBJECT_BITS: u32 = 2;
const IN_GROUP: usize = 1 << (NEAR_BITS - OBJECT_BITS);
const ENTRIES: usize = 1 << 20;
const PROBES: usize = 2 * IN_GROUP;

#[derive(Debug)]
struct Entry {
    /// The object's address shifted right by [`OBJECT_BITS`], or 0 if the entry is free.
    object: AtomicUsize,
    clock: ObjectClock,
}

/// The table, or null unless races are being detected.
static TABLE: AtomicPtr<[Entry; ENTRIES]> = AtomicPtr::new(core::ptr::null_mut());

/// Maps the table, so that from now on every object has its own clock. Returns `false` if memory is exhausted.
pub fn begin() -> bool {
    let at = syscall::mmap(size_of::<[Entry; ENTRIES]>(), syscall::MAP_PRIVATE_ANONYMOUS, -1, 0);
    if at > 0 {
        TABLE.store(at as *mut _, Ordering::Release);
    }
    at > 0
}

/// The clock of the object at `address`, or `None` if the table is not in use or has no free slot for it.
#[inline]
pub(super) fn of(address: usize) -> Option<&'static ObjectClock> {
    let table = TABLE.load(Ordering::Acquire);
    // SAFETY: the mapping has this size and is never unmapped. All-zero entries are valid and free.
    if table.is_null() { None } else { find(unsafe { &*table }, address) }
}

/// The address of the object that owns `clock`, if that clock is in this table.
pub(super) fn address(clock: &ObjectClock) -> Option<usize> {
    let table = TABLE.load(Ordering::Acquire);
    let index = core::ptr::from_ref(clock).addr().checked_sub(table.addr()).filter(|_| !table.is_null())?;
    // SAFETY: `table` is not null, so it points to the mapping, which is never unmapped.
    let entry = unsafe { (&*table).get(index / size_of::<Entry>()) }?;
    Some(entry.object.load(Ordering::Relaxed) << OBJECT_BITS)
}

/// Finds or claims the entry for `address`. The length of `table` must be a power of two.
#[inline]
fn find(table: &[Entry], address: usize) -> Option<&ObjectClock> {
    // No synchronisation object is at the very start of the address space, so `object` is never 0.
    let object = address >> OBJECT_BITS;
    let group = ((object / IN_GROUP) as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
    let start = group as usize * IN_GROUP + object % IN_GROUP;
    let slot = |step| table.get((start + step) & (table.len() - 1));
    (0..PROBES.min(table.len())).filter_map(slot).find_map(|entry| {
        let found = match entry.object.load(Ordering::Acquire) {
            0 => entry.object.compare_exchange(0, object, Ordering::AcqRel, Ordering::Acquire).err().unwrap_or(object),
            found => found,
        };
        (found == object).then_some(&entry.clock)
    })
}

#[cfg(test)]
mod tests {
    use super::{ENTRIES, Entry, ObjectClock, find};
    use core::sync::atomic::AtomicUsize;
    use std::collections::BTreeSet;

    fn table(entries: usize) -> Vec<Entry> {
        (0..entries).map(|_| Entry { object: AtomicUsize::new(0), clock: ObjectClock::default() }).collect()
    }

    fn slot(table: &[Entry], address: usize) -> Option<usize> {
        find(table, address).map(|clock| core::ptr::from_ref(clock).addr())
    }

    #[test]
    fn concurrent_lookups_give_each_object_its_own_clock() {
        let table = table(ENTRIES);
        // Enough objects to make collisions certain in a table of 2^16 entries.
        let objects: Vec<usize> = (0..40_000).map(|i| 0x7fff_0000_1000 + i * 56).collect();
        let all = || objects.iter().map(|&object| slot(&table, object).expect("there is room")).collect::<Vec<_>>();
        let [first, second] = std::thread::scope(|scope| {
            let both = [scope.spawn(all), scope.spawn(all)];
            both.map(|thread| thread.join().expect("it does not panic"))
        });
        assert_eq!(first, second);
        assert_eq!(first.iter().collect::<BTreeSet<_>>().len(), objects.len());
    }

    #[test]
    fn a_full_table_still_finds_known_objects() {
        let table = table(256);
        let known: Vec<usize> = (1..=256).map(|i| i * 4).collect();
        let slots: Vec<_> = known.iter().map(|&object| slot(&table, object)).collect();
        assert!(slots.iter().all(Option::is_some));
        assert_eq!(slot(&table, 0x10_0000), None);
        assert_eq!(known.iter().map(|&object| slot(&table, object)).collect::<Vec<_>>(), slots);
    }
}
