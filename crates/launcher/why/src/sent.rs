//! Goes on with a chain in the rank that has sent its value.

use super::follow::{RawChain, RawLink, follow};
use super::layout::Layout;
use super::naming::Namer;
use super::number::{DOMINANCE, Number};
use super::past::Past;
use super::{Action, Chain, End, Question, Received, WhyError, inspect};
use relive_analyses::logical;
use relive_checkpoints::EngineError;
use relive_checkpoints::operands::Slot;
use relive_session::replay::Replayer;

/// A value in the buffer of an MPI call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sent<'a> {
    /// The index of the calling thread.
    pub(crate) thread: u32,
    /// The MPI step at which the call begins.
    pub(crate) step: u64,
    /// The value's address.
    pub(crate) address: u64,
    /// What the receiver has got.
    pub(crate) received: &'a Received,
    /// Only the first link is wanted.
    pub(crate) is_only_listed: bool,
}

/// Returns the chain of `sent`, which begins with an [`Action::Sent`], and the bytes of the value.
///
/// # Errors
/// [`WhyError`] if the replay does not reach the call.
pub(crate) fn follow_sent(
    replayer: Replayer,
    sent: &Sent<'_>,
    question: &Question<'_>,
) -> Result<(Chain, Vec<u8>), WhyError> {
    let process = replayer.recording().process_of(sent.thread).map_or(0, |process| process.index);
    let replayer = &logical::for_process(replayer, process)?;
    inspect(replayer, process, question.progress, |mut inspector, progress| {
        let layout = Layout::new(replayer, inspector.mappings()?);
        inspector.set_heap_functions(layout.heap_functions.unwrap_or_default())?;
        let at = inspector.go_to_mpi_step(sent.step)?;
        let contents = inspector.read(sent.address, sent.received.contents.len())?;

        inspector.on_search = Box::new(move |clock| progress(super::Progress::Searching(clock, at.clock)));
        let layout = Layout::new(replayer, inspector.mappings()?);
        let options = relive_analyses::races::options_for(replayer);
        let namer = Namer::new(replayer.recording(), &layout, &options, None);
        let past = &mut Past::new(inspector, layout);
        let call = past.step_before(sent.thread, at)?.ok_or(EngineError::Unrepeatable)?;
        let slot = Slot::memory(sent.address, sent.received.contents.len() as u64);
        let hint = sent.received.hint;
        let mut raw = RawChain { is_pointer: hint.is_pointer, ..RawChain::new(Vec::new(), End::Limit) };
        if !sent.is_only_listed {
            past.inspector.deadline = question.deadline;
            raw = follow(past, &call, slot, hint)?;
            past.inspector.deadline = None;
        }
        // The first link is the read of the buffer, unless the time was up.
        raw.links.splice(
            ..raw.links.len().min(1),
            [RawLink { is_float: hint.is_float, ..RawLink::new(Action::Sent, call.at, slot) }],
        );
        Ok((namer.chain(past, &raw, Some(("", sent.received.scalar.clone())))?, contents))
    })
}

/// The index of the only contribution that equals the result, or of one that stands out as an operand would.
pub(crate) fn outstanding(contributions: &[(Chain, Vec<u8>)], received: &Received) -> Option<usize> {
    let equal: Vec<usize> =
        (0..contributions.len()).filter(|&index| contributions[index].1 == received.contents).collect();
    if let [only] = equal[..] {
        return Some(only);
    }
    let size = |(chain, _): &(Chain, Vec<u8>)| Some(chain.links.first()?.value.as_ref()?.parse::<f64>().ok()?.abs());
    let sizes: Vec<f64> = contributions.iter().map(size).collect::<Option<_>>()?;
    if received.hint.is_status && received.contents.iter().any(|&byte| byte != 0) {
        return equal.first().copied().or(sizes.iter().position(|&it| it != 0.0));
    }
    if let Some(first) = sizes.iter().position(|it| it.is_nan()).or(sizes.iter().position(|it| it.is_infinite())) {
        let is_result = equal.is_empty() || equal.contains(&first) || sizes[first].is_nan();
        return is_result.then_some(first);
    }
    let largest = (0..sizes.len()).max_by(|&one, &other| sizes[one].total_cmp(&sizes[other]))?;
    let others: f64 = sizes[..largest].iter().chain(&sizes[largest + 1..]).sum();
    let is_outlier =
        received.hint.is_float && Number::new(sizes[largest].to_bits(), 8, true).is_outlier(received.hint.symptom);
    (equal.is_empty() && (sizes[largest] > DOMINANCE * others || is_outlier)).then_some(largest)
}
