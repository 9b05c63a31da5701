//! `relive core`: replays one process up to a moment, and writes it as a core file.

mod copies;
mod patches;

use relive_checkpoints::core_file::{self, Identity};
use relive_checkpoints::inspector::Inspector;
use relive_checkpoints::note::Note;
use relive_checkpoints::{EngineError, auxv};
use relive_debuginfo::locate::Unwinder;
use relive_processes::launch::signals::BlockedSignals;
use relive_session::replay::Replayer;
use relive_trace::control::debugger::Moment;
use std::cell::RefCell;
use std::fs::File;
use std::io;

/// Why there is no core file.
#[derive(Debug, thiserror::Error)]
pub enum CoreError {
    /// The replay has failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// Without recorded inputs a replay cannot halt at a moment.
    #[error("the trace has no recorded inputs; record it again with the default options")]
    NeedsInputs,
    /// The replay has diverged on the way.
    #[error("the replay diverged: {0}")]
    Diverged(String),
    /// The user's position is not one of the process.
    #[error("the process has no such position; take one from `relive why`, or from `when` in gdb")]
    NoSuchMoment,
    /// The trace has only a later part of the run.
    #[error("that position lies before the first snapshot; record with a longer --keep-last")]
    BeforeSnapshot,
    /// This signal has ended the replay.
    #[error("interrupted by signal {0}")]
    Interrupted(i32),
    /// The file could not be written.
    #[error(transparent)]
    Write(#[from] io::Error),
}

/// What has been written.
#[derive(Clone, Debug)]
pub struct Written {
    /// The moment.
    pub at: Moment,
    /// The file that a debugger is to take for the program.
    pub program: Option<std::path::PathBuf>,
    /// The number of threads.
    pub threads: usize,
    /// The number of mappings whose contents were left out because of their size.
    pub left_out: usize,
}

/// Goes to `at`, or to the crash, the exit or the end of the recording.
fn go(inspector: &mut Inspector<'_>, at: Option<Moment>) -> Result<Moment, CoreError> {
    if let Some(at) = at {
        if inspector.first_snapshot().is_some_and(|first| at.clock < first.clock) {
            return Err(CoreError::BeforeSnapshot);
        }
        return match inspector.go_to(at) {
            Err(EngineError::Unrepeatable) => Err(CoreError::NoSuchMoment),
            reached => Ok(reached?.at),
        };
    }
    Ok(inspector.go_to_end()?)
}

/// Writes process `number` to `file`, as it is at the moment `at` or else at its end.
///
/// # Errors
/// [`CoreError`] if the replay does not get there, or the file cannot be written.
pub fn write(replayer: Replayer, number: u32, at: Option<Moment>, file: &File) -> Result<Written, CoreError> {
    if !replayer.recording().manifest.environment_recorded {
        return Err(CoreError::NeedsInputs);
    }
    let replayer = crate::logical::for_process(replayer, number)?;
    let blocked = BlockedSignals::new()?;
    let check_signals = || blocked.poll_termination().map(CoreError::Interrupted).map_or(Ok(()), Err);
    let divergence = RefCell::new(None);
    let mut notify = |note| {
        if let Note::Diverged(report) = note {
            divergence.replace(Some(report.headline));
        }
    };
    let started = Inspector::start(&replayer, &blocked, number, &mut notify);
    check_signals()?;
    let mut inspector = started?;
    let arguments = inspector.arguments().unwrap_or_default();
    let reached = go(&mut inspector, at);
    check_signals()?;
    let at = divergence.take().map_or(reached, |headline| Err(CoreError::Diverged(headline)))?;
    let mut halt = inspector.halt()?;
    let command = arguments.join(" ".as_ref()).to_string_lossy().into_owned();
    let unwinder = Unwinder::new(crate::logical::code_of(&replayer, &halt.mappings));
    copies::substitute(&replayer, &mut halt.mappings);
    let patches = patches::of(&halt, &unwinder);
    core_file::write(
        &halt,
        &Identity { command, ..crate::logical::identity(replayer.recording(), &halt) },
        &patches,
        file,
    )?;
    check_signals()?;
    let sizes = halt.mappings.iter().filter(|it| it.is_readable()).map(|it| it.range.end - it.range.start);
    Ok(Written {
        at,
        program: auxv::entry_point(&halt.auxv).and_then(|entry| copies::file_at(&halt, entry)).map(Into::into),
        threads: halt.threads.len(),
        left_out: sizes.filter(|&size| size > core_file::MAPPING_BYTES_MAX).count(),
    })
}
