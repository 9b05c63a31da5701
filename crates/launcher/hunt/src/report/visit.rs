//! Visits the moments of a shrunk run, for what its event log cannot have: goroutines, the lines of Python and Java,
//! and the paths of system calls.

use relive_analyses::logical::{self, LogicalError, Reader};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::{Inspector, Step};
use relive_processes::launch::signals::BlockedSignals;
use relive_session::replay::Replayer;
use relive_timeline::interleaving::{Call, Line, Row};
use relive_timeline::{printable, shown_frames};
use relive_trace::control::debugger::Moment;
use relive_trace::script::ThreadRun;
use relive_trace::stalls::Location;
use relive_why::{Scene, scene_at};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The interpreter makes at least one tick for each bytecode, and hardly any line has fewer bytecodes than this.
const STRIDE_TICKS: u64 = 3;
/// Lines are collected from this long before the switch, for at most so long in one thread run, and in all.
const TICKS_BEFORE: u64 = 10_000;
const RUN_TICKS_MAX: u64 = 30_000;
const TICKS_MAX: u64 = 90_000;

pub(crate) fn inspect<T>(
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

/// Gives each of `rows` the name and the stack of its logical thread. The log's copy of a goroutine's stack may be
/// that of another call, or of Go's scheduler.
pub(crate) fn name_threads(replayer: Replayer, process: u32, rows: &mut [Row]) -> Result<(), LogicalError> {
    inspect(replayer, process, |replayer, inspector| {
        let mut reader = None;
        for row in rows {
            let Some(at) = row.at else { continue };
            let start = inspector.start_of_run(at.ticket)?;
            let moment = Moment { clock: start + at.ticks, ip: at.ip };
            let step = match inspector.go_to(moment) {
                // A replay cannot halt at every instruction.
                Err(EngineError::Unrepeatable) => inspector.go_to(Moment { ip: 0, ..moment })?,
                step => step?,
            };
            // The first tick of a thread run is also the last of the one before.
            if replayer.recording().name(step.thread) != row.thread {
                inspector.advance(1)?;
            }
            if reader.is_none() {
                reader = Reader::find(replayer, inspector)?;
            }
            let Some(reader) = &reader else { break };
            let thread = reader.running(inspector)?;
            row.logical_thread = thread.name;
            row.complete_from(shown_frames(thread.stack.into_iter().filter(|frame| frame.line.is_some())));
        }
        Ok(())
    })
}

/// Gives the system calls among `rows` their paths or descriptors. `calls` has all those of the run.
pub(crate) fn name_files(
    replayer: Replayer,
    process: u32,
    calls: &[Call],
    rows: &mut [Row],
) -> Result<(), LogicalError> {
    inspect(replayer, process, |_, inspector| {
        let mut passed = 0;
        for row in rows {
            let Some(index) = row.call else { continue };
            let call = &calls[index];
            let count = calls[passed..=index].iter().filter(|it| it.number == call.number).count();
            passed = index + 1;
            match inspector.go_to_call(call.number, count as u64) {
                Err(EngineError::Unrepeatable) => break,
                moment => moment?,
            };
            let Some(file) = file_of(inspector, call)? else { continue };
            row.variable = Some(printable(format!("{}({file})", call.name)));
        }
        Ok(())
    })
}

/// The end of the path that `call` works on, or else its descriptor. `None` if the process is at another call.
fn file_of(inspector: &mut Inspector<'_>, call: &Call) -> Result<Option<String>, EngineError> {
    const PATH_BYTES_MAX: usize = 4096;
    let descriptor = (call.argument as i32).to_string();
    if !call.has_path {
        return Ok(Some(descriptor));
    }
    let [first, second, ..] = inspector.call_arguments()?;
    if inspector.present()?.thread != call.thread || first as u32 != call.argument as u32 {
        return Ok(None);
    }
    // A descriptor is no address.
    let mut bytes = inspector.read(first, PATH_BYTES_MAX)?;
    if bytes.is_empty() {
        bytes = inspector.read(second, PATH_BYTES_MAX)?;
    }
    let path = String::from_utf8_lossy(bytes.split(|&byte| byte == 0).next().unwrap_or_default());
    Ok(Some(match path.rmatch_indices('/').nth(1) {
        _ if path.is_empty() => descriptor,
        Some((start @ 1.., _)) => format!("\"…{}\"", &path[start..]),
        _ => format!("\"{path}\""),
    }))
}

/// The process at the preemption that ends `thread_run`.
pub(crate) fn preemption(replayer: Replayer, thread_run: &ThreadRun) -> Option<Scene> {
    let &ThreadRun { process, ticket, run_ticks, preemption, .. } = thread_run;
    let location =
        Location { process, ticket: Some(ticket), count: run_ticks, ip: preemption?.ip, ..Location::default() };
    scene_at(replayer, &location).ok()
}

/// The lines that the interpreter executes around the moment `ticks` after the start of the thread run `ticket`.
pub(crate) fn lines(replayer: Replayer, process: u32, ticket: u64, ticks: u64) -> Result<Vec<Line>, LogicalError> {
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
            let mut line = Line { thread: replayer.recording().name(step.thread), frame, callers: Rc::default() };
            if has_moved && lines.last().is_none_or(|last| !last.is_same(&line)) {
                line.callers = match lines.last() {
                    Some(last) if line.follows(last) => Rc::clone(&last.callers),
                    _ => {
                        let stack = reader.interpreted_stack(inspector, &step)?.into_iter();
                        shown_frames(stack.filter(|frame| frame.line.is_some()).skip(1)).into()
                    }
                };
                lines.push(line);
            }
        }
        Ok(lines)
    })
}

/// Goes a stride further, or on to the next thread run if this one has gone on for long since the moment `switch`.
fn advance(inspector: &mut Inspector<'_>, switch: u64) -> Result<Step, EngineError> {
    let step = inspector.advance(STRIDE_TICKS)?;
    let (ticket, start) = inspector.run()?;
    if step.at.clock > start.max(switch) + RUN_TICKS_MAX {
        inspector.start_of_run(ticket + 1)?;
        return inspector.present();
    }
    Ok(step)
}
