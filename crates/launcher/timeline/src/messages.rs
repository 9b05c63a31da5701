//! The MPI calls of a job, and the messages and collective operations that connect them.
//!
//! A rank's progress is counted in *MPI steps*: the start of a call is one, and its end is another. [`Order`] puts the
//! steps of all ranks into one sequence, and [`Buffers`] follows single bytes from a receive to a send.

mod buffers;
mod order;
mod origin;
#[cfg(test)]
mod tests;

pub use buffers::Buffers;
pub use order::{Cycle, Order, Stretch};
pub use origin::{Origin, Source};

use crate::names::Names;
use relive_debuginfo::frames;
use relive_debuginfo::names::Frame;

/// One call. Others refer to it by its index in [`Messages::calls`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Call {
    /// Its rank in `MPI_COMM_WORLD`.
    pub rank: u32,
    /// The index of its thread.
    pub thread: u32,
    /// The function, without `MPI_`.
    pub name: &'static str,
    /// The step at which it begins; `None` if the recording ends before that.
    pub begin: Option<u64>,
    /// The step at which it returns, if it does.
    pub end: Option<u64>,
    pub(crate) site: u32,
}

/// One rank's part in a message or a collective operation.
#[derive(Clone, Copy, Debug)]
pub struct Side {
    /// The call that has the buffers as its arguments.
    pub defined: usize,
    /// The call that starts it.
    pub started: usize,
    /// The call that completes it, if one does.
    pub completed: Option<usize>,
}

/// A message. It lacks a side that never came, or whose rank has no log.
#[derive(Clone, Debug, Default)]
pub struct Message {
    /// The sender's rank in `MPI_COMM_WORLD`.
    pub from: u32,
    /// The receiver's.
    pub to: u32,
    /// Its tag.
    pub tag: i32,
    /// The sender's side.
    pub send: Option<Side>,
    /// The receiver's.
    pub receive: Option<Side>,
    /// The first probe that has found it.
    pub(crate) probe: Option<usize>,
    pub(crate) is_synchronous: bool,
}

/// Whose data a member of a collective operation needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flow {
    FromRoot(usize),
    ToRoot(usize),
    /// That of the members before it, and perhaps its own.
    Prefix {
        is_inclusive: bool,
    },
    All,
}

#[derive(Clone, Debug)]
pub(crate) struct Collective {
    /// The function's name in lower case.
    pub(crate) name: String,
    pub(crate) flow: Flow,
    /// For each member, its rank in `MPI_COMM_WORLD` and its side.
    pub(crate) members: Vec<(u32, Option<Side>)>,
}

impl Collective {
    /// The members from which the member with this index gets data.
    pub(crate) fn sources(&self, member: usize) -> std::ops::Range<usize> {
        match self.flow {
            Flow::FromRoot(root) if root < self.members.len() => root..root + 1,
            Flow::ToRoot(root) if root != member => 0..0,
            Flow::Prefix { is_inclusive } => 0..member + usize::from(is_inclusive),
            _ => 0..self.members.len(),
        }
    }
}

/// What the library has chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Chosen {
    /// The source of the thread's wildcard with this number.
    Match(u64),
    /// The request that its `MPI_Waitany` or `MPI_Testany` with this number completes.
    Completion(u64),
}

/// A decision that the standard leaves to the library.
#[derive(Clone, Copy, Debug)]
pub struct Choice {
    /// The call that has asked for it.
    pub call: usize,
    /// Which decision of the thread it is.
    pub chosen: Chosen,
    /// The source's rank in the communicator, or the request's index.
    pub value: u32,
    /// The index of the message that the rank gets by it, if that is known.
    pub message: Option<usize>,
}

/// What the event logs of some or all ranks say about their MPI calls.
#[derive(Default)]
pub struct Messages {
    /// The number of ranks of the job.
    pub ranks: u32,
    /// The calls; those of a thread are in their order.
    pub calls: Vec<Call>,
    /// The messages.
    pub all: Vec<Message>,
    /// The choices; those of a thread are in their order.
    pub choices: Vec<Choice>,
    /// How many operations are left out, because the members of their communicators are unknown.
    pub unknown: u64,
    pub(crate) collectives: Vec<Collective>,
    pub(crate) names: Names,
}

impl Messages {
    /// The innermost frame of the user's code at a call.
    #[must_use]
    pub fn place(&self, call: usize) -> Option<&Frame> {
        self.names.place(self.calls[call].site).map(|place| &place.frame)
    }

    /// Such as `MPI_Send at relay() ring.c:31`.
    #[must_use]
    pub fn describe(&self, call: usize) -> String {
        let place = self.place(call).map(|frame| format!(" at {}", frames::describe(frame)));
        format!("MPI_{}{}", self.calls[call].name, place.unwrap_or_default())
    }

    /// The messages that have been sent and not received, when each rank has made this many `steps`.
    pub fn in_flight(&self, steps: &[u64]) -> impl Iterator<Item = &Message> {
        self.all.iter().filter(|message| {
            let sent = message.send.and_then(|side| self.calls[side.started].begin);
            let received = message.receive.and_then(|side| self.calls[side.completed?].end);
            sent.is_some_and(|step| step <= steps[message.from as usize])
                && received.is_none_or(|step| step > steps[message.to as usize])
        })
    }
}
