//! `--printed`: finds the lines of output that have a text, and the calls that printed them.

mod copies;
mod matcher;
mod origin;

use crate::list::List;
use crate::program::{Program, users_index};
use crate::row::{Event, Row, Stage};
use crate::{LogError, go_to_position};
use matcher::Match;
pub(crate) use matcher::{Matcher, traps};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Inspector;
use relive_checkpoints::threads::Thread;
use relive_trace::control::debugger::{Moment, Reason};
use std::collections::VecDeque;

/// The most lines that are followed back to their prints. Each takes a few searches.
const FOLLOWED_MAX: usize = 100;

/// The running thread, outside the runtime.
fn running(inspector: &mut Inspector<'_>) -> Result<Thread, EngineError> {
    inspector.halt()?.threads.first().copied().ok_or(EngineError::Unrepeatable)
}

/// The row of `found` at the present moment.
fn present_row(
    program: &mut Program<'_>,
    inspector: &mut Inspector<'_>,
    found: &Match,
    stage: Stage,
) -> Result<Row, EngineError> {
    let thread = running(inspector)?;
    let stack = program.stack(inspector, &thread)?;
    let place = stack.get(users_index(&stack)).cloned().unwrap_or_default();
    let event = Event::Output { stage, descriptor: found.descriptor, text: found.line.borrow().clone() };
    let at = inspector.present_stop()?.at;
    program.row(inspector, &thread, at, place, event)
}

/// The row of the system call that has just written `found`.
pub(crate) fn flush_row(
    program: &mut Program<'_>,
    inspector: &mut Inspector<'_>,
    found: &Match,
) -> Result<Row, EngineError> {
    present_row(program, inspector, found, Stage::Flush)
}

/// Adds the rows of the prints to `list`. Returns `false` if they are too many, so that the walk has to list the flushes.
pub(crate) fn add_rows(
    program: &mut Program<'_>,
    inspector: &mut Inspector<'_>,
    list: &mut List<'_>,
) -> Result<bool, LogError> {
    let query = program.query;
    // Which rows the other filters keep shows only after the searches.
    let last = if query.thread.is_none() && query.to.is_none() { query.last } else { None };
    let traps = traps();
    let mut matcher = Matcher::new(&query.printed, &program.replayer.recording().manifest);
    let mut matches = VecDeque::new();
    go_to_position(inspector, query.from.unwrap_or(Moment::START))?;
    while let Some(stop) = inspector.next_stop(&traps, Moment::NEVER)? {
        inspector.check_interrupt()?;
        if stop.reason != Reason::Syscall {
            continue;
        }
        // A print before `--to` may be flushed after it.
        let found = matcher.at_system_call(inspector, stop.at)?.into_iter();
        matches.extend(found.filter(|found| query.to.is_none_or(|to| found.previous_write <= to)));
        matcher.notes.drain(..).for_each(|note| list.note(note));
        matches.drain(..matches.len().saturating_sub(last.unwrap_or(usize::MAX)));
        if matches.len() > FOLLOWED_MAX {
            list.note(format!(
                "more than {FOLLOWED_MAX} lines have the text, so the rows are their flushes; for the prints give more text, or --last"
            ));
            return Ok(false);
        }
    }
    for (index, found) in matches.iter().enumerate() {
        let same_bytes = matches.range(..index).rfind(|earlier| earlier.address == found.address);
        let stage = origin::go_to_print(program, inspector, found, same_bytes.map_or(Moment::START, |it| it.at))?;
        list.insert(present_row(program, inspector, found, stage)?);
    }
    Ok(true)
}
