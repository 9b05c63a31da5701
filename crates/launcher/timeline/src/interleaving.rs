//! The failing and the passing interleaving of `relive hunt --why`: the few steps whose order differs, with their source lines.
//!
//! Accesses under locks count like any others, because many such bugs have no data race.

mod goroutines;
mod lines;
mod steps;
mod windows;

use crate::source::Mark;
pub use goroutines::Scope;
pub use lines::Line;
use relive_debuginfo::frames::{short_location, source_line};
use relive_debuginfo::names::Frame;
use relive_eventlog::Op;
use serde::Serialize;
use std::collections::BTreeSet;
use std::ops::Range;
use steps::Step;
pub use steps::{Instant, Steps};
use windows::Window;

/// No further conflict is shown if a column would get more rows than this: for the nearest one on a side of a switch, and
/// for the others, which are less likely to matter.
const ROWS_MAX: [usize; 2] = [12, 8];
/// The most conflicts on each side of a switch that are shown.
const CONFLICTS_MAX: usize = 3;

/// One step of a thread.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Row {
    /// The thread's name.
    pub thread: String,
    /// The logical thread, such as `goroutine 7` or `thread 0.1`.
    pub logical_thread: String,
    /// When it does the step, if that is an instruction.
    #[serde(skip)]
    pub at: Option<Instant>,
    /// What it does, such as `reads`.
    pub action: &'static str,
    /// What it does that to, if debug information names it.
    pub variable: Option<String>,
    /// The value that it reads.
    pub value: Option<String>,
    /// `file:line`, or a module and an offset.
    pub location: String,
    /// The path of the source file.
    pub file: Option<String>,
    /// The line's number.
    pub line: Option<u32>,
    /// The line's text.
    pub source: Option<String>,
    /// It is a switch, or the place of one in the other run.
    #[serde(rename = "switch")]
    pub is_switch: bool,
    /// The runs differ from here on.
    #[serde(rename = "decisive")]
    pub is_decisive: bool,
}

/// Both interleavings.
#[derive(Clone, Debug, Serialize)]
pub struct Comparison {
    /// The steps of the failing run.
    pub failing: Vec<Row>,
    /// Those of the passing run.
    pub passing: Vec<Row>,
    /// The decisive switch in the failing run.
    #[serde(skip)]
    pub mark: Option<Mark>,
}

/// Up to `count` ranges of memory whose accesses may explain why the first of `runs` fails. Switch number `decisive` is
/// where the runs begin to differ.
pub fn contested(runs: &[Steps; 2], decisive: usize, count: usize) -> Vec<Range<u64>> {
    let windows = Window::all(runs, decisive);
    let conflicts = |window: &Window| window.conflicts(runs, count / 2 / windows.len(), |_, step| step.is_access());
    windows.iter().flat_map(conflicts).flatten().collect()
}

/// Replaces the steps of both `runs` by those of their goroutines in `scope`, which have one switch. Returns `false`, and
/// changes nothing, unless those have a conflict.
pub fn by_goroutines(runs: &mut [Steps; 2], scope: Scope) -> bool {
    let Some(rearranged) = goroutines::rearranged(runs, scope) else { return false };
    let native = runs.each_mut().map(|run| (std::mem::take(&mut run.all), std::mem::take(&mut run.blocked)));
    runs.iter_mut().zip(rearranged).for_each(|(run, steps)| run.replace(steps));
    let has_conflict = !contested(runs, 0, 2).is_empty();
    if !has_conflict {
        for (run, (steps, blocked)) in runs.iter_mut().zip(native) {
            run.replace(steps);
            run.blocked = blocked;
        }
    }
    has_conflict
}

/// The conflicts on memory or else on locks: first the nearest on each side of each switch, then the next, and so on.
fn ranked(runs: &[Steps; 2], decisive: usize, on_memory: bool) -> Vec<(usize, (Window, Range<u64>))> {
    let is_wanted = |run: &Steps, step: &Step| step.is_access() == on_memory && run.names.place(step.site).is_some();
    let mut all = Vec::new();
    for window in Window::all(runs, decisive) {
        for side in window.conflicts(runs, CONFLICTS_MAX, is_wanted) {
            all.extend(side.into_iter().map(|bytes| (window, bytes)).enumerate());
        }
    }
    all.sort_by_key(|(rank, _)| *rank);
    all
}

/// If some of the `conflicts` are seen to matter, keeps the nearest of those, and the ones that mislead the delayed thread.
/// A near one that the crashing line reads stays too, because its value may have changed and come back in the passing run.
fn needed(runs: &[Steps; 2], mut conflicts: Vec<(usize, (Window, Range<u64>))>) -> Vec<(usize, (Window, Range<u64>))> {
    let matters = |(_, (window, bytes)): &(usize, (Window, Range<u64>))| window.matters(runs, bytes);
    if let Some(nearest) = conflicts.iter().find(|conflict| matters(conflict)).map(|&(rank, _)| rank) {
        conflicts.retain(|it @ (rank, (window, bytes))| {
            *rank == nearest && (matters(it) || runs[0].is_read_at_crash(bytes)) || window.misleads(runs, bytes)
        });
    }
    conflicts
}

impl Comparison {
    /// Compares a failing and a passing run whose accesses have their stacks.
    pub fn of(runs: &[Steps; 2], decisive: usize) -> Self {
        let is_landmark = |step: &Step| matches!(step.op, Op::Switch | Op::Crash);
        let mut shown: [BTreeSet<usize>; 2] =
            runs.each_ref().map(|run| (0..run.all.len()).filter(|&index| is_landmark(&run.all[index])).collect());
        let on_memory = needed(runs, ranked(runs, decisive, true));
        let mut on_locks = ranked(runs, decisive, false);
        // A lock matters if a thread never gets it, or if nothing else conflicts.
        let failing = &runs[0];
        on_locks.retain(|(_, (_, bytes))| {
            on_memory.is_empty() || failing.blocked.iter().any(|&index| failing.all[index].touches(bytes))
        });
        for (rank, (window, bytes)) in on_locks.into_iter().chain(on_memory) {
            let mut more = shown.clone();
            for (indices, run) in more.iter_mut().zip(runs) {
                indices.extend(window.steps_on(run, &bytes, window.changes(runs, &bytes)));
            }
            if more.iter().zip(runs).all(|(indices, run)| run.rows(indices, decisive).len() <= ROWS_MAX[rank.min(1)]) {
                shown = more;
            }
        }
        // The passing run is there to show the same steps in another order.
        let place = |run: &Steps, index: usize| (run.all[index].actor, run.shown_frame(index).map(short_location));
        let in_failing: BTreeSet<_> = shown[0].iter().map(|&index| place(failing, index)).collect();
        let passing = &runs[1];
        let first = passing.switches.get(decisive).and_then(|&switch| shown[1].range(switch + 1..).next().copied());
        shown[1].retain(|&it| {
            is_landmark(&passing.all[it]) || Some(it) == first || in_failing.contains(&place(passing, it))
        });
        let mark = failing.switches.get(decisive).map(|&index| {
            let Step { thread, events, .. } = failing.all[index];
            let row = failing.row(index, decisive);
            let text = if row.location.is_empty() {
                row.action.to_owned()
            } else {
                format!("{} at {}", row.action, row.location)
            };
            Mark { thread, events, text, is_switch: true }
        });
        Self { failing: failing.rows(&shown[0], decisive), passing: runs[1].rows(&shown[1], decisive), mark }
    }
}

impl Steps {
    fn shown_frame(&self, index: usize) -> Option<&Frame> {
        outside_accessors(self.names.frames(self.all[index].site))
    }

    /// Whether the crashed thread has read `bytes` last in the line of its crash.
    fn is_read_at_crash(&self, bytes: &Range<u64>) -> bool {
        let Some(crash) = self.all.iter().position(|step| step.op == Op::Crash) else { return false };
        let is_read = |step: &Step| step.op == Op::Read && step.actor == self.all[crash].actor && step.touches(bytes);
        let line = |index| self.shown_frame(index).map(short_location);
        self.all[..crash].iter().rposition(is_read).and_then(line).is_some_and(|read| Some(read) == line(crash))
    }

    fn row(&self, index: usize, decisive: usize) -> Row {
        let step = &self.all[index];
        let frame = self.shown_frame(index);
        let action = match step.op {
            Op::Switch if step.detail == 0 => "runs next",
            Op::Switch if self.all.get(index + 1).is_some_and(|next| next.actor == step.actor) => "goes on",
            _ if self.blocked.contains(&index) => "blocks on",
            op => steps::verb(op).unwrap_or_default(),
        };
        let size = step.bytes.end - step.bytes.start;
        Row {
            thread: self.threads[&step.thread].clone(),
            action,
            variable: if size == 0 { None } else { self.names.variable_at(step.site, step.bytes.start) },
            value: (step.op == Op::Read && size <= 8).then(|| value(step.detail, size)),
            logical_thread: format!("thread {}", self.threads[&step.thread]),
            at: step.at,
            location: frame.map(short_location).unwrap_or_default(),
            file: frame.and_then(|frame| frame.file.clone()),
            line: frame.and_then(|frame| frame.line),
            source: frame.and_then(source_line).map(crate::text::printable),
            is_switch: step.op == Op::Switch,
            is_decisive: self.switches.get(decisive) == Some(&index),
        }
    }

    /// Consecutive accesses of one line share a row, which shows the first change or else the first read.
    fn rows(&self, indices: &BTreeSet<usize>, decisive: usize) -> Vec<Row> {
        let line = |step: &Step| {
            step.is_access().then(|| (step.actor, outside_accessors(self.names.frames(step.site)).map(short_location)))
        };
        let indices: Vec<usize> = indices.iter().copied().collect();
        let lines =
            indices.chunk_by(|&one, &next| line(&self.all[one]).is_some_and(|one| Some(one) == line(&self.all[next])));
        let chosen = lines.map(|line| line.iter().copied().find(|&index| self.all[index].changes()).unwrap_or(line[0]));
        chosen.map(|index| self.row(index, decisive)).collect()
    }
}

/// Whether the function of `frame` has only that one line between its braces.
fn is_accessor(frame: &Frame) -> bool {
    let line = |offset: i32| source_line(&Frame { line: frame.line?.checked_add_signed(offset), ..frame.clone() });
    let opens = |offset: i32| {
        let is_first =
            frame.declared.is_some() && frame.line.and_then(|it| it.checked_add_signed(offset)) == frame.declared;
        is_first || line(offset).is_some_and(|text| text.starts_with("func "))
    };
    let is_on_one_line = opens(0) && line(0).is_some_and(|text| text.ends_with('}'));
    let has_heading = opens(-1) || opens(-2) && line(-1).as_deref() == Some("{");
    is_on_one_line || has_heading && line(1).as_deref() == Some("}")
}

/// The frame that a step shows. The line of an accessor is the same for all its callers, and so says nothing.
fn outside_accessors(frames: &[Frame]) -> Option<&Frame> {
    let frames = match frames {
        // A stub of the linker has no line.
        [stub, caller, ..] if stub.line.is_none() && caller.line.is_some() && stub.module == caller.module => {
            &frames[1..]
        }
        _ => frames,
    };
    frames.iter().find(|frame| !is_accessor(frame)).filter(|frame| frame.line.is_some()).or(frames.first())
}

/// Small numbers of either sign are decimal, and the others are most likely addresses or hashes.
fn value(bits: u64, size: u64) -> String {
    let number = if size == 4 { i64::from(bits as i32) } else { bits.cast_signed() };
    if (-1 << 20..1 << 24).contains(&number) { number.to_string() } else { format!("{bits:#x}") }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_step_in_a_stub_of_the_linker_has_the_line_of_its_caller() {
        let frames = [None, Some(22)].map(|line| super::Frame { line, ..super::Frame::default() });
        assert_eq!(super::outside_accessors(&frames).unwrap().line, Some(22));
    }
}
