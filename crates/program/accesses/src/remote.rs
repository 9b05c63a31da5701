//! Inspects the accesses that another thread has logged so far in its current segment.
//!
//! Only the owner drains its log. These functions leave the log's entries in place, and the log may grow meanwhile. The
//! owner writes an entry before it advances the log's end and before it sets the line's bits, so every access seen here
//! has happened or is about to.

use crate::layout::{LINE_BITS, LOCKED_LOG, LOG, index, touched, word, written};
use crate::segment::{LockedBytes, WITH_BYTES};
use relive_dbi::RemoteToolMemory;
use relive_happens_before::Line;

/// An upper bound on the number of lines that the thread has touched.
pub fn lines(memory: &RemoteToolMemory) -> u64 {
    bytes(memory, word::LOG_NEXT, LOG) as u64 / 8
}

/// Calls `each` for every line that the thread has touched since its segment was last taken. The segment must not be
/// taken meanwhile. A line may be reported twice.
pub fn look(memory: &RemoteToolMemory, mut each: impl FnMut(Line)) {
    let mut at = LOG;
    let end = LOG + bytes(memory, word::LOG_NEXT, LOG);
    while at < end {
        let entry = memory.load(at);
        at += 8;
        if entry & WITH_BYTES != 0 {
            let number = (entry & !WITH_BYTES) >> LINE_BITS;
            let changed = memory.load(at + 8);
            each(Line { number, read: memory.load(at) & !changed, written: changed });
            at += 16;
        } else {
            let index = index(entry);
            // Load the written bits first, because the owner sets them last.
            let changed = memory.load(written(index));
            let all = memory.load(touched(index));
            if all | changed != 0 {
                each(Line { number: entry >> LINE_BITS, read: all & !changed, written: changed });
            }
        }
    }
}

/// Calls `each` with the new accesses to `lines`, which are pairs of a line number and its sticky bytes (see
/// [`Segment::keep`](crate::Segment::keep)).
pub fn recall(memory: &RemoteToolMemory, lines: impl Iterator<Item = (u64, u64)>, mut each: impl FnMut(Line)) {
    for (number, kept) in lines {
        let index = index(number << LINE_BITS);
        let changed = memory.load(written(index));
        let all = memory.load(touched(index));
        if all != kept || changed != 0 {
            each(Line { number, read: all & !changed & !kept, written: changed });
        }
    }
}

/// Clears the shadow of the thread's logged lines, so that it records its accesses afresh. Afterwards [`look`] shows
/// only the bytes that the thread touches again, and any that it was recording at this very moment.
pub fn forget(memory: &RemoteToolMemory) {
    let mut at = LOG;
    let end = LOG + bytes(memory, word::LOG_NEXT, LOG);
    while at < end {
        let entry = memory.load(at);
        if entry & WITH_BYTES != 0 {
            memory.clear(at + 8);
            memory.clear(at + 16);
            at += 24;
        } else {
            memory.clear(touched(index(entry)));
            memory.clear(written(index(entry)));
            at += 8;
        }
    }
}

/// Calls `each` for the bytes that the thread's locked instructions have touched since they were last taken.
pub fn look_at_locked(memory: &RemoteToolMemory, mut each: impl FnMut(LockedBytes)) {
    let end = LOCKED_LOG + bytes(memory, word::LOCKED_NEXT, LOCKED_LOG);
    for at in (LOCKED_LOG..end).step_by(8) {
        each(LockedBytes::of_key(memory.load(at)));
    }
}

/// The used size in bytes of the log at offset `log`, whose write pointer is in the slot `next`.
fn bytes(memory: &RemoteToolMemory, next: usize, log: isize) -> isize {
    memory.word(next).wrapping_sub(memory.address().wrapping_add_signed(log as i64)) as isize
}
