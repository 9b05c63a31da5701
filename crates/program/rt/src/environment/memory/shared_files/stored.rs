//! Remembers which contents of shared files the trace has, so that a file that is mapped again is not stored again.
//!
//! A replay fills each part of a slot only once, so it would skip those bytes. They can be left out if every replay that has the
//! later mapping has the earlier one before it. That holds within one thread, unless the trace can be cut between the two.

use super::{find, identity};
use crate::state::thread::Thread;
use crate::stream::gap::SEEN;
use core::ops::Range;
use core::sync::atomic::Ordering::Relaxed;
use relive_sys::sync::lock::Lock;

/// The last mapping of a file that was stored.
#[derive(Clone)]
struct Stored {
    /// The file's slot, the thread's index, and the time of the last mark.
    owner: (usize, u32, u64),
    offsets: Range<u64>,
}

/// Slots with the same remainder replace each other. Only the holder of the address-space lock takes this one.
static LAST: Lock<[Option<Stored>; 32]> = Lock::new([const { None }; _]);

fn with_last<T>(thread: &Thread, fd: u32, work: impl FnOnce(&mut Option<Stored>, (usize, u32, u64)) -> T) -> Option<T> {
    let (slot, _) = find(identity(fd)?)?;
    let mut all = LAST.lock();
    let index = slot % all.len();
    Some(work(&mut all[index], (slot, thread.index.get(), SEEN.load(Relaxed))))
}

/// Whether the trace has these `offsets` of the file `fd` for `thread`.
pub(crate) fn has(thread: &Thread, fd: u32, offsets: &Range<u64>) -> bool {
    let covers = |it: &Stored| it.offsets.start <= offsets.start && offsets.end <= it.offsets.end;
    with_last(thread, fd, |last, owner| last.as_ref().is_some_and(|it| it.owner == owner && covers(it))) == Some(true)
}

/// Notes that they were just stored.
pub(crate) fn note(thread: &Thread, fd: u32, offsets: Range<u64>) {
    with_last(thread, fd, |last, owner| *last = Some(Stored { owner, offsets }));
}
