//! Checks what a rank sends, in a self-contained trace.
//!
//! Its replay gets the recorded answers whatever it sends, and could so show a run that never happened. It cannot ask
//! the library about datatypes, so the record lists the sampled parts of the buffer, each with its checksum.

use super::buffers::{self, Sample, Span};
use super::call::Call;
use super::divergence::{self, Described};
use super::gaps::Route;
use super::library::has_option;
use super::{contained, role};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use relive_mpi_table::{Buffer, Class};
use relive_rt::state::{control, log, thread};
use relive_sys::sync::lock::Lock;
use relive_trace::control::flag;
use relive_trace::control::rank::{likely, option};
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
        if !is_checked() {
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
        let is_overwritten = call.target.entry.function.persistent_request().is_none();
        (received.datatype == buffer.datatype).then_some(Self { buffer: received, is_overwritten })
    }

    /// Stores the checksums in a recording, and compares them in a replay.
    ///
    /// # Safety
    /// The call's arguments must be valid.
    pub(super) unsafe fn check(&self, call: &Call<'_>) {
        let mut spans = Vec::new();
        // SAFETY: guaranteed by the caller. The call has stored its request, if it has one.
        unsafe {
            if role().stores() {
                buffers::each_span(call, &self.buffer, &mut |span| spans.push(span));
            }
            match call.target.entry.function.persistent_request() {
                Some(at) => {
                    if matches!(call.target.class(), Class::Send { .. }) {
                        let route = Route::through(call, 5, call.int(3));
                        spans = spans.into_iter().map(|span| span.on(route.clone())).collect();
                    }
                    PERSISTENT.lock().insert(call.library.read_handle(call.word(at)), spans);
                }
                None => check_spans(call, call.word(self.buffer.address), &spans),
            }
        }
    }
}

/// What the persistent requests send, by their handles.
static PERSISTENT: Lock<BTreeMap<usize, Vec<Span>>> = Lock::new(BTreeMap::new());

#[inline]
fn is_checked() -> bool {
    role().is_contained() && !control::quirks().lacks_sent_data_checks
}

/// Before a call: checks the buffers of the persistent requests that it starts, and forgets one that it frees.
///
/// # Safety
/// The call's arguments must be valid.
#[inline]
pub(super) unsafe fn check_requests(call: &Call<'_>) {
    if !is_checked() {
        return;
    }
    // SAFETY: guaranteed by the caller. A call that starts requests is about to send their buffers.
    unsafe {
        match call.target.class() {
            Class::Start if call.word(0) != 0 => check_spans(call, 0, &started_by(call)),
            Class::StartAll if call.word(1) != 0 => check_spans(call, 0, &started_by(call)),
            Class::FreeRequest if call.word(0) != 0 => {
                PERSISTENT.lock().remove(&call.library.read_handle(call.word(0)));
            }
            _ => {}
        }
    }
}

/// In a recording, the buffers that `MPI_Start` or `MPI_Startall` sends.
///
/// # Safety
/// The call's arguments must be valid.
pub(super) unsafe fn started_by(call: &Call<'_>) -> Vec<Span> {
    let (count, array) = if call.target.class() == Class::Start {
        (1, call.word(0))
    } else {
        (call.int(0).max(0) as usize, call.word(1))
    };
    if array == 0 {
        return Vec::new();
    }
    // SAFETY: elements of the program's array.
    let handles = (0..count).map(|index| unsafe { call.library.read_handle(call.library.element(array, index)) });
    handles.filter_map(|handle| PERSISTENT.lock().get(&handle).cloned()).flatten().collect()
}

/// Called when a persistent request has been started, which may give it a new handle.
pub(super) fn request_replaced(old: usize, new: usize) {
    let mut all = PERSISTENT.lock();
    if let Some(spans) = all.remove(&old) {
        all.insert(new, spans);
    }
}

/// Stores the checksums of `spans`, or compares the stored ones. Their addresses are stored relative to `start`.
///
/// # Safety
/// The call must send these buffers.
unsafe fn check_spans(call: &Call<'_>, start: usize, spans: &[Span]) {
    let mut record = Vec::new();
    for span in spans {
        let may_be_struct = span.may_be_struct(span.count);
        // SAFETY: guaranteed by the caller.
        span.each_sample(span.count, |sample| unsafe { append(&mut record, sample, start, may_be_struct) });
    }
    contained::exchange(&mut record);
    if role().stores() || has_option(option::ANY_DATA) {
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
    let thread = thread::current();
    // No race has changed the data then. But the dynamic linker leaves traces of the library's plug-ins on the stack.
    let is_determined = thread.was_always_single_threaded() || thread.serial.is_on();
    if may_be_struct {
        warn(call, "they are sent as MPI_BYTE or MPI_CHAR and may be padding");
    } else if is_determined && !control::has_flag(flag::REBUILT) {
        warn(call, "they may be uninitialised");
    } else {
        let described = Described(call.signature());
        divergence::diverge(likely::DATA, call.pc, format_args!("{described} sends other data than recorded"));
    }
}

/// Says once that the rank sends other bytes, and `why` that need be no divergence.
#[cold]
pub(super) fn warn(call: &Call<'_>, why: &str) {
    static HAS_WARNED: AtomicBool = AtomicBool::new(false);
    if !HAS_WARNED.swap(true, Relaxed) {
        let (rank, described) = (control::control_block().rank.number.load(Relaxed), Described(call.signature()));
        log::line(format_args!(
            "rank {rank} sends other bytes than recorded in {described}; {why}, so the replay goes on"
        ));
    }
}
