//! Visits the moments of a shrunk run, for what its event log cannot have: the numbers of goroutines, and the lines of Python and Java.

use relive_analyses::logical::{self, LogicalError, Reader};
use relive_analyses::why::{Site, scene_at};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Inspector;
use relive_debuginfo::frames;
use relive_processes::launch::signals::BlockedSignals;
use relive_session::replay::Replayer;
use relive_timeline::interleaving::{Line, Row};
use relive_trace::control::debugger::Moment;
use relive_trace::script::ThreadRun;
use relive_trace::stalls::Location;
use std::collections::BTreeMap;

/// The interpreter makes at least one tick for each bytecode, and hardly any line has fewer bytecodes than this.
const STRIDE_TICKS: u64 = 3;
/// Lines are collected from this long before the switch, for at most so long in one thread run, and in all.
const TICKS_BEFORE: u64 = 10_000;
const RUN_TICKS_MAX: u64 = 30_000;
const TICKS_MAX: u64 = 90_000;

fn inspect<T>(
    replayer: Replayer,
    process: u32,
    work: impl FnOnce(&Replayer, &mut Inspector<'_>) -> Result<T, LogicalError>,
) -> Result<T, LogicalError> {
    let replayer = logical::for_process(replayer, process)?;
    let blocked = BlockedSignals::new().map_err(EngineError::from)?;
    let mut ignore = |_| {};
    let mut inspector = Inspector::start(&replayer, &blocked, process, &mut ignore)?;
    work(&replayer, &mut inspector)
}

/// Gives each of `rows` the name of its logical thread.
pub(super) fn name_threads(replayer: Replayer, process: u32, rows: &mut [Row]) -> Result<(), LogicalError> {
    inspect(replayer, process, |replayer, inspector| {
        let mut reader = None;
        for row in rows {
            let Some(at) = row.at else { continue };
            let start = inspector.start_of_run(at.ticket)?;
            let step = inspector.go_to(Moment { clock: start + at.ticks, ip: 0 })?;
            // The first tick of a thread run is also the last of the one before.
            if replayer.recording().name(step.thread) != row.thread {
                inspector.advance(1)?;
            }
            if reader.is_none() {
                reader = Reader::find(replayer, inspector)?;
            }
            let Some(reader) = &reader else { break };
            row.logical_thread = reader.running(inspector)?.name;
        }
        Ok(())
    })
}

/// Where `thread_run` is preempted, if that has a line.
pub(super) fn preemption(replayer: Replayer, thread_run: &ThreadRun) -> Option<Site> {
    let &ThreadRun { process, ticket, run_ticks, preemption, .. } = thread_run;
    let location =
        Location { process, ticket: Some(ticket), count: run_ticks, ip: preemption?.ip, ..Location::default() };
    Some(scene_at(replayer, &location).ok()?.site).filter(|site| site.place.line.is_some())
}

/// Keeps the `rows` of the thread at `site`, and gives them its line.
pub(super) fn place_at(rows: &mut Vec<Row>, site: Option<&Site>) {
    let Some(site) = site else { return rows.clear() };
    rows.retain(|row| row.thread == site.thread);
    for row in rows {
        row.logical_thread.clone_from(&site.logical_thread);
        row.location = frames::short_location(&site.place);
        row.file.clone_from(&site.place.file);
        row.line = site.place.line;
    }
}

/// The lines that the interpreter executes around the moment `ticks` after the start of the thread run `ticket`.
pub(super) fn lines(replayer: Replayer, process: u32, ticket: u64, ticks: u64) -> Result<Vec<Line>, LogicalError> {
    inspect(replayer, process, |replayer, inspector| {
        let switch = inspector.start_of_run(ticket)? + ticks;
        inspector.go_to(Moment { clock: switch.saturating_sub(TICKS_BEFORE), ip: 0 })?;
        let Some(reader) = Reader::find(replayer, inspector)? else { return Ok(Vec::new()) };
        let mut lines: Vec<Line> = Vec::new();
        // The address of the bytecode at which each thread was last seen.
        let mut bytecodes = BTreeMap::new();
        for _ in 0..TICKS_MAX / STRIDE_TICKS {
            let step = match advance(inspector, switch) {
                // The process has ended.
                Err(EngineError::Unrepeatable) => break,
                step => step?,
            };
            let frame = reader.interpreted_line(inspector, &step)?;
            let bytecode = frame.as_ref().map(|frame| frame.offset);
            let has_moved = bytecodes.insert(step.thread, bytecode).is_some_and(|earlier| earlier != bytecode);
            let Some(frame) = frame else { continue };
            let line = Line { thread: replayer.recording().name(step.thread), frame };
            if has_moved && lines.last().is_none_or(|last| !last.is_same(&line)) {
                lines.push(line);
            }
        }
        Ok(lines)
    })
}

/// Goes a stride further, or on to the next thread run if this one has gone on for long since the moment `switch`.
fn advance(inspector: &mut Inspector<'_>, switch: u64) -> Result<relive_checkpoints::inspector::Step, EngineError> {
    let step = inspector.advance(STRIDE_TICKS)?;
    let (ticket, start) = inspector.run()?;
    if step.at.clock > start.max(switch) + RUN_TICKS_MAX {
        inspector.start_of_run(ticket + 1)?;
        return inspector.present();
    }
    Ok(step)
}
