//! Tells a trace and its files from a user's folder and files that have the same names.
//!
//! A trace of any format counts, and so does a damaged one as long as one of its files shows what it is.

use crate::ring::Ring;
use crate::{FIRST_FILE, RECIPE, solution, source_facts};
use relive_processes::private_folder;
use relive_trace::job::{JOB, rank_folder, ranks_in};
use relive_trace::layout::FILE_MAGIC;
use relive_trace::manifest::MANIFEST;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::Path;

const PART_SUFFIX: &str = ".part.json";

/// Whether a recorder has written into `folder`.
pub(crate) fn is_trace(folder: &Path) -> bool {
    let describes_run = |name: &str| [MANIFEST, JOB].contains(&name) || name.ends_with(PART_SUFFIX);
    let mut names = fs::read_dir(folder).into_iter().flatten().flatten().flat_map(|it| it.file_name().into_string());
    has_data_file(folder) || has_ranks(folder) || names.any(|name| describes_run(&name) && is_own_json(folder, &name))
}

fn has_data_file(folder: &Path) -> bool {
    let begins_as_one = |folder: &Path| {
        let mut head = Vec::new();
        let file = open(&folder.join(FIRST_FILE));
        // A program that was killed at its start has written no header.
        file.is_some_and(|file| file.take(FILE_MAGIC.len() as u64).read_to_end(&mut head).is_ok())
            && (head == FILE_MAGIC || !head.is_empty() && head.iter().all(|&byte| byte == 0))
    };
    begins_as_one(folder) || begins_as_one(Ring::of(folder).folder())
}

fn has_ranks(folder: &Path) -> bool {
    ranks_in(folder).into_iter().any(|rank| has_data_file(&rank_folder(folder, rank)))
}

/// Opens only a regular file, because a pipe would block.
fn open(path: &Path) -> Option<File> {
    if fs::symlink_metadata(path).ok()?.is_file() { File::open(path).ok() } else { None }
}

/// Whether the file `name` is a JSON object with the keys that relive's file of that name has in every release.
pub(super) fn is_own_json(folder: &Path, name: &str) -> bool {
    let keys: &[&str] = match name {
        MANIFEST => &["format", "relive"],
        JOB => &["format", "launcher", "words"],
        RECIPE => &["relive_recipe"],
        solution::FILE => &["checksum", "solution"],
        source_facts::FILE => &["binaries_v1"],
        "races.json" => &["version", "lines", "races"],
        _ if name.ends_with(PART_SUFFIX) => &["format", "relive"],
        _ => return false,
    };
    let Some(file) = open(&folder.join(name)) else { return false };
    #[expect(clippy::zero_sized_map_values, reason = "a set would be read from an array")]
    let object = serde_json::from_reader::<_, BTreeMap<String, IgnoredAny>>(BufReader::new(file));
    object.is_ok_and(|object| keys.iter().all(|&key| object.contains_key(key)))
}

/// Replaces the JSON file `name` in the trace `folder` atomically, unless the user has a file of that name there.
///
/// # Errors
/// `AlreadyExists` for such a file; any error from writing.
pub fn replace_own_json(folder: &Path, name: &str, json: &[u8]) -> io::Result<()> {
    let path = folder.join(name);
    // A part of relive's own file has at least the same first key. An empty file may be where the output is about to go.
    let is_cut_short = || {
        let first_key = json.split_inclusive(|&byte| byte == b':').next().unwrap_or_default();
        let old = open(&path).and_then(|file| io::read_to_string(file).ok()).unwrap_or_default();
        old.as_bytes().starts_with(first_key) && serde_json::from_str::<IgnoredAny>(&old).is_err()
    };
    if fs::symlink_metadata(&path).is_ok() && !is_own_json(folder, name) && !is_cut_short() {
        let why = format!("relive has not written {}, and so does not replace it; move it away", path.display());
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, why));
    }
    private_folder::replace(&path, json)
}

/// Whether the manifest or the job's description `name` is no JSON, but lies beside the data that it would describe.
pub(super) fn is_damaged_json(folder: &Path, name: &str) -> bool {
    let has_data = if name == JOB { has_ranks(folder) } else { has_data_file(folder) };
    let is_damaged = |file| serde_json::from_reader::<_, IgnoredAny>(BufReader::new(file)).is_err();
    has_data && open(&folder.join(name)).is_some_and(is_damaged)
}

/// Whether `name` is that of a tape, such as `5f0c1d3e9a7b2c41.tape`.
pub(super) fn is_tape(name: &str) -> bool {
    name.strip_suffix(".tape").is_some_and(|id| id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}
