//! The clocks that releases store in synchronisation objects.
//!
//! The first objects of a process get dedicated records (`records.rs`). The rest are hashed into shards with one lock
//! each, so threads that use different objects rarely contend. The shards also list all objects in groups of
//! neighbouring keys, because memory is freed in ranges.

use super::records::{Record, RecordEntry, Records};
use crate::clock::{Clock, LowWater};
use crate::epoch::Epoch;
use crate::mix::Table;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::{Deref, DerefMut, Range};
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use relive_sys::sync::lock::{Guard, Lock};

/// The number of consecutive keys in a group. Keys are grouped because memory is freed in ranges.
const GROUP_KEYS: u64 = 256;
const SHARDS: u64 = 64;
/// The size of the filter that marks groups which may contain objects.
const FILTER_BITS: u64 = 1 << 16;
/// For a range with more groups than this, scan the existing groups instead of looking up each group of the range.
const GROUPS_MAX: u64 = 256;

/// All objects that have been released.
#[derive(Debug)]
pub(super) struct Objects {
    /// The dedicated records of the first objects.
    records: Records,
    shards: Box<[Aligned]>,
    /// One bit per group number modulo [`FILTER_BITS`], set if such a group ever had an object. Most freed memory never
    /// had one.
    filter: Box<[AtomicU64]>,
}

/// A shard, aligned to avoid false sharing.
#[derive(Debug)]
#[repr(align(128))]
struct Aligned(Lock<Shard>);

/// The objects whose groups hash to the same lock.
#[derive(Debug, Default)]
pub(super) struct Shard {
    /// The objects without a dedicated record.
    all: Table<Object>,
    groups: Table<Vec<u64>>,
}

/// The clocks of one object.
#[derive(Debug, Default)]
#[repr(C)]
pub(super) struct Object {
    /// The clock of the exclusive releases. Every acquire merges it.
    pub(super) exclusive: Option<Clock>,
    /// The clock of the readers' releases. Only an exclusive acquire merges it.
    pub(super) shared: Option<Clock>,
}

/// Merges the clock of a releasing thread into the clock of the earlier releases.
#[inline(always)]
pub(crate) fn accumulate(left: &mut Option<Clock>, clock: &Clock) {
    match left {
        Some(before) if clock.covers(before) => before.assign(clock),
        Some(before) => *before = Clock::new(Epoch::NONE, clock.merged(before)),
        None => *left = Some(clock.clone()),
    }
}

/// An object whose lock is held.
pub(super) enum ObjectGuard<'a> {
    InRecord(Guard<'a, RecordEntry>),
    InShard(Guard<'a, Shard>, u64),
}

impl Deref for ObjectGuard<'_> {
    type Target = Object;

    #[inline]
    fn deref(&self) -> &Object {
        match self {
            ObjectGuard::InRecord(entry) => &entry.object,
            ObjectGuard::InShard(shard, key) => &shard.all[key],
        }
    }
}

impl DerefMut for ObjectGuard<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut Object {
        match self {
            ObjectGuard::InRecord(entry) => &mut entry.object,
            ObjectGuard::InShard(shard, key) => {
                shard.all.get_mut(key).expect("the object exists while its shard is locked")
            }
        }
    }
}

impl Object {
    fn is_obsolete(&self, low_water: &LowWater) -> bool {
        [&self.exclusive, &self.shared].into_iter().flatten().all(|clock| low_water.covers(clock))
    }

    /// This object's share of the heap bytes of its vectors.
    pub(super) fn share_bytes(&self) -> usize {
        [&self.exclusive, &self.shared].into_iter().flatten().map(Clock::share_bytes).sum()
    }
}

impl Shard {
    /// Forgets the objects of group `number` for which `obsolete` returns true.
    fn forget(&mut self, records: &Records, number: u64, obsolete: impl Fn(u64, &Object) -> bool) {
        let Self { all, groups: near } = self;
        let Some(group) = near.get_mut(&number) else { return };
        group.retain(|&key| {
            if let Some(record) = records.find(key) {
                let mut entry = record.lock();
                let remove = obsolete(key, &entry.object);
                if remove {
                    *entry = RecordEntry::default();
                }
                return !remove;
            }
            let remove = all.get(&key).is_none_or(|object| obsolete(key, object));
            if remove {
                all.remove(&key);
            }
            !remove
        });
        if group.is_empty() {
            near.remove(&number);
        }
    }
}

impl Objects {
    pub(super) fn new() -> Self {
        Self {
            records: Records::new(),
            shards: (0..SHARDS).map(|_| Aligned(Lock::new(Shard::default()))).collect(),
            filter: (0..FILTER_BITS / 64).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    /// Forgets all objects.
    pub(super) fn reset(&self) {
        self.records.reset();
        self.shards.iter().for_each(|shard| *shard.0.lock() = Shard::default());
        self.filter.iter().for_each(|word| word.store(0, Relaxed));
    }

    /// Locks the shard of a group of keys.
    fn of_group(&self, number: u64) -> Guard<'_, Shard> {
        let mixed = number.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
        self.shards[(mixed % SHARDS) as usize].0.lock()
    }

    /// The address of an object's dedicated record, if it has one.
    #[inline(always)]
    pub(super) fn address_of(&self, key: u64) -> Option<*const u8> {
        self.records.find(key).map(|record| core::ptr::from_ref(record).cast())
    }

    /// Locks an object. Returns `None` if it was never released.
    #[inline]
    pub(super) fn get(&self, key: u64) -> Option<ObjectGuard<'_>> {
        if let Some(record) = self.records.find(key) {
            return Some(ObjectGuard::InRecord(record.lock()));
        }
        let shard = self.of_group(key / GROUP_KEYS);
        shard.all.contains_key(&key).then_some(ObjectGuard::InShard(shard, key))
    }

    /// Locks an object that is about to be released, creating it if necessary.
    #[inline(always)]
    pub(super) fn get_or_create(&self, key: u64) -> ObjectGuard<'_> {
        if let Some(record) = self.records.find(key) {
            let entry = record.lock();
            if entry.is_listed {
                return ObjectGuard::InRecord(entry);
            }
        }
        self.list(key)
    }

    #[inline(never)]
    fn list(&self, key: u64) -> ObjectGuard<'_> {
        let mut shard = self.of_group(key / GROUP_KEYS);
        if shard.all.contains_key(&key) {
            return ObjectGuard::InShard(shard, key);
        }
        // No other thread can add a record for this key meanwhile, because that needs the shard's lock.
        let record = self.records.find(key).or_else(|| self.records.add(key)).map(Record::lock);
        if record.as_ref().is_none_or(|entry| !entry.is_listed) {
            shard.groups.entry(key / GROUP_KEYS).or_default().push(key);
            let (word, bit) = self.filter_bit(key / GROUP_KEYS);
            word.fetch_or(bit, Relaxed);
        }
        if let Some(mut entry) = record {
            entry.is_listed = true;
            return ObjectGuard::InRecord(entry);
        }
        shard.all.insert(key, Object::default());
        ObjectGuard::InShard(shard, key)
    }

    fn filter_bit(&self, number: u64) -> (&AtomicU64, u64) {
        let index = number % FILTER_BITS;
        (&self.filter[(index / 64) as usize], 1 << (index % 64))
    }

    /// Forgets all objects in a range. A thread that creates an object there concurrently is using memory it does not
    /// own.
    pub(super) fn forget_range(&self, keys: &Range<u64>) {
        if keys.is_empty() {
            return;
        }
        let within = |key: u64, _: &Object| keys.contains(&key);
        let groups = keys.start / GROUP_KEYS..(keys.end - 1) / GROUP_KEYS + 1;
        if groups.end - groups.start <= GROUPS_MAX {
            for number in groups {
                let (word, bit) = self.filter_bit(number);
                if word.load(Relaxed) & bit != 0 {
                    self.of_group(number).forget(&self.records, number, within);
                }
            }
            return;
        }
        for shard in &self.shards {
            let mut shard = shard.0.lock();
            let found: Vec<u64> = shard.groups.keys().copied().filter(|number| groups.contains(number)).collect();
            for number in found {
                shard.forget(&self.records, number, within);
            }
        }
    }

    pub(super) fn sweep(&self, low_water: &LowWater) {
        for shard in &self.shards {
            let mut shard = shard.0.lock();
            for number in shard.groups.keys().copied().collect::<Vec<_>>() {
                shard.forget(&self.records, number, |_, object| object.is_obsolete(low_water));
            }
            shard.all.shrink_to_fit();
            shard.groups.shrink_to_fit();
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.records.bytes() + self.shards.iter().map(|shard| shard.0.lock().bytes()).sum::<usize>()
    }
}

impl Shard {
    fn bytes(&self) -> usize {
        let vectors: usize = self.all.values().map(Object::share_bytes).sum();
        let keys: usize = self.groups.values().map(|group| group.capacity() * size_of::<u64>()).sum();
        self.all.allocation_size() + self.groups.allocation_size() + vectors + keys
    }
}
