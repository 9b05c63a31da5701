//! The stress test: records and replays the guests many times, on oversubscribed processors and with random stops.
//!
//! `cargo xtask stress` runs it through `crates/dev/testing/examples/stress.rs`. Each recording has a seed, which chooses
//! its mode, its arguments and its stops. The kernel's schedule is not seeded, so a seed makes a failure likely again,
//! but not certain.

mod options;
mod subject;
mod summary;
mod trial;

pub use options::Options;

use crate::{BUILD, Build};
use std::io::{self, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use subject::Subject;
use summary::Summary;
use trial::{Finished, Trial};

/// The run ends after this many failures, since each keeps a trace.
const FAILURES_MAX: usize = 100;

/// What the trials of a run share.
struct Run<'a> {
    options: &'a Options,
    subjects: Vec<Subject>,
    /// Holds relive's cache, its copies of binaries, and the folders of the running trials.
    folder: tempfile::TempDir,
    first_seed: u64,
    started: Instant,
    /// How many trials have begun.
    begun: AtomicU64,
    is_ending: AtomicBool,
}

/// Runs the stress test, and writes its progress and its result to `out`. Returns whether nothing failed.
pub fn run(options: &Options, out: &mut dyn Write) -> io::Result<bool> {
    std::fs::create_dir_all(&options.scratch)?;
    let scratch = options.scratch.canonicalize()?.to_string_lossy().into_owned();
    BUILD.get_or_init(|| Build { binary: None, scratch: Some(scratch.leak()) });
    let options = &options.with_absolute_paths()?;
    let subjects = subject::select(options).map_err(io::Error::other)?;
    let run = Run {
        options,
        subjects,
        folder: tempfile::Builder::new().prefix("stress-").tempdir_in(&options.scratch)?,
        first_seed: options.seed.unwrap_or_else(fresh_seed),
        started: Instant::now(),
        begun: AtomicU64::new(0),
        is_ending: AtomicBool::new(false),
    };
    let (guests, jobs) = (run.subjects.len(), options.jobs());
    writeln!(out, "stress: {guests} guests, {jobs} jobs, first seed {}", run.first_seed)?;
    let mut summary = Summary::new(options);
    let (sender, finished) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            let (run, sender) = (&run, sender.clone());
            scope.spawn(move || run.work(&sender));
        }
        drop(sender);
        for trial in finished {
            summary.add(trial?, out)?;
            if summary.failures() >= FAILURES_MAX {
                run.is_ending.store(true, Ordering::Relaxed);
            }
        }
        Ok::<_, io::Error>(())
    })?;
    summary.write(out)?;
    Ok(summary.failures() == 0)
}

impl Run<'_> {
    /// Runs trials until there are no more, or until nobody reads their results.
    fn work(&self, results: &mpsc::Sender<io::Result<Finished>>) {
        while let Some(seed) = self.next_seed() {
            let subject = &self.subjects[(seed % self.subjects.len() as u64) as usize];
            if results.send(Trial::new(subject, seed).run(self.options, self.shared_folder())).is_err() {
                return;
            }
        }
    }

    fn shared_folder(&self) -> &Path {
        self.folder.path()
    }

    fn next_seed(&self) -> Option<u64> {
        let number = self.begun.fetch_add(1, Ordering::Relaxed);
        let is_late = self.options.seconds.is_some_and(|limit| self.started.elapsed() > Duration::from_secs(limit));
        if number >= self.options.recordings || is_late || self.is_ending.load(Ordering::Relaxed) {
            return None;
        }
        Some(if self.options.same_seed { self.first_seed } else { self.first_seed.wrapping_add(number) })
    }
}

/// A seed from the clock, far enough from that of a run a second ago.
fn fresh_seed() -> u64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as u64)
}
