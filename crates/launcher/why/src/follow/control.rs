//! Takes a chain from a status to the test that has set it, and judges a constant at its end.

use super::arithmetic::Write;
use super::{Follower, Next, RawLink};
use crate::decision::{choosing_test, flags_writer};
use crate::number::{Number, Symptom};
use crate::order::{self, Source, Way, Worth};
use crate::report::{Action, End};
use crate::{condition, failed_call};
use iced_x86::Register;
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::Slot;
use relive_checkpoints::operands::operation::Operation;

/// What a chain has met since its last arithmetic or test.
#[derive(Default)]
pub(super) struct Tail {
    /// The instructions that have added a constant to the value.
    counts: Vec<u64>,
    /// One of them has done so twice.
    pub(super) is_counted: bool,
    /// The value has been in a variable outside the stack.
    pub(super) is_stored: bool,
}

impl Tail {
    pub(super) fn note_count(&mut self, address: u64) {
        self.is_counted |= self.counts.contains(&address);
        if !self.is_counted {
            self.counts.push(address);
        }
    }
}

impl Follower<'_, '_> {
    /// Goes on from an instruction that has added a constant or a carry to `input`.
    pub(super) fn through_count(&mut self, write: Write<'_>, input: Slot) -> Result<Next, EngineError> {
        self.tail.note_count(write.step.at.ip);
        self.has_changed = true;
        if self.hint.is_status {
            let is_first = self.past.value(write.step, input)? == Some(0);
            if order::way(true, order::Write::Count { is_first }) == Way::Test
                && let Some(test) = choosing_test(self.past, write.step, write.slot, write.user)?
            {
                return self.go_to_test(&test);
            }
        }
        Ok(Next::value(write.step, input))
    }

    /// Goes on from an instruction that has made the value from the flags, as `sete` does.
    pub(super) fn through_flags(&mut self, write: Write<'_>) -> Result<Next, EngineError> {
        match flags_writer(self.past, write.step)? {
            Some(test) => self.through_test(&test),
            None => Ok(self.ends_at(write, End::Computed)),
        }
    }

    pub(super) fn through_constant(&mut self, write: Write<'_>) -> Result<Next, EngineError> {
        let bits = self.result(write)?;
        let number = bits.map(|bits| Number::new(bits, write.slot.size.min(8), self.hint.is_float));
        let is_in_library = self.past.layout.is_in_library(write.step.at.ip);
        if is_in_library && write.slot.register.is_gpr64() && !self.hint.is_float {
            let links = failed_call::in_library(self.past, write.step)?;
            if !links.is_empty() {
                return Ok(self.ends_at_call(links));
            }
        }
        self.ends_at(if write.slot.is_memory() { write } else { Write { value: bits, ..write } }, End::Constant);
        if self.hint.is_status
            && !is_in_library
            && order::way(true, self.kind_of_constant(write, bits)?) == Way::Test
            && let Some(test) = choosing_test(self.past, write.step, write.slot, write.user)?
        {
            return self.go_to_test(&test);
        }
        Ok(Next::End(self.judged(End::Constant, number)))
    }

    fn kind_of_constant(&mut self, write: Write<'_>, bits: Option<u64>) -> Result<order::Write, EngineError> {
        let Write { step, slot, user, .. } = write;
        if bits != Some(0) {
            return Ok(order::Write::Mark);
        }
        let is_answer = if slot.is_memory() {
            !self.past.layout.is_on_stack(step, slot.start) && self.past.value(step, slot)? != Some(0)
        } else {
            slot.register == Register::RAX && user.get(Register::RSP) > step.get(Register::RSP)
        };
        Ok(order::Write::Zero { is_answer })
    }

    /// `end`, unless the constant or initial `number` explains nothing.
    pub(super) fn judged(&self, end: End, number: Option<Number>) -> End {
        let is_of_formula = self.last_operation > 0 && number.is_some_and(|it| it.is_float && it.value() != 0.0);
        let source = Source {
            starts_count: self.tail.is_counted
                && !self.hint.is_pointer
                && number.is_some_and(|it| it.value().abs() <= 1.0),
            is_bare: end == End::Constant && !self.tail.is_stored && (self.hint.is_status || is_of_formula),
            is_guess: self.is_guess || self.guesses > 0,
            is_outlier: number.is_some_and(|it| it.is_outlier(Symptom::Unknown) || it.is_odd_integer()),
        };
        if source.explains() { end } else { End::Unknown }
    }

    /// Ends the chain with the links of a failed system call.
    pub(super) fn ends_at_call(&mut self, links: Vec<RawLink>) -> Next {
        let end = if links.iter().any(|link| link.action == Action::Closed) { End::Closed } else { End::Outside };
        self.links.extend(links);
        Next::End(end)
    }

    fn go_to_test(&mut self, test: &Step) -> Result<Next, EngineError> {
        if self.tail.is_stored && !self.tail.is_counted {
            self.stored_status = Some(self.links.len());
        }
        self.links.push(RawLink::of_test(test));
        self.through_test(test)
    }

    fn through_test(&mut self, test: &Step) -> Result<Next, EngineError> {
        let write = Write { step: test, slot: Slot::of(Register::AL), value: None, user: test };
        self.tail = Tail::default();
        let next = self.through_operation(write, &Operation::of_test(test))?;
        if let Next::Value(_, input) = next {
            self.hint = condition::hint(self.past, test, input)?;
        }
        Ok(next)
    }

    /// The store of a status is an event of its own, so the chain ends there if the test before it has led to nothing.
    pub(super) fn without_fruitless_test(&mut self, end: End) -> End {
        match self.stored_status {
            Some(count) if super::worth(&self.links[count..], end, false) == Worth::Nothing => {
                self.links.truncate(count);
                self.typed = self.typed.min(count);
                End::Constant
            }
            _ => end,
        }
    }
}
