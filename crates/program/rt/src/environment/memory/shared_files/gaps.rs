//! The parts of a slot that no mapping has filled in, although one at a higher offset has.
//!
//! The lists lie in a slot of their own, so that all processes of a replay share them and checkpoints include them. Only
//! the holder of a file's `busy` flag uses its list.

use super::{claim_slot, find, map_pool};
use core::ops::Range;
use relive_sys::linux::syscall;

const OF_GAPS: [u64; 2] = [u64::MAX - 1; 2];
/// Further gaps count as filled.
const COUNT: usize = 1 << 20;

/// The gaps of one file, in ascending order. All zeros is an empty list.
#[repr(C)]
struct List {
    count: usize,
    gaps: [[u64; 2]; COUNT - 1],
    padding: usize,
}

/// The list of one file, mapped.
pub(super) struct Gaps(*mut List);

impl Gaps {
    /// The list of the slot `index`. Unless `is_needed`, `None` if no file has had a gap, which is the usual case.
    pub(super) fn of(index: usize, is_needed: bool) -> Option<Self> {
        let slot = if is_needed { claim_slot(OF_GAPS)?.0 } else { find(OF_GAPS)?.0 };
        Some(Self(map_pool(slot, (index * size_of::<List>()) as u64, size_of::<List>())? as *mut List))
    }

    fn list(&mut self) -> &mut List {
        // SAFETY: the mapping has this size and lives as long as `self`, and no other thread uses it meanwhile.
        unsafe { &mut *self.0 }
    }

    /// Adds a gap after all others.
    pub(super) fn push(&mut self, gap: Range<u64>) {
        let list = self.list();
        list.replace(list.count..list.count, &[[gap.start, gap.end]]);
    }

    /// Calls `visit` with the gaps in `range`, in ascending order.
    pub(super) fn each_in(&mut self, range: &Range<u64>, mut visit: impl FnMut(Range<u64>)) {
        let list = self.list();
        for [start, end] in &list.gaps[list.overlapping(range)] {
            visit(range.start.max(*start)..range.end.min(*end));
        }
    }

    /// Notes that `range` is filled.
    pub(super) fn remove(&mut self, range: &Range<u64>) {
        let list = self.list();
        let found = list.overlapping(range);
        if !found.is_empty() {
            let rest = [[list.gaps[found.start][0], range.start], [range.end, list.gaps[found.end - 1][1]]];
            let kept = usize::from(rest[0][0] >= rest[0][1])..1 + usize::from(rest[1][0] < rest[1][1]);
            list.replace(found, &rest[kept]);
        }
    }
}

impl List {
    fn overlapping(&self, range: &Range<u64>) -> Range<usize> {
        let gaps = &self.gaps[..self.count];
        gaps.partition_point(|&[_, end]| end <= range.start)..gaps.partition_point(|&[start, _]| start < range.end)
    }

    fn replace(&mut self, old: Range<usize>, new: &[[u64; 2]]) {
        let new = &new[..new.len().min(self.gaps.len() - self.count + old.len())];
        self.gaps.copy_within(old.end..self.count, old.start + new.len());
        self.gaps[old.start..][..new.len()].copy_from_slice(new);
        self.count = self.count - old.len() + new.len();
    }
}

impl Drop for Gaps {
    fn drop(&mut self) {
        // SAFETY: only `self` refers to the mapping.
        unsafe { syscall::munmap(self.0.addr(), size_of::<List>()) };
    }
}
