//! Goes on with a chain in the rank that has sent its value.

use super::follow::{RawChain, RawLink, follow};
use super::layout::Layout;
use super::naming::Namer;
use super::past::Past;
use super::{Action, Chain, End, Question, Received, WhyError, inspect};
use crate::logical;
use relive_checkpoints::EngineError;
use relive_checkpoints::operands::Slot;
use relive_session::replay::Replayer;

/// A contribution stands out if it is this many times as large as all others together.
const DOMINANCE: f64 = 10.0;

/// A value in the buffer of an MPI call.
#[derive(Clone, Copy, Debug)]
pub struct Sent<'a> {
    /// The index of the calling thread.
    pub thread: u32,
    /// The MPI step at which the call begins.
    pub step: u64,
    /// The value's address.
    pub address: u64,
    /// What the receiver has got.
    pub received: &'a Received,
    /// Only the first link is wanted.
    pub is_only_listed: bool,
}

/// Returns the chain of `sent`, which begins with an [`Action::Sent`], and the bytes of the value.
///
/// # Errors
/// [`WhyError`] if the replay does not reach the call.
pub fn follow_sent(replayer: Replayer, sent: &Sent<'_>, question: &Question<'_>) -> Result<(Chain, Vec<u8>), WhyError> {
    let process = replayer.recording().process_of(sent.thread).map_or(0, |process| process.index);
    let replayer = &logical::for_process(replayer, process)?;
    inspect(replayer, process, question.progress, |mut inspector, progress| {
        let layout = Layout::new(replayer, inspector.mappings()?);
        inspector.set_heap_functions(layout.heap_functions.unwrap_or_default())?;
        let at = inspector.go_to_mpi_step(sent.step)?;
        let contents = inspector.read(sent.address, sent.received.contents.len())?;

        inspector.on_search = Box::new(move |clock| progress(super::Progress::Searching(clock, at.clock)));
        let layout = Layout::new(replayer, inspector.mappings()?);
        let options = crate::races::options_for(replayer);
        let namer = Namer::new(replayer.recording(), &layout, &options, None);
        let past = &mut Past::new(inspector, layout);
        let call = past.step_before(sent.thread, at)?.ok_or(EngineError::Unrepeatable)?;
        let slot = Slot::memory(sent.address, sent.received.contents.len() as u64);
        let is_pointer = sent.received.is_pointer;
        let mut raw = RawChain { links: Vec::new(), end: End::Limit, is_pointer, crosses_threads: false };
        if !sent.is_only_listed {
            past.inspector.deadline = question.deadline;
            raw = follow(past, &call, slot, is_pointer)?;
            past.inspector.deadline = None;
        }
        // The first link is the read of the buffer, unless the time was up.
        raw.links.splice(..raw.links.len().min(1), [RawLink::new(Action::Sent, call.at, slot)]);
        Ok((namer.chain(past, &raw, Some(("", sent.received.scalar.clone())))?, contents))
    })
}

/// The index of the only contribution that equals the result, or that outweighs the others.
pub fn outstanding(contributions: &[(Chain, Vec<u8>)], result: &[u8]) -> Option<usize> {
    let equal: Vec<usize> = (0..contributions.len()).filter(|&index| contributions[index].1 == result).collect();
    if let [only] = equal[..] {
        return Some(only);
    }
    let size = |(chain, _): &(Chain, Vec<u8>)| Some(chain.links.first()?.value.as_ref()?.parse::<f64>().ok()?.abs());
    let sizes: Vec<f64> = contributions.iter().map(size).collect::<Option<_>>()?;
    let largest = (0..sizes.len()).max_by(|&one, &other| sizes[one].total_cmp(&sizes[other]))?;
    let others: f64 = sizes[..largest].iter().chain(&sizes[largest + 1..]).sum();
    (equal.is_empty() && others.is_finite() && (sizes[largest].is_nan() || sizes[largest] > DOMINANCE * others))
        .then_some(largest)
}
