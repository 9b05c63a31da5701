//! Takes a chain through one instruction or one call of libm: reads the operands, and goes on with one of them.

use super::{Follower, Next, RawLink, culprit};
use crate::why::callees::callee;
use crate::why::choice::{Choice, Evidence};
use crate::why::decision::{Reach, deciding_test, flags_writer};
use crate::why::number::{DOMINANCE, Hint, Number, Symptom};
use crate::why::past::Writer;
use crate::why::report::{Action, End, Rule};
use crate::why::{condition, go};
use iced_x86::{Mnemonic, Register};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::operation::{Effect, Kind, Operation, effect};
use relive_checkpoints::operands::{Slot, Source};

/// How many steps before a computation are searched for the loads of its inputs.
const NEARBY_STEPS: usize = 16;
/// A call of libm has at most this many steps.
const CALL_STEPS_MAX: usize = 4000;
/// A literal gets to its use through at most this many copies.
const COPIES_MAX: usize = 6;
/// An update of an integer goes on with its earlier value, unless the amount is this many times as large.
const AMOUNT_DOMINANCE: f64 = 1000.0;

/// An operation without names.
#[derive(Clone, Debug)]
pub(in crate::why) struct RawOperation {
    pub(in crate::why) kind: Kind,
    pub(in crate::why) operands: Vec<(Slot, Number)>,
    pub(in crate::why) choice: Option<Choice>,
    /// What `lea` does besides its sum: it multiplies the second operand by the first of these, and adds the second.
    pub(in crate::why) scaling: (u64, i64),
}

impl RawOperation {
    pub(super) fn selects(&self) -> bool {
        self.choice.is_some_and(|it| it.rule == Rule::Selected)
    }
}

/// One write of a value.
#[derive(Clone, Copy)]
pub(super) struct Write<'a> {
    pub(super) step: &'a Step,
    pub(super) slot: Slot,
    /// The value, or else a later step before which the slot still has it.
    pub(super) value: Option<u64>,
    pub(super) user: &'a Step,
}

fn scaling(step: &Step) -> (u64, i64) {
    let lea = &step.instruction;
    if lea.mnemonic() == Mnemonic::Lea {
        (lea.memory_index_scale().into(), lea.memory_displacement64().cast_signed())
    } else {
        (1, 0)
    }
}

impl Follower<'_, '_> {
    /// The value of `slot` before `step`, in the type of the followed value.
    pub(super) fn number(&mut self, step: &Step, slot: Slot) -> Result<Option<Number>, EngineError> {
        self.past.number(step, slot, self.hint.is_float)
    }

    fn result(&mut self, write: Write<'_>) -> Result<Option<u64>, EngineError> {
        match write.value {
            // Constants may have been added to a general register before its use.
            None if write.slot.register.is_gpr64() => {
                Ok(self.past.step_after(write.step)?.and_then(|it| it.value(write.slot)))
            }
            None => self.past.value(write.user, write.slot),
            known => Ok(known),
        }
    }

    pub(super) fn through_instruction(&mut self, write: Write<'_>) -> Result<Next, EngineError> {
        let Write { step, slot, .. } = write;
        self.hint.is_pointer &= slot.size == 8;
        if go::is_in_allocator(self.past, step)? {
            let start = if slot.is_memory() { slot.start } else { write.value.unwrap_or(0) };
            self.links.push(RawLink::new(Action::Allocated, step.at, Slot::memory(start, 0)));
            return Ok(Next::End(if slot.is_memory() { End::Unwritten } else { End::Allocation }));
        }
        // Like any function, those of libm restore the registers that they have saved.
        let may_be_result = !slot.register.is_gpr64() || slot.register == Register::RAX;
        if may_be_result && self.past.layout.is_in_libm(step.at.ip) && !self.past.layout.is_in_libm(write.user.at.ip) {
            return self.through_libm(write);
        }
        let source = match self.masked(step, slot)? {
            Some(source) => source,
            None => match effect(step, slot) {
                Some(Effect::Computes(operation)) => return self.through_operation(write, &operation),
                Some(Effect::Copies(input)) => Source::One(input),
                Some(Effect::Blends { mask, sources }) => match self.past.number(step, mask, false)? {
                    Some(mask) => sources[usize::from(mask.signed() < 0)].map_or(Source::Constant, Source::One),
                    None => Source::Several(Vec::new()),
                },
                Some(Effect::Permutes { index, lanes }) => match self.past.value(step, index)? {
                    Some(number) => Source::One(lanes[number as usize % lanes.len()]),
                    None => Source::Several(Vec::new()),
                },
                None => step.source(slot),
            },
        };
        match source {
            Source::One(input)
                if self.is_frame_address(step, input) || go::is_fixed_register(self.past, step, input)? => {}
            Source::One(input) if input.size <= slot.size.max(8) => return Ok(Next::value(step, input)),
            Source::Constant => {}
            _ if step.stem().starts_with("set")
                && let Some(test) = flags_writer(self.past, step)? =>
            {
                return self.through_test(&test);
            }
            _ => return Ok(self.ends_at(write, End::Computed)),
        }
        let write = if slot.is_memory() { write } else { Write { value: self.result(write)?, ..write } };
        let end = self.ends_at(write, End::Constant);
        Ok(self.behind_flag(write)?.unwrap_or(end))
    }

    fn ends_at(&mut self, Write { step, slot, value, user }: Write<'_>, end: End) -> Next {
        if !slot.is_memory() {
            let action = if end == End::Constant { Action::Set } else { Action::Computed };
            // An intermediate result would mean nothing to the user.
            let value = if end == End::Constant || value == user.value(slot) { value } else { None };
            self.links.push(RawLink { value, ..RawLink::new(action, step.at, slot) });
        }
        Next::End(end)
    }

    /// Whether the instruction takes the address of a local variable.
    fn is_frame_address(&self, step: &Step, input: Slot) -> bool {
        let is_offset = input.register == Register::RBP && step.instruction.mnemonic() == Mnemonic::Lea;
        input.register == Register::RSP || is_offset && self.past.layout.is_on_stack(step, step.get(Register::RBP))
    }

    /// The source of `slot`, if a mask of AVX-512 keeps the instruction from writing it.
    fn masked(&mut self, step: &Step, slot: Slot) -> Result<Option<Source>, EngineError> {
        let instruction = &step.instruction;
        let Some(target) = step.operand(0).filter(|it| instruction.has_op_mask() && !it.register.is_k()) else {
            return Ok(None);
        };
        let Some(mask) = self.past.value(step, Slot::of(instruction.op_mask()))? else { return Ok(None) };
        let offset = slot.start.wrapping_sub(target.start);
        let bytes =
            if step.stem().starts_with("cvt") { slot.size } else { instruction.memory_size().element_size() as u64 };
        if mask >> (offset / bytes.max(1) % 64) & 1 != 0 {
            return Ok(None);
        }
        let kept = step.operand(step.stem().contains("blendm").into()).and_then(|it| it.part(offset, slot.size));
        Ok(Some(match kept {
            Some(kept) if !instruction.zeroing_masking() => Source::One(kept),
            _ => Source::Constant,
        }))
    }

    /// A constant that marks an error says nothing by itself, so the chain goes on with the test that has chosen it.
    fn behind_flag(&mut self, write: Write<'_>) -> Result<Option<Next>, EngineError> {
        if self.hint.symptom != Symptom::Flag
            || self.crosses_threads
            || self.past.layout.is_in_library(write.step.at.ip)
        {
            return Ok(None);
        }
        // Zero is also what a variable begins with, so it counts only as a function's result.
        let is_result =
            write.slot.register == Register::RAX && write.user.get(Register::RSP) > write.step.get(Register::RSP);
        let number = self.result(write)?.map(|bits| Number::new(bits, write.slot.size.min(4), false));
        if !number.is_some_and(|it| it.signed().abs() == 1 || it.bits == 0 && is_result) {
            return Ok(None);
        }
        let Some(test) = deciding_test(self.past, write.step, Reach::NEAR)? else { return Ok(None) };
        self.links.push(RawLink::of_test(&test));
        self.through_test(&test).map(Some)
    }

    fn through_test(&mut self, test: &Step) -> Result<Next, EngineError> {
        let write = Write { step: test, slot: Slot::of(Register::AL), value: None, user: test };
        let next = self.through_operation(write, &Operation::of_test(test))?;
        if let Next::Value(_, input) = next {
            self.hint = condition::hint(self.past, test, input)?;
        }
        Ok(next)
    }

    /// Takes the whole call of libm for one operation.
    fn through_libm(&mut self, write: Write<'_>) -> Result<Next, EngineError> {
        let mut next = *write.step;
        for _ in 0..CALL_STEPS_MAX {
            let Some(step) = self.past.previous(&next)? else { break };
            if !self.past.layout.is_in_libm(step.at.ip) {
                let name = match callee(self.past, &step.instruction)? {
                    None if self.past.layout.is_in_libm(next.at.ip) => self.past.layout.name_in_libm(next.at.ip),
                    name => name,
                };
                if let Some(operation) = name.as_deref().and_then(Operation::of_function) {
                    // This may be the linker's stub, which has no line.
                    let call =
                        self.past.previous(&step)?.filter(|it| it.instruction.near_branch_target() == step.at.ip);
                    return self.through_operation(Write { step: &call.unwrap_or(step), ..write }, &operation);
                }
                if name.is_some() || step.instruction.mnemonic() == Mnemonic::Call {
                    break;
                }
            }
            next = step;
        }
        Ok(self.ends_at(write, End::Computed))
    }

    fn through_operation(&mut self, write: Write<'_>, operation: &Operation) -> Result<Next, EngineError> {
        let (step, Operation { kind, inputs, .. }) = (write.step, operation);
        let is_mask = kind.is_bitwise() && write.slot.register.is_vector_register();
        let takes_floats = operation.takes_floats || is_mask && self.hint.is_float;
        if let (Kind::Conversion | Kind::Comparison, &[input]) = (kind, &inputs[..]) {
            self.change_type(operation.gives_float, takes_floats);
            return Ok(Next::value(step, input));
        }
        let read =
            inputs.iter().map(|&it| self.past.number(step, it, takes_floats)).collect::<Result<Option<Vec<_>>, _>>()?;
        let Some(numbers) = read.filter(|it| !it.is_empty()) else { return Ok(self.ends_at(write, End::Computed)) };
        let mut weighed = numbers.clone();
        if let [_, index] = &mut weighed[..] {
            *index = Number::new(index.bits.wrapping_mul(scaling(step).0), index.size, takes_floats);
        }
        if let Some(input) = self.structural_input(write, operation, &weighed)? {
            return Ok(Next::value(step, input));
        }
        if self.past.layout.is_in_library(step.at.ip) {
            return Ok(self.ends_at(write, End::Computed));
        }
        let slot = Slot { size: write.slot.size.min(inputs[0].size), ..write.slot };
        let value = if *kind == Kind::Comparison { None } else { self.result(write)? };
        let result = Number::new(value.unwrap_or(0), slot.size, operation.gives_float);
        let evidence = Evidence {
            kind: *kind,
            operands: &weighed,
            result,
            symptom: self.hint.symptom,
            baseline: self.loops.baseline,
        };
        let choice = self.choose(step, inputs, &evidence)?;
        log::debug!("{evidence:?} at {:x?}: {choice:?}", step.at);
        if !is_mask || choice.is_none() {
            let operands = inputs.iter().copied().zip(numbers).collect();
            let operation = Some(RawOperation { kind: *kind, operands, choice, scaling: scaling(step) });
            self.links.push(RawLink {
                value: value.map(|_| result.bits),
                operation,
                ..RawLink::new(Action::Computed, step.at, slot)
            });
            self.change_type(result.is_float, takes_floats);
            self.last_operation = self.links.len();
        }
        let Some(choice) = choice else { return Ok(Next::End(End::Computed)) };
        self.note_rival(step, inputs, &evidence, choice);
        self.loops.baseline.take_if(|_| choice.rule != Rule::Updated);
        self.hint = Hint { is_pointer: false, is_float: takes_floats, symptom: evidence.symptom_of(choice) };
        self.whole = None;
        self.past.steps_seen = 0;
        Ok(Next::value(step, inputs[choice.index]))
    }

    fn choose(&mut self, step: &Step, inputs: &[Slot], evidence: &Evidence<'_>) -> Result<Option<Choice>, EngineError> {
        if matches!(inputs, [left, right] if left == right) {
            return Ok(Some(Choice { index: 0, rule: Rule::Only }));
        }
        let choice = evidence.choose();
        // Compilers divide by multiplying with a huge literal.
        if choice.is_some() && (evidence.kind != Kind::Product || evidence.result.is_float) {
            return Ok(choice);
        }
        let mut variables = Vec::new();
        for (index, &input) in inputs.iter().enumerate() {
            if !self.is_literal(step, input, evidence.kind)? {
                variables.push(index);
            }
        }
        // In a fused operation, the addend may be too small to count.
        if let [left, right, addend] = evidence.operands
            && (left.value() * right.value()).abs() > DOMINANCE * addend.value().abs()
        {
            variables.retain(|&index| index < 2);
        }
        variables.dedup_by_key(|index| inputs[*index]);
        Ok(if let [index] = variables[..] { Some(Choice { index, rule: Rule::Variable }) } else { choice })
    }

    /// Whether `slot` has a number before `user` that the code of the same function spells out.
    fn is_literal(&mut self, user: &Step, mut slot: Slot, kind: Kind) -> Result<bool, EngineError> {
        let function = self.past.layout.function(user.at.ip).unwrap_or_default();
        let mut step = *user;
        // The limit of a test is often a local variable or an argument.
        let is_limit = kind == Kind::Comparison;
        for _ in 0..=COPIES_MAX {
            if slot.is_memory() && !(is_limit && self.past.layout.is_on_stack(&step, slot.start)) {
                return Ok(
                    self.past.layout.is_constant(slot.start) && step.instruction.memory_index() == Register::None
                );
            }
            self.past.steps_seen = 0;
            let found = if slot.is_memory() {
                (self.past.memory_writer(&step, slot)?, None)
            } else {
                self.past.register_writer(&step, slot)?
            };
            let (Writer::Instruction(writer, part), value) = found else { break };
            match writer.source(part) {
                _ if value != step.value(slot) || !is_limit && !function.contains(&writer.at.ip) => break,
                Source::Constant => return Ok(true),
                Source::One(input) => slot = input,
                Source::Several(_) => break,
            }
            step = writer;
        }
        Ok(false)
    }

    /// The input to go on with, if the operation on integers computes an address or updates a variable.
    fn structural_input(
        &mut self,
        write: Write<'_>,
        operation: &Operation,
        numbers: &[Number],
    ) -> Result<Option<Slot>, EngineError> {
        let (&[first, second], false) = (numbers, operation.takes_floats || operation.kind == Kind::Comparison) else {
            return Ok(None);
        };
        let addresses = numbers.iter().filter(|it| it.size == 8 && self.past.layout.is_readable(it.bits)).count();
        let offset = match operation.kind {
            Kind::Sum => Some(second.bits),
            Kind::Difference if addresses == 1 => Some(second.bits.wrapping_neg()),
            _ => None,
        };
        if let Some(offset) = offset
            && self.hint.is_pointer
            && first.size == 8
        {
            let chosen = culprit(self.past, [first.bits, offset]);
            self.hint.is_pointer = !self.past.layout.is_readable(numbers[1 - chosen].bits);
            if !self.hint.is_pointer {
                self.hint = Hint::of_index(numbers[chosen].bits);
            }
            return Ok(Some(operation.inputs[chosen]));
        }
        if write.slot.is_memory() && self.past.layout.is_in_library(write.step.at.ip) {
            return Ok(Some(write.slot));
        }
        // An update such as `total += amount` goes on with the variable's earlier value.
        let store = self.links.last().filter(|link| link.action == Action::Stored && !link.is_local);
        let (Some(updated), None) = (store.map(|it| it.slot), &self.loops.baseline) else { return Ok(None) };
        for (index, &input) in operation.inputs.iter().enumerate() {
            let (earlier, amount) = (numbers[index].value().abs(), numbers[1 - index].value().abs());
            let is_outweighed =
                amount > AMOUNT_DOMINANCE * earlier.max(1.0) || operation.kind == Kind::Product && amount == 0.0;
            if !is_outweighed
                && self.nearby_load(write.step, input)?.is_some_and(|load| load.overlap(updated).is_some())
            {
                return Ok(Some(input));
            }
        }
        Ok(None)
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
