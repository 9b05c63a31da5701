//! Records barrier events so that a departure depends only on the arrivals of its own generation.
//!
//! A generation is one cycle of the barrier (`relive_sys::sync::barrier_generation`). A departure's timestamp is one
//! greater than that of the generation's last arrival, and it does not update the barrier's clock. So a thread that
//! wakes late is not ordered after what a faster thread does next. In a replay by timestamps the barrier's last event
//! is that arrival, because any later one has a larger timestamp.
//!
//! A barrier's generation state is in a table indexed by address, and is never freed. A new barrier at the same address
//! inherits the state, as it inherits the clock. Barriers that find no free slot, and process-shared ones, have no such
//! state. Their departures are ordered after all earlier events on the barrier.

use crate::gate::record;
use crate::state::object_clock::ObjectClock;
use crate::state::thread;
use core::sync::atomic::{AtomicU64, Ordering};
use relive_order::Kind;
use relive_sys::sync::barrier_generation::BarrierGenerations;

/// The generation state of one barrier, on its own cache line.
#[derive(Debug)]
#[repr(align(64))]
struct BarrierSlot {
    barrier: AtomicU64,
    generations: BarrierGenerations,
}

const SLOT_BITS: u32 = 9;

static SLOTS: [BarrierSlot; 1 << SLOT_BITS] =
    [const { BarrierSlot { barrier: AtomicU64::new(0), generations: BarrierGenerations::new() } }; 1 << SLOT_BITS];

/// The calling thread's arrival at a barrier, in a recording.
#[derive(Clone, Copy, Debug)]
pub struct Arrival<'a> {
    object: &'a ObjectClock,
    slot: Option<&'static BarrierSlot>,
    /// The timestamp of the arrival.
    time: u64,
}

impl<'a> Arrival<'a> {
    /// Records the arrival at the barrier at `address`, which has the clock `object` and releases `parties` threads at
    /// a time. `shared` is true if the barrier is process-shared.
    pub fn record(address: usize, object: &'a ObjectClock, parties: u32, shared: bool) -> Self {
        let slot = if shared { None } else { slot(address as u64) };
        if let Some(slot) = slot {
            slot.generations.enter(parties);
        }
        record::shared(&object.clock, Kind::Arrive);
        Self { object, slot, time: thread::current_if_known().map_or(0, crate::state::thread::Thread::clock) }
    }

    /// Records the departure. The barrier itself may already be destroyed.
    pub fn record_departure(&self) {
        match self.slot {
            Some(slot) => {
                let clock = || self.object.clock.load(Ordering::SeqCst);
                record::joining(slot.generations.completed(self.time, clock), Kind::Depart);
            }
            None => record::shared(&self.object.clock, Kind::Depart),
        }
    }
}

fn slot(address: u64) -> Option<&'static BarrierSlot> {
    let slot = &SLOTS[((address >> 3).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (64 - SLOT_BITS)) as usize];
    match slot.barrier.compare_exchange(0, address, Ordering::AcqRel, Ordering::Acquire) {
        Ok(_) => Some(slot),
        Err(owner) => (owner == address).then_some(slot),
    }
}
