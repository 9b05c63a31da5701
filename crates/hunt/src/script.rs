//! The launcher's side of a [script file](relive_trace::script).

use relive_trace::script::{INPUTS_MAX, ScriptFile, THREAD_RUN_WORDS, THREAD_RUNS_MAX, ThreadRun, source};
use rustix::fs::{MemfdFlags, memfd_create};
use std::fs::File;
use std::io;
use std::mem::offset_of;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

/// The file of one run. It is in memory, because a store to a hole on a full disk would kill the program.
#[derive(Debug)]
pub(super) struct Script(File);

/// The times and random words that one process gets in each trial.
#[derive(Debug)]
pub(super) struct Given {
    /// The words of the file from [`ScriptFile::given_to`] on.
    bytes: Vec<u8>,
}

impl Given {
    /// Takes from `inputs` those of the process with this key.
    pub(super) fn of(inputs: &[[u64; 2]], process_key: u64, seed: u64) -> Self {
        let mut head = vec![process_key, seed];
        let mut values = Vec::new();
        for tag in (0..source::COUNT).map(|source| source::tag(process_key, source)) {
            head.push(values.len() as u64);
            values.extend(inputs.iter().filter(|[own, _]| *own == tag).map(|[_, value]| value));
            head.push(values.len() as u64);
        }
        assert_eq!(8 * head.len(), offset_of!(ScriptFile, given) - offset_of!(ScriptFile, given_to));
        Self { bytes: head.into_iter().chain(values).flat_map(u64::to_le_bytes).collect() }
    }
}

impl Script {
    pub(super) fn new(thread_runs: &[ThreadRun], given: Option<&Given>) -> io::Result<Self> {
        let file = File::from(memfd_create("relive-script", MemfdFlags::CLOEXEC)?);
        file.set_len(size_of::<ScriptFile>() as u64)?;
        let bytes: Vec<u8> = thread_runs.iter().flat_map(ThreadRun::encode).flat_map(u64::to_le_bytes).collect();
        file.write_all_at(&bytes, offset_of!(ScriptFile, script) as u64)?;
        file.write_all_at(&thread_runs.len().to_le_bytes(), offset_of!(ScriptFile, script_length) as u64)?;
        if let Some(given) = given {
            file.write_all_at(&given.bytes, offset_of!(ScriptFile, given_to) as u64)?;
        }
        Ok(Self(file))
    }

    /// The first of the times and random words that the run has read.
    pub(super) fn inputs(&self) -> io::Result<Vec<[u64; 2]>> {
        let mut count = [0; 8];
        self.0.read_exact_at(&mut count, offset_of!(ScriptFile, input_count) as u64)?;
        let mut inputs = vec![[[0; 8]; 2]; usize::from_le_bytes(count).min(INPUTS_MAX)];
        self.0.read_exact_at(inputs.as_flattened_mut().as_flattened_mut(), offset_of!(ScriptFile, inputs) as u64)?;
        Ok(inputs.into_iter().map(|words| words.map(u64::from_le_bytes)).collect())
    }

    /// The path under which `relive record` opens the file.
    pub(super) fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }

    /// The thread runs that the run has had. `None` if they were too many.
    pub(super) fn logged(&self) -> io::Result<Option<Vec<ThreadRun>>> {
        let mut length = [0; 8];
        self.0.read_exact_at(&mut length, offset_of!(ScriptFile, log_length) as u64)?;
        let length = usize::from_le_bytes(length);
        if length > THREAD_RUNS_MAX {
            return Ok(None);
        }
        let mut thread_runs = vec![[[0; 8]; THREAD_RUN_WORDS]; length];
        self.0.read_exact_at(thread_runs.as_flattened_mut().as_flattened_mut(), offset_of!(ScriptFile, log) as u64)?;
        Ok(Some(thread_runs.into_iter().map(|words| ThreadRun::decode(words.map(u64::from_le_bytes))).collect()))
    }
}
