//! The temporary folder in which the passes of the race detector leave their results, and the reading of those results.

use super::queries::QueryServer;
use crate::races::{WatchedLines, library_internal};
use relive_processes::private_folder;
use relive_processes::procfs;
use relive_race_reports::locate::located;
use relive_race_reports::raw::{RawRace, RawReport, RawUnobserved};
use relive_race_reports::{images, wire};
use relive_session::replay::Replayer;
use relive_store::recorded_paths::RecordedPaths;
use relive_trace::races::{RESULTS, WATCH, word};
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fs::{self};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Reads and deletes the result files of this `kind`, of which each process writes one. Returns the words of each.
pub(super) fn take_result_files(folder: &Path, kind: &str) -> io::Result<Vec<Vec<u64>>> {
    let mut all = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(|name| name.strip_prefix(kind).is_some_and(|n| n.starts_with('-'))) {
            let bytes = fs::read(entry.path())?;
            all.push(bytes.as_chunks::<8>().0.iter().map(|word| u64::from_le_bytes(*word)).collect());
            // The next replay must start with a new file.
            fs::remove_file(entry.path())?;
        }
    }
    Ok(all)
}

/// The temporary folder of one race analysis, and the server that listens in it. It is removed on drop.
#[derive(Debug)]
pub(crate) struct Scratch(pub(super) PathBuf, pub(super) OnceCell<QueryServer>);

impl Scratch {
    pub(crate) fn new() -> io::Result<Self> {
        let place = std::env::temp_dir();
        // Containers may share the temporary folder without seeing each other's processes.
        let namespace = fs::metadata("/proc/self/ns/pid").map_or(0, |file| file.ino());
        let prefix = format!("relive-races.{namespace}.");
        // A signal between two replays kills the launcher without any cleanup.
        procfs::remove_stale_folders(&place, &prefix);
        let folder = place.join(format!("{prefix}{}", std::process::id()));
        let _ = fs::remove_dir_all(&folder);
        private_folder::create(&folder)?;
        Ok(Self(folder, OnceCell::new()))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// Answers the detector's queries about the program of `replayer` from now on.
    pub(crate) fn answer_queries(&self, replayer: &Replayer) -> io::Result<()> {
        if self.1.get().is_none() {
            _ = self.1.set(QueryServer::start(&self.0, replayer)?);
        }
        Ok(())
    }

    pub(super) fn watch(&self, lines: &WatchedLines) -> io::Result<()> {
        self.watch_and_count(lines, &[])
    }

    /// Writes the watch list for the next pass: the `lines` to watch and the instructions whose hits are to be
    /// `counted`.
    pub(crate) fn watch_and_count(&self, lines: &WatchedLines, counted: &[u64]) -> io::Result<()> {
        let racing = lines
            .racing
            .iter()
            .chain(&lines.last_reads)
            .chain(&lines.of_chunks)
            .map(|(&line, &bytes)| [word::RACING, line, bytes]);
        let variables = lines.variables.iter().map(|&(line, bytes)| [word::VARIABLE, line, bytes]);
        let meant = lines.atomic_instructions.iter().map(|&instruction| [word::DECLARED_ATOMIC, instruction, 0]);
        let counted = counted.iter().map(|&instruction| [word::COUNTED, instruction, 0]);
        let waited = lines.waited.iter().map(|&(line, bytes)| [word::WAITED, line, bytes]);
        let misused = lines.misused.iter().map(|&(line, bytes)| [word::MISUSED, line, bytes]);
        let relaxed = lines.relaxed.iter().map(|&instruction| [word::RELAXED, instruction, 0]);
        let follows = lines.follows_atomics.then_some([word::FOLLOW_ATOMICS, lines.unsourced_orders.into(), 0]);
        let speculates = lines.speculates.then_some([word::SPECULATE, 0, 0]);
        let of_chunks = lines.of_chunks.iter().map(|(&line, &bytes)| [word::CHUNKS_CONFLICT, line, bytes]);
        let suspects = lines.suspects.iter().map(|&line| [word::SUSPECT, line, 0]);
        let periods = lines.periods.iter().map(|&[line, when]| [word::PERIODS, line, when]);
        let bytes =
            racing.chain(suspects).chain(periods).chain(of_chunks).chain(variables).chain(waited).chain(misused);
        let words = bytes.chain(meant).chain(relaxed).chain(counted).chain(follows).chain(speculates).flatten();
        let bytes: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
        fs::write(self.0.join(WATCH), bytes)
    }

    /// Adds the identification pass's results from all processes to `found`. Returns, for each cache line, the bytes
    /// for which it reported a race or a harmless store.
    pub(crate) fn read_races(&self, found: &mut RawReport, recorded: &RecordedPaths) -> io::Result<BTreeMap<u64, u64>> {
        let mut met = BTreeMap::new();
        for words in take_result_files(&self.0, RESULTS)? {
            match wire::read(&words) {
                Ok(mut report) => {
                    for module in &mut report.modules {
                        let path = recorded.path(Path::new(&module.file));
                        module.recorded = path.map(|path| path.to_string_lossy().into_owned());
                    }
                    let mut report = located(&report, &[]);
                    for (line, bytes) in
                        report.races.iter().flat_map(RawRace::racing_lines).chain(report.harmless.clone())
                    {
                        *met.entry(line).or_default() |= bytes;
                    }
                    let modules = &report.modules;
                    let mut inner = Vec::new();
                    report.races.retain(|race| {
                        let owner = library_internal::owner(race, modules);
                        inner.extend(owner);
                        owner.is_none()
                    });
                    library_internal::count(&inner, &mut found.unobserved);
                    images::add(found, report);
                }
                Err(cause) => {
                    found.unobserved.push(RawUnobserved { what: cause.to_string(), count: 1 });
                    found.complete = false;
                }
            }
        }
        Ok(met)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
