//! Finds the program that a recorded or replayed process runs.
//!
//! The kernel knows only the starter, and a library may lie below the program. So the answer comes from the trace's
//! list of the files that each image was started from.

use super::{SavedFiles, opened_files, version_of};
use crate::packed;
use relive_processes::maps;
use relive_processes::procfs;
use relive_trace::manifest::Binary;
use relive_trace::opened::{FOUND_ONLY, OpenedFile};
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

/// The ELF file of a process's program. For a script that is its interpreter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Executable {
    /// The file that the process has mapped. In a replay it may be a copy.
    pub mapped: PathBuf,
    /// The path by which the recorded process opened it.
    pub recorded: PathBuf,
}

impl Executable {
    /// The program of process `pid`, which runs `image` of the trace in `folder`.
    pub fn of(folder: &Path, image: u32, pid: u32) -> Option<Self> {
        let images = opened_files(folder);
        if images.is_empty() {
            // Without recorded inputs the kernel has loaded the program.
            let mapped = procfs::link(pid, "exe")?;
            return Some(Self { recorded: mapped.clone(), mapped });
        }
        let code = maps::code_files(pid, &[]);
        let saved = SavedFiles { folder: folder.to_owned(), ..SavedFiles::default() };
        // A child of `fork` has no list. It runs the program of an earlier image.
        images.range(..=image).rev().find_map(|(_, files)| {
            let file = files.iter().find(|file| file.identity != FOUND_ONLY && !is_script(file, &saved))?;
            let mut real = places(file, &saved).into_iter().map(|place| fs::canonicalize(&place).unwrap_or(place));
            Some(Self { mapped: real.find(|path| code.contains(path))?, recorded: file.path.clone() })
        })
    }
}

/// Describes the program of an image of the trace in `folder` that has opened these `files`.
pub(crate) fn describe_program(folder: &Path, files: &[OpenedFile]) -> Option<Binary> {
    let saved = SavedFiles { folder: folder.to_owned(), ..SavedFiles::default() };
    let file = files.iter().find(|file| file.identity != FOUND_ONLY && !is_script(file, &saved))?;
    let found = places(file, &saved).iter().find_map(|place| relive_processes::binary_id::describe(place).ok())?;
    Some(Binary { path: file.path.clone().into(), ..found })
}

/// Where `file` may be now, the trace's own copies first.
fn places(file: &OpenedFile, saved: &SavedFiles) -> [PathBuf; 4] {
    [
        saved.unlabelled(&file.path, version_of(file)),
        saved.labelled(&file.path, version_of(file)),
        packed::below(&packed::root(&saved.folder), &file.path),
        file.path.clone(),
    ]
}

fn is_script(file: &OpenedFile, saved: &SavedFiles) -> bool {
    let mut head = [0; 2];
    let opened = places(file, saved).iter().filter(|place| place.is_file()).find_map(|place| File::open(place).ok());
    opened.is_some_and(|mut opened| opened.read_exact(&mut head).is_ok()) && head == *b"#!"
}
