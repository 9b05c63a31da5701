//! Removes a trace from its folder, and nothing else.
//!
//! The folder may also hold files of the user, such as the report of a test that was recorded with `-o results`. So
//! relive removes the names that it gives to its own files, which `docs/trace-format.md` lists. Other programs use some of
//! those names too, such as `manifest.json`, so `recognise` looks into such a file.

mod recognise;

pub(crate) use recognise::is_trace;
pub use recognise::replace_own_json;

use crate::ring::Ring;
use crate::{HUNT_PREFIX, event_log, file_store, printed};
use relive_trace::derived::{ATOMICS_REFUTED, DERIVED, FAILED_LOOKUP, INVALIDATED};
use relive_trace::job::JOB;
use relive_trace::manifest::MANIFEST;
use relive_trace::mpi::marks;
use relive_trace::packed::{INDEX, Index};
use relive_trace::{compressed, mpi, saved_files};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The files of a recording, besides the numbered ones and the saved copies.
const RECORDED: [&str; 9] = [
    ".manifest.json.new",
    "opened.list",
    file_store::copies::FILE,
    mpi::files::NAME,
    printed::FILES[0],
    printed::FILES[1],
    marks::GAPS,
    marks::WINDOWS,
    marks::WARNED,
];
/// The files that replays and analyses add, besides the JSON objects.
const DERIVED_FILES: &[&str] = &[
    DERIVED,
    ".derived.order.new",
    INVALIDATED,
    ATOMICS_REFUTED,
    FAILED_LOOKUP,
    "decisive-switch.json",
    "unchecked",
    marks::REGENERATED,
    // Replays of release 0.6.0 have left these two.
    "inputs.refuted",
    "inputs.tried",
];
/// The temporary folders of other commands have one of these names, and then a process id.
const TEMPORARY_FOLDERS: [&str; 5] = ["learn.", "deriving.", marks::REGENERATING, event_log::TEMPORARY, HUNT_PREFIX];

/// What a trace folder may hold of relive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Contents {
    /// Only a recording has written there. A test may have used any other name.
    Recording,
    /// Other commands may have added to the trace.
    All,
}

/// What an entry of a trace folder is.
enum Owner {
    User,
    Relive,
    /// A folder that holds a trace, or a part of one.
    Nested,
}

/// The folder into which a command is about to write a trace.
#[derive(Clone, Debug)]
pub struct TraceFolder {
    /// Its path.
    pub path: PathBuf,
    /// Whether the command has created it.
    pub is_new: bool,
}

impl TraceFolder {
    /// A folder that the command has created.
    pub fn created(path: PathBuf) -> Self {
        Self { path, is_new: true }
    }

    /// Removes what has been written of the trace.
    ///
    /// # Errors
    /// If a file cannot be removed.
    pub fn clear(&self) -> io::Result<()> {
        remove_in(&self.path, Contents::Recording)
    }

    /// Removes the trace, and then the folder if it is new and empty. What cannot be removed stays.
    pub fn discard(&self) {
        let _ = self.clear();
        self.remove_if_unused();
    }

    /// Removes the folder if it is new and empty.
    pub fn remove_if_unused(&self) {
        if self.is_new {
            let _ = fs::remove_dir(&self.path);
        }
    }
}

/// Removes the trace in `folder`, with all that commands have added to it, and then the folder if that is empty.
pub(crate) fn remove_trace(folder: &Path) -> io::Result<()> {
    remove_in(folder, Contents::All)?;
    remove_if_empty(folder)
}

/// Removes the files of the trace in `folder`, with all that commands have added to it.
///
/// # Errors
/// If a file cannot be removed.
pub fn clear_trace(folder: &Path) -> io::Result<()> {
    remove_in(folder, Contents::All)
}

fn remove_if_empty(folder: &Path) -> io::Result<()> {
    match fs::remove_dir(folder) {
        Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => Ok(()),
        removed => removed,
    }
}

fn remove_in(folder: &Path, contents: Contents) -> io::Result<()> {
    // Some entries are recognised by others, so all are judged before any is removed.
    let mut entries = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let is_folder = entry.file_type()?.is_dir();
        let owner = match entry.file_name().to_str() {
            Some(name) if is_folder => owner_of_folder(folder, name, contents),
            Some(name) if is_own_file(folder, name, contents) => Owner::Relive,
            _ => Owner::User,
        };
        entries.push((entry.path(), is_folder, owner));
    }
    for (path, is_folder, owner) in entries {
        let removed = match owner {
            Owner::User => Ok(()),
            Owner::Relive if is_folder => fs::remove_dir_all(path),
            Owner::Relive => fs::remove_file(path),
            Owner::Nested => remove_in(&path, contents).and_then(|()| remove_if_empty(&path)),
        };
        match removed {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn owner_of_folder(folder: &Path, name: &str, contents: Contents) -> Owner {
    let is_numbered = |prefix: &&str| name.strip_prefix(prefix).is_some_and(is_number);
    let is_own = match name {
        "ring" => Ring::of(folder).was_created(),
        _ if is_numbered(&"rank-") => return Owner::Nested,
        _ if contents == Contents::Recording => false,
        "alone" | "original" | "passing" | "snapshots" => return Owner::Nested,
        "files" => is_packed(folder),
        event_log::KEPT => event_log::are_kept_in(folder),
        _ => TEMPORARY_FOLDERS.iter().any(is_numbered) || name.starts_with(".replay-"),
    };
    if is_own { Owner::Relive } else { Owner::User }
}

fn is_packed(folder: &Path) -> bool {
    matches!(Index::read(folder), Ok(Some(_)))
}

fn is_own_file(folder: &Path, name: &str, contents: Contents) -> bool {
    let is_whole_trace = contents == Contents::All;
    match name {
        // A damaged trace must be removable too. But a running test may have replaced the manifest by a file of its own.
        MANIFEST | JOB => {
            recognise::is_own_json(folder, name) || is_whole_trace && recognise::is_damaged_json(folder, name)
        }
        INDEX => is_packed(folder),
        _ if RECORDED.contains(&name) || is_data_file(name) || is_copy(name) || name.starts_with(".job.json.") => true,
        _ if let Some(part) = printed::FILES.iter().find_map(|end| name.strip_suffix(end)?.strip_suffix('.')) => {
            is_whole_trace && recognise::is_own_json(folder, &format!("{part}.part.json"))
        }
        // The library level removes its own files after a failed recording.
        _ => {
            is_whole_trace
                && (DERIVED_FILES.contains(&name) || recognise::is_own_json(folder, name) || recognise::is_tape(name))
        }
    }
}

/// Whether `name` is that of a file of one process, such as `p00003.inputs.zst`.
fn is_data_file(name: &str) -> bool {
    let name = name.strip_suffix(compressed::SUFFIX).unwrap_or(name);
    let name = name.strip_prefix("learn-").unwrap_or(name);
    let Some((number, kind)) = name.strip_prefix('p').and_then(|rest| rest.split_once('.')) else { return false };
    number.len() >= 5 && is_number(number) && ["trace", "inputs", "snapshot", "copy"].contains(&kind)
}

/// Whether `name` is that of a saved copy. An unfinished one ends with a dot and a number.
fn is_copy(name: &str) -> bool {
    let finished = match name.rsplit_once('.') {
        Some((finished, number)) if is_number(number) => finished,
        _ => name,
    };
    let is_nameless = finished.strip_prefix("nameless-").is_some_and(|numbers| numbers.split('-').all(is_number));
    is_nameless || saved_files::is_name(finished)
}

#[cfg(test)]
mod tests {
    use super::{TraceFolder, remove_trace};
    use std::fs;
    use std::path::Path;

    const COPY: &str = "sh.kept-0123456789abcdef-0123456789abcdef-0123456789abcdef-01234567";

    fn create(folder: &Path, names: &[&str]) {
        for name in names {
            let path = folder.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "{}").unwrap();
        }
    }

    #[test]
    fn a_discarded_recording_leaves_what_a_test_has_written() {
        let folder = tempfile::tempdir().unwrap();
        let unfinished = format!("{COPY}.4711");
        let own = ["p00000.trace", "p00012.inputs.zst", COPY, &unfinished, "nameless-0-1", "rank-1/opened.list"];
        let users = [
            "junit.xml",
            "manifest.json",
            "job.json",
            "races.json",
            "files.json",
            "files/a",
            "timeline/summary.json",
            "ring/bell",
            "passing/p00000.trace",
            "p1.trace",
            "rank-0/out.txt",
            "a.tape",
            "kept-for-later",
        ];
        create(folder.path(), &own);
        create(folder.path(), &users);
        TraceFolder::created(folder.path().to_owned()).discard();
        assert_eq!(own.map(|name| folder.path().join(name).exists()), [false; 6]);
        assert_eq!(users.map(|name| folder.path().join(name).exists()), [true; 13]);
        assert!(!folder.path().join("rank-1").exists());
    }

    #[test]
    fn only_a_new_folder_goes_with_its_trace() {
        for is_new in [false, true] {
            let parent = tempfile::tempdir().unwrap();
            create(parent.path(), &["t/p00000.trace"]);
            TraceFolder { path: parent.path().join("t"), is_new }.discard();
            assert_eq!(parent.path().join("t").exists(), !is_new);
        }
    }

    #[test]
    fn a_link_in_a_trace_is_not_followed() {
        let parent = tempfile::tempdir().unwrap();
        create(parent.path(), &["t/p00000.trace", "t/derived.order", "t/learn.17/x", "other/p00000.trace"]);
        std::os::unix::fs::symlink("../other", parent.path().join("t/passing")).unwrap();
        remove_trace(&parent.path().join("t")).unwrap();
        let left: Vec<_> = fs::read_dir(parent.path().join("t")).unwrap().map(|it| it.unwrap().file_name()).collect();
        assert_eq!(left, ["passing"]);
        assert!(parent.path().join("other/p00000.trace").exists());
    }
}
