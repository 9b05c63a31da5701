//! Estimates how long a recorded run took.

use super::Replayer;
use relive_store::data_file::Series;
use relive_trace::manifest::MANIFEST;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

impl Replayer {
    /// How long the part of the run took that the trace has.
    pub fn duration(&self) -> Duration {
        /// The longest duration that is assumed for a recording without an end. A later change of an unfinished trace
        /// may be that of a copy, and a process id may have been used again.
        const UNFINISHED_MS_MAX: u64 = 600_000;
        let manifest = &self.recording.manifest;
        let last_change = || {
            let files = [self.folder.join(MANIFEST), Series::Recorded.path(&self.folder, 0)];
            let goes_on = self.recording.processes().any(|process| relive_processes::procfs::alive(process.pid));
            let now = goes_on.then(SystemTime::now);
            let last = files.iter().filter_map(|file| file.metadata().ok()?.modified().ok()).chain(now).max()?;
            let last_ms = last.duration_since(UNIX_EPOCH).ok()?.as_millis() as u64;
            Some(last_ms).filter(|last_ms| last_ms.saturating_sub(manifest.started_ms) < UNFINISHED_MS_MAX)
        };
        let ended = manifest.ended_ms.or_else(last_change).unwrap_or(manifest.started_ms);
        Duration::from_millis(ended.saturating_sub(manifest.started_ms))
            .saturating_sub(Duration::from_micros(manifest.dropped_us))
    }
}
