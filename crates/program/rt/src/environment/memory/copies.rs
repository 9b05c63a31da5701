//! Tracks the file mappings that replay will replace by copies, that is, by anonymous memory filled with the file's
//! contents.
//!
//! Only the recording needs this table, to detect when a real mapping would differ from its copy (`changes`). A mapping
//! that does not fit in the table is not tracked; if that matters, the replay diverges. A second table has the shared
//! mappings, so that the recording can store what they grow over (`shared_files::grown`).

use super::address_space::AddressSpace;
use core::ops::Range;
use relive_sys::linux::constants::{PAGE, PROT_WRITE};
use relive_sys::linux::syscall;
use relive_sys::linux::syscall::number::{MMAP, MREMAP, MUNMAP};
use relive_sys::sync::lock::{Guard, Lock};

const COUNT: usize = 1024;

/// A file mapping, or the part of one that is still mapped.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mapping {
    pub(super) start: usize,
    pub(super) end: usize,
    /// The file's device and inode; for a shared mapping, the identity of its slot.
    pub(super) file: [u64; 2],
    pub(super) offset: usize,
    /// For a shared mapping: the descriptor from which it was made, and the file's size at that time.
    pub(super) fd: u32,
    pub(super) size: u64,
    /// Whether the mapping was ever writable, and so may differ from its file.
    written: bool,
}

impl Mapping {
    const NONE: Self = Self { start: 0, end: 0, file: [0; 2], offset: 0, fd: 0, size: 0, written: false };

    /// The part of the mapping that lies in `range`.
    fn within(&self, range: &Range<usize>) -> Option<Self> {
        let (start, end) = (self.start.max(range.start), self.end.min(range.end));
        (start < end).then(|| Self { start, end, offset: self.offset + (start - self.start), ..*self })
    }
}

/// The tracked mappings, unsorted.
pub(super) struct Copies {
    all: [Mapping; COUNT],
    count: usize,
}

static COPIES: Lock<Copies> = Lock::new(Copies::NONE);
static SHARED: Lock<Copies> = Lock::new(Copies::NONE);

/// Locks this process's table. Requiring the address-space lock, which a fork takes too, ensures that a child never
/// inherits the table locked.
pub(super) fn hold(_space: &mut AddressSpace) -> Guard<'_, Copies> {
    COPIES.lock()
}

/// Like [`hold`], for the table of shared mappings.
pub(super) fn hold_shared(_space: &mut AddressSpace) -> Guard<'_, Copies> {
    SHARED.lock()
}

/// The range that an address and a length denote, rounded up to whole pages.
pub(super) fn pages(start: usize, bytes: usize) -> Range<usize> {
    start..start.saturating_add(bytes).checked_next_multiple_of(PAGE).unwrap_or(usize::MAX)
}

impl Copies {
    #[expect(clippy::large_stack_arrays, reason = "it is the value of a static")]
    const NONE: Self = Self { all: [Mapping::NONE; COUNT], count: 0 };

    /// The parts of tracked mappings that lie in `range`.
    pub(super) fn within(&self, range: &Range<usize>) -> impl Iterator<Item = Mapping> {
        self.all[..self.count].iter().filter_map(|mapping| mapping.within(range))
    }

    fn push(&mut self, mapping: Mapping) {
        if let Some(free) = self.all.get_mut(self.count) {
            *free = mapping;
            self.count += 1;
        }
    }

    fn remove(&mut self, range: &Range<usize>) {
        for index in (0..self.count).rev() {
            let mapping = self.all[index];
            if mapping.within(range).is_some() {
                self.count -= 1;
                self.all[index] = self.all[self.count];
                [0..range.start, range.end..usize::MAX]
                    .iter()
                    .filter_map(|rest| mapping.within(rest))
                    .for_each(|rest| self.push(rest));
            }
        }
    }

    /// Adds the mapping that an `mmap` with these arguments created at `start`.
    pub(super) fn add(&mut self, &[_, length, protection, _, fd, offset]: &[usize; 6], start: usize) {
        if let Some(file) = syscall::file_identity(fd as u32) {
            self.push(Mapping {
                start,
                end: pages(start, length).end,
                file,
                offset,
                written: protection & PROT_WRITE != 0,
                ..Mapping::NONE
            });
        }
    }

    /// Adds a shared mapping of the file with the identity `file` and `size` bytes.
    pub(super) fn add_shared(&mut self, arguments: &[usize; 6], start: usize, file: [u64; 2], size: u64) {
        let [_, length, _, _, fd, offset] = *arguments;
        self.push(Mapping { start, end: pages(start, length).end, file, offset, fd: fd as u32, size, written: true });
    }

    /// Updates the table after a call changed the address space. Returns the range by which a tracked mapping grew.
    pub(super) fn follow(&mut self, number: usize, arguments: &[usize; 6], result: isize) -> Range<usize> {
        let given = pages(arguments[0], arguments[1]);
        match (number, usize::try_from(result)) {
            (MMAP, Ok(start)) => self.remove(&pages(start, arguments[1])),
            (MUNMAP, Ok(_)) => self.remove(&given),
            (MREMAP, Ok(start)) => {
                let (moved, now) = (self.within(&given).min_by_key(|part| part.start), pages(start, arguments[2]));
                self.remove(&given);
                self.remove(&now);
                if let Some(moved) = moved {
                    self.push(Mapping { start, end: now.end, ..moved });
                    return start + given.len()..now.end;
                }
            }
            _ => {}
        }
        0..0
    }

    /// Marks the mappings in `range` as writable.
    pub(super) fn may_be_written(&mut self, range: &Range<usize>) {
        self.all[..self.count].iter_mut().for_each(|mapping| mapping.written |= mapping.within(range).is_some());
    }

    /// The addresses of those parts.
    pub(super) fn parts(&self, range: &Range<usize>) -> impl Iterator<Item = Range<usize>> {
        self.within(range).map(|part| part.start..part.end)
    }

    /// Whether all of `range` is tracked and was never writable, and so equals its files.
    pub(super) fn is_unwritten(&self, range: &Range<usize>) -> bool {
        self.within(range).filter(|part| !part.written).map(|part| part.end - part.start).sum::<usize>() == range.len()
    }

    /// The address ranges at which these bytes of `file` are mapped.
    pub(super) fn ranges_mapping(&self, file: [u64; 2], bytes: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        self.all[..self.count].iter().filter(move |mapping| mapping.file == file).filter_map(move |mapping| {
            let address = |offset: usize| mapping.start.saturating_add(offset.saturating_sub(mapping.offset));
            mapping.within(&(address(bytes.start)..address(bytes.end))).map(|part| part.start..part.end)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Copies, MREMAP, MUNMAP, Mapping};

    #[test]
    fn split_mappings_keep_their_file_offsets() {
        let (mut copies, file) = (Copies::NONE, [1, 2]);
        copies.push(Mapping { start: 0x10000, end: 0x14000, file, offset: 0x1000, ..Mapping::NONE });
        assert!(copies.follow(MUNMAP, &[0x11000, 1, 0, 0, 0, 0], 0).is_empty());
        assert_eq!(copies.follow(MREMAP, &[0x12000, 0x2000, 0x3000, 1, 0, 0], 0x50000), 0x52000..0x53000);
        assert_eq!(
            copies.ranges_mapping(file, 0x1FFF..0x3002).collect::<Vec<_>>(),
            [0x10FFF..0x11000, 0x50000..0x50002]
        );
        assert_eq!(copies.ranges_mapping(file, 0..0x1000).chain(copies.ranges_mapping([1, 3], 0..0x9000)).count(), 0);
        assert!(copies.is_unwritten(&(0x50000..0x53000)) && !copies.is_unwritten(&(0x10000..0x12000)));
        copies.may_be_written(&(0x51000..0x52000));
        assert!(!copies.is_unwritten(&(0x51000..0x52000)));
    }
}
