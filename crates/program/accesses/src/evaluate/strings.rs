//! Evaluates string instructions with a `rep` prefix. For `cmps` and `scas`, the number of iterations depends on the
//! contents of memory.

use super::PendingAccess;
use crate::classify::string;
use crate::descriptor::Kind;
use crate::segment::Segment;
use crate::stored::Stored;
use crate::{Accesses, Sink};
use relive_dbi::{CleanCall, read_own_memory};

const RCX: usize = 1;
const RDI: usize = 7;
/// The direction flag.
const DOWNWARDS: u64 = 0x400;
/// Number of bytes that are compared at a time.
const CHUNK: usize = 512;

/// Consecutive elements, starting at `first` and going up or down.
#[derive(Clone, Copy)]
struct Run {
    first: u64,
    element: u64,
    downwards: bool,
}

impl Run {
    /// The lowest address of the `count` elements that follow the first `done`.
    fn lowest(&self, done: u64, count: u64) -> u64 {
        if self.downwards {
            self.first.wrapping_sub((done + count - 1).wrapping_mul(self.element))
        } else {
            self.first.wrapping_add(done.wrapping_mul(self.element))
        }
    }

    /// Reads `count` elements after the first `done`, in the instruction's order. Returns `count`, or 0 if any are
    /// unreadable.
    fn read(&self, done: u64, count: usize, into: &mut [u8; CHUNK]) -> usize {
        let element = self.element as usize;
        let bytes = &mut into[..count * element];
        if read_own_memory(self.lowest(done, count as u64), bytes) < bytes.len() {
            return 0;
        }
        if self.downwards {
            bytes.reverse();
            bytes.chunks_exact_mut(element).for_each(<[u8]>::reverse);
        }
        count
    }
}

/// Records the bytes that the instruction will access.
pub(super) fn clean_call<S: Sink>(found: &PendingAccess, accesses: &Accesses<'_, S>, clean_call: &mut CleanCall<'_>) {
    let operation = found.what.operation;
    let address_mask = if operation & string::SHORT != 0 { 0xFFFF_FFFF } else { u64::MAX };
    let (element, downwards) = (u64::from(found.what.element), found.context.flags & DOWNWARDS != 0);
    let run = |first| Run { first, element, downwards };
    // The inserted code stored the source address, if the instruction has a source.
    let source = run(found.address);
    let target = run(found.context.general[RDI] & address_mask);
    let count = found.context.general[RCX] & address_mask;
    let mut segment = Segment { accesses, memory: clean_call.memory(), stored: Stored::Unknown };
    let mut touch = |run: Run, count: u64, kind, stored| {
        if count > 0 {
            segment.stored = stored;
            segment.touch(&found.context, run.lowest(0, count), count * element, kind);
        }
    };
    match operation & 15 {
        string::MOVE => {
            touch(source, count, Kind::Read, Stored::Unknown);
            touch(target, count, Kind::Write, copied(source, target, count));
        }
        string::STORE => {
            let stored = Stored::Repeated(found.context.general[0].to_le_bytes(), element as usize);
            touch(target, count, Kind::Write, stored);
        }
        string::LOAD => touch(source, count, Kind::Read, Stored::Unknown),
        string::COMPARE => {
            let count = steps(operation, count, |done, chunk, equal| differ(source, target, done, chunk, equal));
            touch(source, count, Kind::Read, Stored::Unknown);
            touch(target, count, Kind::Read, Stored::Unknown);
        }
        _ => {
            let value = found.context.general[0].to_le_bytes();
            let value = &value[..element as usize];
            let count = steps(operation, count, |done, chunk, equal| {
                let mut bytes = [0; CHUNK];
                let chunk = target.read(done, chunk, &mut bytes);
                let elements = bytes.chunks_exact(element as usize).take(chunk);
                (chunk, elements.take_while(|there| (*there == value) != equal).count())
            });
            touch(target, count, Kind::Read, Stored::Unknown);
        }
    }
}

/// The value that `rep movs` stores. It is unknown if the source and the destination overlap.
fn copied(source: Run, target: Run, count: u64) -> Stored {
    let bytes = count.wrapping_mul(source.element);
    let (from, to) = (source.lowest(0, count), target.lowest(0, count));
    let disjoint = to.wrapping_sub(from) >= bytes && from.wrapping_sub(to) >= bytes;
    if count > 0 && disjoint { Stored::Copied(from) } else { Stored::Unknown }
}

/// Returns how many of `count` elements a `rep cmps` or `rep scas` examines. `look` receives the number of elements
/// done, the number to compare next, and whether equality ends the loop. It returns how many were readable, and how
/// many of those did not end the loop.
fn steps(operation: u8, count: u64, look: impl Fn(u64, usize, bool) -> (usize, usize)) -> u64 {
    let until_equal = operation & string::UNTIL_EQUAL != 0;
    let mut done = 0;
    let mut chunk = CHUNK / 8;
    while done < count {
        let (read, passed) = look(done, chunk.min((count - done) as usize), until_equal);
        done += passed as u64;
        if read == 0 && chunk > 1 {
            // The loop may end before the unreadable memory, so go on one element at a time.
            chunk = 1;
        } else if passed < read || read == 0 {
            // The element that ends the loop, or faults, is accessed too.
            return done + 1;
        }
    }
    done
}

fn differ(source: Run, target: Run, done: u64, chunk: usize, until_equal: bool) -> (usize, usize) {
    let (mut left, mut right) = ([0; CHUNK], [0; CHUNK]);
    let chunk = source.read(done, chunk, &mut left).min(target.read(done, chunk, &mut right));
    let element = source.element as usize;
    let pairs = left.chunks_exact(element).zip(right.chunks_exact(element)).take(chunk);
    (chunk, pairs.take_while(|(left, right)| (left == right) != until_equal).count())
}
