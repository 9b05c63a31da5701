//! `--at`: starts at a position that the user has named.

use super::follow::{RawChain, follow_store};
use super::layout::Layout;
use super::past::Past;
use super::start::{Start, Suspect};
use super::{End, Failure, WhyError};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::{Inspector, Step};
use relive_checkpoints::operands::Slot;
use relive_session::replay::Replayer;
use relive_trace::control::debugger::Moment;

/// Replays up to `at`.
pub(crate) fn reach(replayer: &Replayer, inspector: &mut Inspector<'_>, at: Moment) -> Result<Step, WhyError> {
    let layout = Layout::new(replayer, inspector.mappings()?);
    inspector.set_heap_functions(layout.heap_functions.unwrap_or_default())?;
    if inspector.first_snapshot().is_some_and(|first| at.clock < first.clock) {
        return Err(WhyError::BeforeSnapshot);
    }
    match inspector.go_to(at) {
        Ok(step) if step.at == at || at.ip == 0 && step.at.clock >= at.clock => Ok(step),
        // The kernel and the runtime have no steps. The program's last instruction stands for them.
        Ok(step) if step.at.clock == at.clock && (at.is_in_kernel() || at.called().is_some()) => {
            let call = inspector.steps_before(step.thread, at, 1)?.pop().ok_or(WhyError::NoSuchMoment)?;
            Ok(inspector.go_to(call.at)?)
        }
        Ok(_) | Err(EngineError::Unrepeatable) => Err(WhyError::NoSuchMoment),
        Err(error) => Err(error.into()),
    }
}

/// What is followed from `step`. A push or a call stores nothing that the program has asked for.
pub(crate) fn start(step: &Step) -> Start {
    let store = step
        .accesses()
        .into_iter()
        .find(|it| it.writes && it.slot.size > 0 && !step.instruction.is_stack_instruction());
    let suspect = store.map_or(Suspect::Path, |it| Suspect::Stored(it.slot));
    Start { failure: Failure::Position, step: *step, suspect }
}

/// The chain of what `store` writes to `slot`. If that is a vector of results, each of its first elements has one.
pub(crate) fn stored(past: &mut Past<'_>, store: &Step, slot: Slot) -> Result<Vec<RawChain>, EngineError> {
    const ELEMENTS_MAX: u64 = 4;
    let whole = follow_store(past, store, slot)?;
    let Some(last) = whole.links.last().filter(|it| it.slot.size > 8 && whole.end == End::Computed) else {
        return Ok(vec![whole]);
    };
    let bytes = (past.inspector.instruction_at(last.at.ip)?.memory_size().element_size() as u64).clamp(1, 8);
    (0..ELEMENTS_MAX)
        .filter_map(|index| slot.part(index * bytes, bytes))
        .map(|it| follow_store(past, store, it))
        .collect()
}
