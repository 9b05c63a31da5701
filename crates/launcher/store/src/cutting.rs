//! Makes a trace of what follows a cut, for `record --keep-last`, `save` and `trim`.
//!
//! The new trace has each process that has a snapshot at the cut, and all that those create later. It is an ordinary trace
//! folder, with one data file and one inputs file for each image. `docs/internals/snapshots.md` describes the design.

mod copying;
mod numbering;
mod other_files;
mod snapshot_file;

use crate::process_tree;
use crate::saved_files::{describe_program, opened_files};
use numbering::Numbering;
use relive_processes::private_folder;
use relive_trace::error::ReadError;
use relive_trace::manifest::{Manifest, Outcome, State};
use relive_trace::opened::{self, OPENED, OpenedFile};
use relive_trace::recording::{End, Process, Recording, inputs_name};
use relive_trace::saved_process::Item;
use relive_trace::stream::ThreadStream;
pub use snapshot_file::snapshot_path;
pub(crate) use snapshot_file::{SnapshotFile, corrupt, read_head, verify};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Why the new trace could not be made.
#[derive(Debug, thiserror::Error)]
pub enum CutError {
    /// A data file is damaged.
    #[error(transparent)]
    Trace(#[from] ReadError),
    /// A file could not be read or written.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// No process has a snapshot at the cut.
    #[error("none of its processes has a complete snapshot")]
    NoSnapshot,
    /// A running process has not begun a new segment.
    #[error("a process keeps writing its trace and takes no snapshot; try again, or end the program")]
    Changing,
}

/// What a process image has recorded from one snapshot to the next.
pub(crate) struct Segment {
    /// The snapshot, unless it has failed or the image starts here.
    pub(crate) snapshot: Option<SnapshotFile>,
    pub(crate) threads: Vec<ThreadStream>,
    pub(crate) inputs: PathBuf,
}

/// A process image of the source.
pub(crate) struct Image {
    /// How it has ended.
    pub(crate) process: Process,
    /// The id of its parent if that is known, and 0 in the first process.
    pub(crate) parent_pid: Option<u32>,
    /// Whether the first segment has its start, and so needs no snapshot.
    pub(crate) has_start: bool,
    pub(crate) opened: Option<Vec<OpenedFile>>,
    pub(crate) segments: Vec<Segment>,
}

impl Image {
    fn first_snapshot(&self) -> Option<&SnapshotFile> {
        self.segments[0].snapshot.as_ref()
    }

    pub(crate) fn threads(&self) -> impl Iterator<Item = &ThreadStream> {
        self.segments.iter().flat_map(|segment| &segment.threads)
    }
}

/// Writes what follows the time `cut` of the trace in `source` into the empty folder `target`. A replay has left the
/// snapshots at that time in the folder `snapshots`.
///
/// # Errors
/// [`CutError`]; the target is then incomplete.
pub fn trim(recording: &Recording, source: &Path, snapshots: &Path, cut: u64, target: &Path) -> Result<(), CutError> {
    let opened = opened_files(source);
    let mut images = Vec::new();
    for process in recording.processes() {
        let snapshot = SnapshotFile::open(&snapshot_path(snapshots, process.index))?;
        let ancestors = if snapshot.is_some() { process_tree::ancestors(recording, process.index) } else { Vec::new() };
        let mut pids = ancestors.iter().filter_map(|&index| Some(recording.process(index)?.pid));
        let threads = process.threads.iter().filter_map(|&index| recording.thread(index)).cloned().collect();
        images.push(Image {
            process: process.clone(),
            parent_pid: pids.rfind(|&pid| pid != process.pid).or(Some(0)),
            has_start: recording.restored_from(process.index).is_none(),
            // A child of `fork` has no list of its own.
            opened: ancestors.iter().chain([&process.index]).rev().find_map(|index| opened.get(index)).cloned(),
            segments: vec![Segment { snapshot, threads, inputs: source.join(inputs_name(process.index)) }],
        });
    }
    write(images, cut, recording.manifest.clone(), source, target)
}

/// Writes what follows the time `cut` into `target`. The `images` are in the order of their indices.
pub(crate) fn write(
    mut images: Vec<Image>,
    cut: u64,
    mut manifest: Manifest,
    source: &Path,
    target: &Path,
) -> Result<(), CutError> {
    let numbering = Numbering::select(&mut images, cut);
    let first = images.first().ok_or(CutError::NoSnapshot)?;
    other_files::link(source, target)?;
    manifest.files.clear();
    manifest.inputs.clear();
    manifest.snapshots.clear();
    let mut list = Vec::new();
    for (index, image) in (0..).zip(&images) {
        copying::write_image(image, index, &numbering, target, &mut manifest)?;
        list.extend(image.opened.iter().flat_map(|files| opened::block(index, files)));
    }
    private_folder::write(&target.join(OPENED.trim_start_matches('/')), list)?;
    if let Some(snapshot) = first.first_snapshot() {
        // The snapshots name the libraries.
        manifest.libraries.clear();
        if first.process.index != 0 {
            describe_first(&mut manifest, &images, snapshot, target);
        }
    }
    manifest.dropped_us = cut;
    manifest.state = State::Complete;
    Ok(manifest.write(target)?)
}

/// Makes the manifest describe the first of the `images`, which is not the one that the recorder has started.
fn describe_first(manifest: &mut Manifest, images: &[Image], snapshot: &SnapshotFile, target: &Path) {
    let first = &images[0];
    if let Some(program) = first.opened.as_ref().and_then(|files| describe_program(target, files)) {
        manifest.program = program;
    }
    for item in snapshot.items() {
        if let Item::Arguments([words @ .., 0]) = item {
            manifest.command =
                words.split(|&byte| byte == 0).map(|word| OsStr::from_bytes(word).to_owned().into()).collect();
        }
    }
    if first.parent_pid != Some(0) {
        let last = &images.iter().rfind(|image| image.process.pid == first.process.pid).unwrap_or(first).process;
        manifest.dropped_outcome = manifest.dropped_outcome.or(manifest.outcome);
        manifest.outcome = match (last.fatal_signal, last.end) {
            (Some(fatal), _) => Some(Outcome::Killed(fatal.signal as u8)),
            (None, End::Exited { code, .. }) => Some(Outcome::Exited(code as u8)),
            _ => None,
        };
    }
}
