//! Goes back to a huge factor that a chain has passed over, if the chain has found no origin.
//!
//! One bad coefficient makes an iteration explode. The iterate soon outgrows the coefficient, so the chain follows the
//! iterate, and ends at ordinary numbers.

use super::{Follower, Next, RawChain};
use crate::why::choice::{Choice, Evidence};
use crate::why::number::{Hint, Symptom};
use crate::why::past::Past;
use crate::why::report::{Action, End, Rule};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::Slot;
use relive_checkpoints::operands::operation::Kind;

/// Each trial costs as much as a chain.
const TRIALS_MAX: usize = 3;

/// A factor that is far too large, although the chain has followed the other one.
pub(super) struct Rival {
    /// The index of the product's link, and of the factor among its operands.
    link: usize,
    operand: usize,
    step: Step,
    slot: Slot,
    magnitude: f64,
}

impl Follower<'_, '_> {
    /// Notes the factor that `choice` has passed over in the last link, if it is far too large as well.
    pub(super) fn note_rival(&mut self, step: &Step, inputs: &[Slot], evidence: &Evidence<'_>, choice: Choice) {
        if choice.rule != Rule::Extreme || !matches!(evidence.kind, Kind::Product | Kind::Fused { .. }) {
            return;
        }
        let operand = 1 - choice.index;
        let number = evidence.operands[operand];
        if number.is_outlier(Symptom::Unknown) && number != evidence.operands[choice.index] {
            let link = self.links.len() - 1;
            self.rivals.push(Rival {
                link,
                operand,
                step: *step,
                slot: inputs[operand],
                magnitude: number.value().abs(),
            });
        }
    }
}

/// Whether the value of `chain` was put into memory at some point. A literal of the formula is no cause.
fn has_origin(chain: &RawChain) -> bool {
    chain.end == End::Constant && chain.links.iter().any(|link| link.action == Action::Stored && !link.is_local)
}

/// Replaces the end of `chain` by the chain of one of its `rivals`, if only that leads to an origin.
pub(super) fn reconsider(
    past: &mut Past<'_>,
    mut chain: RawChain,
    mut rivals: Vec<Rival>,
) -> Result<RawChain, EngineError> {
    if !matches!(chain.end, End::Computed | End::Accumulated | End::Limit) {
        return Ok(chain);
    }
    rivals.sort_by(|one, other| other.magnitude.total_cmp(&one.magnitude));
    rivals.dedup_by(|one, other| one.magnitude.to_bits() == other.magnitude.to_bits());
    for rival in rivals.iter().take(TRIALS_MAX) {
        let hint = Hint { is_pointer: false, is_float: true, symptom: Symptom::Large };
        let other = Follower::new(past, hint).run(Next::value(&rival.step, rival.slot))?.0;
        if has_origin(&other) {
            chain.links.truncate(rival.link + 1);
            let product = chain.links[rival.link].operation.as_mut().expect("a rival is an operand");
            product.choice = Some(Choice { index: rival.operand, rule: Rule::Origin });
            chain.links.extend(other.links);
            chain.end = other.end;
            chain.hint = other.hint;
            chain.crosses_threads |= other.crosses_threads;
            break;
        }
    }
    Ok(chain)
}
