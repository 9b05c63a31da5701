//! Describes the large payloads that a call is about to send, and in a replay copies them into the spool.
//!
//! ```text
//! for each payload: number of runs of receivers · (first rank, length) of each run · hash
//!                   · 0 and its place, or its length and its bytes if the datatype's blocks are unknown
//! ```

use super::changed::{self, Supplied};
use super::place::Place;
use super::{Route, are_left, damaged, each_part, is_large, put, spool, take_hash};
use crate::buffers::{self, Span};
use crate::call::Call;
use crate::library::{Helper, has_option, out};
use crate::receive::{OF_REPLACE, OF_SENDRECV};
use crate::{contained, sent};
use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;
use relive_eventlog::regions::Peers;
use relive_mpi_table::{Amount, Argument, Buffer, Class, Form, Function, Ranks};
use relive_rt::gate::replay::{self, syscalls as replayed};
use relive_sys::linux::constants::PAGE;
use relive_tape::varint;
use relive_trace::control::rank::option;
use relive_trace::record::OFFER;

/// A collective operation that only copies, and is not persistent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Collective {
    sent: Buffer,
    pub(super) received: Buffer,
}

impl Collective {
    pub(crate) fn of(function: &Function) -> Option<Self> {
        (function.only_copies() && function.persistent_request().is_none())
            .then_some(Self { sent: function.sent()?, received: function.collective_buffer()? })
    }
}

/// Whether a call may have an offer.
#[inline]
fn sends(call: &Call<'_>) -> bool {
    match call.target.class() {
        Class::Send { form, .. } => form != Form::Persistent,
        Class::SendReceive(_) | Class::SendReceiveReplace(_) | Class::Start | Class::StartAll => true,
        _ => call.target.collective.is_some(),
    }
}

/// The record of one call so far.
struct Offer<'a> {
    call: &'a Call<'a>,
    bytes: Vec<u8>,
}

/// In a recording, stores the offer of a call that has begun.
///
/// # Safety
/// The arguments must be valid for the function, or be null handles or invalid ranks, which the library rejects.
#[inline]
pub(crate) unsafe fn offer(call: &Call<'_>) {
    if !are_left() || !sends(call) {
        return;
    }
    let mut offer = Offer { call, bytes: Vec::new() };
    // SAFETY: guaranteed by the caller.
    unsafe {
        match (call.target.class(), call.target.collective) {
            (_, Some(collective)) => offer.add_collective(collective),
            (Class::Send { .. }, _) => offer.add_own_message(5),
            (Class::SendReceive(_), _) => offer.add_own_message(OF_SENDRECV[5]),
            (Class::SendReceiveReplace(_), _) => offer.add_own_message(OF_REPLACE[5]),
            _ => sent::started_by(call).iter().for_each(|span| offer.add_message(span)),
        }
        if !offer.bytes.is_empty() {
            contained::append(OFFER, 0, &offer.bytes, &[]);
        }
    }
}

impl Offer<'_> {
    fn has_datatype(&self, at: Argument) -> bool {
        ![0, self.call.library.datatype_null].contains(&self.call.handle(at))
    }

    unsafe fn add_own_message(&mut self, communicator: Argument) {
        let call = self.call;
        if call.int(3) < 0 || !self.has_datatype(2) || !crate::lifecycle::has_world() {
            return;
        }
        // SAFETY: the arguments are those of `MPI_Send`.
        unsafe {
            let span = Span::of(call, 0, 1, 2);
            if is_large(span.bytes()) {
                self.add_message(&span.on(Route::through(call, communicator, call.int(3))));
            }
        }
    }

    unsafe fn add_message(&mut self, span: &Span) {
        if let Some(route) = &span.route {
            // SAFETY: the call is about to send this buffer.
            unsafe { self.add(span, route.members.in_world(route.peer).into_iter()) };
        }
    }

    unsafe fn add_collective(&mut self, Collective { sent, received }: Collective) {
        let (call, in_place) = (self.call, self.call.library.abi.in_place);
        // SAFETY: the argument is the communicator.
        let route = received.communicator.and_then(|at| unsafe { Route::through(call, at, 0) });
        let Some(Route { members, .. }) = route else { return };
        let is_in_place = call.word(sent.address) == in_place;
        let buffer = if is_in_place { received } else { sent };
        if !self.has_datatype(buffer.datatype) {
            return;
        }
        let receivers = match received.ranks {
            Ranks::Root(root) => call.int(root)..call.int(root).saturating_add(1),
            _ => 0..members.size,
        };
        let sends_to_itself = call.word(received.address) != in_place && !matches!(received.ranks, Ranks::Others(_));
        let in_world = |peers: Range<i32>| {
            peers.filter(|&peer| sends_to_itself || peer != members.own).filter_map(|peer| members.in_world(peer))
        };
        let is_same_for_all = matches!(sent.amount, Amount::Count(_));
        // SAFETY: the call is about to send these buffers.
        let mut add = |peer: i32, part: &Span| unsafe {
            if !is_same_for_all {
                self.add(part, in_world(peer..peer + 1));
            } else if part.peers == Peers::Implied && !is_in_place || peer == members.own {
                self.add(part, in_world(receivers.clone()));
            }
        };
        // SAFETY: the communicator is valid, and each array has an element for each member.
        unsafe { buffers::each_span(call, &buffer, &mut |span| each_part(&span, 0, &mut add)) };
    }

    /// # Safety
    /// The buffer must be readable, or be null.
    unsafe fn add(&mut self, span: &Span, receivers: impl Iterator<Item = u32>) {
        if !is_large(span.bytes()) || span.address.wrapping_add_signed(span.layout.hull.0) < PAGE {
            return;
        }
        let mut runs: Vec<Range<u32>> = Vec::new();
        for receiver in receivers {
            match runs.last_mut() {
                Some(last) if last.end == receiver => last.end += 1,
                _ => runs.push(receiver..receiver + 1),
            }
        }
        let place = Place::of(span, span.bytes());
        // SAFETY: guaranteed by the caller.
        let packed = if place.is_none() && !runs.is_empty() { unsafe { self.packed(span) } } else { Vec::new() };
        if runs.is_empty() || place.is_none() && packed.is_empty() {
            return;
        }
        put(&mut self.bytes, runs.len() as u64);
        for run in runs {
            put(&mut self.bytes, run.start.into());
            put(&mut self.bytes, run.len() as u64);
        }
        let place = place.unwrap_or_else(|| place_of(&packed));
        // SAFETY: guaranteed by the caller.
        self.bytes.extend(unsafe { place.hash_as_library() }.to_le_bytes());
        put(&mut self.bytes, packed.len() as u64);
        if packed.is_empty() {
            place.write(&mut self.bytes);
        }
        self.bytes.extend(packed);
    }

    /// The payload as the library packs it; nothing if that fails.
    #[cold]
    unsafe fn packed(&self, span: &Span) -> Vec<u8> {
        let library = self.call.library;
        if i32::try_from(span.bytes()).is_err() {
            return Vec::new();
        }
        let (mut packed, mut position) = (vec![0; span.bytes()], 0i32);
        let (to, room) = (packed.as_mut_ptr().expose_provenance(), packed.len());
        let arguments = [span.address, span.count, span.datatype, to, room, out(&mut position), library.comm_self];
        // SAFETY: the buffer that the program sends, and room for its data.
        if unsafe { library.call(Helper::Pack, arguments) } == 0 { packed } else { Vec::new() }
    }
}

fn place_of(bytes: &[u8]) -> Place {
    Place::of_blocks(core::iter::once((bytes.as_ptr().expose_provenance(), bytes.len())))
}

/// In a replay, takes the offer of a call that has begun, and copies its payloads into the spool if there is one.
/// Returns those that lie in the program's memory.
///
/// # Safety
/// The arguments must be valid for the function.
#[inline]
pub(crate) unsafe fn supply(call: &Call<'_>) -> Vec<Supplied> {
    let mut supplied = Vec::new();
    if !sends(call) {
        // SAFETY: guaranteed by the caller.
        unsafe { changed::supply(call) };
        return supplied;
    }
    replay::deliver_before_operation();
    if !replayed::is_next(OFFER.into()) {
        return supplied;
    }
    let taken = contained::take(OFFER);
    if spool::is_open() {
        let record = contained::read(&mut taken.filler().as_new(), usize::MAX);
        let mut rest = &record[..];
        while !rest.is_empty() {
            let Some((receivers, recorded, place)) = take_payload(&mut rest) else { damaged(call) };
            // SAFETY: the same call sent this memory in the recording.
            let hash = unsafe { place.hash() };
            // The receivers still find it, by its recorded hash. The samples decide whether this is a divergence.
            if !has_option(option::ANY_DATA) && hash != recorded {
                sent::warn(call, "they may be uninitialised");
            }
            for receiver in receivers.iter().cloned().flatten() {
                // SAFETY: as above.
                unsafe { spool::send(call, receiver, recorded, &place) };
            }
            let is_packed =
                place.blocks().next().is_some_and(|it| record.as_ptr_range().contains(&(it.0 as *const u8)));
            if !is_packed {
                supplied.push(Supplied { receivers, place, hash });
            }
        }
    }
    replayed::publish_if_done();
    supplied
}

/// The receivers, the recorded hash and the place of the next payload.
fn take_payload(rest: &mut &[u8]) -> Option<(Vec<Range<u32>>, u64, Place)> {
    let mut next = || u32::try_from(varint::read(rest).ok()?).ok();
    let mut runs = Vec::new();
    for _ in 0..next()? {
        let first = next()?;
        runs.push(first..first.checked_add(next()?)?);
    }
    let hash = take_hash(rest)?;
    let place = match varint::read(rest).ok()? {
        0 => Place::take(rest)?,
        bytes => place_of(rest.split_off(..bytes as usize)?),
    };
    Some((runs, hash, place))
}
