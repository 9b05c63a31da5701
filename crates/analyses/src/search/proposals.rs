//! Proposes the holds that may repair a failed attempt.

use super::failure::Failure;
use relive_trace::control::search::{Hold, Logged, Until};
use std::collections::HashMap;

/// The factor by which a proposal weighs more if it does not involve the thread that has diverged.
const OTHER_THREAD: u32 = 4;
/// Up to this many accesses are moved as a whole.
const SEGMENT_ACCESSES_MAX: u64 = 16;

/// A hold to try.
#[derive(Clone, Copy, Debug)]
pub(super) struct Proposal {
    pub(super) hold: Hold,
    /// The clock of the process at the held access.
    pub(super) clock: u64,
    /// About one in this many such proposals is expected to help.
    pub(super) weight: u32,
}

/// Weighs proposals that come with the newest first. One weighs more for each earlier one with the same instructions, so
/// that a frequent race does not bury a rare one.
#[derive(Default)]
struct Scale(HashMap<[u64; 3], (u32, u32)>);

impl Scale {
    fn weigh(&mut self, instructions: [u64; 2], involves_diverged: bool) -> u32 {
        let kinds = self.0.len() as u32;
        let key = [instructions[0], instructions[1], involves_diverged.into()];
        let (kind, count) = self.0.entry(key).or_insert((kinds, 0));
        *count += 1;
        *count * (2 + *kind) * if involves_diverged { 1 } else { OTHER_THREAD }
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
    let mut propose = |held: &Logged, until, weight| {
        if !held.is_latest {
            all.push(Proposal {
                hold: Hold { access: held.access, until },
                clock: held.clock,
                weight: u32::max(weight, 1),
            });
        }
    };
    // An access may have come too early for one that has not happened yet.
    let mut scale = Scale::default();
    for logged in &failure.recent {
        propose(logged, Until::Conflict, 1 + scale.weigh([logged.access.ip, 0], has_diverged(logged)));
    }
    let mut scale = Scale::default();
    if let Some(last) = failure.recent.iter().find(|logged| failure.is_overtaken && has_diverged(logged)) {
        for logged in failure.recent.iter().filter(|logged| !has_diverged(logged)) {
            propose(logged, Until::Made(last.access), scale.weigh([logged.access.ip, 0], true));
        }
    }
    let segments = segments(failure);
    let mut scale = Scale::default();
    for [first, second] in &failure.conflicts {
        let weight = scale.weigh([first.access.ip, second.access.ip], has_diverged(first) || has_diverged(second));
        // If a thread polls the variable, it now runs on to the read at which it needs the write, and diverges there.
        if first.is_write {
            propose(first, if is_repeated(first) { Until::IdleEachTime } else { Until::Idle }, weight);
        }
        // A writer that has run ahead now waits with each write until the reader needs it.
        if second.is_write && has_diverged(first) && is_repeated(second) {
            propose(second, Until::IdleEachTime, weight / 4);
        }
        // Most often the threads have made all their accesses between two events in the other order.
        if let [Some([start, _]), Some([_, end])] =
            [first, second].map(|it| segments.get(&(it.access.thread, it.access.events)))
            && (1..SEGMENT_ACCESSES_MAX).contains(&(first.access.number + end.access.number))
        {
            propose(start, Until::Made(end.access), weight);
        }
        propose(first, Until::Made(second.access), 2 * weight);
    }
    all
}
