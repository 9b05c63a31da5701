//! Evaluates `fxsave`, `xsave` and the other instructions that save or restore processor state. They access only some
//! components of their memory operand (Intel SDM volume 1, 10.5 and 13.4 to 13.8).

use super::PendingAccess;
use crate::classify::save;
use crate::layout::ones;
use crate::processor::PARTS;
use crate::{Accesses, Sink};
use relive_dbi::{CleanCall, read_own_memory};

/// The number of bytes of an `fxsave` area that the processor accesses.
const LEGACY: u64 = 416;
const HEADER: u64 = 512;
const HEADER_END: u64 = 576;
/// Bit in the header's second word (`XCOMP_BV`): the area has the compacted format.
const COMPACT: u64 = 1 << 63;
const X87: u64 = 1;
const SSE: u64 = 2;
const AVX: u64 = 4;
/// The components for which a clean call knows whether they are in use.
const VECTORS: u64 = 0xE6;

/// Records the bytes that the instruction will access.
pub(super) fn clean_call<S: Sink>(found: &PendingAccess, accesses: &Accesses<'_, S>, clean_call: &mut CleanCall<'_>) {
    let [rax, _, rdx, ..] = found.context.general;
    let wanted = (rax & ones(32) | rdx << 32) & clean_call.enabled();
    // x87 and all other components are assumed to be in use.
    let in_use = clean_call.in_use() | !VECTORS;
    let mut touch = |offset, bytes| found.touch(accesses, clean_call, offset, bytes);
    match found.what.operation {
        save::FXSAVE | save::FXRSTOR => touch(0, LEGACY),
        save::FNSAVE | save::FRSTOR => touch(0, u64::from(found.what.lanes)),
        save::XSAVE | save::XSAVEOPT => {
            let parts = if found.what.operation == save::XSAVE { wanted } else { wanted & in_use };
            touch(HEADER, 8);
            for_parts(accesses, wanted, parts, false, &mut touch);
        }
        save::XSAVEC => {
            touch(HEADER, 16);
            for_parts(accesses, wanted, wanted & in_use, true, &mut touch);
        }
        _ => {
            touch(HEADER, 64);
            let mut header = [0; 16];
            if read_own_memory(found.address + HEADER, &mut header) == header.len() {
                let [there, form] = [&header[..8], &header[8..]]
                    .map(|word| word.iter().rev().fold(0, |value, byte| value << 8 | u64::from(*byte)));
                let compact = form & COMPACT != 0;
                for_parts(accesses, if compact { form } else { wanted }, wanted & there, compact, &mut touch);
            }
        }
    }
}

/// Records the components `parts` of a save area whose layout has space for the components `present`.
fn for_parts<S>(accesses: &Accesses<'_, S>, present: u64, parts: u64, compact: bool, touch: &mut impl FnMut(u64, u64)) {
    if parts & X87 != 0 {
        touch(0, 24);
        touch(32, 128);
    }
    if parts & (SSE | AVX) != 0 {
        touch(24, 8);
    }
    if parts & SSE != 0 {
        touch(160, 256);
    }
    let mut next = HEADER_END;
    for part in (2..PARTS).filter(|part| present >> part & 1 != 0) {
        let (begin, bytes, aligned) = accesses.processor.parts[part];
        let begin = match compact {
            true if aligned => next.next_multiple_of(64),
            true => next,
            false => u64::from(begin),
        };
        next = begin + u64::from(bytes);
        if parts >> part & 1 != 0 {
            touch(begin, u64::from(bytes));
        }
    }
}
