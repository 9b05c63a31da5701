//! Takes a chain to the calls that have allocated and freed its memory.

use super::{Follower, Next, RawChain, RawLink, follow};
use crate::number::Hint;
use crate::past::{HeapCall, Past};
use crate::report::{Action, End};
use iced_x86::Register;
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::Slot;
use relive_trace::control::debugger::Moment;

/// How many calls with the same block are searched for its first release.
const CALLS_MAX: usize = 16;
/// How many ticks before a read are searched for the reuse of its block.
const REUSE_TICKS: u64 = 1 << 22;

/// The links for a call of `free`, and for the allocation of its block.
pub(crate) fn freed(past: &mut Past<'_>, free: &HeapCall) -> Result<RawChain, EngineError> {
    let mut links = vec![RawLink::of_heap(free)];
    let allocation = past.heap_call(free.block.start, free.at, 0)?;
    links.extend(allocation.filter(|it| it.block.start == free.block.start).as_ref().map(RawLink::of_heap));
    Ok(RawChain { is_pointer: true, ..RawChain::new(links, End::Freed) })
}

/// If `chain` ends at the allocation of a block that was freed before the moment `used`, adds that to it.
pub(crate) fn add_release(past: &mut Past<'_>, chain: &mut RawChain, used: Moment) -> Result<(), EngineError> {
    let (End::Allocation, Some(allocation)) = (chain.end, chain.links.last().cloned()) else { return Ok(()) };
    let mut limit = used;
    let mut first = None;
    for _ in 0..CALLS_MAX {
        let call = past.heap_call(allocation.slot.start, limit, allocation.at.clock)?;
        if let Some(call) = call.filter(|call| call.at > allocation.at) {
            limit = call.at;
            first = Some(call).filter(HeapCall::frees).or(first);
            continue;
        }
        if let Some(free) = first {
            chain.links.insert(chain.links.partition_point(|link| link.at > free.at), RawLink::of_heap(&free));
            chain.end = End::Freed;
        }
        break;
    }
    Ok(())
}

/// Checks whether the first read from the heap in `chain` went through a pointer to a freed block, which something has
/// written since. Returns the chain of that pointer if so.
pub(crate) fn stale_pointer(past: &mut Past<'_>, chain: &RawChain) -> Result<Option<RawChain>, EngineError> {
    let read = chain.links.iter().find(|link| link.action == Action::Read && !link.is_local);
    let Some(read) = read.filter(|read| past.layout.unwinder.module(read.slot.start).is_none()) else {
        return Ok(None);
    };
    let since = read.at.clock.saturating_sub(REUSE_TICKS);
    let Some(last) = past.heap_call(read.slot.start, read.at, since)? else { return Ok(None) };
    if !last.frees() && past.heap_call(read.slot.start, last.at, since)?.is_none() {
        return Ok(None);
    }
    let step = past.inspector.go_to(read.at)?;
    let access = step.accesses().into_iter().find(|it| it.slot.overlap(read.slot).is_some() && it.base.is_gpr64());
    let Some(access) = access else { return Ok(None) };
    let mut pointer = follow(past, &step, Slot::of(access.base), Hint::POINTER)?;
    if pointer.end != End::Allocation || pointer.links.last().and_then(|it| it.slot.overlap(read.slot)).is_none() {
        return Ok(None);
    }
    add_release(past, &mut pointer, read.at)?;
    Ok(Some(pointer).filter(|pointer| pointer.end == End::Freed))
}

impl Follower<'_, '_> {
    /// The index register of `load`, if that has led from a live block to `slot` in the other block of `call`.
    pub(super) fn stray_index(
        &mut self,
        load: &Step,
        slot: Slot,
        call: &HeapCall,
    ) -> Result<Option<Register>, EngineError> {
        let access = load.accesses().into_iter().find(|access| access.slot.overlap(slot).is_some());
        let Some(access) = access.filter(|it| it.base.is_gpr64() && it.index.is_gpr64()) else { return Ok(None) };
        let base = load.get(access.base);
        if call.block.range().contains(&base) || !self.past.layout.is_readable(base) {
            return Ok(None);
        }
        let home = self.past.heap_call(base, load.at, 0)?;
        let is_live = home.is_some_and(|it| !it.frees() && it.block.range().contains(&base) && it.at != call.at);
        Ok(is_live.then_some(access.index))
    }

    pub(super) fn through_heap(&mut self, call: &HeapCall, slot: Slot) -> Result<Next, EngineError> {
        if call.frees() {
            self.links.extend(freed(self.past, call)?.links);
            return Ok(Next::End(End::Freed));
        }
        let offset = slot.start - call.block.start;
        let old = if call.moved_from == 0 { None } else { self.past.heap_call(call.moved_from, call.at, 0)? };
        if old.is_some_and(|old| offset < old.block.size) {
            let step = self.past.inspector.go_to(call.at)?;
            self.links.push(RawLink::new(Action::Stored, call.at, slot));
            return Ok(Next::Value(Box::new(step), Slot::memory(call.moved_from + offset, slot.size)));
        }
        self.links.push(RawLink::of_heap(call));
        Ok(Next::End(End::Unwritten))
    }
}
