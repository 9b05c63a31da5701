//! What a snapshot has to know about the program's mappings, and `/proc` does not say: where a replay finds their files, and
//! which advice, seals and protection keys they have. The tables stay empty in a session without snapshots.

use super::Identity;
use super::advice::{DONTFORK, GUARD_INSTALL, WIPEONFORK};
use super::copies::pages;
use super::saved_data::Reference;
use crate::state::control;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;
use relive_sys::image::address_map::STACK_END;
use relive_sys::linux::constants::MAP_TYPE;
use relive_sys::linux::syscall::number::{MADVISE, MMAP, MREMAP, MSEAL, MUNMAP, PKEY_MPROTECT};
use relive_sys::sync::lock::Lock;

/// This type of mapping is private, and implies [`WIPEONFORK`].
const MAP_DROPPABLE: usize = 8;
const FORK_ADVICE: [u8; 2] = [DONTFORK, WIPEONFORK];
/// The next number takes each of them back.
const LASTING_ADVICE: [u8; 3] = [DONTFORK, WIPEONFORK, GUARD_INSTALL];

/// Where a replay gets the contents of a mapped file.
#[derive(Clone)]
pub(super) enum Source {
    /// The starter maps it.
    Start,
    Binary(Identity, Arc<[u8]>),
    Saved(Reference),
    /// The pool, in the slot of the file with this identity.
    Shared([u64; 2]),
    /// Only the trace has them.
    Copy,
}

/// Values for ranges of addresses.
struct Table<T>(Vec<(Range<usize>, T)>);

/// Only the holder takes these locks.
static FILES: Lock<Table<Source>> = Lock::new(Table(Vec::new()));
static KEYS: Lock<Table<u8>> = Lock::new(Table(Vec::new()));
static ADVICE: Lock<Table<u8>> = Lock::new(Table(Vec::new()));
static SEALS: Lock<Table<()>> = Lock::new(Table(Vec::new()));

fn overlaps(one: &Range<usize>, other: &Range<usize>) -> bool {
    one.start.max(other.start) < one.end.min(other.end)
}

impl<T: Clone> Table<T> {
    /// Takes `range` out of the entries whose value `is_meant`.
    fn remove(&mut self, range: &Range<usize>, is_meant: impl Fn(&T) -> bool) {
        for index in (0..self.0.len()).rev() {
            if overlaps(&self.0[index].0, range) && is_meant(&self.0[index].1) {
                let (had, value) = self.0.swap_remove(index);
                let rests = [had.start..range.start, range.end..had.end].into_iter().filter(|rest| !rest.is_empty());
                self.0.extend(rests.map(|rest| (rest, value.clone())));
            }
        }
    }

    /// `grows` says whether a value applies to the pages that `mremap` appends.
    fn follow(&mut self, number: usize, arguments: &[usize; 6], result: usize, grows: impl Fn(&T) -> bool) {
        let given = pages(arguments[0], arguments[1]);
        match number {
            MMAP => self.remove(&pages(result, arguments[1]), |_| true),
            MUNMAP => self.remove(&given, |_| true),
            MREMAP => {
                let now = pages(result, arguments[2]);
                let shift =
                    |address: usize| (address.clamp(given.start, given.end) - given.start + now.start).min(now.end);
                let mut moved = Vec::new();
                // With a length of zero the call duplicates a mapping.
                for (range, value) in self.0.iter().filter(|(it, _)| overlaps(it, &given) || it.contains(&given.start))
                {
                    let end = if range.end >= given.end && grows(value) { now.end } else { shift(range.end) };
                    moved.push((shift(range.start)..end, value.clone()));
                }
                self.remove(&given, |_| true);
                self.remove(&now, |_| true);
                self.0.extend(moved.into_iter().filter(|(range, _)| !range.is_empty()));
            }
            _ => {}
        }
    }
}

/// Updates the tables after a system call on the address space.
pub(super) fn follow(number: usize, arguments: &[usize; 6], result: isize) {
    if !control::takes_snapshots() || result < 0 {
        return;
    }
    let given = pages(arguments[0], arguments[1]);
    let given = given.start..given.end.min(STACK_END);
    if number == MSEAL && !given.is_empty() {
        let mut seals = SEALS.lock();
        seals.remove(&given, |()| true);
        return seals.0.push((given, ()));
    }
    let mut keys = KEYS.lock();
    keys.follow(number, arguments, result as usize, |_| true);
    if let (PKEY_MPROTECT, Ok(key)) = (number, u8::try_from(arguments[3] as u32)) {
        keys.remove(&given, |_| true);
        keys.0.extend((key != 0 && !given.is_empty()).then(|| (given.clone(), key)));
    }
    let mut advised = ADVICE.lock();
    if let (MADVISE, Ok(advice)) = (number, u8::try_from(arguments[2] as u32)) {
        advised.remove(&given, |&had| had == advice & !1);
        if LASTING_ADVICE.contains(&advice) && !given.is_empty() {
            advised.0.push((given, advice));
        }
        return;
    }
    let mut files = FILES.lock();
    if number == MREMAP {
        files.remove(&given, |source| matches!(source, Source::Start));
    }
    files.follow(number, arguments, result as usize, |_| true);
    advised.follow(number, arguments, result as usize, |&advice| advice != GUARD_INSTALL);
    if number == MMAP && arguments[3] & MAP_TYPE == MAP_DROPPABLE {
        advised.0.push((pages(result as usize, arguments[1]), WIPEONFORK));
    }
}

/// Notes the source of a new mapping.
pub(super) fn add(start: usize, bytes: usize, source: impl FnOnce() -> Source) {
    if control::takes_snapshots() {
        let mut files = FILES.lock();
        files.remove(&pages(start, bytes), |_| true);
        files.0.push((pages(start, bytes), source()));
    }
}

/// Notes that the file in `range` may now differ from its saved copy.
pub(super) fn has_changed(range: &Range<usize>) {
    if control::takes_snapshots() {
        for (mapped, source) in &mut FILES.lock().0 {
            if overlaps(mapped, range) && matches!(source, Source::Saved(_)) {
                *source = Source::Copy;
            }
        }
    }
}

/// The source of the kernel's mapping at `range`.
pub(super) fn of(range: &Range<usize>) -> Option<Source> {
    let files = FILES.lock();
    let (mapped, source) = files.0.iter().find(|(mapped, _)| mapped.contains(&range.start))?;
    // The kernel merges neighbours from one file, which may have changed between the two calls.
    Some(if mapped.end < range.end && matches!(source, Source::Saved(_)) { Source::Copy } else { source.clone() })
}

/// All advice that is in force.
pub(super) fn advice() -> Vec<(Range<usize>, u8)> {
    ADVICE.lock().0.clone()
}

/// All sealed pages.
pub(super) fn seals() -> Vec<Range<usize>> {
    SEALS.lock().0.iter().map(|(range, ())| range.clone()).collect()
}

/// Whether `range` has a guard page.
pub(super) fn has_guard(range: &Range<usize>) -> bool {
    ADVICE.lock().0.iter().any(|(advised, advice)| *advice == GUARD_INSTALL && overlaps(advised, range))
}

/// The protection key of the mapping at `address`, unless it is the default one.
pub(super) fn key_at(address: usize) -> Option<u8> {
    KEYS.lock().0.iter().find(|(range, _)| range.contains(&address)).map(|&(_, key)| key)
}

/// Whether a fork child lacks the contents of `range`.
pub(super) fn is_lost_in_fork(range: &Range<usize>) -> bool {
    ADVICE.lock().0.iter().any(|(advised, advice)| FORK_ADVICE.contains(advice) && overlaps(advised, range))
}
