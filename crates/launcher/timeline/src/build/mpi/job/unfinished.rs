//! Says which ranks the MPI calls that never returned wait for, and which sends and receives have no partner.

use super::{Call, Channel, Collective, Job, Part};
use crate::build::graph::Graph;
use crate::model::{Need, Ranks, Size, Timeline, Transfer};
use relive_trace::mpi::Signature;

/// The collective operations in which every rank needs all others. In the rest, that is up to the library.
const SYNCHRONISING: [&str; 4] = ["barrier", "allreduce", "allgather", "alltoall"];

impl Channel {
    fn is_accepted_by(&self, wildcard: &Transfer) -> bool {
        (wildcard.communicator, wildcard.destination) == (self.communicator, self.ranks.1)
            && wildcard.source.is_none_or(|source| source == self.ranks.0)
            && wildcard.tag.is_none_or(|tag| tag == self.tag)
    }

    fn unreceived(&self) -> usize {
        self.sends.len().saturating_sub(self.receives.len())
    }

    fn transfer(&self, function: u32, site: u32) -> Transfer {
        Transfer {
            is_send: self.unreceived() > 0,
            source: Some(self.ranks.0),
            destination: self.ranks.1,
            tag: Some(self.tag),
            communicator: self.communicator,
            size: None,
            function,
            site,
        }
    }
}

impl Job {
    /// Notes a wildcard whose message the trace lacks. `from` has the communicator, the peer and the tag.
    pub(in crate::build::mpi) fn leave_unmatched(
        &mut self,
        call: &Call,
        from: (usize, i32, i32),
        size: Option<Size>,
    ) -> Part {
        let (communicator, peer, tag) = from;
        self.unmatched.push(Transfer {
            is_send: false,
            source: self.world_rank(communicator, peer),
            destination: call.rank,
            tag: (tag != Signature::ANY).then_some(tag),
            communicator,
            size,
            function: call.object,
            site: call.site,
        });
        Part::Unmatched(self.unmatched.len() - 1)
    }

    pub(super) fn describe_unfinished(&self, graph: &mut Graph) {
        for call in &self.unfinished {
            graph.block(call.track, (call.object, call.site), self.need(call));
        }
        graph.timeline.transfers = self.transfers(&graph.timeline);
    }

    fn transfers(&self, timeline: &Timeline) -> Vec<Transfer> {
        let mut all = self.unmatched.clone();
        for channel in &self.channels {
            let longer = if channel.unreceived() > 0 { &channel.sends } else { &channel.receives };
            for (&(_, event), &size) in longer[longer.len() - channel.surplus.len()..].iter().zip(&channel.surplus) {
                let event = timeline.event(event);
                all.push(Transfer { size, ..channel.transfer(event.object, event.site) });
            }
        }
        // A probe is not among the receives of its channel.
        for call in self.unfinished.iter().filter(|call| call.name == "Probe") {
            if let [Part::Receive { channel, .. }] = call.parts[..] {
                let probe = self.channels[channel as usize].transfer(call.object, call.site);
                all.extend((!probe.is_send).then_some(probe));
            }
        }
        all
    }

    /// A call that seems to have all that it needs is unknown, because it has not returned.
    fn need(&self, call: &Call) -> Need {
        let mut all = Ranks { has_unknown: call.has_unknown_parts, ..Ranks::default() };
        if let Some(epoch) = call.epoch {
            all.required =
                self.epochs.need(call.rank, call.name, epoch, &self.communicators[epoch.window]).unwrap_or_default();
        }
        for &part in &call.parts {
            let before = all.required.len() + all.optional.len();
            self.add_need(call.rank, part, &mut all);
            if !call.needs_all && (all.has_unknown || all.required.len() + all.optional.len() == before) {
                return Need::Unknown;
            }
        }
        if all.required.is_empty() && all.optional.is_empty() {
            return Need::Unknown;
        }
        if !call.needs_all {
            all = Ranks { required: vec![[all.required.concat(), all.optional].concat()], ..Ranks::default() };
        }
        all.required.sort_unstable();
        all.required.dedup();
        Need::Ranks(all)
    }

    fn add_need(&self, rank: u32, part: Part, all: &mut Ranks) {
        match part {
            Part::Receive { channel, number } => {
                let channel = &self.channels[channel as usize];
                if channel.sends.len() > number as usize {
                    all.partners.push(channel.ranks.0);
                } else {
                    all.required.push(vec![channel.ranks.0]);
                }
            }
            Part::Send { channel, number, is_synchronous } => {
                let channel = &self.channels[channel as usize];
                let wildcards = self.unmatched.iter().filter(|wildcard| channel.is_accepted_by(wildcard)).count();
                if channel.receives.len() + wildcards > number as usize {
                    all.partners.push(channel.ranks.1);
                } else if is_synchronous {
                    all.required.push(vec![channel.ranks.1]);
                } else {
                    all.optional.push(channel.ranks.1);
                }
            }
            Part::Collective(index) => self.add_need_of_collective(rank, &self.collectives[index as usize], all),
            Part::Unmatched(index) => self.add_need_of_wildcard(index, all),
        }
    }

    fn add_need_of_collective(&self, rank: u32, collective: &Collective, all: &mut Ranks) {
        let arrival = |rank| collective.arrivals.iter().find(|arrival| arrival.rank == rank);
        let Some(own) = arrival(rank) else { return };
        let name = own.called.name.strip_prefix('I').unwrap_or(own.called.name).to_ascii_lowercase();
        let needs_all = SYNCHRONISING.contains(&name.as_str());
        for &member in self.communicators[collective.communicator].iter().filter(|&&member| member != rank) {
            if arrival(member).is_some_and(|other| other.called == own.called) {
                all.partners.push(member);
            } else if needs_all {
                all.required.push(vec![member]);
            } else {
                all.optional.push(member);
            }
        }
    }

    /// Wildcards that accept the same messages get them in the order of their posts.
    fn add_need_of_wildcard(&self, index: usize, all: &mut Ranks) {
        let wildcard = &self.unmatched[index];
        let pattern = |it: &Transfer| (it.communicator, it.source, it.destination, it.tag);
        let earlier = self.unmatched[..index].iter().filter(|other| pattern(other) == pattern(wildcard)).count();
        let channels = self.channels.iter().filter(|channel| channel.is_accepted_by(wildcard));
        let sources = wildcard.source.map_or_else(|| self.communicators[wildcard.communicator].clone(), |it| vec![it]);
        if channels.map(Channel::unreceived).sum::<usize>() > earlier {
            all.partners.extend(sources);
        } else {
            all.required.push(sources);
        }
    }
}
