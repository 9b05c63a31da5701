//! Takes a chain from the rank that has received its value into the ranks that have sent it.

use super::sent::{Sent, follow_sent, outstanding};
use super::{Action, Chain, End, Question, Received, WhyError};
use relive_session::replay::Replayer;
use relive_timeline::messages::{Buffers, Messages, Origin, Source};
use std::collections::BTreeMap;

impl Received {
    /// Whether the call with this index in `messages` has written the value into `rank`.
    pub fn is_written_by(&self, messages: &Messages, index: usize, rank: u32) -> bool {
        let (call, [before, after]) = (&messages.calls[index], self.steps);
        call.rank == rank && call.thread == self.thread && call.begin <= Some(after) && call.end > Some(before)
    }

    /// The operation that has given `rank` the value.
    pub fn origin(&self, messages: &Messages, rank: u32, buffers: &Buffers) -> Option<Origin> {
        let origins = messages.origins(|index| self.is_written_by(messages, index, rank));
        origins.iter().find_map(|origin| messages.narrowed(origin, buffers, self.address))
    }
}

/// A received value, with all that is known about the operation that has brought it.
pub struct Transfer<'a, E> {
    /// The value.
    pub received: &'a Received,
    /// Its operation.
    pub origin: &'a Origin,
    /// The calls of the receiver and the senders.
    pub messages: &'a Messages,
    /// Their buffers, by rank.
    pub buffers: &'a BTreeMap<u32, Buffers>,
    /// Opens the trace of a rank.
    pub open: &'a dyn Fn(u32) -> Result<Replayer, E>,
}

impl<E: From<WhyError>> Transfer<'_, E> {
    /// Adds the links of the senders to `chain`. Returns a note for the report, if there is one.
    ///
    /// # Errors
    /// Those of `open`, and [`WhyError`] if a sender's replay does not lead to the value.
    pub fn extend(&self, chain: &mut Chain, question: &Question<'_>) -> Result<Option<String>, E> {
        let (origin, mut chosen, mut note) = (self.origin, Some(0), None);
        if origin.is_reduction {
            let listed = origin.sources.iter().map(|source| self.follow(source, None, true, question));
            let listed = listed.collect::<Result<Vec<_>, E>>()?;
            chosen = outstanding(&listed, self.received);
            let others = listed.into_iter().enumerate().filter(|&(index, _)| Some(index) != chosen);
            chain.links.extend(others.flat_map(|(_, (listed, _))| listed.links));
            chain.end = End::Reduction;
        }
        let Some(source) = chosen.and_then(|index| origin.sources.get(index)) else { return Ok(None) };
        let (mut rest, mut contents) = self.follow(source, None, false, question)?;
        if !origin.is_reduction && contents != self.received.contents {
            if let Some(call) = source.side.and_then(|side| side.completed.filter(|&call| call != side.started)) {
                (rest, contents) = self.follow(source, Some(call), false, question)?;
            }
            if contents != self.received.contents {
                return Err(WhyError::OtherBytes(source.rank).into());
            }
            note = Some(format!("rank {} stored the value while its send was pending, which is a race", source.rank));
        }
        chain.links.extend(rest.links);
        (chain.end, chain.received) = (rest.end, rest.received);
        Ok(note)
    }

    /// Follows what `source` has in its buffer when `call` begins, or else the call that starts its side.
    fn follow(
        &self,
        source: &Source,
        call: Option<usize>,
        is_only_listed: bool,
        question: &Question<'_>,
    ) -> Result<(Chain, Vec<u8>), E> {
        let unknown = || WhyError::UnknownBuffer(source.rank);
        let address = self.messages.sent_address(self.origin, source, |rank| self.buffers.get(&rank));
        let call = self.messages.calls[call.or(source.side.map(|side| side.started)).ok_or_else(unknown)?];
        let (address, step) = address.zip(call.begin).ok_or_else(unknown)?;
        let sent = Sent { thread: call.thread, step, address, received: self.received, is_only_listed };
        let (mut chain, contents) = follow_sent((self.open)(source.rank)?, &sent, question)?;
        chain.links[0].mpi_function = Some(call.name);
        if self.origin.is_reduction {
            chain.links[0].action = Action::Contributed;
        }
        Ok((chain, contents))
    }
}
