//! `--lines`: the last lines of the user's Python code before a position.
//!
//! The process halts after each bytecode, at the indirect jumps of the interpreter's loop. That is too slow for a whole
//! run, so stretches of growing length are replayed, from the position backwards.

use crate::list::List;
use crate::program::Program;
use crate::row::{Event, Row};
use crate::{LogError, go_to_end};
use iced_x86::{Decoder, DecoderOptions};
use relive_checkpoints::inspector::{Inspector, Step};
use relive_checkpoints::pass::Traps;
use relive_checkpoints::position;
use relive_debuginfo::frames;
use relive_debuginfo::names::Frame;
use relive_trace::control::debugger::Moment;
use std::collections::BTreeMap;
use std::ops::Range;

const INTERPRETER: &str = "_PyEval_EvalFrameDefault";
const FIRST_STRETCH_TICKS: u64 = 1 << 14;
/// The search begins no further stretch after so many halts.
const HALTS_MAX: u64 = 500_000;
/// An interpreter that has a function for each bytecode has a smaller loop than this. It is halted every few ticks.
const LOOP_BYTES_MIN: u64 = 1 << 13;
const STRIDE_TICKS: u64 = 3;

fn dispatches(program: &Program<'_>, inspector: &mut Inspector<'_>) -> Result<Traps, LogError> {
    let start = program.symbols.exports(INTERPRETER).first().ok_or(LogError::NotInterpreted)?.address;
    let code = program.unwinder.functions(start).into_iter().find(|code| code.start == start);
    let Some(code) = code.filter(|code| code.end - code.start >= LOOP_BYTES_MIN) else { return Ok(Traps::NONE) };
    let bytes = inspector.read(start, (code.end - start) as usize)?;
    let jumps = Decoder::with_ip(64, &bytes, start, DecoderOptions::NONE)
        .into_iter()
        .filter(iced_x86::Instruction::is_jmp_near_indirect);
    Ok(Traps { breakpoints: jumps.map(|jump| jump.ip()).collect(), ..Traps::NONE })
}

/// Whether a thread that was at `earlier` is still in the same execution of that line. The offset is that of the bytecode.
fn continues(earlier: &Frame, now: &Frame) -> bool {
    earlier.line == now.line && earlier.file == now.file && earlier.offset <= now.offset
}

/// The rows of a stretch.
#[derive(Default)]
struct Stretch {
    rows: Vec<Row>,
    /// Where each thread was last, by its name.
    last: BTreeMap<String, Frame>,
    halts: u64,
}

fn replay(
    program: &mut Program<'_>,
    inspector: &mut Inspector<'_>,
    traps: &Traps,
    time: Range<Moment>,
) -> Result<Stretch, LogError> {
    let mut stretch = Stretch::default();
    let mut now = inspector.go_to(time.start)?.at;
    while now < time.end {
        let stride = if traps.breakpoints.is_empty() {
            Moment { clock: now.clock + STRIDE_TICKS, ip: 0 }
        } else {
            Moment::NEVER
        };
        let Some(stop) = inspector.next_stop(traps, stride.min(time.end))? else { break };
        inspector.check_interrupt()?;
        now = stop.at;
        stretch.halts += 1;
        let thread = inspector.running_thread()?;
        let reader = program.reader(inspector).ok_or(LogError::NotInterpreted)?;
        let frame = reader.interpreted_line(inspector, &Step { fs_base: thread.fs_base, ..Step::default() })?;
        let Some(frame) = frame.filter(|frame| !frames::is_dependency(frame)) else { continue };
        let earlier = stretch.last.insert(program.replayer.recording().name(thread.index), frame.clone());
        if !earlier.is_some_and(|earlier| continues(&earlier, &frame)) {
            let row = program.row(inspector, &thread, now, frame, Event::Line(Vec::new()))?;
            stretch.rows.extend(Some(row).filter(|row| program.query.has_thread(row)));
        }
    }
    Ok(stretch)
}

pub(crate) fn add_rows(
    program: &mut Program<'_>,
    inspector: &mut Inspector<'_>,
    count: usize,
    list: &mut List<'_>,
) -> Result<(), LogError> {
    let first = inspector.go_to(Moment::START)?.at.max(program.query.from.unwrap_or(Moment::START));
    let mut end = go_to_end(inspector, program.query)?;
    program.refresh(inspector)?;
    let traps = dispatches(program, inspector)?;
    program.reader(inspector).ok_or(LogError::NotInterpreted)?;
    let mut rows: Vec<Row> = Vec::new();
    let mut ticks = FIRST_STRETCH_TICKS;
    let mut halts = 0;
    // The first row may be the middle of its line, so one more is needed.
    while rows.len() <= count && end > first {
        if halts > HALTS_MAX {
            list.note(format!(
                "the search for lines has stopped; to go further back, add --to {}",
                position::format(end)
            ));
            break;
        }
        let start = Moment { clock: end.clock.saturating_sub(ticks), ip: 0 }.max(first);
        let mut stretch = replay(program, inspector, &traps, start..end)?;
        rows.retain(|row| !stretch.last.remove(&row.thread).is_some_and(|last| continues(&last, &row.place)));
        rows.splice(..0, stretch.rows);
        halts += stretch.halts;
        ticks *= if stretch.halts < HALTS_MAX / 10 { 2 } else { 1 };
        end = start;
    }
    rows.drain(rows.len().saturating_sub(count)..).for_each(|row| list.insert(row));
    Ok(())
}
