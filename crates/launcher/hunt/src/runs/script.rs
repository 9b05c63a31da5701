//! The hunt's side of a [script file](relive_trace::script), and of a [file of stalls](relive_trace::stalls).

use super::shared_file::SharedFile;
use relive_trace::script::{INPUTS_MAX, NOT_GIVEN, PROCESSES_MAX, ScriptFile, THREAD_RUNS_MAX, ThreadRun, source};
use relive_trace::stalls::{CHANGES_MAX, Change, StallFile, VISITS_MAX, Visit};
use rustix::process::{Resource, getrlimit};
use std::io;
use std::mem::offset_of;

/// The file of one run.
#[derive(Debug)]
pub(crate) struct Script(pub(crate) SharedFile);

/// A time or a random word that a process has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reading {
    pub(crate) source: usize,
    pub(crate) value: u64,
}

/// The times and random words that one process gets in a trial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Given {
    process_key: u64,
    seed: u64,
    /// The other sources keep their real values.
    pub(crate) sources: Vec<usize>,
    pub(crate) readings: Vec<Reading>,
}

impl Given {
    /// Takes from `inputs` what the process with this key has read from `sources`.
    pub(crate) fn of(inputs: &[[u64; 2]], process_key: u64, sources: Vec<usize>) -> Self {
        let reading = |&[tag, value]: &[u64; 2]| {
            let source = sources.iter().copied().find(|&source| source::tag(process_key, source) == tag)?;
            Some(Reading { source, value })
        };
        Self { process_key, seed: fastrand::u64(..), readings: inputs.iter().filter_map(reading).collect(), sources }
    }

    /// The words of the file from [`ScriptFile::given_to`] on.
    fn words(&self) -> Vec<u64> {
        let mut head = vec![self.process_key, self.seed];
        let mut values = Vec::new();
        for source in 0..source::COUNT {
            head.push(values.len() as u64);
            values.extend(self.readings.iter().filter(|reading| reading.source == source).map(|reading| reading.value));
            head.push(if self.sources.contains(&source) { values.len() as u64 } else { NOT_GIVEN });
        }
        assert_eq!(8 * head.len(), offset_of!(ScriptFile, given) - offset_of!(ScriptFile, given_to));
        [head, values].concat()
    }
}

impl Script {
    pub(crate) fn new(thread_runs: &[ThreadRun], given: Option<&Given>) -> io::Result<Self> {
        let file = SharedFile::new("relive-script", size_of::<ScriptFile>())?;
        file.write(offset_of!(ScriptFile, script), thread_runs.iter().flat_map(ThreadRun::encode))?;
        file.write(offset_of!(ScriptFile, script_length), [thread_runs.len() as u64])?;
        file.write(offset_of!(ScriptFile, given_to), given.into_iter().flat_map(Given::words))?;
        Ok(Self(file))
    }

    /// The first of the times and random words that the run has read.
    pub(crate) fn inputs(&self) -> io::Result<Vec<[u64; 2]>> {
        let count = self.0.count(offset_of!(ScriptFile, input_count))?;
        self.0.read(offset_of!(ScriptFile, inputs), count.min(INPUTS_MAX))
    }

    /// The key of each process, by its index.
    pub(crate) fn process_keys(&self) -> io::Result<Vec<u64>> {
        Ok(self.0.read::<1>(offset_of!(ScriptFile, process_keys), PROCESSES_MAX)?.into_flattened())
    }

    /// The thread runs that the run has had. `None` if they were too many.
    pub(crate) fn logged(&self) -> io::Result<Option<Vec<ThreadRun>>> {
        let length = self.0.count(offset_of!(ScriptFile, log_length))?;
        if length > THREAD_RUNS_MAX {
            return Ok(None);
        }
        let logged = self.0.read(offset_of!(ScriptFile, log), length)?.into_iter().map(ThreadRun::decode);
        Ok(Some(logged.filter(|thread_run| thread_run.thread_key != 0).collect()))
    }
}

/// Creates the file of a run that makes visits and has these `changes`, or only logs its footprint. `None` if `ulimit -f`
/// forbids it; a hunt has no stalls then.
pub(super) fn stall_file(changes: Option<&Vec<Change>>) -> io::Result<Option<SharedFile>> {
    if getrlimit(Resource::Fsize).current.is_some_and(|limit| limit < size_of::<StallFile>() as u64) {
        return Ok(None);
    }
    let file = SharedFile::new("relive-stalls", size_of::<StallFile>())?;
    if let Some(changes) = changes {
        assert!(changes.len() <= CHANGES_MAX, "a plan fits into the file");
        file.write(offset_of!(StallFile, has_visits), [1])?;
        file.write(offset_of!(StallFile, changes), changes.iter().flat_map(Change::encode))?;
    }
    Ok(Some(file))
}

/// The visits that a run has logged in such a file.
pub(super) fn visits_in(file: &SharedFile) -> io::Result<Vec<Visit>> {
    let length = file.count(offset_of!(StallFile, log_length))?.min(VISITS_MAX);
    Ok(file.read(offset_of!(StallFile, log), length)?.into_iter().filter_map(Visit::decode).collect())
}
