//! Leaves large payloads out of a self-contained trace, once the rank has stored its budget of them.
//!
//! Such a *gap* names its sender and the hash of its bytes. A sender cannot know what its receivers store, so it
//! describes every large payload in an *offer*, before the call that may never return. When the whole job is replayed,
//! each sender copies what it offers into a spool, and the receiver finds it there by its hash. So nothing here has to
//! know how MPI matches messages.
//!
//! Only plain copies are left out: messages, and the collective operations that compute nothing.

mod changed;
mod hash;
mod members;
mod offers;
mod place;
mod regenerated;
mod spool;

pub(super) use changed::keep;
pub(super) use members::{Cache, Members, communicator_freed, note_message, take_message};
pub(super) use offers::{Collective, offer, supply};

use crate::buffers::Span;
use crate::call::Call;
use crate::library::has_option;
use crate::{Role, divergence, role};
use alloc::vec::Vec;
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicU64};
use place::Place;
use relive_eventlog::regions::Peers;
use relive_mpi_table::{Argument, Ranks};
use relive_rt::gate::operation::Action;
use relive_rt::scheduler;
use relive_rt::state::control;
use relive_tape::varint;
use relive_trace::control::rank::option;
use relive_trace::mpi::marks;

/// A gap and its offer take about 50 bytes of the traces, and several system calls of a replay.
const PAYLOAD_BYTES_MIN: usize = 256;

/// Whose data a buffer gets, or who gets its data.
#[derive(Clone, Debug)]
pub(super) struct Route {
    members: Members,
    /// The root, or the destination of a send.
    peer: i32,
}

/// Whether this recording makes offers and leaves gaps.
#[inline]
pub(super) fn are_left() -> bool {
    role() == Role::RecordContained && has_option(option::HAS_BUDGET)
}

/// With a budget of zero, as in tests, every payload is left out.
#[inline]
fn is_large(bytes: usize) -> bool {
    bytes >= PAYLOAD_BYTES_MIN || bytes > 0 && control::control_block().rank.budget.load(Relaxed) == 0
}

impl Route {
    /// The route through the communicator in the argument `at`. `None` if its payloads are always stored.
    ///
    /// # Safety
    /// The argument must be a communicator, or null.
    #[inline]
    pub(super) unsafe fn through(call: &Call<'_>, at: Argument, peer: i32) -> Option<Self> {
        if !are_left() {
            return None;
        }
        // SAFETY: guaranteed by the caller.
        unsafe { Members::of(call.library, call.handle(at)) }.map(|members| Self { members, peer })
    }

    /// The route into the buffer that a collective operation fills.
    ///
    /// # Safety
    /// The library must have accepted the call's arguments.
    pub(super) unsafe fn of_collective(call: &Call<'_>) -> Option<Self> {
        let received = call.target.collective?.received;
        let root = if let Ranks::Receivers(at) | Ranks::Others(at) = received.ranks { call.int(at) } else { 0 };
        // SAFETY: guaranteed by the caller.
        unsafe { Self::through(call, received.communicator?, root) }
    }

    /// The route of a message that a probe has matched.
    pub(super) fn among(members: Members) -> Self {
        Self { members, peer: 0 }
    }
}

/// Calls `visit` for each part of `span` that belongs to one member of a collective operation, with that member's rank.
pub(super) fn each_part(span: &Span, root: i32, mut visit: impl FnMut(i32, &Span)) {
    match span.peers {
        Peers::Implied => visit(root, span),
        Peers::One(peer) => visit(peer as i32, span),
        Peers::Each(0) => {}
        Peers::Each(count) => {
            let count = count as usize;
            for peer in 0..span.count / count {
                visit(peer as i32, &span.part(peer * count, count));
            }
        }
    }
}

/// Leaves gaps in the buffer that a collective operation has filled, and stores the rest.
///
/// # Safety
/// The buffer must be readable.
pub(super) unsafe fn leave_or_store(call: &mut Call<'_>, span: &Span, route: &Route) {
    each_part(span, route.peer, |peer, part| {
        // SAFETY: guaranteed by the caller.
        if !unsafe { leave(call, part, peer, part.bytes()) } {
            part.store(call, part.count);
        }
    });
}

/// Leaves out the first `bytes` of `span`, which have come from the rank `peer` of its communicator. Returns `false` if
/// the caller must store them.
///
/// # Safety
/// Those bytes must be readable.
pub(super) unsafe fn leave(call: &mut Call<'_>, span: &Span, peer: i32, bytes: usize) -> bool {
    static STORED: AtomicU64 = AtomicU64::new(0);
    static IS_MARKED: AtomicBool = AtomicBool::new(false);
    let rank = &control::control_block().rank;
    let Some(sender) = span.route.as_ref().and_then(|route| route.members.in_world(peer)) else { return false };
    // The sender offers it only once, and the replay has it by then.
    if call.repeats_delivery {
        return true;
    }
    if !is_large(bytes) || STORED.fetch_add(bytes as u64, Relaxed) + bytes as u64 <= rank.budget.load(Relaxed) {
        return false;
    }
    let Some(place) = Place::of(span, bytes) else { return false };
    if !IS_MARKED.load(Relaxed) {
        if !crate::mark_trace(marks::GAPS) {
            return false;
        }
        IS_MARKED.store(true, Relaxed);
    }
    let offset = rank.regenerated_bytes.fetch_add(regenerated::entry_bytes(bytes), Relaxed);
    // SAFETY: guaranteed by the caller.
    let hash = unsafe { place.hash() };
    Gap { sender, offset, hash, place }.write(&mut call.gaps);
    true
}

/// A payload that the trace lacks.
#[derive(Debug, PartialEq, Eq)]
struct Gap {
    /// The sender's rank in the job.
    sender: u32,
    /// Where the file of regenerated payloads has it.
    offset: u64,
    hash: u64,
    place: Place,
}

fn put(into: &mut Vec<u8>, number: u64) {
    varint::write(number, &mut |byte| into.push(byte));
}

fn take_hash(rest: &mut &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(rest.split_off(..size_of::<u64>())?.try_into().ok()?))
}

impl Gap {
    fn write(&self, into: &mut Vec<u8>) {
        put(into, self.sender.into());
        put(into, self.offset);
        into.extend(self.hash.to_le_bytes());
        self.place.write(into);
    }

    fn take(rest: &mut &[u8]) -> Option<Self> {
        let sender = varint::read(rest).ok()?.try_into().ok()?;
        Some(Self { sender, offset: varint::read(rest).ok()?, hash: take_hash(rest)?, place: Place::take(rest)? })
    }
}

/// In a replay, fills the gaps that the end of a call's record lists.
///
/// # Safety
/// The record must be that of this call.
pub(super) unsafe fn fill(call: &Call<'_>, mut listed: &[u8]) {
    while !listed.is_empty() {
        let Some(gap) = Gap::take(&mut listed) else { damaged(call) };
        for (address, bytes) in gap.place.blocks() {
            Action::Writes(address, bytes).report();
            scheduler::at_restored_write(address as u64..(address + bytes) as u64);
        }
        // SAFETY: the library wrote this memory for the same call, with the same addresses.
        unsafe {
            if spool::is_open() {
                spool::receive(call, &gap);
                regenerated::keep(call, &gap);
            } else {
                regenerated::read(call, &gap);
            }
        }
    }
}

#[cold]
fn damaged(call: &Call<'_>) -> ! {
    divergence::impossible(call.pc, format_args!("the record of {} is damaged", call.target.entry))
}

#[cfg(test)]
mod tests {
    use super::{Gap, Place};

    #[test]
    fn a_gap_is_read_back_and_no_part_of_it_passes_for_one() {
        let place = Place::of_blocks([(4096, 8), (4128, 8), (4160, 8), (64, 3)].into_iter());
        let gap = Gap { sender: 300, offset: 1 << 40, hash: u64::MAX - 1, place };
        let mut bytes = Vec::new();
        gap.write(&mut bytes);
        assert!((0..bytes.len()).all(|end| Gap::take(&mut &bytes[..end]).is_none()));
        assert_eq!(Gap::take(&mut &bytes[..]), Some(gap));
    }
}
