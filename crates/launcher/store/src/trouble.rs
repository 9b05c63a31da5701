//! Recognises a run of a hunt that says nothing about the program, because relive itself was in trouble or could not record it.

use crate::data_file::Series;
use relive_trace::bytes::read_file_header;
use relive_trace::interference::Kind;
use relive_trace::layout::{FileHeader, end, stop};
use relive_trace::manifest::Manifest;
use relive_trace::record::Record;
use relive_trace::recording::Recording;
use rustix::io::Errno;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// A disk with less free space may have been full during the run, because a finished trace gives back what it reserved.
const NEARLY_FULL_BYTES: u64 = 64 << 20;

/// The finished trace of a run, or of one of its ranks.
#[derive(Debug)]
pub struct Finished {
    /// Where it is.
    pub folder: PathBuf,
    /// Its manifest.
    pub manifest: Manifest,
}

impl Finished {
    /// What the first interference of this kind was.
    pub fn interference(&self, kind: Kind) -> Option<String> {
        self.manifest.interference.iter().find(|it| it.kind == kind).map(|it| it.text.clone())
    }

    /// Why the recording of each process has stopped that went on unrecorded.
    fn stop_reasons(&self) -> impl Iterator<Item = u32> {
        self.manifest.files.iter().filter_map(|file| {
            let mut head = [0; size_of::<FileHeader>()];
            File::open(Series::Recorded.path(&self.folder, file.process)).ok()?.read_exact(&mut head).ok()?;
            let header = read_file_header(&head)?;
            (header.end == end::STOPPED).then_some(header.stop_reason)
        })
    }

    /// Whether it lacks a process, or the end of one that did not outlive the first.
    pub fn is_partial(&self) -> bool {
        self.manifest.lost_processes > 0 || self.stop_reasons().any(|reason| reason != stop::CLOSED)
    }

    /// The trouble that relive itself had during a run that has failed, if any.
    pub fn own_trouble(&self) -> Option<String> {
        const FULL: &str = "the disk of the trace was full; free some space, or name another folder with -o";
        if let Some(failure) = self.interference(Kind::OwnFailure) {
            return Some(failure);
        }
        let stopped = self.stop_reasons().find_map(|reason| match reason {
            stop::NO_SPACE => Some(FULL),
            stop::NO_LAUNCHER => Some("a process has lost its recorder"),
            _ => stop::resource_limit(reason),
        });
        // The program's output goes to files beside the trace.
        stopped.or_else(|| has_lacked_space(&self.folder).then_some(FULL)).map(str::to_owned)
    }
}

/// Whether a call in `trace` has failed for a lack of space that its disk explains.
fn has_lacked_space(trace: &Path) -> bool {
    let is_full = rustix::fs::statvfs(trace).is_ok_and(|disk| disk.f_bavail * disk.f_frsize < NEARLY_FULL_BYTES);
    // `statvfs` does not show a quota.
    let [no_space, over_quota] = [Errno::NOSPC, Errno::DQUOT].map(|errno| -i64::from(errno.raw_os_error()));
    let is_lack = |result: i64| result == over_quota || is_full && result == no_space;
    let Ok(recording) = Recording::open(trace) else { return false };
    let mut entries = recording.threads().flat_map(|thread| thread.entries());
    entries.any(|entry| matches!(entry.record, Record::Call { result, .. } if is_lack(result)))
}
