//! Logs how much data a send, a receive or a collective operation has, for the report of a hang.

use super::note;
use crate::call::Call;
use crate::library::{Helper, out};
use crate::{Role, interpose, role};
use relive_eventlog::Op;
use relive_mpi_table::{Amount, Argument, Ranks};

/// Logs the size that these arguments give. Without the library, only predefined datatypes have a known size.
///
/// # Safety
/// The datatype must be valid or null, unless there are no elements.
pub(super) unsafe fn describe(call: &Call<'_>, count: Argument, datatype: Argument) {
    let Ok(count) = usize::try_from(call.count(count)) else { return };
    let datatype = call.handle(datatype);
    let mut bytes = usize::from(datatype == call.library.byte);
    // The program's own call must be the one that reports a null handle.
    if role() == Role::ReplayOrder && count > 0 && ![0, call.library.datatype_null].contains(&datatype) {
        // SAFETY: guaranteed by the caller; the size has eight bytes.
        unsafe { call.library.call(Helper::TypeSize, [datatype, out(&mut bytes)]) };
    } else if bytes == 0 && count > 0 {
        // SAFETY: guaranteed by the caller.
        bytes = unsafe { predefined_size(call, datatype) }.unwrap_or(0);
    }
    note(Op::MpiSize, count, bytes, 0);
}

/// The size of a predefined datatype, which MPICH has in the handle, and Open MPI in a static object.
///
/// # Safety
/// The datatype must be valid or null.
unsafe fn predefined_size(call: &Call<'_>, datatype: usize) -> Option<usize> {
    const MPICH_BUILTIN: usize = 0x4C;
    /// The offset of `size` in `opal_datatype_t`.
    const OPEN_MPI_SIZE: usize = 24;
    if call.library.abi.handle_bytes == size_of::<u32>() {
        return (datatype >> 24 == MPICH_BUILTIN).then_some(datatype >> 8 & 0xFF);
    }
    // SAFETY: a handle that points into a module is such an object.
    interpose::is_in_module(datatype).then(|| unsafe { *((datatype + OPEN_MPI_SIZE) as *const usize) })
}

/// Logs the size of one rank's share in a collective operation, if all ranks must agree on it.
///
/// # Safety
/// The arguments must be valid for the function.
pub(super) unsafe fn describe_collective(call: &Call<'_>) {
    let Some((sent, received)) = call.target.sent.zip(call.target.entry.function.collective_buffer()) else { return };
    let count_of = |amount| if let Amount::Count(count) | Amount::PerRank(count) = amount { Some(count) } else { None };
    let (Some(sent_count), Some(received_count)) = (count_of(sent.amount), count_of(received.amount)) else { return };
    // The library ignores the arguments of the other buffer on some ranks, and those of both for a negative root.
    let (buffer, count) = match received.ranks {
        Ranks::Root(root) if call.int(root) >= 0 => (sent, sent_count),
        Ranks::Receivers(root) | Ranks::Others(root) if call.int(root) >= 0 => (received, received_count),
        Ranks::All => (received, received_count),
        _ => return,
    };
    if call.word(buffer.address) != call.library.abi.in_place {
        // SAFETY: the library is about to use the same arguments.
        unsafe { describe(call, count, buffer.datatype) };
    }
}
