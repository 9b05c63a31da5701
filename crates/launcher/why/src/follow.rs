//! Follows one value backwards, from writer to writer, and notes the links on its way. `naming` describes them later.

mod arithmetic;
mod control;
mod heap;
mod loops;
mod rivals;

use super::decision::reads_canary;
use super::failed_call;
use super::number::{Hint, Number, Symptom};
use super::order::{self, Met, Worth};
use super::past::{Counts, HeapCall, Past, Writer};
use super::report::{Action, End, FailedCall, Subject};
use super::trap::Trapped;
pub(crate) use arithmetic::RawOperation;
use arithmetic::Write;
use control::Tail;
pub(crate) use heap::{add_release, freed, reference_count, stale_pointer};
use iced_x86::{Mnemonic, Register};
use loops::Loops;
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::Slot;
use relive_checkpoints::operands::operation::Kind;
use relive_processes::maps::Mapping;
use relive_trace::control::debugger::Moment;
use rivals::Rival;

/// A chain ends after this many changes of a variable in a row, as of a reference count. Copies don't count.
const CHANGES_MAX: usize = 8;
/// It also ends after this many guesses, each of which may have left the right way.
const GUESSES_MAX: usize = 60;
/// These two only bound the time of a search: the links, and the instructions that have handled the value.
const LINKS_MAX: usize = 400;
const WRITERS_MAX: usize = 4000;

/// A link without names.
#[derive(Clone, Debug)]
pub(crate) struct RawLink {
    pub(crate) action: Action,
    pub(crate) at: Moment,
    pub(crate) slot: Slot,
    /// The value, if the slot is a register.
    pub(crate) value: Option<u64>,
    pub(crate) is_local: bool,
    /// The program computes with it as a floating-point number.
    pub(crate) is_float: bool,
    pub(crate) operation: Option<RawOperation>,
    /// For [`Action::Received`]: a moment just after the write.
    pub(crate) after: Option<Moment>,
    pub(crate) call: Option<FailedCall>,
}

/// A chain without names.
#[derive(Clone, Debug)]
pub(crate) struct RawChain {
    pub(crate) subject: Option<Subject>,
    pub(crate) links: Vec<RawLink>,
    pub(crate) end: End,
    /// The value at its start is used as an address.
    pub(crate) is_pointer: bool,
    /// One thread has stored the value, and another has read it.
    pub(crate) crosses_threads: bool,
    /// That reader has not synchronised in between.
    pub(crate) has_interference: bool,
    /// What is known about the value at its end.
    pub(crate) hint: Hint,
    /// Where that value is, if the process has had it from its first step.
    pub(crate) unwritten: Option<Slot>,
}

impl RawChain {
    pub(crate) fn new(links: Vec<RawLink>, end: End) -> Self {
        Self {
            subject: None,
            links,
            end,
            is_pointer: false,
            crosses_threads: false,
            has_interference: false,
            hint: Hint::NONE,
            unwritten: None,
        }
    }

    pub(crate) fn worth(&self) -> Worth {
        worth(&self.links, self.end, self.has_interference)
    }
}

fn worth(links: &[RawLink], end: End, interference: bool) -> Worth {
    let is_event = |link: &RawLink| match link.action {
        Action::Stored => !link.is_local,
        action => matches!(action, Action::Returned | Action::Received),
    };
    let operands = links.last().is_some_and(|link| link.operation.is_some());
    order::worth(end, Met { event: links.iter().any(is_event), operands, interference })
}

impl RawLink {
    pub(crate) fn new(action: Action, at: Moment, slot: Slot) -> Self {
        Self {
            action,
            at,
            slot,
            value: None,
            is_local: false,
            is_float: false,
            operation: None,
            after: None,
            call: None,
        }
    }

    pub(crate) fn of_test(test: &Step) -> Self {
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

/// Follows the value that `slot` has before `step`.
pub(crate) fn follow(past: &mut Past<'_>, step: &Step, slot: Slot, hint: Hint) -> Result<RawChain, EngineError> {
    let (chain, rivals) = Follower::new(past, hint).run(Next::value(step, slot))?;
    rivals::reconsider(past, chain, rivals)
}

/// Follows one part of the bad address of `step`, or the `other` one if another thread has just changed that.
pub(crate) fn follow_address(
    past: &mut Past<'_>,
    step: &Step,
    (slot, hint): (Slot, Hint),
    other: Option<(Slot, Hint)>,
) -> Result<RawChain, EngineError> {
    let mut follower = Follower::new(past, hint);
    if let Some((slot, hint)) = other {
        follower.note_part_of_address(step, slot, hint);
    }
    let (chain, rivals) = follower.run(Next::value(step, slot))?;
    rivals::reconsider(past, chain, rivals)
}

/// Follows the operand that has made an operation trap.
pub(crate) fn follow_trap(past: &mut Past<'_>, trapped: &Trapped) -> Result<RawChain, EngineError> {
    let Trapped { step, operation, result, .. } = trapped;
    // A number that does not fit into another type is too large, whatever its size.
    let symptom =
        if operation.kind == Kind::Conversion && result.value().abs() > 1.0 { Symptom::Huge } else { Symptom::Unknown };
    let mut follower = Follower::new(past, Hint { is_float: true, symptom, ..Hint::NONE });
    let write = Write { step, slot: operation.inputs[0], value: Some(result.bits), user: step };
    let next = follower.through_operation(write, operation)?;
    // The result has never existed.
    follower.links.iter_mut().for_each(|link| link.value = None);
    let (chain, rivals) = follower.run(next)?;
    rivals::reconsider(past, chain, rivals)
}

/// Follows the value that `store` writes to `slot`.
pub(crate) fn follow_store(past: &mut Past<'_>, store: &Step, slot: Slot) -> Result<RawChain, EngineError> {
    let after = past.step_after(store)?;
    let value = after.map(|after| past.value(&after, slot)).transpose()?.flatten();
    let mut follower = Follower::new(past, Hint::NONE);
    follower.links.push(RawLink { value, ..RawLink::new(Action::Stored, store.at, slot) });
    let next = follower.through_instruction(Write { step: store, slot, value, user: &after.unwrap_or(*store) })?;
    let (chain, rivals) = follower.run(next)?;
    rivals::reconsider(past, chain, rivals)
}

#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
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
    has_interference: bool,
    whole: Option<Whole>,
    tail: Tail,
    /// The number of links up to the store of the last status from which the chain has gone on to a test.
    stored_status: Option<usize>,
    /// See [`order::Source::is_guess`].
    is_guess: bool,
    /// The number of choices although no operand stood out.
    guesses: usize,
    /// Whether the value has changed since its last store outside the stack, and how often that was so in a row.
    has_changed: bool,
    changes: usize,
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
            has_interference: false,
            whole: None,
            tail: Tail::default(),
            stored_status: None,
            is_guess: false,
            guesses: 0,
            has_changed: false,
            changes: 0,
        }
    }

    /// Follows the chain to its end. Also returns the operands that it has passed over.
    fn run(mut self, mut next: Next) -> Result<(RawChain, Vec<Rival>), EngineError> {
        let is_pointer = self.hint.is_pointer;
        let mut writers = 0;
        let end = loop {
            next = match next {
                Next::End(end) => break end,
                Next::Value(..)
                    if self.changes >= CHANGES_MAX
                        || self.guesses >= GUESSES_MAX
                        || writers >= WRITERS_MAX
                        || self.links.len() >= LINKS_MAX =>
                {
                    break End::Limit;
                }
                Next::Value(step, slot) => match self.through(&step, slot) {
                    Err(EngineError::Interrupted) if self.past.inspector.is_late() => break End::Limit,
                    next => next?,
                },
            };
            writers += 1;
        };
        self.change_type(false, self.hint.is_float);
        let end = match self.without_fruitless_test(end) {
            // A valid address is no cause, unless a bad access has gone through it.
            End::Allocation if !is_pointer => End::Unknown,
            End::Outside | End::Unwritten if self.guesses > 0 => End::Unknown,
            end => end,
        };
        let Self { links, crosses_threads, has_interference, hint, unwritten, rivals, .. } = self;
        Ok((
            RawChain { subject: None, links, end, is_pointer, crosses_threads, has_interference, hint, unwritten },
            rivals,
        ))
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
        let mut note_count = |address| self.tail.note_count(address);
        let counts = &mut if self.hint.is_status { Counts::Stop } else { Counts::Pass(&mut note_count) };
        let (writer, value) = self.past.register_writer_with(user, slot, counts)?;
        self.has_changed |= slot.register.is_gpr64() && value != user.value(slot);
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
                let may_be_error = slot.register == Register::RAX && !self.hint.is_float;
                let time = step.at..self.past.written_by;
                let links = if may_be_error { failed_call::links(self.past, step.thread, time)? } else { Vec::new() };
                if !links.is_empty() {
                    return Ok(self.ends_at_call(links));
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
        // Pointers are aligned, so the load has used a wrong address.
        let is_misplaced =
            self.hint.is_pointer && slot.size == 8 && !slot.start.is_multiple_of(4) && self.whole.is_none();
        let base = load.accesses().into_iter().find(|it| it.slot == slot && it.base.is_gpr64()).map(|it| it.base);
        if let Some(base) = base.filter(|_| is_misplaced && !self.past.layout.is_in_library(load.at.ip)) {
            self.links.push(read);
            return Ok(Next::value(load, Slot::of(base)));
        }
        if self.past.layout.is_constant(slot.start) {
            // What matters about a table is how the program has chosen the entry.
            let access = load.accesses().into_iter().find(|access| access.slot.overlap(slot).is_some());
            let chooser = access.and_then(|it| [it.index, it.base].into_iter().find(|register| register.is_gpr()));
            self.links.push(read);
            let number = self.number(load, slot)?;
            let end = self.judged(End::Constant, number);
            self.change_type(false, false);
            self.hint.symptom = Symptom::Unknown;
            return Ok(chooser.map_or(Next::End(end), |it| Next::value(load, Slot::of(it))));
        }
        if let Some(index) = self.index_before_block(load, slot)? {
            self.links.push(read);
            return Ok(self.through_index(load, index));
        }
        let writer = self.past.memory_writer(load, slot)?;
        if let Writer::Instruction(store, part) = writer {
            return self.through_store(load, read, &store, part);
        }
        self.links.push(read);
        Ok(match writer {
            Writer::Heap(call) if let Some(index) = self.stray_index(load, slot, &call)? => {
                self.through_index(load, index)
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
            Writer::Nothing => match self.at_start(slot) {
                Next::End(End::Initial) if slot.size <= 8 => {
                    let number: Option<Number> = self.number(load, slot)?;
                    Next::End(self.judged(End::Initial, number))
                }
                next => next,
            },
            Writer::Instruction(..) | Writer::Caller(_) | Writer::Unknown => Next::End(End::Limit),
        })
    }

    /// Goes from the link `read` of `load` to the `store` that has written this `part` of its value.
    fn through_store(&mut self, load: &Step, read: RawLink, store: &Step, part: Slot) -> Result<Next, EngineError> {
        let RawLink { action, slot, .. } = read;
        let is_same_thread = self.past.layout.is_same_thread(store, load);
        if !is_same_thread && !self.crosses_threads && !self.tail.is_stored {
            self.has_interference = !self.past.has_synchronised(load, store.at)?;
        }
        self.crosses_threads |= !is_same_thread;
        let restores = matches!(load.instruction.mnemonic(), Mnemonic::Pop | Mnemonic::Leave | Mnemonic::Ret);
        if !restores || store.instruction.mnemonic() != Mnemonic::Push {
            let is_local = !restores && is_same_thread && self.past.layout.is_on_stack(load, slot.start);
            self.links.push(RawLink { is_local: is_local && action == Action::Read, ..read });
            self.links.push(RawLink { is_local, ..RawLink::new(Action::Stored, store.at, part) });
            self.past.steps_seen = 0;
            if !is_local {
                self.changes += usize::from(std::mem::take(&mut self.has_changed));
                self.tail.is_stored = true;
            }
            if part.size < slot.size && slot.size <= 8 && self.whole.is_none() {
                self.past.inspector.go_to(load.at)?;
                let contents = self.past.inspector.read(slot.start, slot.size as usize)?;
                self.whole = Some(Whole { link: self.links.len() - 1, slot, contents });
            }
            if part == slot
                && action == Action::Read
                && let Some(next) = self.round_of_store(load, store, slot)?
            {
                return Ok(next);
            }
        }
        self.through_instruction(Write { step: store, slot: part, value: None, user: load })
    }
}
