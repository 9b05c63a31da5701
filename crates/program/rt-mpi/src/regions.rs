//! Stores in a self-contained trace what only the library knows about a call: where its buffers lie
//! ([`relive_eventlog::regions`]), or the members of its new communicator. A replay passes that to the event log, from
//! which the launcher finds the byte of the sender that became a byte of the receiver. The race detector
//! gets the [`pending_buffers`](crate::pending_buffers) from it.

use crate::buffers::{self, Span};
use crate::call::Call;
use crate::receive::{OF_REPLACE, OF_SENDRECV};
use crate::{contained, datatype, logged, per_thread, role};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicU64, Ordering};
use relive_eventlog::regions::{BYTES, Item, Peers, Region};
use relive_mpi_table::{Amount, Argument, Class, Output};
use relive_rt::state::control;

/// The datatypes that one thread has defined in the trace since the program last freed one.
#[derive(Debug, Default)]
pub(super) struct StoredTypes {
    generation: u64,
    /// By handle.
    numbers: BTreeMap<usize, u64>,
}

/// Stores or restores [`Call::description`].
///
/// # Safety
/// The call must have succeeded.
#[inline(always)]
pub(super) unsafe fn exchange(call: &mut Call<'_>) {
    if !role().is_contained() || control::quirks().lacks_mpi_buffers {
        return;
    }
    let target = call.target;
    let receives = matches!(target.class(), Class::Receive(_) | Class::MatchedReceive(_));
    if !(target.regroups || target.packs || receives || target.sent.is_some() || leaves_pending(call)) {
        return;
    }
    if role().stores() {
        // SAFETY: the library has accepted the arguments.
        call.description = unsafe { if target.regroups { logged::new_members(call) } else { describe(call) } };
    }
    contained::exchange(&mut call.description);
}

/// Whether the call may return while the library has its buffers. A partitioned receive does not count, because the
/// program may read each part as it arrives.
fn leaves_pending(call: &Call<'_>) -> bool {
    let target = call.target;
    let is_filled =
        |output: &Output| matches!(output, Output::Buffer(it) if !matches!(it.amount, Amount::Partitions(..)));
    let has_buffer = || target.sent.is_some() || target.entry.function.outputs.iter().any(is_filled);
    (target.access.is_some() || matches!(target.class(), Class::Request { .. }) && has_buffer())
        && !control::quirks().describes_fewer_buffers
}

struct Description<'a> {
    call: &'a Call<'a>,
    bytes: Vec<u8>,
}

unsafe fn describe(call: &Call<'_>) -> Vec<u8> {
    let mut all = Description { call, bytes: Vec::new() };
    let has_peer = |at: Argument| call.int(at) != call.library.abi.proc_null;
    // SAFETY: the library has accepted the arguments. It need not have looked at those for `MPI_PROC_NULL`.
    unsafe {
        match call.target.class() {
            _ if call.target.packs => all.add_packing(),
            Class::Send { .. } if has_peer(3) => all.add(true, &Span::of(call, 0, 1, 2)),
            Class::Receive(_) if !has_peer(3) => {}
            Class::Receive(_) | Class::MatchedReceive(_) => all.add(false, &Span::of(call, 0, 1, 2)),
            class @ (Class::SendReceive(_) | Class::SendReceiveReplace(_)) => {
                let [address, count, datatype, source, ..] =
                    if matches!(class, Class::SendReceive(_)) { OF_SENDRECV } else { OF_REPLACE };
                if has_peer(3) {
                    all.add(true, &Span::of(call, 0, 1, 2));
                }
                if has_peer(source) {
                    all.add(false, &Span::of(call, address, count, datatype));
                }
            }
            _ if call.target.access.is_some_and(|(_, target)| !has_peer(target)) => {}
            _ if leaves_pending(call) || call.target.entry.function.collective_buffer().is_some() => {
                if let Some(sent) = call.target.sent {
                    buffers::each_span(call, &sent, &mut |span| all.add(true, &span));
                }
                for output in call.target.entry.function.outputs {
                    if let Output::Buffer(received) = output {
                        buffers::each_span(call, received, &mut |span| all.add(false, &span));
                    }
                }
            }
            _ => {}
        }
    }
    all.bytes
}

impl Description<'_> {
    fn push(&mut self, item: Item) {
        item.write(&mut |byte| self.bytes.push(byte));
    }

    unsafe fn add(&mut self, is_sent: bool, span: &Span) {
        if span.count > 0 {
            // SAFETY: the datatype of a span with elements is valid.
            let datatype = unsafe { self.define(span.datatype) };
            let (address, count) = (span.address as u64, span.count as u64);
            self.push(Item::Region(Region { is_sent, peers: span.peers, address, count, datatype }));
        }
    }

    unsafe fn add_packing(&mut self) {
        let call = self.call;
        let packs = call.target.entry.function.name == "Pack";
        let (typed, packed, position) = if packs { (0, 3, 5) } else { (3, 0, 2) };
        // SAFETY: the call has accepted the datatype, and has written the new position.
        unsafe {
            let span = Span::of(call, typed, typed + 1, typed + 2);
            let end = call.word(packed) + crate::outputs::read(call, position, call.target.entry.is_large);
            self.add(packs, &span);
            let address = end.wrapping_sub(span.bytes()) as u64;
            self.push(Item::Region(Region {
                is_sent: !packs,
                peers: Peers::Implied,
                address,
                count: span.bytes() as u64,
                datatype: BYTES,
            }));
        }
    }

    /// The number of a datatype. Adds its definition if it is new.
    unsafe fn define(&mut self, handle: usize) -> u64 {
        static NEXT: AtomicU64 = AtomicU64::new(BYTES + 1);
        let mut stored = per_thread().stored_types.take();
        let generation = datatype::generation();
        if stored.generation != generation {
            stored = StoredTypes { generation, numbers: BTreeMap::new() };
        }
        let number = *stored.numbers.entry(handle).or_insert_with(|| {
            let number = NEXT.fetch_add(1, Ordering::Relaxed);
            // SAFETY: the caller passes a valid handle.
            let layout = unsafe { datatype::in_message_order(self.call.library, handle) };
            self.push(Item::Datatype { number, extent: layout.extent as i64 });
            for &(offset, bytes) in layout.exact_blocks() {
                self.push(Item::Block { offset: offset as i64, bytes: bytes as u64 });
            }
            number
        });
        per_thread().stored_types.replace(stored);
        number
    }
}
