//! Tracks the owners of robust mutexes.
//!
//! An owner that exits releases its robust mutexes: its accesses happen before the lock call that returns `EOWNERDEAD`.
//! No event marks this release, so the owners are tracked here, for robust mutexes only.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// Maps a mutex's key to its owner and recursion depth.
#[derive(Debug, Default)]
pub(super) struct RobustOwners(BTreeMap<u64, (u32, u32)>);

impl RobustOwners {
    pub(super) fn locked(&mut self, thread: u32, key: u64) {
        let depth = self.0.get(&key).filter(|held| held.0 == thread).map_or(0, |held| held.1);
        self.0.insert(key, (thread, depth + 1));
    }

    pub(super) fn unlocked(&mut self, thread: u32, key: u64) {
        if let Some(held) = self.0.get_mut(&key).filter(|held| held.0 == thread) {
            held.1 -= 1;
            if held.1 == 0 {
                self.0.remove(&key);
            }
        }
    }

    /// Removes and returns the mutexes that an exiting thread still owns.
    pub(super) fn take_those_of(&mut self, thread: u32) -> Vec<u64> {
        let of = |held: &(u32, u32)| held.0 == thread;
        let keys = self.0.iter().filter(|(_, held)| of(held)).map(|(&key, _)| key).collect();
        self.0.retain(|_, held| !of(held));
        keys
    }

    /// Forgets all owners, for a fork child, which owns none.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::RobustOwners;

    #[test]
    fn a_fully_unlocked_mutex_has_no_owner() {
        let mut holders = RobustOwners::default();
        for (thread, key) in [(1, 10), (1, 10), (1, 20), (2, 30), (1, 40)] {
            holders.locked(thread, key);
        }
        holders.unlocked(1, 10);
        holders.unlocked(1, 20);
        holders.unlocked(2, 40);
        assert_eq!(holders.take_those_of(1), [10, 40]);
        assert!(holders.take_those_of(1).is_empty());
        assert_eq!(holders.take_those_of(2), [30]);
    }

    #[test]
    fn a_new_owner_starts_at_depth_one() {
        let mut holders = RobustOwners::default();
        holders.locked(1, 10);
        holders.locked(1, 10);
        holders.locked(2, 10);
        holders.unlocked(2, 10);
        assert!(holders.take_those_of(1).is_empty());
        assert!(holders.take_those_of(2).is_empty());
    }
}
