//! Marks the links of a chain that the race detector has found to race.

use super::{Action, End, Explanation, Link};
use relive_debuginfo::frames;
use relive_debuginfo::names::Frame;
use relive_race_reports::Report;
use relive_race_reports::raw::Certainty;
use relive_race_reports::report::Access;

/// Whether one thread has stored what another has read, and no lock was common to them.
fn is_unguarded(read: &Link, store: &Link) -> bool {
    let (reader, writer) = (&read.site, &store.site);
    (read.action, store.action) == (Action::Read, Action::Stored)
        && (reader.rank, reader.process) == (writer.rank, writer.process)
        && reader.thread != writer.thread
        && !reader.locks.iter().any(|lock| writer.locks.contains(lock))
}

fn has_unguarded_store(explanation: &Explanation) -> bool {
    let mut pairs = explanation.chains.iter().flat_map(|chain| chain.links.windows(2));
    pairs.any(|pair| is_unguarded(&pair[0], &pair[1]) && pair[0].site.rank == explanation.site.rank)
}

/// Whether a chain has passed between threads, and has found no cause.
fn is_unexplained(explanation: &Explanation) -> bool {
    let mut links = explanation.chains.iter().flat_map(|chain| &chain.links);
    explanation
        .chains
        .iter()
        .all(|chain| matches!(chain.end, End::Unknown | End::Computed | End::Limit | End::Allocation))
        && links.any(|link| link.site.thread != explanation.site.thread && link.site.rank == explanation.site.rank)
}

/// Whether a race analysis could add something to `explanation`. It knows nothing of a language's runtime.
pub fn may_race(explanation: &Explanation) -> bool {
    matches!(explanation.language, None | Some(relive_languages::Language::Rust))
        && (has_unguarded_store(explanation) || is_unexplained(explanation))
}

fn is_at(access: &Access, link: &Link) -> bool {
    let line = |frame: &Frame| (frame.module.clone(), frame.file.clone(), frame.line.map_or(frame.offset, u64::from));
    access.stack.first().map(line) == link.site.stack.first().map(line)
}

/// Sets [`Link::races`] by `report`. Without a report, it adds a note.
pub fn mark_races(explanation: &mut Explanation, report: Option<&Report>) {
    let Some(report) = report else {
        let note = "the value has passed between threads; `relive races` says whether they race";
        return explanation.notes.push(note.to_owned());
    };
    // No earlier race can have caused the first one.
    if let Some(first) =
        report.races.first().filter(|it| it.certainty == Certainty::Certain && is_unexplained(explanation))
    {
        let callers = first.accesses.iter().map(|it| frames::identifying_frames(&it.stack).map(frames::describe));
        let callers: Vec<String> = callers.map(|it| it.collect::<Vec<_>>().join(" called from ")).collect();
        let note = format!(
            "the run has a data race, which may be the cause: {}; see `relive races`",
            callers.join(", against ")
        );
        explanation.notes.push(note);
    }
    let races =
        || report.races.iter().filter(|race| race.certainty != Certainty::PossibleAtomic).map(|race| &race.accesses);
    for links in explanation.chains.iter_mut().map(|chain| &mut chain.links) {
        for index in 1..links.len() {
            let [read, store] = &mut links[index - 1..=index] else { unreachable!("the range has two links") };
            store.races = is_unguarded(read, store)
                && races().any(|[one, other]| {
                    is_at(one, read) && is_at(other, store) || is_at(one, store) && is_at(other, read)
                });
        }
    }
}
