//! The scan cache: the results of scanning code in earlier sessions, stored in files next to the runtime.
//!
//! Scanning the 40 MB of a compiler for `syscall` or `rdtsc` instructions takes longer than compiling a small file.
//! Entries are keyed by the device, inode, size, mtime and ctime of the scanned file. The runtime verifies each cached
//! site before it trusts it (`nondet::searched` and `syscalls` in `relive-patch`).
//!
//! The launcher loads the cache into the control block before a session and saves it afterwards. Correctness never
//! depends on it: if a cache file is missing or damaged, the code is scanned again.

use crate::control_block::ControlBlock;
use relive_processes::launch::Runtime;
use relive_processes::private_folder::replace;
use relive_trace::control::{Control, flag};
use relive_trace::reader::checksum;
use relive_trace::scan_cache::{ScanResult, ScanTable};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;

const MAGIC: [u8; 8] = *b"RLVKNOW\x02";
/// The size of the file header: magic and checksum.
const HEAD_BYTES: usize = 16;
/// The size of an entry's header: table number, word count and key.
const ENTRY_HEAD_BYTES: usize = 16;

/// Selects the tables of the control block that one cache file holds.
type Tables = fn(&Control) -> Vec<&ScanTable>;
const ALWAYS: (&str, Tables) = ("known", |control| vec![&control.syscall_scans, &control.nondet_scans]);
/// The cache for `--level atomics`. It has its own file because it is larger and most sessions do not need it.
const ATOMICS: (&str, Tables) = ("known-atomics", |control| vec![&control.atomic_scans]);

/// The cache files that a session uses.
#[derive(Debug)]
pub struct ScanCache {
    files: Vec<CacheFile>,
}

/// One cache file, and how many entries the session loaded from it.
#[derive(Debug)]
struct CacheFile {
    path: PathBuf,
    tables: Tables,
    loaded_entries: usize,
}

impl ScanCache {
    /// Loads the cache files into the control block. Call this before the program starts.
    pub fn load(runtime: &Runtime, shared: &ControlBlock) -> Self {
        let control = shared.control();
        let wanted = [Some(ALWAYS), (control.flags & flag::ATOMICS != 0).then_some(ATOMICS)];
        let load = |(name, tables): (&str, Tables)| {
            let path = path(runtime, name)?;
            let loaded_entries = load_entries(&fs::read(&path).unwrap_or_default(), &tables(control));
            Some(CacheFile { path, tables, loaded_entries })
        };
        Self { files: wanted.into_iter().flatten().filter_map(load).collect() }
    }

    /// Rewrites each cache file for which the session has added entries.
    pub fn save(&self, shared: &ControlBlock) {
        for file in &self.files {
            let all = in_order(&(file.tables)(shared.control()));
            if all.len() > file.loaded_entries {
                // If this fails, the next session scans the code again.
                let _ = replace(&file.path, serialize(&all));
            }
        }
    }
}

/// Loads a cache file into `tables`, leaving room for this session's new results. Returns the number of entries loaded.
fn load_entries(bytes: &[u8], tables: &[&ScanTable]) -> usize {
    read(bytes, |table, key, words| {
        tables.get(table).is_some_and(|known| !known.is_nearly_full() && known.preload(key, words.iter().copied()))
    })
}

/// Returns all entries with their table numbers. Entries that this session used come first, so unused ones are dropped
/// when a full cache is loaded.
fn in_order<'a>(tables: &[&'a ScanTable]) -> Vec<(usize, ScanResult<'a>)> {
    let numbered = tables.iter().enumerate();
    let mut all: Vec<_> = numbered.flat_map(|(number, table)| table.all().map(move |known| (number, known))).collect();
    all.sort_by_key(|(_, known)| !known.is_used);
    all
}

/// Returns the path of a cache file. It lies next to the stage-0 loader, and its name holds the versions of that loader
/// and of the runtime library.
fn path(runtime: &Runtime, name: &str) -> Option<PathBuf> {
    let version = |path: &Path| Some(path.file_name()?.to_str()?.split_once('-')?.1.split('.').next()?.to_owned());
    let name = format!("{name}-{}-{}", version(&runtime.starter)?, version(&runtime.library)?);
    Some(runtime.starter.with_file_name(name))
}

fn serialize(all: &[(usize, ScanResult<'_>)]) -> Vec<u8> {
    let mut body = Vec::new();
    for (table, known) in all {
        body.extend_from_slice(&(*table as u32).to_le_bytes());
        body.extend_from_slice(&(known.words.len() as u32).to_le_bytes());
        body.extend_from_slice(&known.key.to_le_bytes());
        body.extend(known.words.iter().flat_map(|word| word.load(Relaxed).to_le_bytes()));
    }
    let sum = checksum(&body[..]).unwrap_or_default();
    [&MAGIC[..], &sum.to_le_bytes(), &body].concat()
}

/// Passes each entry to `load` and returns how many it accepted. A damaged file yields no entries.
fn read(bytes: &[u8], mut load: impl FnMut(usize, u64, &[u32]) -> bool) -> usize {
    let Some((head, mut body)) = bytes.split_at_checked(HEAD_BYTES) else { return 0 };
    let sum = checksum(body).unwrap_or_default();
    if head[..MAGIC.len()] != MAGIC || head[MAGIC.len()..] != sum.to_le_bytes() {
        return 0;
    }
    let mut taken = 0;
    while let Some((head, rest)) = body.split_at_checked(ENTRY_HEAD_BYTES) {
        let number = |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let key = u64::from(number(8)) | u64::from(number(12)) << 32;
        let Some((words, rest)) = rest.split_at_checked((number(4) as usize).saturating_mul(4)) else { break };
        let words: Vec<u32> = words.as_chunks::<4>().0.iter().map(|word| u32::from_le_bytes(*word)).collect();
        taken += usize::from(load(number(0) as usize, key, &words));
        body = rest;
    }
    taken
}

#[cfg(test)]
mod tests {
    use super::{ENTRY_HEAD_BYTES, HEAD_BYTES, in_order, load_entries, read, replace, serialize};
    use relive_trace::control::SCAN_CACHE_ENTRIES;
    use relive_trace::scan_cache::ScanTable;
    use std::iter;

    fn taken(bytes: &[u8]) -> Vec<(usize, u64, Vec<u32>)> {
        let mut all = Vec::new();
        let count = read(bytes, |table, key, words| {
            all.push((table, key, words.to_vec()));
            true
        });
        assert_eq!(count, all.len());
        all
    }

    #[test]
    fn what_was_written_is_read_and_nothing_of_what_is_damaged() {
        static ONE: ScanTable = ScanTable::empty();
        static OTHER: ScanTable = ScanTable::empty();
        OTHER.insert(7, [1, 2, 3].into_iter());
        ONE.insert(u64::MAX, iter::empty());
        let bytes = serialize(&in_order(&[&ONE, &OTHER]));
        assert_eq!(bytes.len(), HEAD_BYTES + 2 * ENTRY_HEAD_BYTES + 12);
        assert_eq!(taken(&bytes), [(0, u64::MAX, vec![]), (1, 7, vec![1, 2, 3])]);
        for at in 0..bytes.len() {
            assert_eq!(taken(&bytes[..at]), [], "cut to {at} bytes");
            let mut damaged = bytes.clone();
            damaged[at] ^= 4;
            assert_eq!(taken(&damaged), [], "byte {at}");
        }
    }

    #[test]
    fn a_full_table_leaves_room_for_what_the_next_session_finds() {
        static FULL: ScanTable = ScanTable::empty();
        static ONE: ScanTable = ScanTable::empty();
        static OTHER: ScanTable = ScanTable::empty();
        for key in 1..=SCAN_CACHE_ENTRIES as u64 {
            FULL.insert(key, iter::empty());
        }
        let laid = load_entries(&serialize(&in_order(&[&FULL, &OTHER])), &[&ONE, &OTHER]);
        assert_eq!((laid, ONE.is_nearly_full()), (SCAN_CACHE_ENTRIES / 4 * 3, true));
        ONE.insert(1000, iter::empty());
        assert_eq!(in_order(&[&ONE, &OTHER])[0].1.key, 1000);
        assert_eq!(in_order(&[&ONE, &OTHER]).len(), laid + 1);
    }

    #[test]
    fn what_a_session_used_comes_before_what_it_only_had() {
        static ONE: ScanTable = ScanTable::empty();
        static OTHER: ScanTable = ScanTable::empty();
        for key in 1..=3 {
            assert!(ONE.preload(key, [key as u32].into_iter()));
            assert!(OTHER.preload(10 + key, iter::empty()));
        }
        ONE.insert(4, iter::empty());
        assert!(OTHER.get(12).is_some());
        let keys: Vec<_> = in_order(&[&ONE, &OTHER]).iter().map(|&(table, known)| (table, known.key)).collect();
        assert_eq!(keys, [(0, 4), (1, 12), (0, 1), (0, 2), (0, 3), (1, 11), (1, 13)]);
    }

    #[test]
    fn the_file_is_replaced_as_a_whole() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("known-1-2");
        for bytes in [&[1u8; 10][..], &[2; 3]] {
            replace(&path, bytes).unwrap();
            assert_eq!(std::fs::read(&path).unwrap(), bytes);
        }
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
