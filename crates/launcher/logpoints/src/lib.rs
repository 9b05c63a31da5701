//! `relive log`: lists what a recorded process did at lines, calls, writes and output that the user names after the run.
//!
//! `walk` replays the process once, and halts at each hit. What needs a search backwards comes before it: `watches` finds
//! the memory of `--writes`, `printed` the calls behind lines of output, and `interpreted` the lines of Python.
//! `docs/internals/log.md` describes the design.
#![forbid(unsafe_code)]

mod error;
mod interpreted;
mod json;
mod list;
mod points;
mod printed;
mod program;
mod query;
mod row;
mod walk;
mod watches;

pub use error::LogError;
pub use json::RowJson;
use list::List;
use program::Program;
pub use query::{Line, Query};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Inspector;
use relive_checkpoints::note::Note;
use relive_processes::launch::signals::BlockedSignals;
use relive_session::replay::Replayer;
use relive_trace::control::debugger::Moment;
pub use row::Row;
use std::cell::RefCell;
use walk::Walk;
use watches::Watched;

/// What there is to say after the rows.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The number of rows.
    pub rows: u64,
    /// What the list may lack.
    pub notes: Vec<String>,
}

/// Gives the rows of process `number` to `print`, in the order of execution.
///
/// # Errors
/// [`LogError`] if a name is unknown, the replay fails, or `print` does. Some rows may have been printed by then.
pub fn log(
    replayer: Replayer,
    number: u32,
    query: &Query,
    print: &mut dyn FnMut(&Row) -> std::io::Result<()>,
) -> Result<Summary, LogError> {
    if !replayer.recording().manifest.environment_recorded {
        return Err(LogError::NeedsInputs);
    }
    let replayer = relive_analyses::logical::for_process(replayer, number)?;
    let blocked = BlockedSignals::new().map_err(EngineError::from)?;
    let divergence = RefCell::new(None);
    let mut notify = |note: Note| {
        if let Some(report) = note.into_divergence(replayer.allowed()) {
            divergence.borrow_mut().get_or_insert(report.headline);
        }
    };
    let mut list = List::new(query, print);
    let listed = fill(&mut Program::new(&replayer, number, query), &blocked, &mut notify, &mut list);
    if let Some(signal) = blocked.poll_termination() {
        return Err(LogError::Interrupted(signal));
    }
    divergence.take().map_or(listed, |headline| Err(LogError::Diverged(headline)))?;
    list.finish()
}

fn fill(
    program: &mut Program<'_>,
    blocked: &BlockedSignals,
    notify: &mut dyn FnMut(Note),
    list: &mut List<'_>,
) -> Result<(), LogError> {
    let Program { replayer, number, query, .. } = *program;
    let mut watched = Vec::new();
    let mut lists_flushes = false;
    if !query.writes.is_empty() || !query.printed.is_empty() || query.lines.is_some() {
        let inspector = &mut Inspector::start(replayer, blocked, number, &mut *notify)?;
        program.begin(inspector)?;
        watched = Watched::find_all(program, inspector)?;
        if !query.printed.is_empty() {
            lists_flushes = !printed::add_rows(program, inspector, list)?;
        }
        if let Some(count) = query.lines {
            interpreted::add_rows(program, inspector, count, list)?;
        }
    }
    if !query.at.is_empty() || !query.calls.is_empty() || !watched.is_empty() || lists_flushes {
        let inspector = &mut Inspector::start_walk(replayer, blocked, number, notify)?;
        program.begin(inspector)?;
        Walk::new(program, list, watched, lists_flushes).run(inspector)?;
    }
    Ok(())
}

/// Goes to a position that the user has given.
fn go_to_position(inspector: &mut Inspector<'_>, at: Moment) -> Result<(), LogError> {
    if inspector.first_snapshot().is_some_and(|first| at != Moment::START && at.clock < first.clock) {
        return Err(LogError::BeforeSnapshot(at));
    }
    match inspector.go_to(at) {
        Err(EngineError::Unrepeatable) => Err(LogError::NoSuchPosition(at)),
        reached => Ok(reached.map(drop)?),
    }
}

/// Goes to `--to`, or else to the end of the process. Returns that moment.
fn go_to_end(inspector: &mut Inspector<'_>, query: &Query) -> Result<Moment, LogError> {
    let end = match query.to {
        Some(to) => to,
        None => inspector.go_to_end()?,
    };
    // A process that has crashed stays at its signal.
    if query.to.is_some() || inspector.memory().is_err() {
        go_to_position(inspector, end)?;
    }
    Ok(end)
}
