//! Logs how much data a send, a receive or a collective operation has, for the report of a hang.
//!
//! The replay of a default trace cannot ask the library about a datatype. So the recording stores the size before a
//! thread's first call with that datatype, because this call may be the one that hangs.

use super::note;
use crate::call::Call;
use crate::library::{Helper, out};
use crate::receive::OF_SENDRECV;
use crate::{Role, contained, datatype, holds_order, lifecycle, per_thread, role};
use alloc::collections::BTreeMap;
use relive_eventlog::Op;
use relive_mpi_table::{Amount, Argument, Class, Ranks};
use relive_rt::gate::replay::{self, syscalls as replayed};
use relive_trace::record::DATATYPE;

/// What one thread has stored or restored about datatypes, by their handles.
#[derive(Debug, Default)]
pub(crate) struct Sizes {
    bytes: BTreeMap<usize, usize>,
    /// In a recording: the [`datatype::generation`] in which the handles are valid.
    generation: u64,
}

/// The arguments that give the count and the datatype of a buffer.
type Data = (Argument, Argument);

/// Before a call: stores or restores the sizes of those datatypes that [`describe`] will need.
///
/// # Safety
/// The arguments must be valid for the function, or be null handles or invalid ranks, which the library rejects.
#[inline]
pub(crate) unsafe fn exchange(call: &Call<'_>) {
    if !holds_order() || !matches!(role(), Role::RecordContained | Role::ReplayContained) {
        return;
    }
    let data = match call.target.class() {
        Class::Send { .. } | Class::Receive(_) | Class::SendReceiveReplace(_) => [Some((1, 2)), None],
        Class::SendReceive(_) => [Some((1, 2)), Some((OF_SENDRECV[1], OF_SENDRECV[2]))],
        _ => [share_of_collective(call), None],
    };
    for (count, datatype) in data.into_iter().flatten() {
        if role() == Role::ReplayContained {
            restore();
        } else if has_elements(call, count, datatype) && lifecycle::has_world() {
            // SAFETY: guaranteed by the caller.
            unsafe { store(call, call.handle(datatype)) };
        }
    }
}

/// Whether the library may be asked about the datatype. The program's own call must be the one that reports a null handle.
fn has_elements(call: &Call<'_>, count: Argument, datatype: Argument) -> bool {
    call.count(count) > 0 && ![0, call.library.datatype_null].contains(&call.handle(datatype))
}

/// # Safety
/// The datatype must be valid.
unsafe fn size_of_element(call: &Call<'_>, datatype: usize) -> usize {
    let mut bytes = 0;
    // SAFETY: guaranteed by the caller; the size has eight bytes.
    unsafe { call.library.call(Helper::TypeSize, [datatype, out(&mut bytes)]) };
    bytes
}

/// # Safety
/// The datatype must be valid.
unsafe fn store(call: &Call<'_>, datatype: usize) {
    let sizes = &mut *per_thread().sizes.borrow_mut();
    let generation = datatype::generation();
    if sizes.generation != generation {
        *sizes = Sizes { bytes: BTreeMap::new(), generation };
    }
    sizes.bytes.entry(datatype).or_insert_with(|| {
        // SAFETY: guaranteed by the caller. The record has no ranges.
        unsafe {
            let bytes = size_of_element(call, datatype);
            contained::append(DATATYPE, bytes, &datatype.to_le_bytes(), &[]);
            bytes
        }
    });
}

fn restore() {
    replay::deliver_before_operation();
    if !replayed::is_next(DATATYPE.into()) {
        return;
    }
    let taken = contained::take(DATATYPE);
    if let Some(&handle) = contained::read(&mut taken.filler().as_new(), usize::MAX).first_chunk() {
        per_thread().sizes.borrow_mut().bytes.insert(usize::from_le_bytes(handle), taken.result as usize);
    }
    replayed::publish_if_done();
}

/// Logs the size that these arguments give: the number of elements, and the bytes of one, or 0 if that is not known.
///
/// # Safety
/// The datatype must be valid or null, unless there are no elements.
pub(super) unsafe fn describe(call: &Call<'_>, count: Argument, datatype: Argument) {
    let Ok(elements) = usize::try_from(call.count(count)) else { return };
    let handle = call.handle(datatype);
    let bytes = if handle == call.library.byte {
        1
    } else if !has_elements(call, count, datatype) {
        0
    } else if role() == Role::ReplayOrder {
        // SAFETY: guaranteed by the caller.
        unsafe { size_of_element(call, handle) }
    } else {
        per_thread().sizes.borrow().bytes.get(&handle).copied().unwrap_or(0)
    };
    note(Op::MpiSize, elements, bytes, 0);
}

/// One rank's share in a collective operation, if all ranks must agree on it.
fn share_of_collective(call: &Call<'_>) -> Option<Data> {
    let (sent, received) = (call.target.sent?, call.target.entry.function.collective_buffer()?);
    let count_of = |amount| if let Amount::Count(count) | Amount::PerRank(count) = amount { Some(count) } else { None };
    let (sent_count, received_count) = (count_of(sent.amount)?, count_of(received.amount)?);
    // The library ignores the arguments of the other buffer on some ranks, and those of both for a negative root.
    let (buffer, count) = match received.ranks {
        Ranks::Root(root) if call.int(root) >= 0 => (sent, sent_count),
        Ranks::Receivers(root) | Ranks::Others(root) if call.int(root) >= 0 => (received, received_count),
        Ranks::All => (received, received_count),
        _ => return None,
    };
    (call.word(buffer.address) != call.library.abi.in_place).then_some((count, buffer.datatype))
}

/// Logs the size of [`share_of_collective`].
///
/// # Safety
/// The arguments must be valid for the function.
pub(super) unsafe fn describe_collective(call: &Call<'_>) {
    if let Some((count, datatype)) = share_of_collective(call) {
        // SAFETY: the library is about to use the same arguments.
        unsafe { describe(call, count, datatype) };
    }
}
