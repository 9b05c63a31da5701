//! Notices that a chain goes round in a loop, and takes it to the round that matters.

use super::{Follower, Next, RawLink};
use crate::number::{DOMINANCE, Number, Symptom};
use crate::report::{Action, End};
use crate::rounds::{self, Likeness, Onset};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::Slot;

/// A chain passes over at most this many stretches of rounds, each after it has followed this many rounds.
const SKIPS_MAX: usize = 12;
const ROUNDS_FOLLOWED: usize = 2;
/// Each change of a smaller integer may matter, as with a reference count.
const COUNT_MIN: f64 = 64.0;
/// A round stands out if it has changed the value by this share.
const CHANGE_MIN: f64 = 0.2;

/// What a chain has seen of loops.
#[derive(Default)]
pub(super) struct Loops {
    /// The registers through which it has gone since its last store, and the stores since its last skip.
    registers: Vec<(Step, Slot)>,
    stores: Vec<(Step, Slot)>,
    skips: usize,
    /// What a running total was before the round that the chain has skipped to.
    pub(super) baseline: Option<f64>,
    /// The next memory is not read by its step; the chain has skipped to it.
    pub(super) has_skipped: bool,
}

impl Follower<'_, '_> {
    /// Goes on with the register of `slot` before `step`, or before an earlier round's.
    pub(super) fn round_of_register(&mut self, step: &Step, slot: Slot) -> Result<Next, EngineError> {
        let same = self.loops.registers.iter().filter(|(other, part)| other.at.ip == step.at.ip && *part == slot);
        let later: Vec<Step> = same.map(|it| it.0).collect();
        self.loops.registers.push((*step, slot));
        if later.len() == ROUNDS_FOLLOWED
            && self.loops.skips < SKIPS_MAX
            && let Some(number) = self.number(step, slot)?
        {
            let has_summed = self
                .links
                .iter()
                .any(|it| it.at < later[0].at && it.operation.as_ref().is_some_and(|it| !it.selects()));
            let is_exact = !has_summed && self.number(&later[0], slot)? == Some(number);
            let like = Likeness {
                number,
                symptom: self.hint.symptom,
                is_exact,
                is_status: self.hint.is_status,
                base: self.loops.baseline.unwrap_or(0.0),
            };
            let onset = rounds::in_register(self.past, step, slot, like)?;
            if onset.step.at < step.at || onset.earlier.is_some() {
                return self.skip_to(&onset, like, true);
            }
        }
        Ok(Next::value(step, slot))
    }

    /// Skips the rounds before `store`, if the chain has been there before. `load` has read its value from `slot`.
    pub(super) fn round_of_store(
        &mut self,
        load: &Step,
        store: &Step,
        slot: Slot,
    ) -> Result<Option<Next>, EngineError> {
        self.loops.registers.clear();
        let later = || self.loops.stores.iter().filter(|(other, _)| other.at.ip == store.at.ip);
        let updates =
            later().filter(|(other, part)| *part == slot && self.past.layout.is_same_thread(other, store)).count();
        let is_numeric = self.hint.is_float && self.last_operation > 0;
        let rounds = later().count();
        self.loops.stores.push((*store, slot));
        if self.hint.is_pointer || self.loops.skips == SKIPS_MAX || !is_numeric && updates < ROUNDS_FOLLOWED {
            return Ok(None);
        }
        // The rounds of an MPI job go through other ranks, so the chain would never come back to this store.
        let may_leave = self.past.inspector.is_of_rank()
            && self.loops.skips < SKIPS_MAX / 2
            && !self.past.layout.is_on_stack(store, slot.start);
        if rounds == 0 && !may_leave {
            return Ok(None);
        }
        let Some(number) = self.number(load, slot)? else { return Ok(None) };
        let is_due = match number.value() {
            value if !value.is_finite() => true,
            _ if is_numeric && number.is_outlier(self.hint.symptom) => rounds >= ROUNDS_FOLLOWED,
            // A count of errors may be stored again and again without a change.
            _ if self.hint.is_status && !self.crosses_threads => updates >= ROUNDS_FOLLOWED,
            value => updates >= ROUNDS_FOLLOWED && (number.is_float || value.abs() >= COUNT_MIN),
        };
        let like =
            Likeness { number, symptom: self.hint.symptom, is_exact: false, is_status: self.hint.is_status, base: 0.0 };
        let onset = if is_due { rounds::in_memory(self.past, store, slot, like)? } else { None };
        onset.map(|onset| self.skip_to(&onset, like, updates >= ROUNDS_FOLLOWED && onset.slot == slot)).transpose()
    }

    fn skip_to(&mut self, onset: &Onset, like: Likeness, is_total: bool) -> Result<Next, EngineError> {
        // A register may carry the value through an inner loop, and memory through the outer one.
        let stores = if onset.slot.is_memory() { Vec::new() } else { std::mem::take(&mut self.loops.stores) };
        self.loops = Loops { stores, skips: self.loops.skips + 1, ..Loops::default() };
        self.past.steps_seen = 0;
        let number = self.number(&onset.step, onset.slot)?.unwrap_or(like.number);
        let earlier = onset.earlier.map(|bits| Number { bits, ..number }.value());
        if let Some(earlier) = earlier
            && is_total
            && !like.is_exact
            && !like.is_status
            && number.value().is_finite()
        {
            let change = (number.value() - earlier).abs();
            let is_term_bad = number.is_float && Number::new(change.to_bits(), 8, true).is_outlier(like.symptom);
            let scale = if like.symptom == Symptom::Negative { like.number } else { number }.value().abs();
            if change < CHANGE_MIN * scale && !is_term_bad {
                return Ok(Next::End(End::Accumulated));
            }
            // A term that outweighs the total is found without this.
            self.loops.baseline = (change < DOMINANCE * earlier.abs()).then_some(earlier);
        }
        if onset.slot.is_memory() {
            self.loops.has_skipped = true;
        } else {
            self.links
                .push(RawLink { value: Some(number.bits), ..RawLink::new(Action::Skipped, onset.step.at, onset.slot) });
        }
        self.last_operation = self.links.len();
        self.changes = 0;
        Ok(Next::value(&onset.step, onset.slot))
    }
}
