//! Replays a failing and a passing run, to find the accesses whose order differs between them.

use super::visit;
use crate::Pair;
use crate::causes::edits::preemptions;
use relive_analyses::logical::LogicalError;
use relive_analyses::timeline::{collect_events, decisive_switch, logged_replay};
use relive_debuginfo::frames::is_system;
use relive_languages::Language;
use relive_processes::launch::Runtime;
use relive_session::replay::{Allow, Ending, Inspection, ReplayError, Replayer};
use relive_store::event_log::EventLogs;
use relive_timeline::interleaving::{self, Comparison, Row, Scope, Steps};
use relive_timeline::source::Mark;
use relive_timeline::{BuildError, printable};
use relive_trace::control::scheduler::{INSPECTED_RANGES, INSPECTED_SWITCHES};
use relive_trace::script::ThreadRun;
use relive_why::Scene;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::time::Instant;

/// The most goroutines that a table without any other line has. The newest are shown.
const GOROUTINES_MAX: usize = 4;
/// The most preemptions that a table without any other line has. Each needs a replay.
const PREEMPTIONS_MAX: usize = 2;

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
    let [last_common, in_passing] = pair.last_common();
    let common = [runs[0][last_common], runs[1][in_passing]];
    let all = preemptions(runs[0]);
    let mut indices = all.clone();
    indices.retain(|&index| index != last_common && runs[0][index].process == common[0].process);
    indices.sort_by_key(|index| index.abs_diff(last_common));
    indices.truncate(INSPECTED_SWITCHES - 1);
    let (mut before, mut after): (Vec<_>, Vec<_>) = indices.into_iter().partition(|&index| index < last_common);
    before.sort_unstable();
    after.sort_unstable();
    let earlier = std::cmp::min_by_key(common[0], common[1], |thread_run| {
        (thread_run.preemption.is_none(), thread_run.end, end_of(thread_run)[4])
    });
    let mut both = [0, 1].map(|run| {
        // Up to the decisive switch both runs have the same preemptions, but not always at the same indices.
        let own = preemptions(runs[run]);
        let twin = |index| own[all.partition_point(|other| other < index)];
        let mut switches: Vec<_> = before.iter().map(|index| end_of(&runs[run][twin(index)])).collect();
        switches.push(end_of(&ThreadRun { ticket: common[run].ticket, ..earlier }));
        Inspection { process: common[run].process, switches, ranges: Vec::new() }
    });
    both[0].switches.extend(after.iter().map(|&index| end_of(&runs[0][index])));
    (both, before.len())
}

/// The failing and the passing trace of a pair, and what to inspect in them.
struct Traces<'a> {
    pair: &'a Pair,
    folders: [&'a Path; 2],
    runtime: &'a Runtime,
    deadline: Option<Instant>,
    inspections: [Inspection; 2],
    decisive: usize,
}

impl Traces<'_> {
    fn open(&self, run: usize) -> Result<Replayer, ReplayError> {
        Replayer::open(self.folders[run], self.runtime, Allow::default())
    }

    /// The accesses to `ranges` with their stacks or, if there are no ranges, all accesses without.
    fn steps(&self, run: usize, ranges: &[Range<u64>]) -> Result<Steps, InspectError> {
        let trace = self.folders[run];
        let mut replayer = self.open(run)?;
        if let Some(deadline) = self.deadline {
            replayer = replayer.until(deadline);
        }
        let logs = EventLogs::create(trace)?;
        replayer.instrument_mut().inspection =
            Some(Inspection { ranges: ranges.to_vec(), ..self.inspections[run].clone() });
        let ending = collect_events(&mut replayer, &logs)?;
        if !matches!(ending, Ending::AsRecorded(_) | Ending::RecordingEnds(_)) {
            log::debug!("the replay of {} with an inspection has ended: {ending:?}", trace.display());
            return Err(InspectError::Unfinished);
        }
        Ok(Steps::read(&logged_replay(&replayer, &logs, None)?, self.inspections[run].process)?)
    }

    /// `None` if Python's lines are the same in both runs. The cause then lies in native code.
    fn by_lines(&self) -> Result<Option<Comparison>, InspectError> {
        let lines = |run: usize| {
            let [ticket, ticks, ..] = self.inspections[run].switches[self.decisive];
            unless_unknown(visit::lines(self.open(run)?, self.inspections[run].process, ticket, ticks))
        };
        Ok(Comparison::of_lines(&[lines(0)?, lines(1)?]))
    }

    fn by_accesses(
        &self,
        failing: Steps,
        language: Option<Language>,
    ) -> Result<(Comparison, Option<Mark>), InspectError> {
        let is_go = language == Some(Language::Go);
        let mut runs = [failing, self.steps(1, &[])?];
        let scopes = if is_go { &[Scope::Data, Scope::Synchronisation][..] } else { &[] };
        let scope = scopes.iter().copied().find(|&scope| interleaving::by_goroutines(&mut runs, scope));
        let ranges = interleaving::contested(&runs, if scope.is_some() { 0 } else { self.decisive }, INSPECTED_RANGES);
        if !ranges.is_empty() {
            runs = [self.steps(0, &ranges)?, self.steps(1, &ranges)?];
        }
        let is_by_goroutines = scope.is_some_and(|scope| interleaving::by_goroutines(&mut runs, scope));
        let decisive = if is_by_goroutines { 0 } else { self.decisive };
        let mut comparison = Comparison::of(&runs, decisive);
        if is_go {
            self.place_in_goroutines(&mut comparison)?;
        } else if runs[0].has_virtual_machine {
            comparison = self.outside_virtual_machine(&runs, language, comparison)?;
            if comparison.failing.is_empty() {
                comparison = self.preemptions_alone()?;
            }
        }
        let mark = comparison.mark(&runs[0], decisive);
        Ok((comparison, mark))
    }

    /// The process at the decisive switch, in the run that has a preemption there.
    fn scene(&self) -> Result<Option<Scene>, InspectError> {
        let [failing, passing] = self.pair.last_common();
        let ends = [&self.pair.failing.thread_runs[failing], &self.pair.passing.thread_runs[passing]];
        let run = usize::from(ends[0].preemption.is_none());
        Ok(visit::preemption(self.open(run)?, ends[run]))
    }

    /// The last preemptions of the failing run, without steps of the passing one. A virtual machine's own threads can
    /// make the two runs differ by chance long before those.
    fn preemptions_alone(&self) -> Result<Comparison, InspectError> {
        let thread_runs = &self.pair.failing.thread_runs;
        let mut failing = Vec::new();
        for index in preemptions(thread_runs).into_iter().rev().take(PREEMPTIONS_MAX) {
            let scene = visit::preemption(self.open(0)?, &thread_runs[index]);
            let Some(Scene { site, .. }) = scene.filter(|scene| scene.site.place.line.is_some()) else { continue };
            let mut row = Row::new(&site.thread, "is preempted", vec![site.place]);
            (row.logical_thread, row.is_switch) = (printable(site.logical_thread), true);
            failing.insert(0, row);
        }
        Ok(Comparison { failing, passing: Vec::new() })
    }

    /// Whether the decisive switch lies in native code with lines that the interpreter has called.
    fn is_in_extension(&self) -> Result<bool, InspectError> {
        Ok(self.scene()?.is_some_and(|Scene { site, .. }| {
            site.place.module.is_some() && site.place.line.is_some() && !is_system(&site.place)
        }))
    }

    fn place_in_goroutines(&self, comparison: &mut Comparison) -> Result<(), InspectError> {
        for (run, rows) in [&mut comparison.failing, &mut comparison.passing].into_iter().enumerate() {
            unless_unknown(visit::name_threads(self.open(run)?, self.inspections[run].process, rows))?;
        }
        if comparison.keep_placed() {
            return Ok(());
        }
        // Only Go's scheduler differs near the switch, so the table says where the goroutines were then.
        let goroutines = self.scene()?.map_or_default(|scene| scene.goroutines);
        if goroutines.is_empty() {
            *comparison = Comparison::default();
        }
        for (name, frame) in goroutines.into_iter().rev().take(GOROUTINES_MAX) {
            let mut row = Row::new("", "is here", vec![frame]);
            row.logical_thread = name;
            comparison.failing.insert(0, row.clone());
            comparison.passing.insert(0, row);
        }
        Ok(())
    }

    /// The steps in the user's native code; or else the interpreted line of the switch; or else the system calls near it.
    fn outside_virtual_machine(
        &self,
        runs: &[Steps; 2],
        language: Option<Language>,
        mut native: Comparison,
    ) -> Result<Comparison, InspectError> {
        let is_java = language == Some(Language::Java);
        // Java has many native libraries of its own.
        if native.keep_placed() && (!is_java || native.failing.iter().any(|row| row.place.source.is_some())) {
            // Java's frames would take seconds for each row.
            for (run, rows) in [&mut native.failing, &mut native.passing].into_iter().enumerate().filter(|_| !is_java) {
                unless_unknown(visit::name_threads(self.open(run)?, self.inspections[run].process, rows))?;
            }
            return Ok(native);
        }
        if language.is_some_and(Language::is_interpreted)
            && let Some(Scene { site, .. }) = self.scene()?
            && site.place.line.is_some()
            && (is_java || !is_system(&site.place))
        {
            for rows in [&mut native.failing, &mut native.passing] {
                rows.retain(|row| row.is_decisive && row.thread == site.thread);
                for row in rows {
                    row.logical_thread = printable(site.logical_thread.clone());
                    row.move_to(vec![site.place.clone()]);
                }
            }
            return Ok(native);
        }
        let Some(mut calls) = Comparison::of_calls(runs, self.decisive) else { return Ok(Comparison::default()) };
        for (run, rows) in [&mut calls.failing, &mut calls.passing].into_iter().enumerate() {
            unless_unknown(visit::name_files(self.open(run)?, self.inspections[run].process, runs[run].calls(), rows))?;
        }
        Ok(calls)
    }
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
    let traces = Traces { pair, folders: traces, runtime, deadline, inspections, decisive };
    let failing = traces.steps(0, &[])?;
    let language = failing.language();
    let is_in_python = language == Some(Language::Python) && !traces.is_in_extension()?;
    let (mut comparison, mark) = match if is_in_python { traces.by_lines()? } else { None } {
        Some(comparison) => {
            let mark = comparison.mark(&failing, decisive);
            (comparison, mark)
        }
        None => traces.by_accesses(failing, language)?,
    };
    if let Some(mark) = mark {
        decisive_switch::save(traces.folders[0], &mark)?;
    }
    comparison.add_callers();
    Ok(comparison)
}
