//! Finds the calls, and the bytes in their buffers, from which an MPI call has got its data.

use super::buffers::Byte;
use super::{Buffers, Collective, Messages, Side};

/// A rank that has given data.
#[derive(Clone, Copy, Debug)]
pub struct Source {
    /// Its rank in `MPI_COMM_WORLD`.
    pub rank: u32,
    /// Its side, if its log is among those that were read.
    pub side: Option<Side>,
    /// Its rank in the communicator of a collective operation.
    member: u64,
}

/// A message, a collective operation or a packing that a call has completed.
#[derive(Clone, Debug)]
pub struct Origin {
    /// The call.
    pub call: usize,
    /// The ranks from which the data has come.
    pub sources: Vec<Source>,
    /// Their data was combined.
    pub is_reduction: bool,
    defined: usize,
    /// The index of the collective operation, and the receiver's rank in its communicator.
    collective: Option<(usize, usize)>,
    /// After [`Messages::narrowed`]: the position of the byte in the data.
    offset: Option<u64>,
}

impl Collective {
    fn is_reduction(&self) -> bool {
        self.name.contains("reduce") || self.name.contains("scan")
    }

    fn moves_data(&self) -> bool {
        let copies = ["bcast", "gather", "scatter", "alltoall"].iter().any(|it| self.name.contains(it));
        self.is_reduction() || copies && !self.name.contains("neighbor")
    }
}

impl Messages {
    /// What the calls that are `wanted` have received. The latest call comes last.
    pub fn origins(&self, is_wanted: impl Fn(usize) -> bool) -> Vec<Origin> {
        let completion = |side: Option<Side>| Some((side?.completed.filter(|&call| is_wanted(call))?, side?.defined));
        let copy = |(call, defined), rank, side| Origin {
            call,
            sources: vec![Source { rank, side, member: 0 }],
            is_reduction: false,
            defined,
            collective: None,
            offset: None,
        };
        let mut found = Vec::new();
        for message in &self.all {
            found.extend(completion(message.receive).map(|calls| copy(calls, message.from, message.send)));
        }
        for (index, call) in self.calls.iter().enumerate().filter(|(_, call)| matches!(call.name, "Pack" | "Unpack")) {
            let side = Some(Side { defined: index, started: index, completed: Some(index) });
            found.extend(completion(side).map(|calls| copy(calls, call.rank, side)));
        }
        for (index, collective) in self.collectives.iter().enumerate().filter(|(_, it)| it.moves_data()) {
            let source = |member: usize| {
                let (rank, side) = collective.members[member];
                Source { rank, side, member: member as u64 }
            };
            for (member, &(_, side)) in collective.members.iter().enumerate() {
                let Some((call, defined)) = completion(side) else { continue };
                let is_root_of_broadcast =
                    collective.name.contains("bcast") && collective.sources(member).contains(&member);
                let sources: Vec<Source> = collective.sources(member).map(source).collect();
                if !sources.is_empty() && !is_root_of_broadcast {
                    found.push(Origin {
                        call,
                        sources,
                        is_reduction: collective.is_reduction(),
                        defined,
                        collective: Some((index, member)),
                        offset: None,
                    });
                }
            }
        }
        found.sort_by_key(|origin| self.calls[origin.call].end);
        found
    }

    /// `origin` for only the byte at `address`, if that lies in its receive buffer. `buffers` are those of the receiver.
    #[must_use]
    pub fn narrowed(&self, origin: &Origin, buffers: &Buffers, address: u64) -> Option<Origin> {
        let byte = buffers.received_at(self.calls[origin.defined].begin?, address)?;
        let sources = origin.sources.iter().filter(|source| byte.member.is_none_or(|member| member == source.member));
        Some(Origin { sources: sources.copied().collect(), offset: Some(byte.offset), ..*origin })
    }

    /// Where `source` had the byte of a narrowed `origin`. `buffers_of` gives the buffers of its sources.
    pub fn sent_address<'a>(
        &self,
        origin: &Origin,
        source: &Source,
        buffers_of: impl Fn(u32) -> Option<&'a Buffers>,
    ) -> Option<u64> {
        let buffers = buffers_of(source.rank)?;
        let step = self.calls[source.side?.defined].begin?;
        let mut offset = origin.offset?;
        let Some((index, receiver)) = origin.collective else {
            return buffers.address_of(step, true, Byte { member: None, offset });
        };
        let collective = &self.collectives[index];
        if collective.name.contains("reduce_scatter") {
            for &(rank, side) in &collective.members[..receiver] {
                offset = offset.checked_add(buffers_of(rank)?.received_bytes(self.calls[side?.defined].begin?))?;
            }
        }
        // With `MPI_IN_PLACE` the data is in the receive buffer.
        let is_in_place = !buffers.sends(step);
        let member = if is_in_place && collective.name.contains("gather") { source.member } else { receiver as u64 };
        buffers.address_of(step, !is_in_place, Byte { member: Some(member), offset })
    }
}
