//! Follows one value backwards, from writer to writer, and notes the links on its way. `naming` describes them later.

mod arithmetic;
mod loops;
mod rivals;

use super::decision::reads_canary;
use super::number::{Hint, Symptom};
use super::past::{HeapCall, Past, Writer};
use super::report::{Action, End};
pub(super) use arithmetic::RawOperation;
use arithmetic::Write;
use iced_x86::{Mnemonic, Register};
use loops::Loops;
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::Slot;
use relive_processes::maps::Mapping;
use relive_trace::control::debugger::Moment;
use rivals::Rival;

/// A chain ends after this many links outside a thread's own stack, or this many writers of any kind, with no arithmetic.
const LINKS_MAX: usize = 16;
const WRITERS_MAX: usize = 128;
/// With arithmetic it ends after this many links of any kind.
const ALL_LINKS_MAX: usize = 400;
/// How many ticks before a read are searched for the reuse of its block.
const REUSE_TICKS: u64 = 1 << 22;

/// A link without names.
#[derive(Clone, Debug)]
pub(super) struct RawLink {
    pub(super) action: Action,
    pub(super) at: Moment,
    pub(super) slot: Slot,
    /// The value, if the slot is a register.
    pub(super) value: Option<u64>,
    pub(super) is_local: bool,
    /// The program computes with it as a floating-point number.
    pub(super) is_float: bool,
    pub(super) operation: Option<RawOperation>,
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
    /// What is known about the value at its end.
    pub(super) hint: Hint,
    /// Where that value is, if the process has had it from its first step.
    pub(super) unwritten: Option<Slot>,
}

impl RawChain {
    pub(super) fn new(links: Vec<RawLink>, end: End) -> Self {
        Self { links, end, is_pointer: false, crosses_threads: false, hint: Hint::NONE, unwritten: None }
    }
}

impl RawLink {
    pub(super) fn new(action: Action, at: Moment, slot: Slot) -> Self {
        Self { action, at, slot, value: None, is_local: false, is_float: false, operation: None, after: None }
    }

    pub(super) fn of_test(test: &Step) -> Self {
        Self::new(Action::Tested, test.at, Slot { size: 0, ..Slot::of(Register::RIP) })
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

impl Next {
    fn value(step: &Step, slot: Slot) -> Self {
        Self::Value(Box::new(*step), slot)
    }
}

/// The links for a call of `free`, and for the allocation of its block.
pub(super) fn freed(past: &mut Past<'_>, free: &HeapCall) -> Result<RawChain, EngineError> {
    let mut links = vec![RawLink::of_heap(free)];
    let allocation = past.heap_call(free.block.start, free.at, 0)?;
    links.extend(allocation.filter(|it| it.block.start == free.block.start).as_ref().map(RawLink::of_heap));
    Ok(RawChain { is_pointer: true, ..RawChain::new(links, End::Freed) })
}

/// Follows the value that `slot` has before `step`.
pub(super) fn follow(past: &mut Past<'_>, step: &Step, slot: Slot, hint: Hint) -> Result<RawChain, EngineError> {
    let (chain, rivals) = Follower::new(past, hint).run(Next::value(step, slot))?;
    rivals::reconsider(past, chain, rivals)
}

/// Follows the value that `store` writes to `slot`.
pub(super) fn follow_store(past: &mut Past<'_>, store: &Step, slot: Slot) -> Result<RawChain, EngineError> {
    let after = past.step_after(store)?;
    let value = after.map(|after| past.value(&after, slot)).transpose()?.flatten();
    let mut follower = Follower::new(past, Hint::NONE);
    follower.links.push(RawLink { value, ..RawLink::new(Action::Stored, store.at, slot) });
    let next = follower.through_instruction(Write { step: store, slot, value, user: &after.unwrap_or(*store) })?;
    let (chain, rivals) = follower.run(next)?;
    rivals::reconsider(past, chain, rivals)
}

/// If `chain` ends at the allocation of a block that was freed before the moment `used`, adds that to it.
pub(super) fn add_release(past: &mut Past<'_>, chain: &mut RawChain, used: Moment) -> Result<(), EngineError> {
    let (End::Allocation, Some(allocation)) = (chain.end, chain.links.last().cloned()) else { return Ok(()) };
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
    let mut pointer = follow(past, &step, Slot::of(access.base), Hint::POINTER)?;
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
    hint: Hint,
    /// The number of links up to the last change of the value's type, and up to the last arithmetic.
    typed: usize,
    last_operation: usize,
    loops: Loops,
    rivals: Vec<Rival>,
    unwritten: Option<Slot>,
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

impl<'p, 'a> Follower<'p, 'a> {
    fn new(past: &'p mut Past<'a>, hint: Hint) -> Self {
        past.steps_seen = 0;
        Self {
            past,
            links: Vec::new(),
            hint,
            typed: 0,
            last_operation: 0,
            loops: Loops::default(),
            rivals: Vec::new(),
            unwritten: None,
            crosses_threads: false,
            whole: None,
        }
    }

    /// Follows the chain to its end. Also returns the huge factors that it has passed over.
    fn run(mut self, mut next: Next) -> Result<(RawChain, Vec<Rival>), EngineError> {
        let is_pointer = self.hint.is_pointer;
        let mut writers = 0;
        let end = loop {
            let last_operation = self.last_operation;
            let copies = self.links[last_operation..].iter().filter(|link| !link.is_local).count();
            next = match next {
                Next::End(end) => break end,
                Next::Value(..)
                    if copies >= LINKS_MAX || writers >= WRITERS_MAX || self.links.len() >= ALL_LINKS_MAX =>
                {
                    break End::Limit;
                }
                Next::Value(step, slot) => match self.through(&step, slot) {
                    Err(EngineError::Interrupted) if self.past.inspector.is_late() => break End::Limit,
                    next => next?,
                },
            };
            writers = if self.last_operation == last_operation { writers + 1 } else { 0 };
        };
        self.change_type(false, self.hint.is_float);
        let Self { links, crosses_threads, hint, unwritten, rivals, .. } = self;
        Ok((RawChain { links, end, is_pointer, crosses_threads, hint, unwritten }, rivals))
    }

    /// Notes whether an operation has given a floating-point number, and whether it has taken one.
    fn change_type(&mut self, gives_float: bool, takes_float: bool) {
        for link in &mut self.links[self.typed..] {
            link.is_float = gives_float || self.hint.is_float;
        }
        self.typed = self.links.len();
        self.hint.is_float = takes_float;
    }

    /// Ends the chain at a value that `slot` has had since the first step of the process.
    fn at_start(&mut self, slot: Slot) -> Next {
        if slot.is_memory() && self.past.layout.mapping(slot.start).is_some_and(Mapping::is_shared) {
            return Next::End(End::Shared);
        }
        if self.past.inspector.first_snapshot().is_some() {
            return Next::End(End::Dropped);
        }
        self.unwritten = Some(slot);
        Next::End(if slot.is_memory() { End::Initial } else { End::Outside })
    }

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
                let value = value.map(|bits| bits >> (8 * (part.start - slot.start)));
                match self.through_instruction(Write { step: &step, slot: part, value, user })? {
                    Next::Value(step, input) if !input.is_memory() => self.round_of_register(&step, input)?,
                    next => next,
                }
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
            Writer::Caller(first)
                if slot.register != Register::RAX
                    && self.past.inspector.may_inherit(first.thread)
                    && self.past.previous(&first)?.is_none() =>
            {
                self.at_start(slot)
            }
            Writer::Caller(_) => Next::End(End::Outside),
            Writer::Nothing | Writer::Heap(_) | Writer::Unknown => Next::End(End::Limit),
        })
    }

    fn through_memory(&mut self, load: &Step, slot: Slot) -> Result<Next, EngineError> {
        let slot = self.widened(load, slot)?;
        let action = if std::mem::take(&mut self.loops.has_skipped) { Action::Skipped } else { Action::Read };
        if action == Action::Read && reads_canary(load) {
            return Ok(Next::End(End::Constant));
        }
        let read = RawLink::new(action, load.at, slot);
        if self.past.layout.is_constant(slot.start) {
            // What matters about a table is how the program has chosen the entry.
            let access = load.accesses().into_iter().find(|access| access.slot.overlap(slot).is_some());
            let chooser = access.and_then(|it| [it.index, it.base].into_iter().find(|register| register.is_gpr()));
            self.links.push(read);
            self.change_type(false, false);
            self.hint.symptom = Symptom::Unknown;
            return Ok(chooser.map_or(Next::End(End::Constant), |it| Next::Value(Box::new(*load), Slot::of(it))));
        }
        let writer = self.past.memory_writer(load, slot)?;
        if let Writer::Instruction(store, part) = writer {
            let is_same_thread = self.past.layout.is_same_thread(&store, load);
            self.crosses_threads |= !is_same_thread;
            let restores = matches!(load.instruction.mnemonic(), Mnemonic::Pop | Mnemonic::Leave | Mnemonic::Ret);
            if !restores || store.instruction.mnemonic() != Mnemonic::Push {
                let is_local = !restores && is_same_thread && self.past.layout.is_on_stack(load, slot.start);
                self.links.push(RawLink { is_local: is_local && action == Action::Read, ..read });
                self.links.push(RawLink { is_local, ..RawLink::new(Action::Stored, store.at, part) });
                self.past.steps_seen = 0;
                if part.size < slot.size && slot.size <= 8 && self.whole.is_none() {
                    self.past.inspector.go_to(load.at)?;
                    let contents = self.past.inspector.read(slot.start, slot.size as usize)?;
                    self.whole = Some(Whole { link: self.links.len() - 1, slot, contents });
                }
                if part == slot
                    && action == Action::Read
                    && let Some(next) = self.round_of_store(load, &store, slot)?
                {
                    return Ok(next);
                }
            }
            return self.through_instruction(Write { step: &store, slot: part, value: None, user: load });
        }
        self.links.push(read);
        Ok(match writer {
            Writer::Heap(call) if let Some(index) = self.stray_index(load, slot, &call)? => {
                self.change_type(false, false);
                self.hint = Hint::of_index(load.get(index));
                Next::value(load, Slot::of(index))
            }
            Writer::Heap(call) => self.through_heap(&call, slot)?,
            // Go's allocator does not clear the memory that it gets from the kernel.
            Writer::Outside(step) if self.past.layout.go_function(step.at.ip) == Some("runtime.sysMmap") => {
                Next::End(End::Unwritten)
            }
            Writer::Outside(step) => {
                // The value of another rank matters as much as that of another thread.
                self.crosses_threads |= self.past.inspector.is_of_rank();
                self.links.push(RawLink {
                    after: Some(self.past.written_by),
                    ..RawLink::new(Action::Received, step.at, slot)
                });
                Next::End(End::Outside)
            }
            Writer::Nothing => self.at_start(slot),
            Writer::Instruction(..) | Writer::Caller(_) | Writer::Unknown => Next::End(End::Limit),
        })
    }

    /// The index register of `load`, if that has led from a live block to `slot` in the other block of `call`.
    fn stray_index(&mut self, load: &Step, slot: Slot, call: &HeapCall) -> Result<Option<Register>, EngineError> {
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
}
