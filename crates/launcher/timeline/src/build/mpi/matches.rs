//! Collects [`Messages`] while [`super::Job`] matches the operations of the ranks.

use super::job::Part;
use crate::messages::{Call, Choice, Chosen, Collective, Flow, Message, Messages, Side};
use rustc_hash::FxHashMap;

#[derive(Default)]
pub(in crate::build) struct Matches {
    pub(in crate::build) messages: Messages,
    /// The index of each message, by its channel and its number there.
    indices: FxHashMap<(u32, u32), usize>,
    /// By rank and thread: the messages that matched probes have taken, and no call has received yet.
    probed: FxHashMap<(u32, u32), Vec<usize>>,
}

impl Matches {
    pub(super) fn add_call(&mut self, call: Call) -> usize {
        self.messages.calls.push(call);
        self.messages.calls.len() - 1
    }

    pub(super) fn set_steps(&mut self, call: usize, begin: u64, end: u64) {
        let call = &mut self.messages.calls[call];
        [call.begin, call.end] = [begin, end].map(|step| (step != 0).then_some(step));
    }

    fn message_of(&self, part: Part) -> Option<usize> {
        let (Part::Send { channel, number, .. } | Part::Receive { channel, number }) = part else { return None };
        self.indices.get(&(channel, number)).copied()
    }

    /// Notes that `side` sends, receives or probes for the message of `part`, which goes between these `ranks`.
    pub(super) fn start_message(&mut self, part: Part, side: Side, (from, to): (u32, u32), tag: i32) {
        let (Part::Send { channel, number, .. } | Part::Receive { channel, number }) = part else { return };
        let all = &mut self.messages.all;
        let index = *self.indices.entry((channel, number)).or_insert_with(|| {
            all.push(Message { from, to, tag, ..Message::default() });
            all.len() - 1
        });
        let message = &mut all[index];
        let call = self.messages.calls[side.started];
        match (part, call.name) {
            (Part::Send { is_synchronous, .. }, _) => {
                message.send = Some(side);
                message.is_synchronous = is_synchronous;
            }
            (_, "Probe" | "Iprobe") => _ = message.probe.get_or_insert(side.started),
            (_, "Mprobe" | "Improbe") => {
                message.probe.get_or_insert(side.started);
                message.receive = Some(side);
                self.probed.entry((call.rank, call.thread)).or_default().push(index);
            }
            _ => message.receive = Some(side),
        }
    }

    /// Notes that `side` takes part in the collective operation with this index.
    pub(super) fn start_collective(&mut self, index: u32, side: Side, members: &[u32], root: Option<u32>) {
        let call = self.messages.calls[side.defined];
        if index as usize == self.messages.collectives.len() {
            let name = call.name.to_ascii_lowercase();
            let flow = match root {
                Some(root) if name.contains("bcast") || name.contains("scatter") => Flow::FromRoot(root as usize),
                Some(root) => Flow::ToRoot(root as usize),
                None if name.contains("scan") => Flow::Prefix { is_inclusive: !name.contains("exscan") },
                None => Flow::All,
            };
            self.messages.collectives.push(Collective {
                name,
                flow,
                members: members.iter().map(|&rank| (rank, None)).collect(),
            });
        }
        if let Some(own) = self.member(index, call.rank) {
            *own = Some(side);
        }
    }

    fn member(&mut self, collective: u32, rank: u32) -> Option<&mut Option<Side>> {
        let members = &mut self.messages.collectives[collective as usize].members;
        members.iter_mut().find(|(member, _)| *member == rank).map(|(_, side)| side)
    }

    /// Notes that `call` has completed `parts`.
    pub(super) fn complete(&mut self, call: usize, parts: &[Part]) {
        let Call { rank, thread, name, .. } = self.messages.calls[call];
        // The log does not say which of several probed messages this is.
        if matches!(name, "Mrecv" | "Imrecv")
            && let Some(&[only]) = self.probed.remove(&(rank, thread)).as_deref()
            && let ("Mrecv", Some(side)) = (name, &mut self.messages.all[only].receive)
        {
            *side = Side { defined: call, completed: Some(call), ..*side };
        }
        for &part in parts {
            let side = match (part, self.message_of(part)) {
                (Part::Collective(index), _) => self.member(index, rank),
                (Part::Send { .. }, Some(index)) => Some(&mut self.messages.all[index].send),
                (_, index) => index.map(|index| &mut self.messages.all[index].receive),
            };
            if let Some(Some(side)) = side {
                side.completed = Some(call);
            }
        }
    }

    pub(super) fn choose(&mut self, call: usize, chosen: Chosen, value: u32, part: Option<Part>) {
        let message = part.and_then(|part| self.message_of(part));
        self.messages.choices.push(Choice { call, chosen, value, message });
    }
}
