//! One sequence of the MPI steps of all ranks, in which no call returns before those have begun that it needs.
//!
//! Each start of that sequence is a consistent state of the job, as in section IV of Instant Replay. A rank goes on
//! until it has to wait, so the ranks alternate as seldom as they can.

use super::Messages;
use rustc_hash::FxHashMap;
use std::ops::Range;

/// Consecutive steps of one rank, with the code before each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// The rank.
    pub rank: u32,
    /// Its last step, or [`Order::END`].
    pub until: u64,
}

/// The calls of some ranks wait for each other, so their logs are not those of one run.
#[derive(Debug, thiserror::Error)]
#[error("the threads of rank {0} and of another rank have made their MPI calls in orders that exclude each other")]
pub struct Cycle(u32);

/// The sequence.
#[derive(Debug)]
pub struct Order {
    stretches: Vec<Stretch>,
    /// By rank: the indices of its stretches.
    of_rank: Vec<Vec<usize>>,
}

/// What must have begun before a call returns.
enum Need {
    Call(usize),
    /// The calls of these members of a collective operation.
    Members(usize, Range<usize>),
}

struct Sorter<'a> {
    messages: &'a Messages,
    /// By call: the needs that may not be met yet.
    needs: FxHashMap<usize, Vec<Need>>,
    /// By rank: the steps at which such calls end, with the calls. The earliest is the last.
    waiting: Vec<Vec<(u64, usize)>>,
    /// By rank: its steps so far, and in all.
    done: Vec<u64>,
    total: Vec<u64>,
}

impl<'a> Sorter<'a> {
    fn new(messages: &'a Messages) -> Self {
        let mut needs: FxHashMap<usize, Vec<Need>> = FxHashMap::default();
        for message in &messages.all {
            let Some(send) = message.send else { continue };
            for call in message.probe.into_iter().chain(message.receive.and_then(|side| side.completed)) {
                needs.entry(call).or_default().push(Need::Call(send.started));
            }
            if let (true, Some(call), Some(receive)) = (message.is_synchronous, send.completed, message.receive) {
                needs.entry(call).or_default().push(Need::Call(receive.started));
            }
        }
        for (index, collective) in messages.collectives.iter().enumerate() {
            for (member, (_, side)) in collective.members.iter().enumerate() {
                if let Some(call) = side.and_then(|side| side.completed) {
                    needs.entry(call).or_default().push(Need::Members(index, collective.sources(member)));
                }
            }
        }
        let mut waiting = vec![Vec::new(); messages.ranks as usize];
        let mut total = vec![0; messages.ranks as usize];
        for (index, call) in messages.calls.iter().enumerate() {
            let rank = call.rank as usize;
            total[rank] = call.end.or(call.begin).unwrap_or(0).max(total[rank]);
            if needs.contains_key(&index) {
                waiting[rank].extend(call.end.map(|end| (end, index)));
            }
        }
        for calls in &mut waiting {
            calls.sort_unstable_by(|one, other| other.cmp(one));
        }
        Self { messages, needs, waiting, done: vec![0; total.len()], total }
    }

    /// Lets `rank` go on until it has to wait. Returns whether it has made a step.
    fn advance(&mut self, rank: usize) -> bool {
        let before = self.done[rank];
        while let Some(&(end, call)) = self.waiting[rank].last() {
            self.done[rank] = end - 1;
            let has_begun = |call: usize| {
                let call = &self.messages.calls[call];
                call.begin.is_none_or(|step| step <= self.done[call.rank as usize])
            };
            let needs = self.needs.entry(call).or_default();
            needs.retain_mut(|need| match need {
                Need::Call(call) => !has_begun(*call),
                Need::Members(index, left) => {
                    let members = self.messages.collectives[*index].members[left.clone()].iter();
                    left.start +=
                        members.take_while(|(_, side)| side.is_none_or(|side| has_begun(side.started))).count();
                    left.start < left.end
                }
            });
            if !needs.is_empty() {
                return self.done[rank] > before;
            }
            self.waiting[rank].pop();
        }
        self.done[rank] = self.total[rank];
        self.done[rank] > before
    }

    /// Lets a rank leave a collective operation early. It can do so if it gets no data from the missing members.
    fn release_one(&mut self) -> bool {
        let gets_data = |need: &Need| match *need {
            Need::Call(_) => true,
            Need::Members(index, _) => {
                let name = self.messages.collectives[index].name.trim_end_matches("_init");
                !name.contains("neighbor")
                    && ["barrier", "bcast", "reduce", "gather", "scatter", "alltoall", "scan"]
                        .iter()
                        .any(|it| name.ends_with(it))
            }
        };
        // An operation with a count of zero gets none either.
        let is_message = |need: &Need| matches!(need, Need::Call(_));
        let first_without = |is_kept: &dyn Fn(&Need) -> bool| {
            self.waiting
                .iter()
                .position(|calls| calls.last().is_some_and(|(_, call)| !self.needs[call].iter().any(is_kept)))
        };
        first_without(&gets_data)
            .or_else(|| first_without(&is_message))
            .and_then(|rank| self.waiting[rank].pop())
            .is_some()
    }
}

impl Order {
    /// Stands for the end of a rank's recording.
    pub const END: u64 = u64::MAX;

    /// Orders the steps of all ranks. The rank `last` ends after all others.
    ///
    /// # Errors
    /// [`Cycle`] if there is no such order.
    pub fn of(messages: &Messages, last: u32) -> Result<Self, Cycle> {
        let mut sorter = Sorter::new(messages);
        let mut order = Self { stretches: Vec::new(), of_rank: vec![Vec::new(); messages.ranks as usize] };
        while let Some(waiting) =
            (0..messages.ranks).find(|&rank| sorter.done[rank as usize] < sorter.total[rank as usize])
        {
            let before = order.stretches.len();
            for rank in waiting..messages.ranks {
                if sorter.advance(rank as usize) {
                    order.push(rank, sorter.done[rank as usize]);
                }
            }
            if order.stretches.len() == before && !sorter.release_one() {
                return Err(Cycle(waiting));
            }
        }
        // A rank that was killed in its last call stays there.
        let mut ends_in_call = vec![false; messages.ranks as usize];
        for call in &messages.calls {
            ends_in_call[call.rank as usize] |= call.begin == Some(sorter.total[call.rank as usize]);
        }
        for rank in (0..messages.ranks).filter(|&rank| rank != last && !ends_in_call[rank as usize]).chain([last]) {
            order.push(rank, Self::END);
        }
        Ok(order)
    }

    fn push(&mut self, rank: u32, until: u64) {
        self.of_rank[rank as usize].push(self.stretches.len());
        self.stretches.push(Stretch { rank, until });
    }

    /// All stretches in their order.
    #[must_use]
    pub fn stretches(&self) -> &[Stretch] {
        &self.stretches
    }

    /// The index of the stretch that leads to this `step` of `rank`; that of its last one if there is none.
    #[must_use]
    pub fn stretch_of(&self, rank: u32, step: u64) -> usize {
        let own = &self.of_rank[rank as usize];
        own[own.partition_point(|&index| self.stretches[index].until < step).min(own.len() - 1)]
    }

    /// How many steps `rank` has made before the stretch with this index, or [`Self::END`].
    #[must_use]
    pub fn steps_before(&self, rank: u32, stretch: usize) -> u64 {
        let own = &self.of_rank[rank as usize];
        own[..own.partition_point(|&index| index < stretch)].last().map_or(0, |&index| self.stretches[index].until)
    }
}
