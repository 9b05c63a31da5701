//! Keeps what race analyses have learnt from a program's source with its trace, so that the verdict outlives the source.
//!
//! The file is derived: recording does not write it, and a trace whose file is absent or damaged is still analysed.

use crate::removal::replace_own_json;
use crate::saved_files::{self, SavedFiles};
use relive_debuginfo::names::DEBUG_ROOT;
use relive_processes::private_folder;
use relive_sources::{Facts, Sources};
use relive_trace::recording::Recording;
use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

/// The name of the file in the trace's folder.
pub(crate) const FILE: &str = "sources.json";

fn stored(folder: &Path) -> Facts {
    fs::read(folder.join(FILE)).ok().and_then(|json| Facts::parse(&json)).unwrap_or_default()
}

/// The source of the trace in `folder`, with what is known of it already.
pub fn open(folder: &Path, recording: &Recording) -> Sources {
    let saved = SavedFiles::of(folder, &recording.manifest);
    let mut copies = BTreeMap::new();
    for (path, version) in saved_files::binaries(folder, recording) {
        let [_, seconds, nanoseconds] = version;
        let modified = Duration::from_secs(seconds).saturating_add(Duration::from_nanos(nanoseconds));
        for copy in [saved.labelled(&path, version), saved.unlabelled(&path, version)] {
            copies.extend(copy.file_name().map(|name| (name.to_owned(), modified)));
        }
    }
    // The manifest's time is rounded down.
    Sources::new(stored(folder), Duration::from_millis(recording.manifest.started_ms.saturating_add(1)), copies)
}

/// Adds what `sources` has learnt to the trace in `folder`, replacing the file atomically.
///
/// # Errors
/// Any I/O error, as for a read-only trace.
pub fn save(folder: &Path, sources: &Sources) -> io::Result<()> {
    let before = stored(folder);
    let mut facts = sources.facts();
    facts.merge(before.clone());
    if facts != before {
        replace_own_json(folder, FILE, &facts.to_json())?;
    }
    Ok(())
}

/// Writes all that an analysis of these `binaries` could ask into a file without a name in `place`, for a pack. `None` if
/// nothing is known.
pub(crate) fn complete<'a>(
    sources: &Sources,
    binaries: impl Iterator<Item = &'a Path>,
    place: &Path,
) -> io::Result<Option<File>> {
    for binary in binaries {
        sources.learn_all(binary, &[DEBUG_ROOT.into()]);
    }
    let facts = sources.facts();
    if facts == Facts::default() {
        return Ok(None);
    }
    let mut file = tempfile::tempfile_in(place)?;
    // The pack opens it again, whatever the umask is. Some file systems have no modes.
    let _ = file.set_permissions(Permissions::from_mode(private_folder::FILE_MODE));
    file.write_all(&facts.to_json())?;
    Ok(Some(file))
}
