//! Offers a payload again if the program has written to it during its send.
//!
//! That is a race with the library, which may have sent the new bytes. The receiver's gap then has their hash, and its
//! replay would not find them in the spool. So the first call that may complete the send looks at the buffer again.

use super::place::Place;
use super::spool;
use crate::call::Call;
use crate::{logged, pending_buffers};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;
use relive_mpi_table::Class;
use relive_rt::state::checked_memory::is_readable;
use relive_sys::sync::lock::Lock;

/// A payload that a replayed call has put into the spool.
#[derive(Debug)]
pub(crate) struct Supplied {
    pub(super) receivers: Vec<Range<u32>>,
    pub(super) place: Place,
    /// The hash of what the replay had there.
    pub(super) hash: u64,
}

/// By the handle of the request.
static PENDING: Lock<BTreeMap<usize, Vec<Supplied>>> = Lock::new(BTreeMap::new());

/// Keeps the payloads of a call that has left them pending.
///
/// # Safety
/// The call must have succeeded.
pub(crate) unsafe fn keep(call: &Call<'_>, payloads: Vec<Supplied>) {
    if payloads.is_empty() {
        return;
    }
    // SAFETY: the call has stored its request, or has started some.
    let request = unsafe {
        match pending_buffers::request_of(call) {
            Some((at, _)) => Some(call.library.read_handle(call.word(at))),
            None => logged::requests_of(call).first().copied(),
        }
    };
    if let Some(request) = request {
        PENDING.lock().entry(request).or_default().extend(payloads);
    }
}

/// # Safety
/// The arguments must be valid for the function.
pub(super) unsafe fn supply(call: &Call<'_>) {
    if !matches!(call.target.class(), Class::Complete(..) | Class::FreeRequest) || PENDING.lock().is_empty() {
        return;
    }
    // SAFETY: guaranteed by the caller.
    for request in unsafe { logged::requests_of(call) } {
        let payloads = PENDING.lock().remove(&request).unwrap_or_default();
        // Such a program may also have unmapped the buffer.
        for Supplied { receivers, place, hash } in payloads.into_iter().filter(|it| is_mapped(&it.place)) {
            // SAFETY: the place is readable.
            unsafe {
                let now = place.hash();
                if now != hash {
                    receivers.into_iter().flatten().for_each(|receiver| spool::send(call, receiver, now, &place));
                }
            }
        }
    }
}

/// Asks the kernel about the two ends. A buffer is unmapped as a whole.
fn is_mapped(place: &Place) -> bool {
    let ends =
        [place.blocks().next().map(|block| block.0), place.blocks().last().map(|(start, bytes)| start + bytes - 1)];
    ends.into_iter().flatten().all(|address| is_readable(address, 1))
}
