//! The folder of a trace that was recorded at the library level: history tapes, and one manifest for each part.
//!
//! ```text
//! main.part.json           the command that one `relive record` has run, and how it ended
//! 5f0c1d3e9a7b2c41.tape    see the crate relive-tape
//! ```
//!
//! Parts have no file in common. They may therefore be recorded into local folders on several hosts, and joined by copying.

use crate::error::{Fault, ReadError};
use crate::manifest::{Outcome, Text, create_private, parse_versioned};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

const SUFFIX: &str = ".part.json";

/// The manifest of a part. It is written before the command starts, and again when the command has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Part {
    /// The trace format of the writer.
    pub format: u32,
    /// The version of relive that recorded.
    pub relive: String,
    /// The part's name.
    pub name: String,
    /// `argv`.
    pub command: Vec<Text>,
    /// The environment, without the redacted variables.
    pub environment: Vec<(Text, Text)>,
    /// The names of the redacted variables. A replay takes their values from its own environment.
    pub redacted: Vec<Text>,
    /// The working folder.
    pub folder: Text,
    /// The name of the host.
    pub host: String,
    /// The start, in milliseconds since 1970 UTC.
    pub started_ms: u64,
    /// The end, in milliseconds since 1970 UTC; absent while unfinished.
    pub ended_ms: Option<u64>,
    /// How the command's first process ended; absent while unfinished.
    pub outcome: Option<Outcome>,
    /// The signal with which the user ended the recording, if so.
    pub interrupted: Option<u8>,
    /// Why the recording stopped before the command did, if so.
    pub stopped: Option<String>,
    /// For the file name of each tape, the checksum of its header and records; empty while unfinished.
    pub tapes: BTreeMap<String, String>,
}

impl Part {
    /// Reads a manifest.
    ///
    /// # Errors
    /// [`ReadError`] if it is damaged or of a newer format.
    pub fn read(path: &Path) -> Result<Self, ReadError> {
        Self::parse(&fs::read(path).map_err(|error| ReadError::io(path, error))?, path)
    }

    /// Parses a manifest. `name` is used in errors.
    ///
    /// # Errors
    /// As [`Part::read`].
    pub fn parse(bytes: &[u8], name: &Path) -> Result<Self, ReadError> {
        let part: Self = parse_versioned(bytes, name)?;
        if part.command.is_empty() {
            return Err(ReadError::new(name, None, Fault::Manifest("its command is empty".to_owned()).into()));
        }
        Ok(part)
    }

    /// The path of this manifest in the trace `folder`.
    pub fn path(&self, folder: &Path) -> PathBuf {
        folder.join(format!("{}{SUFFIX}", self.name))
    }

    /// Writes the manifest into `folder` atomically.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn write(&self, folder: &Path) -> io::Result<()> {
        let temporary = folder.join(format!(".{}.new", self.name));
        let text = serde_json::to_string_pretty(self)? + "\n";
        let written = create_private(&temporary).and_then(|mut file| file.write_all(text.as_bytes()));
        written
            .and_then(|()| fs::rename(&temporary, self.path(folder)))
            .inspect_err(|_| drop(fs::remove_file(&temporary)))
    }
}

/// The paths of the parts' manifests in `folder`, sorted.
pub fn manifests_in(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut found: Vec<_> =
        paths.filter(|path| path.as_os_str().as_encoded_bytes().ends_with(SUFFIX.as_bytes())).collect();
    found.sort();
    found
}

/// Whether `folder` is a trace that was recorded at the library level.
pub fn is_library(folder: &Path) -> bool {
    !manifests_in(folder).is_empty()
}
