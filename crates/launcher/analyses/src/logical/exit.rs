//! Finds the exception behind the exit status of a process.

mod python;

use super::{Reader, code_of};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Inspector;
use relive_languages::Language;
use relive_languages::exceptions::{Exception, last_printed, uncaught_in_node};
use relive_processes::launch::supervise::Outcome;
use relive_session::replay::Replayer;
use relive_trace::control::debugger::Moment;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// Why a process has exited, in the terms of its language.
#[derive(Debug, Default)]
pub struct Exit {
    /// The exception that has ended the process.
    pub exception: Option<Exception>,
    /// When the program asked for the exit, if its frames are gone by the end.
    pub call: Option<Moment>,
    /// Says what was left out.
    pub note: Option<String>,
}

/// Makes the replay keep the output, if `outcome` is an exit with an error. Otherwise [`explain`] finds nothing.
///
/// # Errors
/// If no file for the output can be made.
pub fn prepare(replayer: &mut Replayer, outcome: Option<Outcome>) -> Result<(), EngineError> {
    if matches!(outcome, Some(Outcome::Exited(1..))) {
        replayer.instrument_mut().output = Some(Arc::new(tempfile::tempfile()?));
    }
    Ok(())
}

/// The last of the text in `file`.
fn end_of(file: &File) -> std::io::Result<String> {
    const BYTES_MAX: u64 = 1 << 20;
    let length = file.metadata()?.len();
    let mut bytes = vec![0; length.min(BYTES_MAX) as usize];
    file.read_exact_at(&mut bytes, length.saturating_sub(BYTES_MAX))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// `inspector` is at the end of the process, and is left at any moment.
///
/// # Errors
/// If the replay fails.
pub fn explain(
    replayer: &Replayer,
    inspector: &mut Inspector<'_>,
    reader: Option<&Reader<'_>>,
    language: Option<Language>,
) -> Result<Exit, EngineError> {
    let Some(output) = &replayer.instrument().output else { return Ok(Exit::default()) };
    let exception = match (language, reader) {
        (Some(Language::Python), Some(reader)) => return reader.exit_of_python(inspector),
        (Some(language @ (Language::Python | Language::Java)), _) => last_printed(language, &end_of(output)?),
        _ => uncaught_in_node(&code_of(replayer, &inspector.mappings()?), &end_of(output)?),
    };
    Ok(Exit { exception, ..Exit::default() })
}
