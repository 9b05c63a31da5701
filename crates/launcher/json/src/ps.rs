//! The output of `relive ps --json`, which is an array of rows.

use schemars::JsonSchema;
use serde::{Serialize, Serializer};
use std::ffi::OsString;
use std::path::PathBuf;

/// A process image.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Process")]
pub struct Row {
    /// Its number, as `--process` takes it.
    pub number: u32,
    /// The process image that created it.
    pub parent: Option<u32>,
    /// How: `start`, `fork of N`, `spawn of N`, `child of N` or `exec of N`.
    pub origin: String,
    /// Its process id in the recording.
    pub pid: Option<u32>,
    /// The path of its program, if that is known.
    #[serde(serialize_with = "as_path_text")]
    pub program: Option<PathBuf>,
    /// Its arguments, if they are known.
    #[serde(serialize_with = "as_text")]
    #[schemars(with = "Option<Vec<String>>")]
    pub arguments: Option<Vec<OsString>>,
    /// `exit N`, a signal's name, `exec` or `unfinished`.
    pub ending: String,
    /// The failure began here.
    pub failed: bool,
    /// It was recorded at the syscall level.
    pub syscall_level: bool,
    /// Its ancestors and itself.
    #[serde(skip)]
    pub path: Vec<u32>,
}

#[expect(clippy::ref_option, reason = "serde passes the field")]
fn as_text<S: Serializer>(words: &Option<Vec<OsString>>, to: S) -> Result<S::Ok, S::Error> {
    words.as_ref().map(|words| words.iter().map(|word| word.to_string_lossy()).collect::<Vec<_>>()).serialize(to)
}

#[expect(clippy::ref_option, reason = "serde passes the field")]
fn as_path_text<S: Serializer>(path: &Option<PathBuf>, to: S) -> Result<S::Ok, S::Error> {
    path.as_ref().map(|path| path.to_string_lossy()).serialize(to)
}
