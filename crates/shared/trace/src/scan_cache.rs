//! The scan cache: the results of scanning code for instructions to patch, shared by all processes of a session.
//!
//! The launcher saves the cache between sessions, so each code range is scanned only once. The user-space loader and
//! the runtime look results up and add them. Zeroed memory is an empty cache.

use crate::control::{SCAN_CACHE_ENTRIES, SCAN_CACHE_WORDS};
use core::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use core::sync::atomic::{AtomicU32, AtomicU64};

/// A fixed-size table of scan results, by code range. Entries are never removed.
#[derive(Debug)]
#[repr(C)]
pub struct ScanTable {
    /// Number of allocated `words`.
    taken: AtomicU32,
    /// The occupied entries come first.
    entries: [Entry; SCAN_CACHE_ENTRIES],
    /// The results, in an encoding that each scanner chooses.
    words: [AtomicU32; SCAN_CACHE_WORDS],
}

/// The entry for one code range.
#[derive(Debug)]
#[repr(C)]
struct Entry {
    /// Identifies the file's current version and the range in it; 0 while the entry is free. Set once.
    key: AtomicU64,
    /// Index of the first result word, and the number of words.
    range: [AtomicU32; 2],
    /// 1 once `range` and the words are written.
    is_ready: AtomicU32,
    /// 1 once a process of this session has needed the entry.
    is_used: AtomicU32,
}

/// The cached result for one code range.
#[derive(Clone, Copy, Debug)]
pub struct ScanResult<'a> {
    /// Identifies the code range.
    pub key: u64,
    /// The encoded result.
    pub words: &'a [AtomicU32],
    /// Whether a process of this session has needed the result.
    pub is_used: bool,
}

impl ScanTable {
    /// An empty cache, to initialise a static.
    #[expect(clippy::large_stack_arrays, reason = "it is made when the program is compiled")]
    pub const fn empty() -> Self {
        Self {
            taken: AtomicU32::new(0),
            entries: [const {
                Entry {
                    key: AtomicU64::new(0),
                    range: [const { AtomicU32::new(0) }; 2],
                    is_ready: AtomicU32::new(0),
                    is_used: AtomicU32::new(0),
                }
            }; SCAN_CACHE_ENTRIES],
            words: [const { AtomicU32::new(0) }; SCAN_CACHE_WORDS],
        }
    }

    /// Looks up the result for a code range, and marks the entry as used.
    pub fn get(&self, key: u64) -> Option<&[AtomicU32]> {
        let entry = self.used().find(|entry| entry.key.load(Relaxed) == key)?;
        let known = self.result_of(entry)?;
        entry.is_used.store(1, Relaxed);
        Some(known.words)
    }

    /// Adds a result. Does nothing if the cache is full or another process is adding the same key.
    pub fn insert(&self, key: u64, words: impl ExactSizeIterator<Item = u32>) {
        if let Some(entry) = self.add_entry(key, words) {
            entry.is_used.store(1, Relaxed);
        }
    }

    /// Adds a result of an earlier session, without marking it as used. Returns whether it was added.
    pub fn preload(&self, key: u64, words: impl ExactSizeIterator<Item = u32>) -> bool {
        self.add_entry(key, words).is_some()
    }

    /// All complete entries, in insertion order.
    pub fn all(&self) -> impl Iterator<Item = ScanResult<'_>> {
        self.used().filter_map(|entry| self.result_of(entry))
    }

    /// The occupied entries. Stops at the first free one, so that the remaining pages stay untouched.
    fn used(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().take_while(|entry| entry.key.load(Acquire) != 0)
    }

    fn result_of(&self, entry: &Entry) -> Option<ScanResult<'_>> {
        if entry.is_ready.load(Acquire) == 0 {
            return None;
        }
        let [start, count] = [0, 1].map(|at: usize| entry.range[at].load(Relaxed) as usize);
        let words = self.words.get(start..)?.get(..count)?;
        Some(ScanResult { key: entry.key.load(Relaxed), words, is_used: entry.is_used.load(Relaxed) != 0 })
    }

    fn add_entry(&self, key: u64, words: impl ExactSizeIterator<Item = u32>) -> Option<&Entry> {
        let (start, count) = self.allocate(words.len(), key)?;
        for entry in &self.entries {
            match entry.key.compare_exchange(0, key, AcqRel, Acquire) {
                Ok(_) => {
                    entry.range[0].store(start as u32, Relaxed);
                    entry.range[1].store(count as u32, Relaxed);
                    for (place, word) in self.words[start..start + count].iter().zip(words) {
                        place.store(word, Relaxed);
                    }
                    entry.is_ready.store(1, Release);
                    return Some(entry);
                }
                Err(other) if other == key => return None,
                Err(_) => {}
            }
        }
        None
    }

    /// Allocates `count` words, unless they don't fit or `key` is 0 or already present.
    fn allocate(&self, count: usize, key: u64) -> Option<(usize, usize)> {
        let is_known = self.used().any(|entry| entry.key.load(Relaxed) == key);
        if key == 0 || is_known || count > SCAN_CACHE_WORDS {
            return None;
        }
        let grown =
            |taken: u32| Some(taken as usize + count).filter(|&end| end <= SCAN_CACHE_WORDS).map(|end| end as u32);
        let start = self.taken.try_update(Relaxed, Relaxed, grown).ok()?;
        Some((start as usize, count))
    }

    /// Whether at least three quarters of the entries or of the words are in use.
    pub fn is_nearly_full(&self) -> bool {
        let entries = self.used().count();
        entries >= SCAN_CACHE_ENTRIES / 4 * 3 || self.taken.load(Relaxed) as usize >= SCAN_CACHE_WORDS / 4 * 3
    }
}

#[cfg(test)]
mod tests {
    use super::ScanTable;
    use crate::control::{SCAN_CACHE_ENTRIES, SCAN_CACHE_WORDS};
    use core::sync::atomic::Ordering::Relaxed;

    fn words(known: &ScanTable, key: u64) -> Option<Vec<u32>> {
        known.get(key).map(|words| words.iter().map(|word| word.load(Relaxed)).collect())
    }

    #[test]
    fn entries_are_found_and_never_replaced() {
        static KNOWN: ScanTable = ScanTable::empty();
        KNOWN.insert(7, [1, 2, 3].into_iter());
        KNOWN.insert(8, [].into_iter());
        KNOWN.insert(7, [9].into_iter());
        KNOWN.insert(0, [9].into_iter());
        assert_eq!([7, 8, 9].map(|key| words(&KNOWN, key)), [Some(vec![1, 2, 3]), Some(vec![]), None]);
        assert_eq!(KNOWN.all().map(|known| (known.key, known.words.len())).collect::<Vec<_>>(), [(7, 3), (8, 0)]);
    }

    #[test]
    fn results_that_do_not_fit_are_dropped() {
        static KNOWN: ScanTable = ScanTable::empty();
        assert!(!KNOWN.preload(1, vec![0; SCAN_CACHE_WORDS + 1].into_iter()));
        assert!(KNOWN.preload(2, vec![5; SCAN_CACHE_WORDS - 1].into_iter()) && KNOWN.is_nearly_full());
        assert!(!KNOWN.preload(3, [1, 2].into_iter()) && KNOWN.preload(4, [1].into_iter()));
        assert_eq!([3, 4].map(|key| words(&KNOWN, key)), [None, Some(vec![1])]);
        for key in 5..SCAN_CACHE_ENTRIES as u64 + 3 {
            assert!(KNOWN.preload(key, [].into_iter()), "{key}");
        }
        assert!(!KNOWN.preload(9999, [].into_iter()), "all entries are used");
    }
}
