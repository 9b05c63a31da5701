//! Encodes the result of a scan for nondeterministic instructions for the scan cache, which spares the next process
//! that maps the same code the scan.
//!
//! Entries hold offsets in the code, so they are valid at any load address.

use super::patched_sites::SAVED_BYTES;
use super::{NondetInsn, Tally};
use crate::storage::List;
use core::fmt;
use core::sync::atomic::{AtomicU32, Ordering};

/// Words before the first site, which hold the [`Tally`].
const HEAD: usize = 3;
/// Words for each site: its offset and its original bytes.
const WORDS: usize = 3;

/// The callbacks through which the patcher reaches the scan cache.
#[derive(Clone, Copy)]
pub struct ScanCache<'a> {
    /// Returns the words stored under a key.
    pub recall: &'a dyn Fn(u64) -> Option<&'a [AtomicU32]>,
    /// Stores words under a key.
    pub remember: &'a dyn Fn(u64, &[u32]),
}

impl fmt::Debug for ScanCache<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Searched")
    }
}

impl ScanCache<'_> {
    /// A cache that stores nothing.
    pub const NONE: Self = Self { recall: &|_| None, remember: &|_, _| () };
}

/// A cache entry under construction.
pub(super) struct EntryBuilder {
    /// `None` once a site did not fit.
    words: Option<List<u32>>,
}

impl EntryBuilder {
    pub(super) fn new() -> Self {
        let mut builder = Self { words: Some(List::new()) };
        builder.append([0; HEAD]);
        builder
    }

    fn append<const COUNT: usize>(&mut self, more: [u32; COUNT]) {
        if let Some(words) = &mut self.words
            && more.into_iter().try_for_each(|word| words.push(word)).is_none()
        {
            self.words = None;
        }
    }

    /// Adds the site at offset `at` of the code.
    pub(super) fn add(&mut self, at: usize, bytes: [u8; SAVED_BYTES]) {
        let bytes = u64::from_le_bytes(bytes);
        match u32::try_from(at) {
            Ok(at) => self.append([at, bytes as u32, (bytes >> 32) as u32]),
            Err(_) => self.words = None,
        }
    }

    /// The finished entry; `None` if a site did not fit.
    pub(super) fn words(&mut self, tally: &Tally) -> Option<&[u32]> {
        let words = self.words.as_mut()?;
        words[..HEAD].copy_from_slice(&[tally.found, tally.unsure, tally.unsure_tsc]);
        Some(words)
    }
}

/// Calls `keep` with each site of a cache entry, provided that all of them still match `code`.
pub(super) fn recall(
    words: &[AtomicU32],
    code: &[u8],
    keep: &mut impl FnMut(usize, [u8; SAVED_BYTES]),
) -> Option<Tally> {
    let word = |at: usize| words.get(at).map(|word| word.load(Ordering::Relaxed));
    let [found, unsure, unsure_of_time] = [word(0)?, word(1)?, word(2)?];
    let sites = || {
        words[HEAD..].as_chunks::<WORDS>().0.iter().map(|site| site.each_ref().map(|word| word.load(Ordering::Relaxed)))
    };
    let is_there = |[at, low, high]: [u32; WORDS]| {
        let bytes = bytes([low, high]);
        let insn = NondetInsn::at(&bytes);
        let kept = insn.and_then(|insn| bytes.get(..insn.length));
        kept.is_some_and(|kept| code.get(at as usize..).is_some_and(|code| code.starts_with(kept)))
    };
    if sites().len() != found as usize || !sites().all(is_there) {
        return None;
    }
    sites().for_each(|[at, low, high]| keep(at as usize, bytes([low, high])));
    Some(Tally { found, unsure, unsure_tsc: unsure_of_time })
}

fn bytes(halves: [u32; 2]) -> [u8; SAVED_BYTES] {
    (u64::from(halves[0]) | u64::from(halves[1]) << 32).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::{EntryBuilder, recall};
    use crate::nondet::Tally;
    use std::sync::atomic::AtomicU32;

    const RDTSC: [u8; 8] = [0x0F, 0x31, 0, 0, 0, 0, 0, 0];
    const CODE: [u8; 8] = [0x90, 0x0F, 0x31, 0x90, 0x90, 0x0F, 0x31, 0xC3];

    fn kept(sites: &[usize]) -> Option<Vec<AtomicU32>> {
        let mut builder = EntryBuilder::new();
        for &at in sites {
            builder.add(at, RDTSC);
        }
        let tally = Tally { found: sites.len() as u32, unsure: 2, unsure_tsc: 1 };
        builder.words(&tally).map(|words| words.iter().copied().map(AtomicU32::new).collect())
    }

    #[test]
    fn a_cache_entry_is_recalled_for_the_same_code() {
        let words = kept(&[1, 5]).expect("two sites fit");
        let mut sites = Vec::new();
        let tally = recall(&words, &CODE, &mut |at, bytes| sites.push((at, bytes)));
        assert_eq!(tally, Some(Tally { found: 2, unsure: 2, unsure_tsc: 1 }));
        assert_eq!(sites, [(1, RDTSC), (5, RDTSC)]);
    }

    #[test]
    fn other_code_and_damaged_entries_are_rejected() {
        let nothing = &mut |_, _| panic!("nothing is known");
        let words = kept(&[1, 5]).expect("two sites fit");
        assert_eq!(recall(&words, &CODE[..6], nothing), None);
        assert_eq!(recall(&words, &[0x90; 8], nothing), None);
        for length in 0..words.len() {
            assert_eq!(recall(&words[..length], &CODE, nothing), None);
        }
        assert!(kept(&[1 << 32]).is_none(), "the offset does not fit a word");
    }

    #[test]
    fn an_entry_takes_any_number_of_sites() {
        let words = kept(&vec![1; 5000]).expect("all fit");
        assert_eq!(recall(&words, &CODE, &mut |_, _| ()).map(|tally| tally.found), Some(5000));
    }
}
