//! Tracks the lifetimes of synchronisation variables, to find the instructions that access them while they are alive.
//!
//! A variable is identified by its address, which outlives it: a block is freed and reallocated, or a stack frame is
//! reused. Later accesses to the address are unrelated, and ordering them in later recordings would waste one event per
//! access. Accesses therefore stay pending until the memory is shown to hold a variable: an atomic read-modify-write
//! has touched it, and so has more than one thread. If the memory is freed first, they are dropped.
//!
//! The detector itself does not use lifetimes, because it must know a variable from its first access. It errs towards
//! treating memory as a variable, which adds edges and can hide races but never invents one.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Range;
use relive_happens_before::split_lines;

/// The lifetimes of all watched bytes.
#[derive(Debug, Default)]
pub(super) struct Lifetimes {
    /// For each line, the bytes on which every access counts, such as racing bytes.
    always: BTreeMap<u64, u64>,
    /// For each line, the objects that its bytes currently hold.
    lines: BTreeMap<u64, Vec<Lifetime>>,
}

/// The object that some bytes of a line have held since they were allocated.
#[derive(Debug)]
struct Lifetime {
    bytes: u64,
    atomic_rmw: bool,
    /// The first thread that accessed the object.
    thread: u32,
    several: bool,
    /// The instructions that accessed the object, pending until it is known whether they count.
    pending: BTreeSet<u64>,
}

/// An access of a thread.
#[derive(Clone, Debug)]
pub(super) struct Access {
    pub(super) thread: u32,
    pub(super) instruction: u64,
    pub(super) range: Range<u64>,
    pub(super) atomic_rmw: bool,
}

impl Lifetimes {
    /// Makes every past and future access to these bytes of a line count.
    pub(super) fn count_always(&mut self, line: u64, bytes: u64, counts: &mut impl FnMut(u64)) {
        *self.always.entry(line).or_default() |= bytes;
        for lifetime in self.lines.get_mut(&line).into_iter().flatten().filter(|lifetime| lifetime.bytes & bytes != 0) {
            core::mem::take(&mut lifetime.pending).into_iter().for_each(&mut *counts);
        }
    }

    /// Handles an access. `watched` returns the watched bytes of a line. `counts` receives the instructions that are
    /// now known to count, and whether that is because they access a variable.
    pub(super) fn access(&mut self, access: &Access, watched: impl Fn(u64) -> u64, counts: &mut impl FnMut(u64, bool)) {
        for (line, bytes) in split_lines(access.range.clone()) {
            let bytes = bytes & watched(line);
            if self.always.get(&line).is_some_and(|always| always & bytes != 0) {
                counts(access.instruction, false);
            }
            if bytes != 0 {
                Lifetime::access(self.lines.entry(line).or_default(), access, bytes, &mut |which| counts(which, true));
            }
        }
    }

    /// Ends the lifetimes in a range that has been allocated or freed.
    pub(super) fn end(&mut self, range: &Range<u64>) {
        let (first, end) = (range.start / 64, range.end.div_ceil(64));
        if first >= end {
            return;
        }
        let mut empty = Vec::new();
        for (&line, lifetimes) in self.lines.range_mut(first..end) {
            let start = range.start.max(line * 64);
            let part = start..range.end.min(line * 64 + 64);
            let gone = split_lines(part).map(|(_, bytes)| bytes).fold(0, |all, bytes| all | bytes);
            lifetimes.retain_mut(|lifetime| {
                lifetime.bytes &= !gone;
                lifetime.bytes != 0
            });
            if lifetimes.is_empty() {
                empty.push(line);
            }
        }
        for line in empty {
            self.lines.remove(&line);
        }
    }
}

impl Lifetime {
    /// Handles an access to `bytes` of a line, merging all lifetimes that it overlaps.
    fn access(lifetimes: &mut Vec<Self>, access: &Access, bytes: u64, counts: &mut impl FnMut(u64)) {
        let &Access { thread, instruction, atomic_rmw, .. } = access;
        let mut lifetime = Self { bytes, atomic_rmw, thread, several: false, pending: [instruction].into() };
        for mut older in lifetimes.extract_if(.., |older| older.bytes & bytes != 0) {
            lifetime.bytes |= older.bytes;
            lifetime.atomic_rmw |= older.atomic_rmw;
            lifetime.several |= older.several || older.thread != thread;
            lifetime.pending.append(&mut older.pending);
        }
        if lifetime.atomic_rmw && lifetime.several {
            core::mem::take(&mut lifetime.pending).into_iter().for_each(counts);
        }
        lifetimes.push(lifetime);
    }
}

#[cfg(test)]
mod tests {
    use super::{Access, Lifetimes};
    use alloc::vec::Vec;
    use core::ops::Range;

    /// Each step is (thread, instruction, is atomic, range). A step without a thread ends the lifetimes in its range.
    fn counted(lifetimes: &mut Lifetimes, steps: &[(Option<u32>, u64, bool, Range<u64>)]) -> Vec<u64> {
        let mut counted = Vec::new();
        for (thread, instruction, atomic_rmw, range) in steps.iter().cloned() {
            match thread {
                Some(thread) => {
                    let access = Access { thread, instruction, range, atomic_rmw };
                    lifetimes.access(&access, |line| if line < 4 { u64::MAX } else { 0 }, &mut |which, _| {
                        counted.push(which);
                    });
                }
                None => lifetimes.end(&range),
            }
        }
        counted
    }

    #[test]
    fn shared_bytes_with_an_atomic_access_count() {
        let mut lifetimes = Lifetimes::default();
        let steps = [(Some(0), 1, false, 64..72), (Some(1), 2, false, 64..72), (Some(0), 3, true, 68..72)];
        assert_eq!(counted(&mut lifetimes, &steps), [1, 2, 3]);
        assert_eq!(counted(&mut lifetimes, &[(Some(0), 4, false, 66..67)]), [4]);
        assert!(counted(&mut lifetimes, &[(Some(0), 5, false, 72..80)]).is_empty(), "another variable of the line");
        assert!(counted(&mut lifetimes, &[(Some(1), 6, true, 256..264)]).is_empty(), "unwatched bytes");
    }

    #[test]
    fn bytes_of_one_thread_do_not_count() {
        let steps = [(Some(3), 1, true, 0..8), (Some(3), 2, false, 0..8), (Some(4), 3, false, 8..16)];
        assert!(counted(&mut Lifetimes::default(), &steps).is_empty());
    }

    #[test]
    fn a_variable_ends_with_its_memory() {
        let mut lifetimes = Lifetimes::default();
        let steps = [
            (Some(0), 1, false, 0..8),
            (Some(1), 2, false, 0..8),
            (None, 0, false, 0..64),
            (Some(0), 3, true, 0..8),
            (None, 0, false, 4..300),
            (Some(1), 4, false, 4..8),
        ];
        assert!(counted(&mut lifetimes, &steps).is_empty(), "each lifetime has one thread or no atomic access");
        assert_eq!(counted(&mut lifetimes, &[(Some(1), 5, false, 0..4)]), [3, 5], "these bytes were not freed");
        let steps = [(None, 0, false, 7..7), (None, 0, false, 0..64), (Some(1), 6, false, 0..4)];
        assert!(counted(&mut lifetimes, &steps).is_empty());
    }

    #[test]
    fn what_races_counts_by_itself() {
        let mut lifetimes = Lifetimes::default();
        lifetimes.count_always(1, 0xF0, &mut |_| unreachable!("nothing has accessed it"));
        assert_eq!(counted(&mut lifetimes, &[(Some(0), 1, false, 64..68), (Some(0), 2, false, 66..69)]), [2]);
        let mut before = Vec::new();
        lifetimes.count_always(1, 1, &mut |which| before.push(which));
        assert_eq!(before, [1, 2], "an instruction may be reported again");
    }
}
