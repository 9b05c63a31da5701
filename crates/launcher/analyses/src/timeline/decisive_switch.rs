//! The file in which `relive hunt --why` notes the decisive switch of a trace, for `relive view`.

use relive_timeline::source::Mark;
use std::path::Path;
use std::{fs, io};

const NAME: &str = "decisive-switch.json";

/// Stores `mark` in the folder `trace`.
///
/// # Errors
/// If the file cannot be written.
pub fn save(trace: &Path, mark: &Mark) -> io::Result<()> {
    fs::write(trace.join(NAME), serde_json::to_vec(&(mark.thread, mark.events, &mark.text))?)
}

/// The mark of `trace`, if it has one.
pub(super) fn read(trace: &Path) -> Option<Mark> {
    let (thread, events, text) = serde_json::from_slice(&fs::read(trace.join(NAME)).ok()?).ok()?;
    Some(Mark { thread, events, text, is_switch: true })
}
