//! Records and replays `madvise`.
//!
//! A replay has other kinds of mappings than its recording, and locks none. So the record says on how much of the range
//! a replay repeats the call, unless that is all of it.

use super::changes::{record_range, replay_changes};
use super::copies::{self, pages};
use super::{sources, space};
use crate::gate::replay::syscalls as replayed;
use crate::state::control::{self, Mode};
use crate::state::thread::Thread;
use crate::stream::writer;
use relive_patch::syscalls::program_call;
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::constants::neg_errno::{EINVAL, ENOMEM};
use relive_sys::linux::syscall::number::MADVISE;
use relive_sys::linux::syscall::syscall6;

pub(super) const DONTFORK: u8 = 10;
pub(super) const WIPEONFORK: u8 = 18;
pub(super) const GUARD_INSTALL: u8 = 102;
/// The file shows through again after this, which a replay cannot skip.
const GUARD_REMOVE: u8 = 103;
/// With `MADV_DONTNEED`, `MADV_FREE` and `MADV_DONTNEED_LOCKED`.
const DROPS: [u8; 4] = [4, 8, 24, GUARD_REMOVE];
/// The other advice that changes what the program reads, and that some mappings refuse. The first is `MADV_REMOVE`.
const CHANGES: [u8; 3] = [9, WIPEONFORK, GUARD_INSTALL];

/// Records or replays the call.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(super) unsafe fn advise(thread: &Thread, arguments: &[usize; 6]) -> isize {
    // SAFETY: guaranteed by the caller.
    let (result, length) =
        unsafe { if control::mode() == Mode::Replay { replay(arguments) } else { record(thread, arguments) } };
    // `ENOMEM` means that the range has holes. The advice applies to the rest.
    if matches!(result, 0 | ENOMEM) || length < arguments[1] {
        sources::follow(MADVISE, &[arguments[0], length, arguments[2], 0, 0, 0], 0);
    }
    result
}

/// Returns the result, and the length on which the call was made.
unsafe fn replay(&[start, mut length, advice, ..]: &[usize; 6]) -> (isize, usize) {
    let taken = replayed::take(MADVISE);
    if taken.bytes > 1 && !control::quirks().repeats_whole_advice {
        let mut advised = 0usize;
        let mut filler = taken.filler().as_new();
        // SAFETY: the destination is a local of this size.
        unsafe { filler.fill((&raw mut advised).expose_provenance(), size_of::<usize>()) };
        filler.finish(MADVISE);
        length = length.min(advised);
    } else if taken.bytes != 0 {
        length = 0;
    }
    if length > 0 {
        // SAFETY: this is the program's call, or a part of it.
        unsafe { program_call::program_syscall(MADVISE, &[start, length, advice, 0, 0, 0]) };
    }
    replay_changes();
    (taken.result, length)
}

/// Returns the result, and the length that the kernel has gone through.
unsafe fn record(thread: &Thread, arguments: &[usize; 6]) -> (isize, usize) {
    let advice = u8::try_from(arguments[2] as u32).unwrap_or(u8::MAX);
    // SAFETY: guaranteed by the caller.
    let result = unsafe { program_call::program_syscall(MADVISE, arguments) };
    let is_partial = result == EINVAL && (DROPS.contains(&advice) || CHANGES.contains(&advice));
    // SAFETY: as above.
    let length = if is_partial { unsafe { advised_length(arguments) } } else { arguments[1] };
    let dropped = if DROPS.contains(&advice) && length > 0 { pages(arguments[0], length) } else { 0..0 };
    let mut space = space();
    let copies = copies::hold(&mut space);
    // A replay must then skip the call, which would zero its copy of the file.
    let is_same = advice != GUARD_REMOVE && !dropped.is_empty() && copies.is_unwritten(&dropped);
    let data = if is_partial && !is_same {
        [(&raw const length).expose_provenance(), size_of::<usize>()]
    } else {
        [(&raw const is_same).expose_provenance(), is_same.into()]
    };
    // SAFETY: the data is a local variable.
    unsafe { writer::append_single(thread, MADVISE, result, data) };
    if !is_same {
        copies.parts(&dropped).for_each(|part| record_range(thread, part));
    }
    (result, length)
}

/// How far a call has got that has failed with `EINVAL`. The kernel stops at the first mapping that refuses the advice.
unsafe fn advised_length(&[start, length, advice, ..]: &[usize; 6]) -> usize {
    let range = pages(start, length);
    // The kernel refuses a range that wraps around before it begins.
    let mut unknown = 0..if range.end == usize::MAX { 0 } else { range.len() / PAGE };
    while unknown.len() > 1 {
        let middle = unknown.start.midpoint(unknown.end);
        // SAFETY: this repeats a part of the program's call, which has not returned yet.
        let is_refused = unsafe { syscall6(MADVISE, start, middle * PAGE, advice, 0, 0, 0) } == EINVAL;
        unknown = if is_refused { unknown.start..middle } else { middle..unknown.end };
    }
    unknown.start * PAGE
}
