//! Replays a failing and a passing run, to find the accesses whose order differs between them.

use super::edits::preemptions;
use super::shrink::Pair;
use super::visit;
use relive_analyses::logical::LogicalError;
use relive_analyses::timeline::{collect_events, decisive_switch, logged_replay};
use relive_languages::Language;
use relive_processes::launch::Runtime;
use relive_session::replay::{Allow, Ending, Inspection, ReplayError, Replayer};
use relive_store::event_log::EventLogs;
use relive_timeline::BuildError;
use relive_timeline::interleaving::{self, Comparison, Scope, Steps};
use relive_trace::control::scheduler::{INSPECTED_RANGES, INSPECTED_SWITCHES};
use relive_trace::script::ThreadRun;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::time::Instant;

/// Why two runs could not be compared.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// A replay could not be started.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// A replay could not go to a step.
    #[error(transparent)]
    Engine(#[from] relive_checkpoints::EngineError),
    /// A replay diverged or was interrupted.
    #[error("a replay did not reach its end")]
    Unfinished,
    /// A file in the trace could not be used.
    #[error("use the event log: {0}")]
    Files(#[from] io::Error),
    /// The event log is damaged.
    #[error(transparent)]
    Log(#[from] BuildError),
}

fn end_of(thread_run: &ThreadRun) -> [u64; 5] {
    [
        thread_run.ticket,
        thread_run.run_ticks,
        thread_run.end[0],
        thread_run.end[1],
        thread_run.preemption.map_or(0, |at| at.ip),
    ]
}

/// What to inspect in each run, and the index of the decisive switch among those.
fn inspections(pair: &Pair) -> ([Inspection; 2], usize) {
    let runs = [&pair.failing.thread_runs, &pair.passing.thread_runs];
    let common = runs.map(|thread_runs| thread_runs[pair.last_common]);
    let mut indices = preemptions(runs[0]);
    indices.retain(|&index| index != pair.last_common && runs[0][index].process == common[0].process);
    indices.sort_by_key(|index| index.abs_diff(pair.last_common));
    indices.truncate(INSPECTED_SWITCHES - 1);
    let (mut before, mut after): (Vec<_>, Vec<_>) = indices.into_iter().partition(|&index| index < pair.last_common);
    before.sort_unstable();
    after.sort_unstable();
    let earlier = std::cmp::min_by_key(common[0], common[1], |thread_run| {
        (thread_run.preemption.is_none(), thread_run.end, end_of(thread_run)[4])
    });
    let mut both = [0, 1].map(|run| {
        let mut switches: Vec<_> = before.iter().map(|&index| end_of(&runs[run][index])).collect();
        switches.push(end_of(&ThreadRun { ticket: common[run].ticket, ..earlier }));
        Inspection { process: common[run].process, switches, ranges: Vec::new() }
    });
    both[0].switches.extend(after.iter().map(|&index| end_of(&runs[0][index])));
    (both, before.len())
}

fn steps(
    trace: &Path,
    runtime: &Runtime,
    inspection: Inspection,
    deadline: Option<Instant>,
) -> Result<Steps, InspectError> {
    let mut replayer = Replayer::open(trace, runtime, Allow::default())?;
    if let Some(deadline) = deadline {
        replayer = replayer.until(deadline);
    }
    let logs = EventLogs::create(trace)?;
    let process = inspection.process;
    replayer.instrument_mut().inspection = Some(inspection);
    let ending = collect_events(&mut replayer, &logs)?;
    if !matches!(ending, Ending::AsRecorded(_) | Ending::RecordingEnds(_)) {
        log::debug!("the replay of {} with an inspection has ended: {ending:?}", trace.display());
        return Err(InspectError::Unfinished);
    }
    Ok(Steps::read(&logged_replay(&replayer, &logs, None)?, process)?)
}

/// A runtime that relive does not know keeps its native steps. The report of the cause says so.
fn unless_unknown<T: Default>(result: Result<T, LogicalError>) -> Result<T, InspectError> {
    match result {
        Err(LogicalError::Unreadable(_)) => Ok(T::default()),
        Err(LogicalError::Engine(error)) => Err(error.into()),
        Ok(value) => Ok(value),
    }
}

/// Compares the runs of `pair`, whose traces are now in `traces`, and marks the decisive switch in the failing one.
///
/// # Errors
/// [`InspectError`] if a trace does not replay by the `deadline`.
pub fn compare(
    pair: &Pair,
    traces: [&Path; 2],
    runtime: &Runtime,
    deadline: Option<Instant>,
) -> Result<Comparison, InspectError> {
    let (inspections, decisive) = inspections(pair);
    let replay_both = |ranges: &[Range<u64>]| -> Result<[Steps; 2], InspectError> {
        let replay = |run: usize| {
            steps(traces[run], runtime, Inspection { ranges: ranges.to_vec(), ..inspections[run].clone() }, deadline)
        };
        Ok([replay(0)?, replay(1)?])
    };
    let mut runs = replay_both(&[])?;
    let language = runs[0].language();
    let open = |run: usize| Replayer::open(traces[run], runtime, Allow::default());
    let scopes = if language == Some(Language::Go) { &[Scope::Data, Scope::Synchronisation][..] } else { &[] };
    let scope = scopes.iter().copied().find(|&scope| interleaving::by_goroutines(&mut runs, scope));
    let ranges = interleaving::contested(&runs, if scope.is_some() { 0 } else { decisive }, INSPECTED_RANGES);
    if !ranges.is_empty() {
        runs = replay_both(&ranges)?;
    }
    let is_by_goroutines = scope.is_some_and(|scope| interleaving::by_goroutines(&mut runs, scope));
    let mut comparison = Comparison::of(&runs, if is_by_goroutines { 0 } else { decisive });
    if language == Some(Language::Go) {
        unless_unknown(visit::name_threads(open(0)?, inspections[0].process, &mut comparison.failing))?;
        unless_unknown(visit::name_threads(open(1)?, inspections[1].process, &mut comparison.passing))?;
    } else if language == Some(Language::Python) {
        let lines = |run: usize| {
            let [ticket, ticks, ..] = inspections[run].switches[decisive];
            unless_unknown(visit::lines(open(run)?, inspections[run].process, ticket, ticks))
        };
        // If the lines are the same, the cause lies in native code.
        if let Some(of_lines) = Comparison::of_lines(&[lines(0)?, lines(1)?]) {
            comparison = Comparison { mark: comparison.mark, ..of_lines };
        }
    } else if language == Some(Language::Java) && comparison.failing.iter().all(|row| row.source.is_none()) {
        // Steps inside the virtual machine mean nothing to its user.
        comparison.failing.retain(|row| row.is_decisive);
        comparison.passing.retain(|row| row.is_decisive);
        let site = visit::preemption(open(0)?, &pair.failing.thread_runs[pair.last_common]);
        for rows in [&mut comparison.failing, &mut comparison.passing] {
            visit::place_at(rows, site.as_ref());
        }
    }
    if let Some(mark) = &comparison.mark {
        decisive_switch::save(traces[0], mark)?;
    }
    Ok(comparison)
}
