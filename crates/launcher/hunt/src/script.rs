//! The launcher's side of a [script file](relive_trace::script).

use super::shared_file::SharedFile;
use relive_trace::script::{INPUTS_MAX, NOT_GIVEN, PROCESSES_MAX, ScriptFile, THREAD_RUNS_MAX, ThreadRun, source};
use std::io;
use std::mem::offset_of;

/// The file of one run.
#[derive(Debug)]
pub(super) struct Script(pub(super) SharedFile);

/// A time or a random word that a process has read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) source: usize,
    pub(super) value: u64,
}

/// The times and random words that one process gets in a trial.
#[derive(Clone, Debug)]
pub(super) struct Given {
    process_key: u64,
    seed: u64,
    /// The other sources keep their real values.
    pub(super) sources: Vec<usize>,
    pub(super) readings: Vec<Reading>,
}

impl Given {
    /// Takes from `inputs` what the process with this key has read from `sources`.
    pub(super) fn of(inputs: &[[u64; 2]], process_key: u64, sources: Vec<usize>) -> Self {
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
    pub(super) fn new(thread_runs: &[ThreadRun], given: Option<&Given>) -> io::Result<Self> {
        let file = SharedFile::new("relive-script", size_of::<ScriptFile>())?;
        file.write(offset_of!(ScriptFile, script), thread_runs.iter().flat_map(ThreadRun::encode))?;
        file.write(offset_of!(ScriptFile, script_length), [thread_runs.len() as u64])?;
        file.write(offset_of!(ScriptFile, given_to), given.into_iter().flat_map(Given::words))?;
        Ok(Self(file))
    }

    /// The first of the times and random words that the run has read.
    pub(super) fn inputs(&self) -> io::Result<Vec<[u64; 2]>> {
        let count = self.0.count(offset_of!(ScriptFile, input_count))?;
        self.0.read(offset_of!(ScriptFile, inputs), count.min(INPUTS_MAX))
    }

    /// The key of each process, by its index.
    pub(super) fn process_keys(&self) -> io::Result<Vec<u64>> {
        Ok(self.0.read::<1>(offset_of!(ScriptFile, process_keys), PROCESSES_MAX)?.into_flattened())
    }

    /// The thread runs that the run has had. `None` if they were too many.
    pub(super) fn logged(&self) -> io::Result<Option<Vec<ThreadRun>>> {
        let length = self.0.count(offset_of!(ScriptFile, log_length))?;
        if length > THREAD_RUNS_MAX {
            return Ok(None);
        }
        let logged = self.0.read(offset_of!(ScriptFile, log), length)?.into_iter().map(ThreadRun::decode);
        Ok(Some(logged.filter(|thread_run| thread_run.thread_key != 0).collect()))
    }
}
