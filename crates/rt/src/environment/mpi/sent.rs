//! Checks what a rank sends, in a self-contained trace.
//!
//! Its replay gets the recorded answers whatever it sends, and could so show a run that never happened. It cannot ask
//! the library about datatypes, so the record lists the sampled parts of the buffer, each with its checksum.

use super::buffers::{self, Sample};
use super::call::Call;
use super::divergence::{self, Described};
use super::library::has_option;
use super::{contained, role};
use crate::state::{control, log};
use alloc::vec::Vec;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use relive_mpi::{Buffer, Class};
use relive_trace::control::rank::{likely, option};
use relive_trace::layout::SENT_DATA_SINCE;
use relive_trace::mpi::mix;

/// The offset from the buffer's address (8 bytes), the length (4), the checksum (4), the most words (1) and flags (1).
const PART_BYTES: usize = 18;
const HAS_PADDING: u8 = 1;
const MAY_BE_STRUCT: u8 = 2;

/// The buffer that a call sends.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    buffer: Buffer,
    /// The call overwrites the buffer, so the check comes first. Otherwise the library validates the arguments first.
    pub(super) is_overwritten: bool,
}

impl Sent {
    /// Returns `None` if the trace has no check of this call.
    #[inline]
    pub(super) fn of(call: &Call<'_>) -> Option<Self> {
        if !role().is_contained() || !control::format_is_at_least(SENT_DATA_SINCE) {
            return None;
        }
        let buffer = call.target.sent?;
        let Some(received) = call.target.entry.function.collective_buffer() else {
            let is_overwritten = matches!(call.target.class(), Class::SendReceiveReplace(_));
            return (call.int(3) != call.library.abi.proc_null).then_some(Self { buffer, is_overwritten });
        };
        if call.word(buffer.address) != call.library.abi.in_place {
            return Some(Self { buffer, is_overwritten: false });
        }
        // Only in a reduction, whose buffers have one datatype, is all of the receive buffer an input.
        (received.datatype == buffer.datatype).then_some(Self { buffer: received, is_overwritten: true })
    }

    /// Stores the checksums in a recording, and compares them in a replay.
    ///
    /// # Safety
    /// The call's arguments must be valid.
    pub(super) unsafe fn check(&self, call: &Call<'_>) {
        let start = call.word(self.buffer.address);
        let mut record = Vec::new();
        if role().stores() {
            // SAFETY: guaranteed by the caller.
            unsafe {
                buffers::each_span(call, &self.buffer, &mut |span| {
                    let may_be_struct = span.may_be_struct(span.count);
                    span.each_sample(span.count, |sample| append(&mut record, sample, start, may_be_struct));
                });
            }
            return contained::exchange(&mut record);
        }
        contained::exchange(&mut record);
        if has_option(option::ANY_DATA) {
            return;
        }
        for &[numbers @ .., most, flags] in record.as_chunks::<PART_BYTES>().0 {
            let numbers = u128::from_le_bytes(numbers);
            let sample = Sample {
                address: start.wrapping_add(numbers as usize),
                bytes: (numbers >> 64) as u32 as usize,
                most: most.max(1).into(),
                has_padding: flags & HAS_PADDING != 0,
            };
            // SAFETY: the same call sent these bytes in the recording.
            if unsafe { sample.words() }.fold(0, mix) != (numbers >> 96) as u32 {
                report(call, flags & MAY_BE_STRUCT != 0);
            }
        }
    }
}

/// # Safety
/// The sample must be readable.
unsafe fn append(record: &mut Vec<u8>, sample: Sample, start: usize, may_be_struct: bool) {
    let sample = Sample { bytes: sample.bytes.min(u32::MAX as usize), ..sample };
    record.extend(sample.address.wrapping_sub(start).to_le_bytes());
    record.extend((sample.bytes as u32).to_le_bytes());
    // SAFETY: guaranteed by the caller.
    record.extend(unsafe { sample.words() }.fold(0, mix).to_le_bytes());
    record.push(sample.most as u8);
    record.push(u8::from(sample.has_padding) * HAS_PADDING + u8::from(may_be_struct) * MAY_BE_STRUCT);
}

#[cold]
fn report(call: &Call<'_>, may_be_struct: bool) {
    static HAS_WARNED: AtomicBool = AtomicBool::new(false);
    let described = Described(call.signature());
    if !may_be_struct {
        divergence::diverge(likely::DATA, call.pc, format_args!("{described} sends other data than recorded"));
    }
    if !HAS_WARNED.swap(true, Relaxed) {
        let rank = control::control_block().rank.number.load(Relaxed);
        log::line(format_args!(
            "rank {rank} sends other bytes than recorded in {described}; they are sent as MPI_BYTE or MPI_CHAR and may \
             be padding, so the replay goes on"
        ));
    }
}
