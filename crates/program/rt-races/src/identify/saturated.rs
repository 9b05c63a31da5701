//! Stops checking saturated accesses: those that have raced many times without revealing anything new.
//!
//! Two loops that race on every word of a buffer, in segment after segment, would enter the identification pass at
//! every access. Once an instruction has raced at an address [`SATURATION_RACES`] times, always with instructions and
//! bytes that were already reported, it is no longer checked at that address. Every racing byte still belongs to a
//! race, but a later race between this access and another instruction is not reported.
//!
//! Threads query the set without taking the lock of the identification pass.

use crate::access_tool;
use alloc::collections::BTreeMap;
use core::ops::Range;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;

/// The number of races with nothing new after which an access is saturated.
const SATURATION_RACES: u32 = 256;
/// The size of the largest plain access.
const ACCESS_BYTES_MAX: u64 = 64;
/// The maximum number of accesses that are counted and saturated: enough for a buffer of two megabytes.
const COUNTED_MAX: usize = 1 << 18;
/// The size of the hash table, which exceeds the maximum number of keys.
const TABLE_SLOTS: usize = 1 << 19;
/// The number of slots probed for a key.
const PROBES: usize = 16;
const NONE: u64 = 0;

/// The keys of the saturated accesses.
static SATURATED: [AtomicU64; TABLE_SLOTS] = [const { AtomicU64::new(NONE) }; TABLE_SLOTS];

/// For each access, how often it has raced with nothing new.
#[derive(Default)]
pub(super) struct Saturation(BTreeMap<u64, u32>);

impl Saturation {
    /// Counts a race of this access that revealed nothing new.
    pub(super) fn raced(&mut self, ip: u64, range: &Range<u64>) {
        let Some(key) = key(ip, range) else { return };
        if self.0.len() >= COUNTED_MAX && !self.0.contains_key(&key) {
            return;
        }
        let times = self.0.entry(key).or_default();
        *times += 1;
        if *times == SATURATION_RACES
            && let Some(slot) = probe_slots(key).find(|slot| slot.load(Relaxed) == NONE)
        {
            slot.store(key, Relaxed);
        }
    }

    /// Clears all counts and the set of saturated accesses.
    pub(super) fn forget(&mut self) {
        if !self.0.is_empty() {
            self.0.clear();
            for slot in &SATURATED {
                slot.store(NONE, Relaxed);
            }
            access_tool::forget_saturated();
        }
    }
}

/// True if the instruction at `ip` is no longer checked at these bytes.
pub(crate) fn is_saturated(ip: u64, range: &Range<u64>) -> bool {
    // Each key takes the first free slot and none is removed individually, so probing stops at a free slot.
    let taken = |key| probe_slots(key).map(|slot| slot.load(Relaxed)).take_while(|&there| there != NONE);
    key(ip, range).is_some_and(|key| taken(key).any(|there| there == key))
}

/// Hashes an instruction and its address range. Returns `None` for long accesses, whose length may vary.
fn key(ip: u64, range: &Range<u64>) -> Option<u64> {
    const ODD: u64 = 0x9E37_79B9_7F4A_7C15;
    let bytes = range.end.wrapping_sub(range.start);
    let mixed = (ip.wrapping_mul(ODD).rotate_left(29) ^ range.start).wrapping_mul(ODD).rotate_left(29) ^ bytes;
    (bytes <= ACCESS_BYTES_MAX).then(|| mixed.wrapping_mul(ODD) | 1)
}

fn probe_slots(key: u64) -> impl Iterator<Item = &'static AtomicU64> {
    let first = (key >> 40) as usize;
    (first..first + PROBES).map(|slot| &SATURATED[slot % TABLE_SLOTS])
}

#[cfg(test)]
mod tests {
    use super::{SATURATION_RACES, Saturation, is_saturated};

    #[test]
    fn saturation_is_per_instruction_and_range() {
        let mut saturation = Saturation::default();
        for time in 1..=SATURATION_RACES {
            assert!(!is_saturated(7, &(64..72)), "after {time} times");
            saturation.raced(7, &(64..72));
        }
        assert!(is_saturated(7, &(64..72)));
        assert!(!is_saturated(8, &(64..72)) && !is_saturated(7, &(72..80)) && !is_saturated(7, &(64..68)));
        saturation.forget();
        assert!(!is_saturated(7, &(64..72)));
        (0..=SATURATION_RACES).for_each(|_| saturation.raced(7, &(64..200)));
        assert!(!is_saturated(7, &(64..200)), "a string may have other bytes the next time");
    }
}
