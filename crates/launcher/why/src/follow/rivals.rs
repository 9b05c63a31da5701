//! Goes back to a [`Fork`], and tries the way that the chain has passed over.
//!
//! One bad coefficient makes an iteration explode. The iterate soon outgrows the coefficient, so the chain follows the
//! iterate, and ends at ordinary numbers. And an index looks wrong if another thread has just replaced its array.

use super::{Follower, Next, RawChain};
use crate::choice::{Choice, Evidence};
use crate::number::{Hint, Symptom};
use crate::order::{Fork, Worth};
use crate::past::Past;
use crate::report::Rule;
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::Slot;
use relive_checkpoints::operands::operation::Kind;

/// Each trial costs as much as a chain.
const TRIALS_MAX: usize = 3;

/// An operand that the chain has passed over.
pub(super) struct Rival {
    fork: Fork,
    /// The number of links up to the fork.
    links: usize,
    step: Step,
    slot: Slot,
    hint: Hint,
    /// For a factor: its index among the operands, and its size.
    operand: usize,
    magnitude: f64,
}

impl Follower<'_, '_> {
    /// Notes the factor that `choice` has passed over in the last link, if it is far too large as well.
    pub(super) fn note_factor(&mut self, step: &Step, inputs: &[Slot], evidence: &Evidence<'_>, choice: Choice) {
        if choice.rule != Rule::Extreme || !matches!(evidence.kind, Kind::Product | Kind::Fused { .. }) {
            return;
        }
        let operand = 1 - choice.index;
        let number = evidence.operands[operand];
        if number.is_outlier(Symptom::Unknown) && number != evidence.operands[choice.index] {
            self.rivals.push(Rival {
                fork: Fork::Factors,
                links: self.links.len(),
                step: *step,
                slot: inputs[operand],
                hint: Hint { is_float: true, symptom: Symptom::Large, ..Hint::NONE },
                operand,
                magnitude: number.value().abs(),
            });
        }
    }

    /// Notes the part of the bad address that the chain has passed over. Later sums are about other addresses.
    pub(super) fn note_part_of_address(&mut self, step: &Step, slot: Slot, hint: Hint) {
        if self.past.inspector.has_threads() && self.rivals.is_empty() && !self.tail.is_stored {
            let links = self.links.len();
            self.rivals.push(Rival {
                fork: Fork::Address,
                links,
                step: *step,
                slot,
                hint,
                operand: 0,
                magnitude: f64::MAX,
            });
        }
    }
}

/// Replaces the end of `chain` by the chain of one of its `rivals`, if that finds more.
pub(super) fn reconsider(
    past: &mut Past<'_>,
    mut chain: RawChain,
    mut rivals: Vec<Rival>,
) -> Result<RawChain, EngineError> {
    let taken = chain.worth();
    rivals.retain(|rival| rival.links <= chain.links.len() && rival.fork.prefers_other(taken, Worth::Interference));
    rivals.sort_by(|one, other| other.magnitude.total_cmp(&one.magnitude));
    rivals.dedup_by(|one, other| one.magnitude.to_bits() == other.magnitude.to_bits());
    for rival in rivals.iter().take(TRIALS_MAX) {
        let mut other = Follower::new(past, rival.hint).run(Next::value(&rival.step, rival.slot))?.0;
        if rival.fork.prefers_other(taken, other.worth()) {
            chain.links.truncate(rival.links);
            if rival.fork == Fork::Factors {
                let product = chain.links[rival.links - 1].operation.as_mut().expect("a factor is an operand");
                product.choice = Some(Choice { index: rival.operand, rule: Rule::Origin });
            }
            other.links.splice(..0, chain.links);
            other.crosses_threads |= chain.crosses_threads;
            return Ok(other);
        }
    }
    Ok(chain)
}
