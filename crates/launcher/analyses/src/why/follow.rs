//! Follows one value backwards, from writer to writer, and notes the links on its way. `naming` describes them later.

use super::past::{HeapCall, Past, Writer};
use super::report::{Action, End};
use iced_x86::{Mnemonic, Register};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::{Slot, Source};
use relive_trace::control::debugger::Moment;

/// A chain ends after this many links outside a thread's own stack, or after this many writers of any kind.
const LINKS_MAX: usize = 16;
const WRITERS_MAX: usize = 128;
/// How many steps before a computation are searched for the loads of its inputs.
const NEARBY_STEPS: usize = 16;
/// How many ticks before a read are searched for the reuse of its block.
const REUSE_TICKS: u64 = 1 << 22;

/// A link without names.
#[derive(Clone, Copy, Debug)]
pub(super) struct RawLink {
    pub(super) action: Action,
    pub(super) at: Moment,
    pub(super) slot: Slot,
    /// The value, if the slot is a register.
    pub(super) value: Option<u64>,
    pub(super) is_local: bool,
    /// For [`Action::Received`]: a moment just after the write.
    pub(super) after: Option<Moment>,
}

/// A chain without names.
#[derive(Clone, Debug)]
pub(super) struct RawChain {
    pub(super) links: Vec<RawLink>,
    pub(super) end: End,
    /// The value at its start is used as an address.
    pub(super) is_pointer: bool,
    /// One thread has stored the value, and another has read it.
    pub(super) crosses_threads: bool,
}

impl RawLink {
    pub(super) fn new(action: Action, at: Moment, slot: Slot) -> Self {
        Self { action, at, slot, value: None, is_local: false, after: None }
    }

    fn of_heap(call: &HeapCall) -> Self {
        Self::new(if call.frees() { Action::Freed } else { Action::Allocated }, call.at, call.block)
    }
}

/// Where a chain goes on.
enum Next {
    /// With the value of a slot before a step.
    Value(Box<Step>, Slot),
    End(End),
}

/// The links for a call of `free`, and for the allocation of its block.
pub(super) fn freed(past: &mut Past<'_>, free: &HeapCall) -> Result<RawChain, EngineError> {
    let mut links = vec![RawLink::of_heap(free)];
    let allocation = past.heap_call(free.block.start, free.at, 0)?;
    links.extend(allocation.filter(|it| it.block.start == free.block.start).as_ref().map(RawLink::of_heap));
    Ok(RawChain { links, end: End::Freed, is_pointer: true, crosses_threads: false })
}

/// Follows the value that `slot` has before `step`.
pub(super) fn follow(past: &mut Past<'_>, step: &Step, slot: Slot, is_pointer: bool) -> Result<RawChain, EngineError> {
    let follower = Follower { past, links: Vec::new(), is_pointer, crosses_threads: false, whole: None };
    finish(follower, Next::Value(Box::new(*step), slot))
}

fn finish(mut follower: Follower<'_, '_>, mut next: Next) -> Result<RawChain, EngineError> {
    let is_pointer = follower.is_pointer;
    follower.past.steps_seen = 0;
    let mut writers = 0;
    let end = loop {
        writers += 1;
        let shown = follower.links.iter().filter(|link| !link.is_local).count();
        next = match next {
            Next::End(end) => break end,
            Next::Value(..) if shown >= LINKS_MAX || writers > WRITERS_MAX => break End::Limit,
            Next::Value(step, slot) => match follower.through(&step, slot) {
                Err(EngineError::Interrupted) if follower.past.inspector.is_late() => break End::Limit,
                next => next?,
            },
        };
    };
    Ok(RawChain { links: follower.links, end, is_pointer, crosses_threads: follower.crosses_threads })
}

/// Follows the value that `store` writes to `slot`.
pub(super) fn follow_store(past: &mut Past<'_>, store: &Step, slot: Slot) -> Result<RawChain, EngineError> {
    let mut link = RawLink::new(Action::Stored, store.at, slot);
    if let Some(after) = past.step_after(store)? {
        link.value = past.value(&after, slot)?;
    }
    let mut follower = Follower { past, links: vec![link], is_pointer: false, crosses_threads: false, whole: None };
    let next = follower.through_instruction(store, slot)?;
    finish(follower, next)
}

/// If `chain` ends at the allocation of a block that was freed before the moment `used`, adds that to it.
pub(super) fn add_release(past: &mut Past<'_>, chain: &mut RawChain, used: Moment) -> Result<(), EngineError> {
    let (End::Allocation, Some(&allocation)) = (chain.end, chain.links.last()) else { return Ok(()) };
    let mut limit = used;
    let mut first = None;
    for _ in 0..LINKS_MAX {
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
pub(super) fn stale_pointer(past: &mut Past<'_>, chain: &RawChain) -> Result<Option<RawChain>, EngineError> {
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
    let mut pointer = follow(past, &step, Slot::of(access.base), true)?;
    if pointer.end != End::Allocation || pointer.links.last().and_then(|it| it.slot.overlap(read.slot)).is_none() {
        return Ok(None);
    }
    add_release(past, &mut pointer, read.at)?;
    Ok(Some(pointer).filter(|pointer| pointer.end == End::Freed))
}

/// Of two numbers whose sum is an address, the index of the one that explains it.
pub(super) fn culprit(past: &Past<'_>, values: [u64; 2]) -> usize {
    let is_valid = past.layout.is_readable(values[0].wrapping_add(values[1]));
    match values.iter().position(|&value| past.layout.is_readable(value)) {
        Some(pointer) if is_valid => pointer,
        Some(pointer) => 1 - pointer,
        None if values[0].max(values[1]) > u32::MAX.into() => usize::from(values[1] > values[0]),
        None => usize::from(values[1] < values[0]),
    }
}

struct Follower<'p, 'a> {
    past: &'p mut Past<'a>,
    links: Vec<RawLink>,
    /// The present value is an address, and not yet an index or another number from which that was computed.
    is_pointer: bool,
    crosses_threads: bool,
    whole: Option<Whole>,
}

/// A value that was stored in parts. The chain follows the last part, until it finds where all of them came from.
struct Whole {
    /// The index of the link for the store of that part.
    link: usize,
    slot: Slot,
    contents: Vec<u8>,
}

impl Follower<'_, '_> {
    /// If `load` is a step of a loop that copies the whole value, returns all of its source instead of `slot`.
    fn widened(&mut self, load: &Step, slot: Slot) -> Result<Slot, EngineError> {
        let Some(whole) = &self.whole else { return Ok(slot) };
        let part = self.links[whole.link].slot;
        let source = Slot::memory(slot.start.wrapping_sub(part.start - whole.slot.start), whole.slot.size);
        self.past.inspector.go_to(load.at)?;
        if slot.size != part.size || self.past.inspector.read(source.start, source.size as usize)? != whole.contents {
            return Ok(slot);
        }
        self.links[whole.link].slot = whole.slot;
        self.whole = None;
        Ok(source)
    }

    fn through(&mut self, user: &Step, slot: Slot) -> Result<Next, EngineError> {
        if slot.is_memory() { self.through_memory(user, slot) } else { self.through_register(user, slot) }
    }

    fn through_register(&mut self, user: &Step, slot: Slot) -> Result<Next, EngineError> {
        let (writer, value) = self.past.register_writer(user, slot)?;
        let link = |action, step: &Step| RawLink { value, ..RawLink::new(action, step.at, slot) };
        Ok(match writer {
            Writer::Instruction(step, part) => {
                let next = self.through_instruction(&step, part)?;
                match next {
                    Next::End(End::Constant) => self.links.push(link(Action::Set, &step)),
                    // An intermediate result would mean nothing to the user.
                    Next::End(_) if value != user.value(slot) => {
                        self.links.push(RawLink::new(Action::Computed, step.at, slot));
                    }
                    Next::End(_) => self.links.push(link(Action::Computed, &step)),
                    Next::Value(..) => {}
                }
                next
            }
            Writer::Outside(step) => {
                if let Some(block) = value.and_then(|address| self.past.layout.allocated_block(&step, address)) {
                    self.links.push(RawLink::new(Action::Allocated, step.at, block));
                    return Ok(Next::End(End::Allocation));
                }
                self.links.push(link(Action::Returned, &step));
                Next::End(End::Outside)
            }
            Writer::Caller(entry)
                if slot.register == Register::RDI
                    && let Some(call) = self.past.creation(&entry)? =>
            {
                Next::Value(Box::new(call), Slot { register: Register::RCX, ..slot })
            }
            Writer::Caller(_) => Next::End(End::Outside),
            Writer::Nothing | Writer::Heap(_) | Writer::Unknown => Next::End(End::Limit),
        })
    }

    fn through_memory(&mut self, load: &Step, slot: Slot) -> Result<Next, EngineError> {
        let slot = self.widened(load, slot)?;
        let read = RawLink::new(Action::Read, load.at, slot);
        if self.past.layout.is_constant(slot.start) {
            // What matters about a table is how the program has chosen the entry.
            let access = load.accesses().into_iter().find(|access| access.slot.overlap(slot).is_some());
            let chooser = access.and_then(|it| [it.index, it.base].into_iter().find(|register| register.is_gpr()));
            self.links.push(read);
            return Ok(chooser.map_or(Next::End(End::Constant), |it| Next::Value(Box::new(*load), Slot::of(it))));
        }
        let writer = self.past.memory_writer(load, slot)?;
        if let Writer::Instruction(store, part) = writer {
            let is_same_thread = self.past.layout.is_same_thread(&store, load);
            self.crosses_threads |= !is_same_thread;
            let restores = matches!(load.instruction.mnemonic(), Mnemonic::Pop | Mnemonic::Leave | Mnemonic::Ret);
            if !restores || store.instruction.mnemonic() != Mnemonic::Push {
                let is_local = !restores && is_same_thread && self.past.layout.is_on_stack(load, slot.start);
                self.links.push(RawLink { is_local, ..read });
                self.links.push(RawLink { is_local, ..RawLink::new(Action::Stored, store.at, part) });
                self.past.steps_seen = 0;
                if part.size < slot.size && slot.size <= 8 && self.whole.is_none() {
                    self.past.inspector.go_to(load.at)?;
                    let contents = self.past.inspector.read(slot.start, slot.size as usize)?;
                    self.whole = Some(Whole { link: self.links.len() - 1, slot, contents });
                }
            }
            return self.through_instruction(&store, part);
        }
        self.links.push(read);
        Ok(match writer {
            Writer::Heap(call) => self.through_heap(&call, slot)?,
            Writer::Outside(step) => {
                // The value of another rank matters as much as that of another thread.
                self.crosses_threads |= self.past.inspector.is_of_rank();
                self.links.push(RawLink {
                    after: Some(self.past.written_by),
                    ..RawLink::new(Action::Received, step.at, slot)
                });
                Next::End(End::Outside)
            }
            Writer::Nothing => Next::End(End::Initial),
            Writer::Instruction(..) | Writer::Caller(_) | Writer::Unknown => Next::End(End::Limit),
        })
    }

    fn through_heap(&mut self, call: &HeapCall, slot: Slot) -> Result<Next, EngineError> {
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

    fn through_instruction(&mut self, step: &Step, slot: Slot) -> Result<Next, EngineError> {
        self.is_pointer &= slot.size == 8;
        let input = match step.source(slot) {
            Source::Constant => return Ok(Next::End(End::Constant)),
            Source::One(input) if self.is_frame_address(step, input) => return Ok(Next::End(End::Constant)),
            Source::One(input) if input.size > 8 && slot.register.is_gpr64() => None,
            Source::One(input) => Some(input),
            Source::Several(inputs) => self.main_input(step, &inputs)?,
        };
        Ok(input.map_or(Next::End(End::Computed), |input| Next::Value(Box::new(*step), input)))
    }

    /// Whether the instruction takes the address of a local variable.
    fn is_frame_address(&self, step: &Step, input: Slot) -> bool {
        let is_offset = input.register == Register::RBP && step.instruction.mnemonic() == Mnemonic::Lea;
        input.register == Register::RSP || is_offset && self.past.layout.is_on_stack(step, step.get(Register::RBP))
    }

    /// The input of a computation that the chain follows, if one stands out.
    fn main_input(&mut self, step: &Step, inputs: &[Slot]) -> Result<Option<Slot>, EngineError> {
        let &[first, second] = inputs else { return Ok(None) };
        if self.is_pointer
            && first.size == 8
            && matches!(step.instruction.mnemonic(), Mnemonic::Add | Mnemonic::Lea)
            && let Some(values) = self.past.value(step, first)?.zip(self.past.value(step, second)?)
        {
            let mut values: [u64; 2] = values.into();
            if step.instruction.mnemonic() == Mnemonic::Lea {
                values[1] = values[1].wrapping_mul(step.instruction.memory_index_scale().into());
            }
            let chosen = culprit(self.past, values);
            self.is_pointer = !self.past.layout.is_readable(values[1 - chosen]);
            return Ok(Some(inputs[chosen]));
        }
        // An update such as `total += amount` goes on with the variable's earlier value.
        let updated =
            self.links.last().filter(|link| link.action == Action::Stored && !link.is_local).map(|it| it.slot);
        let loads = [self.nearby_load(step, first)?, self.nearby_load(step, second)?];
        let is_updated = |load: &Option<Slot>| load.zip(updated).is_some_and(|(load, it)| load.overlap(it).is_some());
        Ok(loads.iter().position(is_updated).map(|index| inputs[index]))
    }

    /// The memory from which the thread has just loaded `slot`.
    fn nearby_load(&mut self, user: &Step, mut slot: Slot) -> Result<Option<Slot>, EngineError> {
        let mut step = *user;
        for _ in 0..NEARBY_STEPS {
            if slot.is_memory() && !self.past.layout.is_on_stack(user, slot.start) {
                return Ok(Some(slot));
            }
            let Some(previous) = self.past.previous(&step)? else { break };
            step = previous;
            match step.written(slot).map(|part| step.source(part)) {
                Some(Source::One(input)) => slot = input,
                Some(_) => break,
                None => {}
            }
        }
        Ok(None)
    }
}
