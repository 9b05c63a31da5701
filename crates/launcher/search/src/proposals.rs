//! Proposes the holds that may repair a failed attempt.

use super::failure::Failure;
use relive_trace::control::search::{Access, Hold, Logged, Until};
use std::collections::HashMap;

/// The factor by which a proposal weighs more if it does not involve the thread that has diverged.
const OTHER_THREAD: u32 = 4;
/// The weight of the newest proposal. The first one of each older group weighs one more.
const NEWEST_GROUP: u32 = 2;
/// What a proposal weighs more if the access that it waits for has not been seen.
const UNSEEN_PARTNER: u32 = 1;
/// The factor by which it weighs more if it swaps only two accesses, and not all between two events.
const SINGLE_SWAP: u32 = 2;
/// The divisor of its weight if it slows down a writer that has run ahead. One such hold replaces many others.
const WRITER_AHEAD: u32 = 4;
/// Up to this many accesses are moved as a whole.
const SEGMENT_ACCESSES_MAX: u64 = 16;

/// A hold to try.
#[derive(Clone, Copy, Debug)]
pub(super) struct Proposal {
    pub(super) hold: Hold,
    /// An access that loses its own hold, which may have made it wait for this one.
    pub(super) frees: Option<Access>,
    /// The clock of the process at the held access.
    pub(super) clock: u64,
    /// About one in this many such proposals is expected to help.
    pub(super) weight: u32,
}

/// Weighs proposals that come with the newest first. One weighs more for each earlier one with the same instructions, so
/// that a frequent race does not bury a rare one.
#[derive(Default)]
struct Scale(HashMap<Group, Seen>);

/// The proposals with the same instructions. The second is 0 if it is unknown.
#[derive(PartialEq, Eq, Hash)]
struct Group {
    instructions: [u64; 2],
    involves_diverged: bool,
}

struct Seen {
    /// The number of groups with a newer proposal.
    rank: u32,
    proposals: u32,
}

impl Scale {
    fn weigh(&mut self, instructions: [u64; 2], involves_diverged: bool) -> u32 {
        let rank = self.0.len() as u32;
        let seen = self.0.entry(Group { instructions, involves_diverged }).or_insert(Seen { rank, proposals: 0 });
        seen.proposals += 1;
        seen.proposals * (NEWEST_GROUP + seen.rank) * if involves_diverged { 1 } else { OTHER_THREAD }
    }
}

/// For each thread and number of events, the first and the last of the recent accesses.
fn segments(failure: &Failure) -> HashMap<(u32, u64), [&Logged; 2]> {
    let mut segments = HashMap::new();
    for logged in &failure.recent {
        segments.entry((logged.access.thread, logged.access.events)).or_insert([logged; 2])[0] = logged;
    }
    segments
}

/// All proposals for `failure`. Among those of equal weight, the first is the most promising.
pub(super) fn of(failure: &Failure) -> Vec<Proposal> {
    let has_diverged = |logged: &Logged| failure.thread.is_none_or(|thread| thread == logged.access.thread);
    let site = |logged: &Logged| (logged.access.thread, logged.access.events, logged.access.ip);
    let last_numbers: HashMap<_, _> = failure.recent.iter().rev().map(|it| (site(it), it.access.number)).collect();
    let is_repeated = |logged: &Logged| last_numbers.get(&site(logged)) > Some(&logged.access.number);
    let mut all = Vec::new();
    let mut propose = |held: &Logged, until, frees, weight| {
        if !held.is_latest {
            all.push(Proposal {
                hold: Hold { access: held.access, until },
                frees,
                clock: held.clock,
                weight: u32::max(weight, 1),
            });
        }
    };
    // An access may have come too early for one that has not happened yet.
    let mut scale = Scale::default();
    for logged in &failure.recent {
        propose(
            logged,
            Until::Conflict,
            None,
            UNSEEN_PARTNER + scale.weigh([logged.access.ip, 0], has_diverged(logged)),
        );
    }
    let mut scale = Scale::default();
    if let Some(last) = failure.recent.iter().find(|logged| failure.is_overtaken && has_diverged(logged)) {
        for logged in failure.recent.iter().filter(|logged| !has_diverged(logged)) {
            propose(logged, Until::Made(last.access), None, scale.weigh([logged.access.ip, 0], true));
        }
    }
    let segments = segments(failure);
    let mut scale = Scale::default();
    for [first, second] in &failure.conflicts {
        let weight = scale.weigh([first.access.ip, second.access.ip], has_diverged(first) || has_diverged(second));
        // If a thread polls the variable, it now runs on to the read at which it needs the write, and diverges there.
        if first.is_write {
            let until = if is_repeated(first) { Until::IdleEachTime } else { Until::Idle };
            propose(first, until, None, weight);
            propose(first, until, Some(second.access), weight);
        }
        // A writer that has run ahead now waits with each write until the reader needs it.
        if second.is_write && has_diverged(first) && is_repeated(second) {
            propose(second, Until::IdleEachTime, None, weight / WRITER_AHEAD);
        }
        // Most often the threads have made all their accesses between two events in the other order.
        if let [Some([start, _]), Some([_, end])] =
            [first, second].map(|it| segments.get(&(it.access.thread, it.access.events)))
            && (1..SEGMENT_ACCESSES_MAX).contains(&(first.access.number + end.access.number))
        {
            propose(start, Until::Made(end.access), None, weight);
        }
        propose(first, Until::Made(second.access), None, SINGLE_SWAP * weight);
    }
    all
}
