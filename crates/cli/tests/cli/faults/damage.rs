//! Runs the `relive` binary on damaged copies of a small trace: changed bytes, truncated files and missing files.
//!
//! The positions are sampled. `crates/cli/tests/cli/faults/every_byte.rs` tries all of them through the reader, without
//! starting a process.

use super::{LIMIT, is_prefix};
use crate::RELIVE;
use relive_testing::rng::Rng;
use relive_testing::timed::{self, Ended, TOOL_FAILED};
use relive_trace::manifest::{Manifest, State};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The number of damaged copies tried for each kind of damage.
const SAMPLES: usize = 20;
const SAMPLES_LONG: usize = 400;

/// A small intact recording, in a directory that also holds its damaged copies.
pub(crate) struct SampleTrace {
    folder: tempfile::TempDir,
    recorded: Ended,
}

impl SampleTrace {
    /// A recording that ended normally, with the order that its first replay derived.
    pub(crate) fn finished() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let program = timed::guest(folder.path(), "ledger");
        let trace = folder.path().join("good");
        let recorded = timed::run(timed::record(&trace, &program).args(["3", "40"]), LIMIT).expect_code(0);
        let replayed = timed::run(&mut timed::replay(&trace), LIMIT).expect_code(0);
        assert_eq!(replayed.text(), recorded.text(), "the undamaged trace must replay");
        Self { folder, recorded }
    }

    /// A recording as a killed launcher would leave it: unfinished and without checksums.
    pub(crate) fn unfinished() -> Self {
        let sample = Self::finished();
        let good = sample.folder.path().join("good");
        std::fs::remove_file(good.join("derived.order")).expect("the derived order");
        let mut manifest = Manifest::read(&good).expect("the manifest");
        manifest.state = State::Unfinished;
        (manifest.files, manifest.outcome, manifest.ended_ms) = (Vec::new(), None, None);
        manifest.write(&good).expect("an unfinished manifest");
        sample
    }

    /// Makes a fresh copy of the intact trace.
    pub(crate) fn copy(&self) -> PathBuf {
        let copy = self.folder.path().join("damaged");
        if copy.exists() {
            std::fs::remove_dir_all(&copy).expect("the copy before");
        }
        std::fs::create_dir(&copy).expect("a folder for the copy");
        for name in self.files() {
            std::fs::copy(self.folder.path().join("good").join(&name), copy.join(&name)).expect("a copied file");
        }
        copy
    }

    /// The names of the trace's files, sorted.
    fn files(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self.folder.path().join("good")).expect("the trace");
        let mut names: Vec<String> =
            entries.map(|e| e.expect("its entry").file_name().into_string().expect("text")).collect();
        names.sort();
        names
    }

    /// Runs every reading command on `trace`. Each must give a correct answer, a correct prefix or a one-line error.
    fn expect_survivable(&self, trace: &Path, damage: &str) {
        for command in ["stats", "dump"] {
            let read = timed::run(Command::new(RELIVE).arg(command).arg(trace), LIMIT);
            read.expect_clean_report();
            assert!([0, TOOL_FAILED].contains(&read.code), "{command} after {damage}: {}\n{}", read.code, read.stderr);
        }
        let replayed = timed::run(&mut timed::replay(trace), LIMIT);
        replayed.expect_clean_report();
        let allowed = [self.recorded.code, TOOL_FAILED, 126, 127].contains(&replayed.code);
        assert!(allowed, "exit status {} after {damage}\n{}", replayed.code, replayed.stderr);
        let right = is_prefix(&replayed.stdout, &self.recorded.stdout);
        assert!(right, "wrong replay after {damage}\n{}\n{}", replayed.text(), replayed.stderr);
        // A replay that reports success must be complete, or say where the recording ends.
        if replayed.code == self.recorded.code && !replayed.stderr.contains("the recording ends here") {
            assert_eq!(replayed.text(), self.recorded.text(), "incomplete replay after {damage}\n{}", replayed.stderr);
        }
    }
}

fn samples() -> usize {
    if relive_testing::long() { SAMPLES_LONG } else { SAMPLES }
}

/// Repeatedly applies `damage` to a random file of a fresh copy, and checks how the commands handle it.
fn check_samples(sample: &SampleTrace, seed: u64, mut damage: impl FnMut(&mut Rng, &mut Vec<u8>) -> String) {
    let mut rng = Rng::new(seed);
    let files = sample.files();
    for _ in 0..samples() {
        let copy = sample.copy();
        let name = &files[rng.below(files.len())];
        let path = copy.join(name);
        let mut bytes = std::fs::read(&path).expect("a file of the trace");
        let what = damage(&mut rng, &mut bytes);
        // The copies of programs and libraries are read-only.
        std::fs::remove_file(&path).expect("a writable folder");
        std::fs::write(&path, &bytes).expect("the damage");
        sample.expect_survivable(&copy, &format!("{name}: {what}"));
    }
}

fn change_byte(rng: &mut Rng, bytes: &mut [u8]) -> String {
    let (position, change) = (rng.below(bytes.len()), 1 + rng.below(255) as u8);
    bytes[position] ^= change;
    format!("byte {position} changed by {change:#04x}")
}

fn cut(rng: &mut Rng, bytes: &mut Vec<u8>) -> String {
    let (before, length) = (bytes.len(), rng.below(bytes.len()));
    bytes.truncate(length);
    format!("cut to {length} of {before} bytes")
}

#[test(full)]
fn a_changed_byte_is_found_or_harmless() {
    check_samples(&SampleTrace::finished(), 21, |rng, bytes| change_byte(rng, bytes));
}

#[test]
fn a_truncated_file_is_found_or_a_prefix() {
    check_samples(&SampleTrace::finished(), 22, cut);
}

#[test(full)]
fn a_changed_byte_of_an_unfinished_trace_never_replays_wrongly() {
    check_samples(&SampleTrace::unfinished(), 23, |rng, bytes| {
        // Most of a small data file is its empty first page, so change a byte after that.
        let first = if bytes.len() > 4096 + 64 { 4096 } else { 0 };
        change_byte(rng, &mut bytes[first..])
    });
}

#[test(full)]
fn a_truncated_unfinished_trace_never_replays_wrongly() {
    check_samples(&SampleTrace::unfinished(), 24, cut);
}

#[test(full)]
fn a_missing_trace_file_is_harmless_or_a_one_line_error() {
    let sample = SampleTrace::finished();
    for name in sample.files() {
        let copy = sample.copy();
        std::fs::remove_file(copy.join(&name)).expect("a file of the trace");
        sample.expect_survivable(&copy, &format!("{name} removed"));
    }
}

#[test]
fn a_path_that_is_not_a_trace_gives_a_one_line_error() {
    let folder = tempfile::tempdir().expect("a folder");
    let empty = folder.path().join("empty");
    let file = folder.path().join("file");
    std::fs::create_dir(&empty).expect("an empty folder");
    std::fs::write(&file, "no trace").expect("a file");
    for command in ["replay", "stats", "dump"] {
        for what in [&empty, &file, &folder.path().join("absent")] {
            let refused = timed::run(Command::new(RELIVE).arg(command).arg(what), LIMIT).expect_code(TOOL_FAILED);
            refused.expect_clean_report();
            assert_eq!(refused.stderr.lines().count(), 1, "{}", refused.stderr);
            let name = what.file_name().expect("a name").to_str().expect("text");
            assert!(refused.stderr.contains(name), "does not name {name}: {}", refused.stderr);
        }
    }
}
