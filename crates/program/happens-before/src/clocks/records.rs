//! Dedicated records for the first synchronisation objects of a process.
//!
//! Lookup is lock-free, because a key never moves once inserted. A record's lock shares a cache line with the clock
//! that a release writes. A release therefore costs one cache miss on a line that another thread owned, and the caller
//! can prefetch it. Objects beyond the fixed number of records go to the shards.

use super::objects::Object;
use crate::clock::Clock;
use alloc::boxed::Box;
use core::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use relive_sys::sync::lock::Lock;

const NUMBER_BITS: u32 = 12;
/// The number of records.
const RECORDS: usize = 1 << NUMBER_BITS;
/// Only keys below this limit can have a record.
const KEY_LIMIT: u64 = 1 << (63 - NUMBER_BITS);
const INDEX_BITS: u32 = NUMBER_BITS + 2;
/// The number of consecutive index slots probed for a key.
const PROBES: usize = 16;
/// The value of an empty index slot.
const FREE: u64 = 0;

#[derive(Debug)]
pub(super) struct Records {
    /// A hash table whose slots hold a key and its record number, bitwise inverted.
    index: Box<[AtomicU64]>,
    all: Box<[Record]>,
    /// The number of records that have been assigned to keys.
    used: AtomicUsize,
}

/// One object, in cache lines of its own. The first line holds everything that an unlock changes.
#[derive(Debug, Default)]
#[repr(align(64))]
pub(super) struct Record(Lock<RecordEntry>);

/// The contents of a record.
#[derive(Debug, Default)]
#[repr(C)]
pub(super) struct RecordEntry {
    pub(super) object: Object,
    /// True if the key is listed in its shard's group.
    pub(super) is_listed: bool,
}

const _: () = assert!(size_of::<Record>() == 128 && size_of::<Option<Clock>>() <= 56);

impl Records {
    pub(super) fn new() -> Self {
        Self {
            index: (0..1 << INDEX_BITS).map(|_| AtomicU64::new(FREE)).collect(),
            all: (0..RECORDS).map(|_| Record::default()).collect(),
            used: AtomicUsize::new(0),
        }
    }

    /// Removes all keys.
    pub(super) fn reset(&self) {
        self.index.iter().for_each(|slot| slot.store(FREE, Ordering::Relaxed));
        let used = self.used.swap(0, Ordering::Relaxed).min(RECORDS);
        self.all[..used].iter().for_each(|record| *record.0.lock() = RecordEntry::default());
    }

    #[inline]
    fn probe_slots(&self, key: u64) -> impl Iterator<Item = &AtomicU64> {
        let first = (key >> 2).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (u64::BITS - INDEX_BITS);
        (0..PROBES).map(move |probe| &self.index[(first as usize + probe) % (1 << INDEX_BITS)])
    }

    /// Returns an object's record, if it has one.
    #[inline(always)]
    pub(super) fn find(&self, key: u64) -> Option<&Record> {
        for slot in self.probe_slots(key) {
            let word = slot.load(Ordering::Acquire);
            if word == FREE {
                return None;
            }
            if !word >> NUMBER_BITS == key {
                return self.all.get(!word as usize % RECORDS);
            }
        }
        None
    }

    /// Assigns a record to an object that has none, if any is left. Must not be called concurrently for the same key.
    pub(super) fn add(&self, key: u64) -> Option<&Record> {
        if key >= KEY_LIMIT || self.used.load(Ordering::Relaxed) >= RECORDS {
            return None;
        }
        let number = self.used.fetch_add(1, Ordering::Relaxed);
        let record = self.all.get(number)?;
        let word = !(key << NUMBER_BITS | number as u64);
        let take = |slot: &AtomicU64| slot.compare_exchange(FREE, word, Ordering::AcqRel, Ordering::Relaxed).is_ok();
        self.probe_slots(key).any(take).then_some(record)
    }

    /// Bytes of memory in use, including the vectors on the heap.
    pub(super) fn bytes(&self) -> usize {
        let used = self.used.load(Ordering::Relaxed).min(RECORDS);
        let vectors: usize = self.all[..used].iter().map(|record| record.0.lock().object.share_bytes()).sum();
        size_of_val(&*self.index) + size_of_val(&*self.all) + vectors
    }
}

impl Record {
    #[inline]
    pub(super) fn lock(&self) -> relive_sys::sync::lock::Guard<'_, RecordEntry> {
        self.0.lock()
    }
}
