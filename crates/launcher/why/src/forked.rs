//! Goes on with a chain in the process from which `fork` has copied its value.

use super::follow::{RawLink, follow};
use super::layout::Layout;
use super::naming::Namer;
use super::number::Hint;
use super::past::Past;
use super::{Action, Chain, End, Explanation, Question, WhyError, inspect};
use relive_analyses::logical::Reader;
use relive_checkpoints::EngineError;
use relive_checkpoints::operands::Slot;
use relive_session::replay::Replayer;
use relive_store::process_tree::{Origin, members};

/// Extends the chains that go back to the start of a forked process. Only an interruption is an error.
pub(crate) fn extend(
    mut replayer: Replayer,
    explanation: &mut Explanation,
    question: &Question<'_>,
) -> Result<(), WhyError> {
    if explanation.chains.iter().all(|chain| chain.unwritten.is_none()) {
        return Ok(());
    }
    replayer.instrument_mut().output = None;
    let tree = members(replayer.recording(), replayer.folder());
    for chain in &mut explanation.chains {
        let mut child = question.process.number;
        while let Some(value) = chain.unwritten.take()
            && let Some(Origin::Fork(parent)) = tree.iter().find(|it| it.index == child).map(|it| it.origin)
        {
            chain.end = End::Inherited;
            replayer = replayer.debugging(parent).map_err(EngineError::from)?;
            match in_parent(&replayer, [parent, child], value, question) {
                Ok(mut rest) => {
                    rest.links.splice(..0, chain.links.drain(..));
                    *chain = rest;
                }
                Err(interrupted @ WhyError::Interrupted(_)) => return Err(interrupted),
                Err(error) => {
                    explanation.notes.push(format!("the value was not followed into process {parent}: {error}"));
                }
            }
            child = parent;
        }
    }
    Ok(())
}

fn in_parent(
    replayer: &Replayer,
    [parent, child]: [u32; 2],
    (slot, hint): (Slot, Hint),
    question: &Question<'_>,
) -> Result<Chain, WhyError> {
    inspect(replayer, parent, question.progress, |mut inspector, progress| {
        let layout = Layout::new(replayer, inspector.mappings()?);
        inspector.set_heap_functions(layout.heap_functions.unwrap_or_default())?;
        inspector.deadline = question.deadline;
        let fork = inspector.go_to_fork(child)?.ok_or(EngineError::Unrepeatable)?;
        inspector.on_search = Box::new(move |clock| progress(super::Progress::Searching(clock, fork.at.clock)));
        let layout = Layout::new(replayer, inspector.mappings()?);
        let options = relive_analyses::races::options_for(replayer);
        let namer =
            Namer::new(replayer.recording(), &layout, &options, Reader::find(replayer, &mut inspector).ok().flatten());
        let past = &mut Past::new(inspector, layout);
        let mut raw = follow(past, &fork, slot, hint)?;
        past.inspector.deadline = None;
        raw.links.retain(|link| link.at != fork.at || link.action != Action::Read);
        raw.links.insert(
            0,
            RawLink { value: fork.value(slot), is_float: hint.is_float, ..RawLink::new(Action::Forked, fork.at, slot) },
        );
        Ok(namer.chain(past, &raw, None)?)
    })
}
