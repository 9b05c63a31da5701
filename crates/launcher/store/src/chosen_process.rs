//! The value of `--process`: a number, a program's name, or `failed`.

use crate::failure::failed_process;
use crate::process_tree::{self, Origin};
use relive_trace::recording::Recording;
use std::path::{Path, PathBuf};

/// The value names no process, or several.
#[derive(Debug, thiserror::Error)]
#[error("choose a process of {}: {why}; `relive ps` lists them", folder.display())]
pub struct NoProcess {
    folder: PathBuf,
    why: String,
}

/// Whether `file` is the program `name`, perhaps with the hash that cargo appends.
fn is_called(file: &str, name: &str) -> bool {
    let is_hash = |text: &str| text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    file == name || file.rsplit_once('-').is_some_and(|(stem, hash)| stem == name && is_hash(hash))
}

/// The number of the process image that `choice` names in the trace in `folder`.
///
/// # Errors
/// [`NoProcess`] unless exactly one has that name.
pub fn resolve(choice: &str, recording: &Recording, folder: &Path) -> Result<u32, NoProcess> {
    if let Ok(number) = choice.parse() {
        return Ok(number);
    }
    let numbers: Vec<u32> = if choice == "failed" {
        failed_process(recording, folder).iter().map(|process| process.number).collect()
    } else {
        let images = process_tree::members(recording, folder).into_iter();
        let started =
            images.filter(|image| !matches!(image.origin, Origin::Fork(_)) && is_called(&image.name(), choice));
        started.map(|image| image.index).collect()
    };
    let why = match numbers[..] {
        [number] => return Ok(number),
        [] if choice == "failed" => "the run did not fail".to_owned(),
        [] => format!("none runs {choice}"),
        _ => format!("{} run {choice}, so give a number", numbers.len()),
    };
    Err(NoProcess { folder: folder.to_owned(), why })
}
