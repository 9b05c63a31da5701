//! The failing and the passing interleaving of `relive hunt --why`: the few steps whose order differs, with their source lines.
//!
//! Accesses under locks count like any others, because many such bugs have no data race.

mod callers;
mod calls;
mod goroutines;
mod lines;
mod steps;
mod swaps;
mod table;
mod windows;

use crate::source::Mark;
use crate::text::printable;
pub use calls::Call;
pub use goroutines::Scope;
pub use lines::Line;
use relive_debuginfo::frames::{short_location, source_line};
use relive_debuginfo::names::Frame;
use relive_eventlog::Op;
use schemars::JsonSchema;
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

/// The line of a step, or of one of its callers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "SourceLine")]
pub struct Place {
    /// `file:line`, or a module and an offset.
    pub location: String,
    /// The path of the source file.
    pub file: Option<String>,
    /// The line's number.
    pub line: Option<u32>,
    /// The line's text.
    pub source: Option<String>,
}

impl Place {
    fn of(frame: &Frame) -> Self {
        Self {
            location: printable(short_location(frame)),
            file: frame.file.clone().map(printable),
            line: frame.line,
            source: source_line(frame).map(printable),
        }
    }
}

/// One step of a thread.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[schemars(rename = "Step")]
pub struct Row {
    /// The thread's name.
    pub thread: String,
    /// The logical thread, such as `goroutine 7` or `thread 0.1`.
    pub logical_thread: String,
    /// The name that the program has given to the thread.
    #[serde(skip)]
    given_name: Option<String>,
    /// When it does the step, if that is an instruction.
    #[serde(skip)]
    pub at: Option<Instant>,
    /// What it does, such as `reads`.
    pub action: &'static str,
    /// What it does that to, if debug information names it.
    pub variable: Option<String>,
    /// The value that it reads.
    pub value: Option<String>,
    /// Where it does that.
    #[serde(flatten)]
    pub place: Place,
    /// The lines further out that matter too.
    pub callers: Vec<Place>,
    /// The frames of the user's code, from that place outwards.
    #[serde(skip)]
    stack: Vec<Frame>,
    /// The memory that it works on, or 0.
    #[serde(skip)]
    address: u64,
    /// Its index in [`Steps::calls`], if it is a system call.
    #[serde(skip)]
    pub call: Option<usize>,
    /// It is a context switch, or the place of one in the other run.
    #[serde(rename = "switch")]
    pub is_switch: bool,
    /// The runs differ from here on.
    #[serde(rename = "decisive")]
    pub is_decisive: bool,
}

impl Row {
    /// A step of the thread with this name. `stack` has the frames of the user's code.
    pub fn new(thread: &str, action: &'static str, stack: Vec<Frame>) -> Self {
        let mut row =
            Self { thread: thread.to_owned(), logical_thread: format!("thread {thread}"), action, ..Self::default() };
        row.move_to(stack);
        row
    }

    /// The frames of the user's code, from its place outwards.
    pub fn stack(&self) -> &[Frame] {
        &self.stack
    }

    /// The frames of its place and of its callers.
    pub fn shown_frames(&self) -> impl Iterator<Item = &Frame> {
        let is_shown = |place: Place| place == self.place || self.callers.contains(&place);
        self.stack.iter().filter(move |frame| is_shown(Place::of(frame)))
    }

    /// Places the step at the first frame of `stack`.
    pub fn move_to(&mut self, stack: Vec<Frame>) {
        self.place = stack.first().map_or_default(Place::of);
        self.stack = stack;
    }

    /// Takes the callers from `stack`, which was read at the step or just before it, if it has the same function.
    /// A step without a place takes all of it.
    pub fn complete_from(&mut self, mut stack: Vec<Frame>) {
        let Some(own) = self.stack.first() else { return self.move_to(stack) };
        if let Some(depth) = stack.iter().position(|frame| frame.function == own.function) {
            self.stack.splice(1.., stack.split_off(depth + 1));
        }
    }
}

/// Both interleavings.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct Comparison {
    /// The steps of the failing run.
    pub failing: Vec<Row>,
    /// Those of the passing run.
    pub passing: Vec<Row>,
}

/// Up to `count` ranges of memory whose accesses may explain why the first of `runs` fails. Switch number `decisive` is
/// where the runs begin to differ.
pub fn contested(runs: &[Steps; 2], decisive: usize, count: usize) -> Vec<Range<u64>> {
    let windows = Window::all(runs, decisive);
    let mut swapped = Vec::new();
    for swap in swaps_of_goroutines(runs) {
        for (run, indices) in runs.iter().zip(swap) {
            let bytes = &run.all[indices[0]].bytes;
            if swapped.len() < count / 2 && !swapped.contains(bytes) {
                swapped.push(bytes.clone());
            }
        }
    }
    let left = count - swapped.len();
    let conflicts = |window: &Window| window.conflicts(runs, left / 2 / windows.len(), |_, step| step.is_access());
    windows.iter().flat_map(conflicts).flatten().chain(swapped).collect()
}

/// Swaps are looked for only if the first goroutine that is delayed has no conflict on the program's data.
fn swaps_of_goroutines(runs: &[Steps; 2]) -> Vec<swaps::Swap> {
    if runs[0].scope == Some(Scope::Synchronisation) { swaps::all(runs) } else { Vec::new() }
}

/// Adds the swaps that bring a new line to the steps that are `shown`, as far as there is room.
fn add_swaps(runs: &[Steps; 2], shown: &mut [BTreeSet<usize>; 2]) {
    let mut swaps = swaps_of_goroutines(runs);
    // A failing run lacks many steps only because it has failed.
    let is_whole = |swap: &swaps::Swap| swap[0].len() == 2;
    if swaps.iter().any(is_whole) {
        swaps.retain(is_whole);
    }
    for swap in swaps {
        let mut more = shown.clone();
        for ((indices, run), swapped) in more.iter_mut().zip(runs).zip(swap) {
            for index in swapped.into_iter().filter(|&index| run.shown_frame(index).is_some()) {
                let place = run.actor_and_line(index);
                if !indices.iter().any(|&it| run.all[it].is_access() && run.actor_and_line(it) == place) {
                    indices.insert(index);
                }
            }
        }
        if more != *shown && more.iter().zip(runs).any(|(indices, run)| run.rows(indices, 0).len() > ROWS_MAX[1]) {
            break;
        }
        *shown = more;
    }
}

/// Replaces the steps of both `runs` by those of their goroutines in `scope`, which have one switch. Returns `false`, and
/// changes nothing, unless those have a conflict.
pub fn by_goroutines(runs: &mut [Steps; 2], scope: Scope) -> bool {
    let Some(rearranged) = goroutines::rearranged(runs, scope) else { return false };
    let native = runs.each_mut().map(|run| (std::mem::take(&mut run.all), std::mem::take(&mut run.blocked)));
    for (run, steps) in runs.iter_mut().zip(rearranged) {
        run.replace(steps);
        run.scope = Some(scope);
    }
    // What a goroutine has done before the switch may only have prepared the data of a new one.
    let is_overtaken = |window: &Window| !window.conflicts(runs, 1, |_, step| step.is_access())[0].is_empty();
    let is_reordered = || Window::all(runs, 0).iter().any(is_overtaken) || !swaps::all(runs).is_empty();
    let has_conflict = !contested(runs, 0, 2).is_empty() && (scope == Scope::Synchronisation || is_reordered());
    if !has_conflict {
        for (run, (steps, blocked)) in runs.iter_mut().zip(native) {
            run.replace(steps);
            run.blocked = blocked;
            run.scope = None;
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
/// So do the nearest ones on both sides of a switch that the failure needs. They show what the switch has separated.
fn needed(runs: &[Steps; 2], mut conflicts: Vec<(usize, (Window, Range<u64>))>) -> Vec<(usize, (Window, Range<u64>))> {
    let matters = |(_, (window, bytes)): &(usize, (Window, Range<u64>))| window.matters(runs, bytes);
    if let Some(nearest) = conflicts.iter().find(|conflict| matters(conflict)).map(|&(rank, _)| rank) {
        conflicts.retain(|it @ (rank, (window, bytes))| {
            let is_near = *rank == nearest && (matters(it) || runs[0].is_read_at_crash(bytes));
            is_near || window.misleads(runs, bytes) || *rank == 0 && (window.is_common || window.is_decisive)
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
        let in_failing: BTreeSet<_> = shown[0].iter().map(|&index| failing.actor_and_line(index)).collect();
        let passing = &runs[1];
        let first = passing.switches.get(decisive).and_then(|&switch| shown[1].range(switch + 1..).next().copied());
        shown[1].retain(|&it| {
            is_landmark(&passing.all[it]) || Some(it) == first || in_failing.contains(&passing.actor_and_line(it))
        });
        add_swaps(runs, &mut shown);
        Self { failing: failing.rows(&shown[0], decisive), passing: runs[1].rows(&shown[1], decisive) }
    }

    /// Switch number `decisive` of the `failing` run, for its timeline.
    pub fn mark(&self, failing: &Steps, decisive: usize) -> Option<Mark> {
        let index = *failing.switches.get(decisive)?;
        let Step { thread, events, .. } = failing.all[index];
        let native = failing.row(index, decisive);
        let shown = self.failing.iter().find(|row| row.is_decisive && row.thread == native.thread);
        let Row { action, place, .. } = shown.unwrap_or(&native);
        let text =
            if place.location.is_empty() { (*action).to_owned() } else { format!("{action} at {}", place.location) };
        Some(Mark { thread, events, text, is_switch: true })
    }

    /// Leaves out the steps that have no place in the user's code, except the decisive switch. Returns whether any
    /// step has one.
    pub fn keep_placed(&mut self) -> bool {
        for rows in [&mut self.failing, &mut self.passing] {
            rows.retain(|row| row.is_decisive || !row.stack.is_empty());
        }
        self.failing.iter().chain(&self.passing).any(|row| !row.stack.is_empty())
    }
}

impl Steps {
    fn shown_frame(&self, index: usize) -> Option<&Frame> {
        outside_accessors(self.names.frames(self.all[index].site)).first()
    }

    fn actor_and_line(&self, index: usize) -> (u32, Option<String>) {
        (self.all[index].actor, self.shown_frame(index).map(short_location))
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
        let action = match step.op {
            Op::Switch if step.detail == 0 => "runs next",
            Op::Switch if self.all.get(index + 1).is_some_and(|next| next.actor == step.actor) => "goes on",
            _ if self.blocked.contains(&index) => "blocks on",
            op => steps::verb(op).unwrap_or_default(),
        };
        let size = step.bytes.end - step.bytes.start;
        Row {
            variable: if size == 0 { None } else { self.names.variable_at(step.site, step.bytes.start) },
            given_name: self.given_names.get(&step.thread).cloned(),
            value: (step.op == Op::Read && size <= 8).then(|| value(step.detail, size)),
            at: step.at,
            address: step.bytes.start,
            is_switch: step.op == Op::Switch,
            is_decisive: self.switches.get(decisive) == Some(&index),
            ..Row::new(&self.threads[&step.thread], action, outside_accessors(self.names.frames(step.site)).to_vec())
        }
    }

    /// Consecutive accesses of one line share a row, which shows the first change or else the first read.
    fn rows(&self, indices: &BTreeSet<usize>, decisive: usize) -> Vec<Row> {
        let line = |step: &Step| {
            step.is_access()
                .then(|| (step.actor, outside_accessors(self.names.frames(step.site)).first().map(short_location)))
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

/// The frames from the one that a step shows on. The line of an accessor is the same for all its callers, and so says nothing.
fn outside_accessors(frames: &[Frame]) -> &[Frame] {
    let frames = match frames {
        // A stub of the linker has no line.
        [stub, caller, ..] if stub.line.is_none() && caller.line.is_some() && stub.module == caller.module => {
            &frames[1..]
        }
        _ => frames,
    };
    let first = frames.iter().position(|frame| !is_accessor(frame)).filter(|&depth| frames[depth].line.is_some());
    &frames[first.unwrap_or(0)..]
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
        assert_eq!(super::outside_accessors(&frames)[0].line, Some(22));
    }
}
