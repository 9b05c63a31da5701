//! The plain memory accesses that a recording at `--level atomics` orders in addition to atomic instructions.
//!
//! There are two sources. `--learn` finds accesses that race. They are saved for each executable or library and apply
//! to every program that loads it, and they are matched again in later builds (`learnt`). Debug information
//! declares other accesses atomic, so those need no learning and are not saved in the lists (`declared`). A trace's
//! manifest stores the accesses that its recording ordered.

use relive_debuginfo::printable::printable;
use relive_trace::control::ACCESSES_MAX;
use relive_trace::manifest::Accesses;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

mod cache;
pub mod declared;
mod learnt;
pub mod openmp;

pub use declared::Declared;
pub use learnt::{AccessLists, ListError, LoadedAccesses};

/// A set of instructions whose accesses are to be ordered. Each is a pair of its file's
/// [`key`](relive_trace::accesses::key) and its offset in that file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OrderedAccesses {
    accesses: BTreeSet<[u64; 2]>,
    /// The accesses that debug information declares atomic.
    declared: BTreeSet<[u64; 2]>,
    /// The keys of the files whose debug information has been read.
    read: BTreeSet<u64>,
    /// The path of each file by key, where known.
    files: BTreeMap<u64, PathBuf>,
}

impl OrderedAccesses {
    /// Adds accesses and returns how many are new. Accesses beyond `ACCESSES_MAX`, the most that a recording can order,
    /// are dropped.
    pub fn add(&mut self, found: impl IntoIterator<Item = [u64; 2]>) -> usize {
        let before = self.accesses.len();
        for access in found {
            if self.accesses.len() < ACCESSES_MAX && !self.declared.contains(&access) {
                self.accesses.insert(access);
            }
        }
        self.accesses.len() - before
    }

    /// Adds the DWARF-declared accesses of `files`. They are ordered but not saved in the lists. Accesses found by
    /// `--learn` take precedence if there is no room for all.
    pub fn declare(&mut self, files: impl IntoIterator<Item = (u64, Vec<u64>)>) {
        for (file, offsets) in files {
            self.read.insert(file);
            self.declared.extend(offsets.into_iter().map(|offset| [file, offset]));
        }
    }

    /// Returns the keys of the files whose DWARF-declared accesses have been added.
    pub fn read(&self) -> impl Iterator<Item = u64> {
        self.read.iter().copied()
    }

    /// Removes the accesses that `others` contains.
    #[must_use]
    pub fn without(mut self, others: &Self) -> Self {
        self.accesses.retain(|access| !others.accesses.contains(access));
        self
    }

    /// Adds the accesses and file paths of `other`. Returns how many accesses are new.
    pub fn merge(&mut self, other: &Self) -> usize {
        self.files.extend(other.files.iter().map(|(file, path)| (*file, path.clone())));
        self.add(other.accesses.iter().copied())
    }

    /// Returns the accesses that lie in files whose path `other` knows.
    #[must_use]
    pub fn in_files_of(&self, other: &Self) -> Self {
        let accesses = self.accesses.iter().filter(|[file, _]| other.files.contains_key(file)).copied().collect();
        Self { accesses, files: other.files.clone(), ..Self::default() }
    }

    /// Notes that the file with the key `file` is at `path`.
    pub fn set_path(&mut self, file: u64, path: &Path) {
        self.files.insert(file, path.to_owned());
    }

    /// Returns the known paths of the files that have accesses.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.files.values().map(PathBuf::as_path)
    }

    /// Returns the number of accesses, not counting DWARF-declared ones.
    pub fn count(&self) -> usize {
        self.accesses.len()
    }

    /// Returns all accesses that a recording should order, sorted.
    pub fn words(&self) -> impl ExactSizeIterator<Item = [u64; 2]> {
        let room = ACCESSES_MAX - self.accesses.len();
        let declared = self.declared.difference(&self.accesses).take(room);
        let all: BTreeSet<[u64; 2]> = self.accesses.iter().chain(declared).copied().collect();
        all.into_iter()
    }

    /// Groups the accesses by file key, with the file's path and the offsets. DWARF-declared accesses are left out.
    fn by_file(&self) -> BTreeMap<u64, (Option<&Path>, Vec<u64>)> {
        let mut files: BTreeMap<u64, (Option<&Path>, Vec<u64>)> = BTreeMap::new();
        for &[file, offset] in &self.accesses {
            let path = || self.files.get(&file).map(PathBuf::as_path);
            files.entry(file).or_insert_with(|| (path(), Vec::new())).1.push(offset);
        }
        files
    }

    /// Names the first few accesses by their files and their offsets there, as in `a+0x12 and a+0x34`.
    pub fn places(&self) -> Option<String> {
        const NAMED_MAX: usize = 3;
        let place = |[file, offset]: &[u64; 2]| {
            let name = self.files.get(file).and_then(|path| path.file_name()).unwrap_or_default();
            format!("{}+{offset:#x}", printable(name.to_string_lossy().into_owned()))
        };
        let mut places: Vec<String> = self.accesses.iter().take(NAMED_MAX).map(place).collect();
        if self.accesses.len() > NAMED_MAX {
            places.push(format!("{} more", self.accesses.len() - NAMED_MAX));
        }
        let last = places.pop()?;
        Some(if places.is_empty() { last } else { format!("{} and {last}", places.join(", ")) })
    }

    /// The accesses in the form that a manifest stores.
    pub fn to_manifest(&self) -> Vec<Accesses> {
        let mut files: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        self.words().for_each(|[file, offset]| files.entry(file).or_default().push(offset));
        files.into_iter().map(|(file, offsets)| Accesses { file: format!("{file:016x}"), offsets }).collect()
    }

    /// Returns the accesses that a recording ordered, from its manifest.
    pub fn from_manifest(files: &[Accesses]) -> Self {
        let mut learnt = Self::default();
        for Accesses { file, offsets } in files {
            if let Ok(file) = u64::from_str_radix(file, 16) {
                learnt.add(offsets.iter().map(|&offset| [file, offset]));
            }
        }
        learnt
    }
}

impl FromIterator<[u64; 2]> for OrderedAccesses {
    fn from_iter<I: IntoIterator<Item = [u64; 2]>>(found: I) -> Self {
        let mut learnt = Self::default();
        learnt.add(found);
        learnt
    }
}

#[cfg(test)]
mod tests {
    use super::OrderedAccesses;
    use relive_trace::control::ACCESSES_MAX;

    #[test]
    fn a_manifest_holds_them_by_files() {
        let mut learnt = OrderedAccesses::default();
        assert_eq!(learnt.add([[7, 30], [7, 20], [5, 10], [7, 20]]), 3);
        assert_eq!(OrderedAccesses::from_manifest(&learnt.to_manifest()), learnt);
        assert_eq!(learnt.words().collect::<Vec<_>>(), [[5, 10], [7, 20], [7, 30]]);
        assert_eq!(learnt.add([[7, 30]]), 0);
        assert_eq!(learnt.merge(&OrderedAccesses::from_iter([[7, 30], [7, 31]])), 1);
    }

    #[test]
    fn what_is_declared_is_ordered_and_never_new() {
        let mut learnt = OrderedAccesses::from_iter([[7, 30]]);
        learnt.declare([(7, vec![20, 30]), (8, Vec::new())]);
        assert_eq!(learnt.read().collect::<Vec<_>>(), [7, 8]);
        assert_eq!((learnt.add([[7, 20]]), learnt.add([[7, 10]])), (0, 1));
        assert_eq!(learnt.words().collect::<Vec<_>>(), [[7, 10], [7, 20], [7, 30]]);
        assert_eq!((learnt.count(), learnt.to_manifest()[0].offsets.len()), (2, 3));
        learnt.declare([(1, (0..=ACCESSES_MAX as u64).collect())]);
        let words: Vec<_> = learnt.words().collect();
        assert_eq!((words.len(), words.contains(&[7, 10])), (ACCESSES_MAX, true), "what was learnt comes first");
    }

    #[test]
    fn accesses_beyond_the_maximum_are_dropped() {
        let mut learnt = OrderedAccesses::default();
        assert_eq!(learnt.add((0..=ACCESSES_MAX as u64).map(|offset| [1, offset])), ACCESSES_MAX);
    }
}
