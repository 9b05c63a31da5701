//! Runs the silent replays that log a trace's system calls.

use crate::Error;
use crate::records::Log;
use relive_processes::launch::{Runtime, signals};
use relive_processes::private_folder;
use relive_session::replay::{Allow, Ending, Policy, Replayed, Replayer};
use relive_trace::call_log::ALL_CALLS;
use std::any::Any;
use std::cell::Cell;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// Called before each replay, with its number from 1. The result is dropped when that replay ends.
pub type Watch<'a> = &'a dyn Fn(&Replayer, u32) -> Box<dyn Any>;

/// How replays are run.
pub struct Replays<'a> {
    runtime: &'a Runtime,
    allow: Allow,
    watch: Watch<'a>,
    count: Cell<u32>,
}

/// One finished replay.
pub(crate) struct Logged {
    pub(crate) replayer: Replayer,
    pub(crate) log: Log,
    /// How the replay has diverged, if it has.
    pub(crate) divergence: Option<String>,
    replayed: Replayed,
}

/// A signal that arrives while a replay begins or diverges does not show in its ending.
fn go_on() -> Result<(), Error> {
    signals::request_to_end().map_or(Ok(()), |signal| Err(Error::Interrupted(signal)))
}

impl<'a> Replays<'a> {
    /// Replays with this runtime and these permissions.
    pub fn new(runtime: &'a Runtime, allow: Allow, watch: Watch<'a>) -> Self {
        Self { runtime, allow, watch, count: Cell::new(0) }
    }

    pub(crate) fn count(&self) -> u32 {
        self.count.get()
    }

    pub(crate) fn cache(&self) -> &Path {
        self.runtime.cache()
    }

    /// Replays the trace in `folder` with a log of this `mode`, whose file is in `scratch`.
    pub(crate) fn run(&self, folder: &Path, scratch: &Path, mode: u32) -> Result<Logged, Error> {
        let mut replayer = Replayer::open(folder, self.runtime, self.allow)?.as_last_matched().silent();
        assert!(replayer.recording().manifest.environment_recorded, "a replay without inputs would have effects");
        if let Some(signal) = replayer.probe_failed_lookup()? {
            return Err(Error::Interrupted(signal));
        }
        let path = scratch.join("calls");
        private_folder::create_file(&path)?;
        let instrument = replayer.instrument_mut();
        instrument.call_log = Some((path.clone(), mode));
        // The dynamic loader and the runtime complain about a trial that lacks something.
        instrument.output = Some(Arc::new(File::options().write(true).open("/dev/null")?));
        self.count.update(|count| count + 1);
        let _watcher = (self.watch)(&replayer, self.count());
        go_on()?;
        let replayed = replayer.run(&Policy::Timestamps, None)?;
        go_on()?;
        let log = Log::open(&path)?;
        fs::remove_file(path)?;
        if !replayed.has_whole_call_log {
            return Err(io::Error::other("a replay could not write its log").into());
        }
        let divergence = match (&replayed.ending, &replayed.nonfatal) {
            (Ending::Interrupted(signal), _) => return Err(Error::Interrupted(*signal)),
            (Ending::Diverged(report), _) => Some(report.headline.clone()),
            (_, Some(passed)) if passed.is_failure => Some(passed.report.headline.clone()),
            (Ending::AsRecorded(_) | Ending::RecordingEnds(_), _) => None,
            (Ending::SharesMemory { .. } | Ending::OutputClosed(_), _) => {
                unreachable!("all processes run, and print nothing")
            }
        };
        Ok(Logged { replayer, log, divergence, replayed })
    }

    /// Replays the unchanged trace, and logs all its calls.
    pub(crate) fn observe(&self, folder: &Path, scratch: &Path) -> Result<Logged, Error> {
        let first = self.run(folder, scratch, ALL_CALLS)?;
        if first.divergence.is_none() || !first.replayer.recording().can_drop_atomics() {
            return Ok(first);
        }
        // As `relive replay` does. If that matches, the trace says so to all later replays.
        let plain = Replayer::open(folder, self.runtime, self.allow)?.silent();
        let matches = plain.run_without_atomics(&first.replayed, Some(&mut io::sink()))?.is_some();
        if matches { self.run(folder, scratch, ALL_CALLS) } else { Ok(first) }
    }
}
