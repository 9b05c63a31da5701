//! Blanks the secrets in what is made for sharing: a pack, and the reports about it.
//!
//! `docs/internals/scrubbing.md` has the method. One replay shows where each input came from ([`sources`]). That gives the
//! [`items`], whose copies are then searched for ([`places`]). Further replays of the future pack ([`stage`], [`trials`]) tell
//! which items must be kept ([`choice`]).

mod choice;
mod files;
mod forms;
mod items;
mod packing;
mod patterns;
mod places;
mod records;
mod replays;
mod report;
mod snapshots;
mod sources;
mod stage;
mod summary;
mod survey;
mod trials;

pub use items::Class;
pub use packing::pack;
pub use replays::{Replays, Watch};
pub use report::Secrets;
pub use summary::Scrubbed;

use files::Files;
use items::Items;
use records::Records;
use relive_session::replay::ReplayError;
use relive_store::pack::PackError;
use relive_store::saved_files;
use relive_trace::error::ReadError;
use relive_trace::recording::Recording;
use replays::Logged;
use sources::Sources;
use std::io;
use std::path::{Path, PathBuf};

/// Why no pack or report was written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The trace cannot be packed, or the pack cannot be written.
    #[error(transparent)]
    Pack(#[from] PackError),
    /// The trace cannot be read.
    #[error(transparent)]
    Trace(#[from] ReadError),
    /// A replay cannot be started.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// The temporary copy of the trace cannot be written or read.
    #[error("blank the secrets in a copy of the trace: {0}; check the free space in relive's cache")]
    Io(#[from] io::Error),
    /// This machine refuses to replay the unchanged trace.
    #[error("pack {}: no secret can be blanked without a replay; --keep-all packs it as it is. {cause}", folder.display())]
    Refused {
        /// The trace.
        folder: PathBuf,
        /// Why not.
        cause: Box<ReplayError>,
    },
    /// The unchanged trace does not replay.
    #[error("pack {}: it does not replay, so no secret can be blanked: {headline}; --keep-all packs it as it is", folder.display())]
    Diverges {
        /// The trace.
        folder: PathBuf,
        /// How the replay has diverged.
        headline: String,
    },
    /// The replay has not matched with the items with which it did before.
    #[error("pack {}: it replays only at times, so no secret can be blanked; --keep-all packs it as it is", .0.display())]
    Unsteady(PathBuf),
    /// The replay needs credentials.
    #[error(
        "pack {}: the replay needs what looks like a credential: {credentials}; if the recipient may have it, add {options}",
        folder.display()
    )]
    Needs {
        /// The trace.
        folder: PathBuf,
        /// Their descriptions.
        credentials: String,
        /// The options that keep them.
        options: String,
    },
    /// The user has ended a replay with this signal.
    #[error("interrupted")]
    Interrupted(i32),
}

/// What one replay has shown of a trace.
struct Survey {
    recording: Recording,
    files: Files,
    sources: Sources,
    /// The snapshots at which processes begin.
    snapshots: Vec<snapshots::Parts>,
    later_snapshots: Vec<snapshots::Parts>,
}

impl Survey {
    /// Adds to `items` those of the trace in `folder`.
    fn take(items: &mut Items, folder: &Path, observed: &Logged) -> Result<Self, Error> {
        let recording = Recording::open(folder)?;
        let manifest = &recording.manifest;
        let files = Files::open(folder, manifest)?;
        let records = Records::new(&files, &recording, observed.replayer.recording())?;
        let sources = Sources::of(&observed.log, records, &files, manifest)?;
        let (snapshots, later_snapshots): (Vec<_>, _) =
            snapshots::of(&recording, &files)?.into_iter().partition(|it| it.is_first);
        items.add_public(manifest.folder.as_path());
        items.add_public(manifest.program.path.as_path());
        for (path, _) in saved_files::binaries(folder, &recording) {
            items.add_public(&path);
        }
        survey::of_manifest(items, manifest);
        survey::of_programs(items, &observed.log);
        snapshots.iter().try_for_each(|snapshot| survey::of_snapshot(items, &files, snapshot))?;
        survey::of_inputs(items, &files, &sources)?;
        Ok(Self { recording, files, sources, snapshots, later_snapshots })
    }
}
