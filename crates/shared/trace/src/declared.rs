//! The table of accesses that DWARF debug information declares atomic, in the control block.
//!
//! A recorded process queries each code file that it maps, unless the table has the answer already. The launcher
//! answers, because only it reads debug information. Unlike the ordered accesses from `--learn`, the table can't be
//! filled in advance: the programs that the guest will start are not known.

use crate::control::ACCESSES_MAX;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use core::sync::atomic::{AtomicU32, AtomicU64};

/// Maximum number of files in the table.
pub const FILES: usize = 2048;

/// Values of [`DeclaredAccesses::state`].
pub mod state {
    /// No query is pending.
    pub const FREE: u32 = 0;
    /// A process is writing a query.
    pub const TAKEN: u32 = 1;
    /// The query is complete.
    pub const ASKED: u32 = 2;
    /// The launcher is reading the debug information.
    pub const LOOKING: u32 = 3;
    /// The launcher has answered.
    pub const ANSWERED: u32 = 4;
}

/// The pending query, and the answers to all earlier ones.
#[derive(Debug)]
#[repr(C)]
pub struct DeclaredAccesses {
    /// One of [`state`]; a futex.
    pub state: AtomicU32,
    /// Id of the querying process; 0 if there is none.
    pub pid: AtomicU32,
    /// That process's descriptor of the file.
    pub descriptor: AtomicU32,
    /// Not 0 once a process has loaded a file whose atomic accesses are not all known.
    pub has_gaps: AtomicU32,
    /// Number of entries in `files`.
    count: AtomicU32,
    /// Number of entries in `offsets`.
    used: AtomicU32,
    /// For each file: its key ([`crate::accesses::key`]), the index of its first offset, and the number of its offsets.
    files: [[AtomicU64; 3]; FILES],
    /// File offsets of the instructions, ascending within each file.
    offsets: [AtomicU64; ACCESSES_MAX],
}

impl DeclaredAccesses {
    /// Calls `visit` with each instruction offset of the file `key`. Returns `false` if the file is not in the table.
    pub fn each(&self, key: u64, visit: impl FnMut(u64)) -> bool {
        let found = self.answers().find(|answer| answer[0] == key);
        found.map(|answer| self.offsets(answer).for_each(visit)).is_some()
    }

    /// Calls `visit` with the file key and offset of every instruction.
    pub fn all(&self, mut visit: impl FnMut(u64, u64)) {
        self.answers().for_each(|answer| self.offsets(answer).for_each(|offset| visit(answer[0], offset)));
    }

    fn answers(&self) -> impl Iterator<Item = [u64; 3]> {
        let count = (self.count.load(Acquire) as usize).min(FILES);
        self.files[..count].iter().map(|words| [0, 1, 2].map(|index| words[index].load(Relaxed)))
    }

    fn offsets(&self, [_, first, count]: [u64; 3]) -> impl Iterator<Item = u64> {
        let first = (first as usize).min(ACCESSES_MAX);
        self.offsets[first..].iter().take(count as usize).map(|offset| offset.load(Relaxed))
    }

    /// Whether another file can be added.
    pub fn has_room(&self) -> bool {
        (self.count.load(Relaxed) as usize) < FILES
    }

    /// Adds a file with as many of its offsets as fit, and returns their number. Only one thread may call this at a
    /// time.
    pub fn add(&self, key: u64, offsets: impl Iterator<Item = u64>) -> usize {
        let (count, first) = (self.count.load(Relaxed) as usize, self.used.load(Relaxed) as usize);
        let Some(file) = self.files.get(count) else { return 0 };
        let taken =
            self.offsets[first.min(ACCESSES_MAX)..].iter().zip(offsets).map(|(to, offset)| to.store(offset, Relaxed));
        let taken = taken.count();
        file.iter().zip([key, first as u64, taken as u64]).for_each(|(to, word)| to.store(word, Relaxed));
        self.used.store((first + taken) as u32, Relaxed);
        self.count.store(count as u32 + 1, Release);
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::{DeclaredAccesses, FILES};
    use crate::control::ACCESSES_MAX;
    use core::sync::atomic::{AtomicU32, AtomicU64};

    /// An empty table, in a static because it is too large for the stack.
    macro_rules! declared {
        () => {{
            static NOTHING: DeclaredAccesses = DeclaredAccesses {
                state: AtomicU32::new(0),
                pid: AtomicU32::new(0),
                descriptor: AtomicU32::new(0),
                has_gaps: AtomicU32::new(0),
                count: AtomicU32::new(0),
                used: AtomicU32::new(0),
                files: [const { [const { AtomicU64::new(0) }; 3] }; FILES],
                offsets: [const { AtomicU64::new(0) }; ACCESSES_MAX],
            };
            &NOTHING
        }};
    }

    /// Asserts which offsets the table has for a file.
    fn check(declared: &DeclaredAccesses, key: u64, expected: Option<&[u64]>) {
        let mut offsets = Vec::new();
        let answered = declared.each(key, |offset| offsets.push(offset));
        assert_eq!(answered.then_some(&offsets[..]), expected, "{key}");
    }

    #[test]
    fn each_file_has_its_offsets_or_none() {
        let declared = declared!();
        check(declared, 7, None);
        assert_eq!(
            (declared.add(7, [3, 5].into_iter()), declared.add(8, [].into_iter()), declared.add(9, [1].into_iter())),
            (2, 0, 1)
        );
        check(declared, 7, Some(&[3, 5]));
        check(declared, 8, Some(&[]));
        check(declared, 9, Some(&[1]));
        check(declared, 10, None);
        let mut all = Vec::new();
        declared.all(|key, offset| all.push((key, offset)));
        assert_eq!(all, [(7, 3), (7, 5), (9, 1)]);
    }

    #[test]
    fn capacity_is_enforced() {
        let declared = declared!();
        let many = ACCESSES_MAX as u64;
        assert_eq!(
            (declared.add(1, 0..many - 1), declared.add(2, 0..5), declared.add(3, 0..5)),
            (ACCESSES_MAX - 1, 1, 0)
        );
        check(declared, 2, Some(&[0]));
        (3..FILES as u64).for_each(|key| _ = declared.add(key, [].into_iter()));
        assert!(!declared.has_room());
        assert_eq!(declared.add(4711, [1].into_iter()), 0);
        check(declared, 4711, None);
    }
}
