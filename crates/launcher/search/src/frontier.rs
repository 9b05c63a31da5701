//! Decides which holds to try next.
//!
//! Failed attempts form a tree, in which a child has one more hold than its parent. A proposal's cost is the logarithm of
//! the product of the weights on its path, and the cheapest one is tried. An attempt that gets further than all before it
//! starts below their costs, so the search goes on from there, and returns to the others if that does not help.

use super::failure::{Failure, Place};
use super::proposals::{self, Proposal};
use relive_order::hash::CHECK_INTERVAL;
use relive_trace::control::search::{HOLDS_MAX, Hold, Until};
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// The holds of one attempt.
pub(super) type Holds = BTreeSet<Hold>;

/// The factor by which the proposals of a new best attempt are preferred to those of the last one.
const PROGRESS_FACTOR: u32 = 32;
/// The weight of a hold that has not even changed how the attempt fails.
const NO_EFFECT: u32 = 4;
/// The weight of a hold that makes a thread fail earlier.
const HARMFUL: u32 = 16;
/// The weight of a hold that only moves the last one's access a step further, after that has brought progress. Each such
/// step would be progress too, and would keep the search from a hold that makes them all at once.
const CREEPING: u32 = 4;
/// Progress divides the number of each hold's misses by this, because a hold may help on the new path.
const FORGIVENESS: u32 = 2;
/// The numbers of proposals that are kept for a best attempt, and for another one.
const KEPT_OF_BEST: usize = 2048;
const KEPT_OF_OTHER: usize = 48;

/// The logarithm of `weight`, in millionths.
fn cost(weight: u32) -> i64 {
    const MILLION: f64 = 1e6;
    (f64::from(weight).ln() * MILLION) as i64
}

/// A proposal in the tree.
#[derive(Clone, Copy, Debug)]
pub(super) struct Choice {
    pub(super) proposal: Proposal,
    parent: usize,
    cost: i64,
    /// How many accesses in a row the same access has been moved past.
    moves: u32,
    /// How many misses of its hold the cost includes. `None` if they do not count, as for a further move.
    misses: Option<u32>,
}

struct Node {
    choice: Option<Choice>,
    place: Place,
    /// The untried ones, with the cheapest last.
    choices: Vec<Choice>,
}

/// The attempts so far, and what is left to try.
#[derive(Default)]
pub(super) struct Frontier {
    first_holds: Holds,
    nodes: Vec<Node>,
    /// The cost of each node's next choice.
    queue: BinaryHeap<(Reverse<i64>, usize)>,
    /// Hashes of the sets of holds that were tried.
    tried: HashSet<u64>,
    /// The checksum and the place of each failure.
    outcomes: HashSet<(u64, Place)>,
    /// The most records that each thread, and all together, have replayed in a best attempt.
    reached: HashMap<Option<u32>, u64>,
    /// How often each hold has failed to help.
    misses: HashMap<Hold, u32>,
    /// How often a hold of each series has made a thread fail earlier. That counts as a miss of all its holds.
    harms: HashMap<Series, u32>,
    best_cost: i64,
}

/// The holds that make one thread wait for the next conflict at one instruction, as in the rounds of a polling loop.
type Series = (u32, u64);

fn series(hold: Hold) -> Option<Series> {
    (hold.until == Until::Conflict).then_some((hold.access.thread, hold.access.ip))
}

/// Whether `new` moves an access one step further in the direction in which `last` has moved it.
fn continues(last: Hold, new: Hold) -> bool {
    // A read may have come before several writes, of which an attempt shows only the last.
    if last.until == Until::Idle && new.until == Until::Idle {
        return new.access.thread == last.access.thread && new.access.ip == last.access.ip && new.access < last.access;
    }
    let (Until::Made(awaited), Until::Made(next)) = (last.until, new.until) else { return false };
    last.access == new.access && awaited.thread == next.thread
        || awaited == next && last.access.thread == new.access.thread
}

impl Frontier {
    pub(super) fn new(first_holds: Holds) -> Self {
        Self { first_holds, ..Self::default() }
    }

    /// Adds the failure of `choice`, or of the first attempt. Returns whether it is the best attempt so far.
    pub(super) fn add(&mut self, choice: Option<Choice>, failure: &Failure) -> bool {
        let place = failure.place();
        let unhelpful = choice.filter(|choice| !self.is_progress(choice, failure));
        let is_harmful = Some(&place.records) < self.reached.get(&place.thread);
        if let Some(last) = unhelpful {
            *self.misses.entry(last.proposal.hold).or_default() += 1;
            if let Some(series) = series(last.proposal.hold).filter(|&(thread, _)| place.thread == Some(thread)) {
                *self.harms.entry(series).or_default() += u32::from(is_harmful);
            }
        }
        if !self.outcomes.insert((failure.checksum, place)) {
            return false;
        }
        let base = match unhelpful {
            Some(last) if self.nodes[last.parent].place == place => last.cost + cost(NO_EFFECT),
            Some(last) if is_harmful => last.cost + cost(HARMFUL),
            Some(last) => last.cost,
            None => {
                for thread in failure.records.keys().copied().map(Some).chain([None]) {
                    let most = self.reached.entry(thread).or_default();
                    *most = failure.records_of(thread).max(*most);
                }
                self.misses.values_mut().for_each(|count| *count /= FORGIVENESS);
                self.harms.clear();
                self.best_cost -= cost(PROGRESS_FACTOR);
                self.best_cost
            }
        };
        let parent = self.nodes.len();
        let weigh = |proposal: Proposal| match unhelpful
            .filter(|last| !is_harmful && continues(last.proposal.hold, proposal.hold))
        {
            // A checksum does not say how far to move, so n steps in one direction weigh only n times as much as one.
            Some(last) => {
                let moves = last.moves + 1;
                Choice { proposal, parent, cost: last.cost + cost(moves) - cost(last.moves), moves, misses: None }
            }
            None if choice.is_some_and(|last| continues(last.proposal.hold, proposal.hold)) => {
                Choice { proposal, parent, cost: base + cost(CREEPING * proposal.weight), moves: 1, misses: Some(0) }
            }
            None => Choice { proposal, parent, cost: base + cost(proposal.weight), moves: 1, misses: Some(0) },
        };
        let mut choices: Vec<_> = proposals::of(failure).into_iter().map(weigh).collect();
        choices.sort_by_key(|choice| choice.cost);
        choices.truncate(if unhelpful.is_some() { KEPT_OF_OTHER } else { KEPT_OF_BEST });
        choices.shrink_to_fit();
        choices.reverse();
        self.queue.extend(choices.last().map(|next| (Reverse(next.cost), parent)));
        self.nodes.push(Node { choice, place, choices });
        unhelpful.is_none()
    }

    /// Whether the thread that has failed in the parent, or one that it has made way for, has now come further than ever.
    fn is_progress(&self, choice: &Choice, failure: &Failure) -> bool {
        let Place { thread, records } = self.nodes[choice.parent].place;
        let reached = |thread| self.reached.get(&thread).copied().unwrap_or(0);
        // A wrong path may count up to one check hash too many records.
        let is_setback = failure.place().records + CHECK_INTERVAL < reached(failure.thread);
        let has_advanced = failure.verified_of(thread) > records.max(reached(thread));
        // The thread may still be held at its place, while another one has come further and needs a hold too.
        let has_made_way = failure.thread.is_some_and(|other| Some(other) != thread)
            && failure.verified_of(thread) >= records.max(reached(thread))
            && failure.verified_of(failure.thread) > reached(failure.thread);
        (has_advanced || has_made_way) && !is_setback
    }

    /// The cheapest untried choice, and all its holds.
    pub(super) fn next(&mut self) -> Option<(Choice, Holds)> {
        loop {
            let (_, index) = self.queue.pop()?;
            let choices = &mut self.nodes[index].choices;
            let mut choice = choices.pop()?;
            let harms = series(choice.proposal.hold).and_then(|series| self.harms.get(&series));
            let misses = self.misses.get(&choice.proposal.hold).into_iter().chain(harms).sum();
            let outdated = choice.misses.filter(|&counted| counted < misses);
            if let Some(counted) = outdated {
                choice.cost += cost(1 + misses) - cost(1 + counted);
                choice.misses = Some(misses);
                choices.insert(choices.partition_point(|other| other.cost > choice.cost), choice);
            }
            self.queue.extend(choices.last().map(|next| (Reverse(next.cost), index)));
            if outdated.is_some() {
                continue;
            }
            let holds = self.holds(choice);
            if holds.len() <= HOLDS_MAX
                && self.tried.insert(BuildHasherDefault::<DefaultHasher>::new().hash_one(&holds))
            {
                return Some((choice, holds));
            }
        }
    }

    fn holds(&self, last: Choice) -> Holds {
        let path: Vec<_> = std::iter::successors(Some(last), |choice| self.nodes[choice.parent].choice).collect();
        let mut holds: HashMap<_, _> = self.first_holds.iter().map(|&hold| (hold.access, hold)).collect();
        for choice in path.iter().rev() {
            let hold = choice.proposal.hold;
            if let Some(replaced) = self.nodes[choice.parent].choice
                && choice.moves > 1
            {
                holds.remove(&replaced.proposal.hold.access);
            }
            // The awaited access may have been held for this one. One that waits for all threads comes in any case.
            if let Until::Made(awaited) = hold.until
                && holds.get(&awaited).is_some_and(|other| other.until != Until::Idle)
            {
                holds.remove(&awaited);
            }
            if let Some(reader) = choice.proposal.frees {
                holds.remove(&reader);
            }
            holds.insert(hold.access, hold);
        }
        holds.into_values().collect()
    }
}
