//! A history entry: one segment's accesses to one line, and the rules by which a later segment is checked against it.
//!
//! The same rules apply to entries in a cell and in an overflow list.

use crate::clock::Clock;
use crate::epoch::{Epoch, FREE, LEASE, TIME_MAX};
use crate::finding::{Kind, Race};
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;

/// The bytes that one segment accessed in one line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The bits of an [`Epoch`], plus [`FREE`] if `written` was freed, or [`LEASE`] if it only may have been written.
    stamp: u64,
    /// Bytes that were read and not written.
    pub(super) read: u64,
    pub(super) written: u64,
}

/// Storage for one entry. Accessed only under the lock of its line's cell.
#[derive(Debug, Default)]
#[repr(C)]
pub struct Slot {
    stamp: AtomicU64,
    read: AtomicU64,
    written: AtomicU64,
}

impl Slot {
    #[inline]
    pub(super) fn load(&self) -> Entry {
        Entry { stamp: self.stamp.load(Relaxed), read: self.read.load(Relaxed), written: self.written.load(Relaxed) }
    }

    #[inline]
    pub(super) fn store(&self, entry: Entry) {
        self.stamp.store(entry.stamp, Relaxed);
        self.read.store(entry.read, Relaxed);
        self.written.store(entry.written, Relaxed);
    }

    /// Returns the value stored by [`Slot::store_word`].
    pub(super) fn load_word(&self) -> u64 {
        self.stamp.load(Relaxed)
    }

    /// Stores a number instead of an entry.
    pub(super) fn store_word(&self, word: u64) {
        self.stamp.store(word, Relaxed);
    }
}

impl Entry {
    pub(super) fn access(epoch: Epoch, read: u64, written: u64) -> Self {
        Self { stamp: epoch.bits(), read: read & !written, written }
    }

    pub(super) fn free(epoch: Epoch, freed: u64) -> Self {
        Self { stamp: epoch.bits() | FREE, read: 0, written: freed }
    }

    /// An active lease on a whole line (`dead_frames.rs`). Its time is the maximum, so no clock happens after it.
    pub(super) fn lease(thread: u32) -> Self {
        Self { stamp: Epoch::new(thread, TIME_MAX).bits() | LEASE, read: 0, written: u64::MAX }
    }

    /// This lease, marked as having ended in the segment `epoch`.
    pub(super) fn ended(self, epoch: Epoch) -> Self {
        Self { stamp: epoch.bits() | LEASE, ..self }
    }

    pub(super) fn is_lease(self) -> bool {
        self.stamp & LEASE != 0
    }

    /// True if this is an active lease.
    pub(super) fn is_active_lease(self) -> bool {
        self.epoch().time() == TIME_MAX
    }

    pub(super) fn is_free(self) -> bool {
        self.stamp & FREE != 0
    }

    #[inline]
    pub(super) fn epoch(self) -> Epoch {
        Epoch::from_bits(self.stamp)
    }

    /// True if `newer` covers every byte of this entry. Freed bytes stay freed.
    #[inline]
    pub(super) fn is_covered_by(self, newer: Self) -> bool {
        !self.is_free() && self.read & !(newer.read | newer.written) | self.written & !newer.written == 0
    }

    /// True if this entry could conflict with another thread's access: one writes bytes that the other touches, or this
    /// entry is a free.
    #[inline]
    pub(super) fn may_conflict(self, newer: Self) -> bool {
        self.is_free() || self.written & (newer.read | newer.written) | self.read & newer.written != 0
    }

    /// True if both entries have a byte in common.
    #[inline]
    pub(super) fn overlaps(self, other: Self) -> bool {
        (self.read | self.written) & (other.read | other.written) != 0
    }

    /// True if the entry has no bytes left.
    #[inline]
    pub(super) fn is_empty(self) -> bool {
        self.read | self.written == 0
    }

    /// Removes `bytes` from the entry.
    pub(super) fn forget(&mut self, bytes: u64) {
        self.read &= !bytes;
        self.written &= !bytes;
    }

    /// True if both entries have the same segment and kind.
    #[inline]
    pub(super) fn has_same_stamp(self, other: Self) -> bool {
        self.stamp == other.stamp
    }

    /// The union of this entry and an older entry of the same segment.
    #[inline]
    pub(super) fn union(self, older: Self) -> Self {
        let written = self.written | older.written;
        Self { read: (self.read | older.read) & !written, written, ..self }
    }

    /// Checks `newer`, which has `clock`, against this entry, and returns the part of this entry that `newer` does not
    /// cover. If this entry happened before, a write covers everything and a read covers reads. Only another free
    /// covers freed bytes.
    #[inline]
    pub(super) fn check_against(self, newer: Self, clock: &Clock, line: u64, report: &mut impl FnMut(Race)) -> Self {
        if !self.overlaps(newer) {
            return self;
        }
        let ordered = clock.happens_after(self.epoch());
        if !ordered || self.is_free() {
            if self.written & (newer.read | newer.written) | self.read & newer.written != 0 {
                self.compare(newer, ordered, line, report);
            }
            if !ordered || !newer.is_free() {
                return self;
            }
        }
        let read = self.read & !(newer.read | newer.written);
        Self { read, written: self.written & !newer.written, ..self }
    }

    #[cold]
    fn compare(self, newer: Self, ordered: bool, line: u64, report: &mut impl FnMut(Race)) {
        let race = Race {
            line,
            kind: Kind::of(self.is_free(), newer.is_free(), ordered),
            older: self.epoch(),
            newer: newer.epoch(),
            write_write: self.written & newer.written,
            read_write: self.read & newer.written,
            write_read: self.written & newer.read,
        };
        if race.bytes() != 0 {
            report(race);
        }
    }
}
