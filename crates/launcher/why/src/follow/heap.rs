//! Takes a chain to the calls that have allocated and freed its memory.

use super::{Follower, Next, RawChain, RawLink, follow, follow_store};
use crate::number::Hint;
use crate::past::{HeapCall, Past};
use crate::report::{Action, End, Subject};
use iced_x86::{Mnemonic, Register};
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
    let Some(read) = read.filter(|read| !past.layout.is_static_data(read.slot.start)) else {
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

/// If the block of `chain` was freed because a count in it fell to zero: the history of that count.
pub(crate) fn reference_count(past: &mut Past<'_>, chain: &RawChain) -> Result<Option<RawChain>, EngineError> {
    /// A destructor lies between the two. The calls that it makes count as one step each.
    const STEPS_MAX: usize = 400;
    let link = |action| chain.links.iter().rfind(|it| it.action == action);
    let Some((free, block)) = link(Action::Freed).zip(link(Action::Allocated)) else { return Ok(None) };
    let mut next = past.inspector.go_to(free.at)?;
    for _ in 0..STEPS_MAX {
        let Some(mut step) = past.previous(&next)?.filter(|it| it.at > block.at) else { break };
        if step.instruction.mnemonic() == Mnemonic::Ret {
            step = past.call_before(&next)?.unwrap_or(step);
        }
        let accesses = step.accesses();
        let count = accesses.iter().find_map(|it| it.slot.overlap(block.slot)).filter(|it| matches!(it.size, 4 | 8));
        if let Some(count) = count
            && past.value(&step, count)? == Some(1)
            // Compilers leave out a store to a block that is about to be freed.
            && (past.value(&next, count)? == Some(0) || subtracts(&next))
        {
            let mut history = match step.written(count) {
                Some(_) => follow_store(past, &step, count)?,
                None => follow(past, &step, count, Hint::NONE)?,
            };
            // Each change may be the wrong one.
            history.end = if history.end == End::Limit { End::Limit } else { End::Unknown };
            return Ok(Some(RawChain { subject: Some(Subject::Count), ..history }));
        }
        next = step;
    }
    Ok(None)
}

fn subtracts(step: &Step) -> bool {
    matches!(step.instruction.mnemonic(), Mnemonic::Sub | Mnemonic::Dec)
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

    /// The index register of `load`, if that is negative and has led out of the live block at its base. What has
    /// written `slot` then does not matter. An unscaled index may be the distance between two arrays.
    pub(super) fn index_before_block(&mut self, load: &Step, slot: Slot) -> Result<Option<Register>, EngineError> {
        let access = load.accesses().into_iter().find(|access| access.slot.overlap(slot).is_some());
        let Some(access) = access.filter(|it| it.base.is_gpr64() && it.index.is_gpr64()) else { return Ok(None) };
        let base = load.get(access.base);
        let is_negative = load.instruction.memory_index_scale() > 1 && load.get(access.index).cast_signed() < 0;
        if !is_negative || self.past.layout.is_on_stack(load, base) || self.past.layout.unwinder.module(base).is_some()
        {
            return Ok(None);
        }
        // Fortran's base of an array with other bounds is no address of that array, and may lie inside any block.
        let home = self.past.heap_call(base, load.at, 0)?;
        let is_outside = home.is_some_and(|it| !it.frees() && it.block.start == base && slot.start < base);
        Ok(is_outside.then_some(access.index))
    }

    /// Goes on with the `index` of `load`.
    pub(super) fn through_index(&mut self, load: &Step, index: Register) -> Next {
        self.change_type(false, false);
        self.hint = Hint::of_index(load.get(index));
        Next::value(load, Slot::of(index))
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
