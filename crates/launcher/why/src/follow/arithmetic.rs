//! Takes a chain through one instruction or one call of libm: reads the operands, and goes on with one of them.

use super::{Follower, Next, RawLink, Tail};
use crate::callees::call_of_libm;
use crate::choice::{Choice, Evidence};
use crate::number::{DOMINANCE, Hint, Number, Symptom};
use crate::past::Writer;
use crate::report::{Action, End, Rule};
use crate::{go, order};
use iced_x86::{Mnemonic, Register};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::operation::{Effect, Kind, Operation, effect};
use relive_checkpoints::operands::{Slot, Source};
use relive_trace::control::debugger::Moment;

/// How many steps before a computation are searched for the loads of its inputs.
const NEARBY_STEPS: usize = 16;
/// A literal gets to its use through at most this many copies.
const COPIES_MAX: usize = 6;
/// An update of an integer goes on with its earlier value, unless the amount is this many times as large.
const AMOUNT_DOMINANCE: f64 = 1000.0;

/// An operation without names.
#[derive(Clone, Debug)]
pub(crate) struct RawOperation {
    pub(crate) kind: Kind,
    pub(crate) operands: Vec<(Slot, Number)>,
    pub(crate) choice: Option<Choice>,
    /// What `lea` does besides its sum: it multiplies the second operand by the first of these, and adds the second.
    pub(crate) scaling: (u64, i64),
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

    pub(super) fn result(&mut self, write: Write<'_>) -> Result<Option<u64>, EngineError> {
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
            // The whole call counts as one operation.
            return match call_of_libm(self.past, step)? {
                Some((call, operation)) => self.through_operation(Write { step: &call, ..write }, &operation),
                None => Ok(self.ends_at(write, End::Computed)),
            };
        }
        let source = match self.masked(step, slot)? {
            Some(source) => source,
            None => match effect(step, slot) {
                Some(Effect::Computes(operation)) => return self.through_operation(write, &operation),
                Some(Effect::Copies(input)) => Source::One(input),
                Some(Effect::Blends { mask, sources }) => self.blended(step, mask, sources)?,
                Some(Effect::Permutes { index, lanes }) => match self.past.value(step, index)? {
                    Some(number) => Source::One(lanes[number as usize % lanes.len()]),
                    None => Source::Several(Vec::new()),
                },
                None => step.source(slot),
            },
        };
        match source {
            Source::One(input)
                if self.is_frame_address(step, input) || go::is_fixed_register(self.past, step, input)? =>
            {
                self.through_constant(write)
            }
            Source::One(input) if step.adds() && input.size <= 8 => self.through_count(write, input),
            Source::One(input) if input.size <= slot.size.max(8) => Ok(Next::value(step, input)),
            Source::Constant => self.through_constant(write),
            _ if let Some(input) = step.carried() => self.through_count(write, input),
            _ if step.stem().starts_with("set")
                || step.instruction.mnemonic() == Mnemonic::Sbb && step.operand(0) == step.operand(1) =>
            {
                self.through_flags(write)
            }
            _ => Ok(self.ends_at(write, End::Computed)),
        }
    }

    pub(super) fn ends_at(&mut self, Write { step, slot, value, user }: Write<'_>, end: End) -> Next {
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

    /// The source that a blend has taken. If that has replaced a status of zero, the mask leads to its test.
    fn blended(&mut self, step: &Step, mask: Slot, sources: [Option<Slot>; 2]) -> Result<Source, EngineError> {
        let Some(bits) = self.past.number(step, mask, false)? else { return Ok(Source::Several(Vec::new())) };
        let taken = usize::from(bits.signed() < 0);
        if self.hint.is_status
            && let Some(other) = sources[1 - taken]
            && self.past.value(step, other)? == Some(0)
        {
            return Ok(Source::One(mask));
        }
        Ok(sources[taken].map_or(Source::Constant, Source::One))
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

    pub(super) fn through_operation(&mut self, write: Write<'_>, operation: &Operation) -> Result<Next, EngineError> {
        let (step, Operation { kind, inputs, .. }) = (write.step, operation);
        let is_mask = kind.is_bitwise() && write.slot.register.is_vector_register();
        let takes_floats = operation.takes_floats || is_mask && self.hint.is_float;
        if let (Kind::Conversion | Kind::Comparison, &[input]) = (kind, &inputs[..]) {
            self.change_type(operation.gives_float, takes_floats);
            self.hint.is_status &= !takes_floats;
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
            self.has_changed = true;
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
            is_status: self.hint.is_status && !takes_floats && *kind != Kind::Comparison,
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
        self.note_factor(step, inputs, &evidence, choice);
        self.take_operand(&evidence, choice);
        Ok(Next::value(step, inputs[choice.index]))
    }

    /// Makes the operand of `choice` the followed value.
    fn take_operand(&mut self, evidence: &Evidence<'_>, choice: Choice) {
        self.loops.baseline.take_if(|_| choice.rule != Rule::Updated);
        self.hint = Hint {
            is_pointer: false,
            is_float: evidence.operands[choice.index].is_float,
            is_status: evidence.passes_status(choice),
            symptom: evidence.symptom_of(choice),
        };
        self.guesses += usize::from(choice.rule == Rule::Guess);
        self.is_guess = order::is_guess(choice.rule, self.hint.is_float).unwrap_or(self.is_guess);
        if !self.hint.is_status {
            self.tail = Tail::default();
        }
        self.changes = 0;
        self.has_changed = false;
        self.whole = None;
        self.past.steps_seen = 0;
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
        Ok(match variables[..] {
            [index] => Some(Choice { index, rule: Rule::Variable }),
            [_, _] if evidence.kind == Kind::Comparison => {
                let [left, right] = [self.made_at(step, inputs[0])?, self.made_at(step, inputs[1])?];
                left.zip(right).map(|(left, right)| Choice { index: usize::from(right > left), rule: Rule::Latest })
            }
            [] => choice,
            // A value that is only just beyond its limit gives no direction.
            _ if self.last_operation == 0 && matches!(evidence.symptom, Symptom::Large | Symptom::Small) => choice,
            _ => choice.or_else(|| evidence.guess()),
        })
    }

    /// When the value of `slot` before `user` was computed, or last stored outside the stack.
    fn made_at(&mut self, user: &Step, mut slot: Slot) -> Result<Option<Moment>, EngineError> {
        let mut step = *user;
        for _ in 0..=COPIES_MAX {
            let (writer, part) = match self.writer(&step, slot)?.0 {
                Writer::Instruction(writer, part) => (writer, part),
                Writer::Outside(call) => return Ok(Some(call.at)),
                Writer::Heap(call) => return Ok(Some(call.at)),
                Writer::Nothing => return Ok(Some(Moment::START)),
                Writer::Caller(_) | Writer::Unknown => break,
            };
            match writer.source(part) {
                _ if slot.is_memory() && !self.past.layout.is_on_stack(&writer, slot.start) => {
                    return Ok(Some(writer.at));
                }
                Source::One(input) => slot = input,
                // A literal is as old as the program.
                Source::Constant => return Ok(Some(Moment::START)),
                Source::Several(_) => return Ok(Some(writer.at)),
            }
            step = writer;
        }
        Ok(None)
    }

    fn writer(&mut self, step: &Step, slot: Slot) -> Result<(Writer, Option<u64>), EngineError> {
        self.past.steps_seen = 0;
        if slot.is_memory() {
            Ok((self.past.memory_writer(step, slot)?, None))
        } else {
            self.past.register_writer(step, slot)
        }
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
            let (Writer::Instruction(writer, part), value) = self.writer(&step, slot)? else { break };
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
            let chosen = order::part_of_address([first.bits, offset], |it| self.past.layout.is_readable(it));
            let other = numbers[1 - chosen].bits;
            if self.past.layout.is_readable(other) {
                self.hint = Hint::of_index(numbers[chosen].bits);
                self.note_part_of_address(write.step, operation.inputs[1 - chosen], Hint::POINTER);
            } else {
                self.note_part_of_address(write.step, operation.inputs[1 - chosen], Hint::of_index(other));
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
            let is_outweighed = amount > AMOUNT_DOMINANCE * earlier.max(1.0)
                || operation.kind == Kind::Product && amount == 0.0
                || self.hint.is_status && earlier == 0.0;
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
