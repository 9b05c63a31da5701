//! A whole recording: the data files of a trace folder, checked against each other.
//!
//! Start with [`Recording::open`], then iterate over [`Recording::threads`] and their events.

mod files;
mod snapshots;
mod tree;

use crate::error::{Fault, Problem, ReadError};
use crate::layout::fatal::{CrashState, FatalSignal};
use crate::layout::{self, NONE, end, stop};
use crate::manifest::{Level, Manifest, State};
use crate::reader::DataFile;
use crate::schedule::{Entries, Entry, FIRST_INSTRUCTION};
use crate::stream::ThreadStream;
pub use files::inputs_name;
pub use snapshots::Snapshot;
use std::path::Path;
use twox_hash::XxHash3_128;

/// Maximum number of missing indices. An index is missing if its process was killed before it wrote the first chunk.
pub(crate) const MISSING_MAX: u32 = 1 << 16;

/// A recording, verified.
#[derive(Clone, Debug)]
pub struct Recording {
    /// The trace's manifest.
    pub manifest: Manifest,
    /// By index; `None` where the process was killed before its first chunk.
    threads: Vec<Option<ThreadStream>>,
    processes: Vec<Option<Process>>,
    /// By thread: the indices of its children, by child number.
    children: Vec<Vec<u32>>,
    snapshots: Vec<Snapshot>,
    cut: Option<u64>,
    has_dropped_schedules: bool,
    has_dropped_atomics: bool,
}

/// A recorded process image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    /// Index in the recording.
    pub index: u32,
    /// Its process id in the recording.
    pub pid: u32,
    /// Its first thread.
    pub main_thread: u32,
    /// How its recording ended.
    pub end: End,
    /// The signal that ended it, if the runtime saw it.
    pub fatal_signal: Option<FatalSignal>,
    /// The registers and the address of that fault.
    pub crash_state: CrashState,
    /// Bytes of its chunks.
    pub bytes: u64,
    /// The threads that ran in it, by ascending index.
    pub threads: Vec<u32>,
}

/// How the recording of a process image ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The process was killed, or was still running when the recording closed.
    Live,
    /// The process exited.
    Exited {
        /// The exit code.
        code: u32,
        /// Thread that ran `exit`, if it is known.
        thread: Option<u32>,
    },
    /// The process replaced its image by exec.
    Executed {
        /// Thread that ran exec, if it is known.
        thread: Option<u32>,
    },
    /// Recording stopped before the process did.
    Stopped {
        /// One of [`layout::stop`].
        reason: u32,
        /// Events with a later timestamp are not part of the recording.
        clock: u64,
    },
}

impl Recording {
    /// Reads and verifies the trace in `folder`.
    ///
    /// # Errors
    /// [`ReadError`]: what is wrong with which file.
    pub fn open(folder: &Path) -> Result<Self, ReadError> {
        let manifest = Manifest::read(folder)?;
        let mut found = Vec::new();
        match manifest.state {
            State::Complete => {
                for entry in &manifest.files {
                    found.extend(files::skip_empty(files::open_listed(folder, entry), entry.process)?);
                }
                for entry in &manifest.inputs {
                    files::check_inputs(folder, entry)?;
                }
            }
            State::Unfinished => {
                for (process, path) in files::data_files(folder)? {
                    found.extend(files::skip_empty(files::open_file(&path, process), process)?);
                }
            }
        }
        if found.first().is_none_or(|file| file.header.process != 0) {
            return Err(ReadError::new(folder, None, Problem::Empty));
        }
        let mut recording = Self::assemble(manifest, found, folder)?;
        recording.read_snapshots(folder)?;
        Ok(recording)
    }

    /// Combines the data files of one recording. `folder` is used in errors.
    ///
    /// # Errors
    /// [`ReadError`] if the files contradict each other.
    pub fn assemble(manifest: Manifest, files: Vec<DataFile>, folder: &Path) -> Result<Self, ReadError> {
        let fail = |fault: Fault| ReadError::new(folder, None, fault.into());
        let cut = files.iter().filter(|f| f.header.end == end::STOPPED).map(|f| f.header.stop_clock).min();
        let mut processes = Vec::new();
        let mut threads = Vec::new();
        let known = files.iter().map(|file| file.threads.len() as u32).sum::<u32>();
        for file in files {
            let mut process = process_in(&file);
            // Without the environment, an exit may overtake a crash that another thread has already stored.
            let has_exited = matches!(manifest.outcome, Some(crate::manifest::Outcome::Exited(_)));
            if process.index == 0 && has_exited && matches!(process.end, End::Exited { .. }) {
                (process.fatal_signal, process.crash_state) = (None, CrashState::default());
            }
            put(&mut processes, process.index, process, known).map_err(fail)?;
            for mut thread in file.threads {
                if let Some(clock) = cut {
                    thread.cut(clock);
                }
                put(&mut threads, thread.index, thread, known).map_err(fail)?;
            }
        }
        let children = tree::build(&threads).map_err(fail)?;
        let recording = Self {
            manifest,
            has_dropped_schedules: false,
            has_dropped_atomics: false,
            snapshots: Vec::new(),
            threads,
            processes,
            children,
            cut,
        };
        recording.check_exits().map_err(fail)?;
        Ok(recording)
    }

    /// The contents of the inputs files in `folder` that are compressed, by process. The others are left empty.
    ///
    /// # Errors
    /// [`ReadError`] if one cannot be read.
    pub fn expand_inputs(&self, folder: &Path) -> Result<Vec<relive_spool::Bytes>, ReadError> {
        (0..self.process_count()).map(|process| files::expand_inputs(folder, process)).collect()
    }

    /// The recorded threads, by ascending index.
    pub fn threads(&self) -> impl Iterator<Item = &ThreadStream> {
        self.threads.iter().flatten()
    }

    /// The thread with this index.
    pub fn thread(&self, index: u32) -> Option<&ThreadStream> {
        self.threads.get(index as usize)?.as_ref()
    }

    /// One more than the largest thread index; some indices below may have no thread.
    pub fn thread_count(&self) -> u32 {
        self.threads.len() as u32
    }

    /// The recorded process images, by ascending index.
    pub fn processes(&self) -> impl Iterator<Item = &Process> {
        self.processes.iter().flatten()
    }

    /// The process image with this index.
    pub fn process(&self, index: u32) -> Option<&Process> {
        self.processes.get(index as usize)?.as_ref()
    }

    /// One more than the largest process index.
    pub fn process_count(&self) -> u32 {
        self.processes.len() as u32
    }

    /// The process image that a thread ran in.
    pub fn process_of(&self, thread: u32) -> Option<&Process> {
        self.processes().find(|process| process.threads.binary_search(&thread).is_ok())
    }

    /// A thread's children by child number; [`NONE`] where a number has no thread.
    pub fn children(&self, thread: u32) -> &[u32] {
        self.children.get(thread as usize).map_or(&[], Vec::as_slice)
    }

    /// A thread's deterministic name: the path of child numbers from `0`, the first thread.
    pub fn name(&self, thread: u32) -> String {
        let mut numbers = Vec::new();
        let mut at = thread;
        while let Some(found) = self.thread(at) {
            let Some(parent) = found.parent else { break };
            numbers.push(found.child_number);
            at = parent;
        }
        numbers.iter().rev().fold("0".to_owned(), |name, number| format!("{name}.{number}"))
    }

    /// Whether some process ran under the serial scheduler.
    pub fn is_serial(&self) -> bool {
        self.threads().any(|thread| !thread.schedule.is_empty())
    }

    /// Whether the process image `index` ran at the syscall level.
    pub fn is_at_syscall_level(&self, index: u32) -> bool {
        let first = self.process(index).and_then(|process| self.thread(process.main_thread));
        first.is_some_and(|thread| {
            Entries::new(&thread.schedule).next() == Some(Entry::Start { trigger: FIRST_INSTRUCTION })
        })
    }

    /// The first image that did.
    pub fn first_at_syscall_level(&self) -> Option<u32> {
        self.processes().map(|process| process.index).find(|&index| self.is_at_syscall_level(index))
    }

    /// Whether the process image `index` is known to have run with the preloaded library. A schedule of the syscall
    /// level begins before the first event, so only an image that was killed or cut off before that shows no level.
    pub fn is_preloaded(&self, index: u32) -> bool {
        let Some(process) = self.process(index) else { return false };
        let has_ended = matches!(process.end, End::Exited { .. } | End::Executed { .. });
        let has_run = self.thread(process.main_thread).is_some_and(|it| it.events > 0 || !it.schedule.is_empty());
        (has_ended || has_run) && !self.is_at_syscall_level(index) && !self.has_dropped_schedules
    }

    /// Forgets the context switches. What remains is what the sync level would have recorded of the same run.
    pub fn drop_schedules(&mut self) {
        self.has_dropped_schedules |= self.is_serial();
        for thread in self.threads.iter_mut().flatten() {
            thread.schedule.truncate(0);
        }
    }

    /// Whether [`Self::drop_schedules`] has changed the recording.
    pub fn has_dropped_schedules(&self) -> bool {
        self.has_dropped_schedules
    }

    /// Whether the recording says which of its events are atomic, and still has them.
    pub fn can_drop_atomics(&self) -> bool {
        self.manifest.level == Level::Atomics
            && !self.has_dropped_atomics
            && self.threads().any(ThreadStream::marks_atomics)
    }

    /// Forgets those events. What remains is what the sync level would have recorded of the same run.
    pub fn drop_atomics(&mut self) {
        if self.can_drop_atomics() {
            self.has_dropped_atomics = true;
            self.threads.iter_mut().flatten().for_each(ThreadStream::drop_atomics);
        }
    }

    /// Turns the trace of an MPI rank that has both inputs and order into an order trace, for a derived recording.
    pub fn drop_inputs(&mut self) {
        for thread in self.threads.iter_mut().flatten() {
            thread.schedule.truncate(0);
            thread.drop_inputs();
        }
        let manifest = &mut self.manifest;
        (manifest.environment_recorded, manifest.level, manifest.start) = (false, Level::Sync, None);
        manifest.accesses.clear();
    }

    /// Whether [`Self::drop_atomics`] has changed the recording.
    pub fn has_dropped_atomics(&self) -> bool {
        self.has_dropped_atomics
    }

    /// Whether a part of the recorded order has been dropped, which the timestamps still reflect.
    pub fn is_reduced(&self) -> bool {
        self.has_dropped_schedules || self.has_dropped_atomics
    }

    /// Events over all threads.
    pub fn events(&self) -> u64 {
        self.threads().map(|thread| thread.events).sum()
    }

    /// If the recording of any process stopped early: the last timestamp that is part of the recording.
    pub fn cut(&self) -> Option<u64> {
        self.cut
    }

    /// Whether the recording stopped before the first process ended: at a limit, or because of an error.
    pub fn ends_early(&self) -> bool {
        self.processes().any(|process| matches!(process.end, End::Stopped { reason, .. } if reason != stop::CLOSED))
    }

    /// Whether relive has broken the recording off. A limit of the user's is no such case, nor a recorder that was killed.
    pub fn is_broken_off(&self) -> bool {
        let is_own = |reason| !matches!(reason, stop::CLOSED | stop::LIMIT | stop::NO_LAUNCHER);
        self.processes().any(|process| matches!(process.end, End::Stopped { reason, .. } if is_own(reason)))
            || self.has_unwritten_process()
    }

    /// Whether a process could not begin its trace. One that was killed at its start leaves an empty file too, and an older trace
    /// does not tell the two apart.
    pub fn lacks_process(&self) -> bool {
        self.manifest.lost_processes > 0 || self.manifest.quirks().lacks_cut_off && self.has_empty_file()
    }

    /// Whether a process ran although it could not even write the header of its file.
    pub fn has_unwritten_process(&self) -> bool {
        self.lacks_process() && self.has_empty_file()
    }

    /// Whether the file of some process has no header.
    fn has_empty_file(&self) -> bool {
        self.manifest.files.iter().any(|file| self.process(file.process).is_none())
    }

    /// A 128-bit hash of the recorded order of events, which identifies the recording.
    pub fn digest(&self) -> u128 {
        let mut hash = XxHash3_128::new();
        for thread in self.threads() {
            let parent = thread.parent.unwrap_or(NONE);
            for word in [thread.index, parent, thread.child_number, u32::from(thread.finished)] {
                hash.write(&word.to_le_bytes());
            }
            for word in [thread.start_clock, thread.events, thread.stream.len() as u64] {
                hash.write(&word.to_le_bytes());
            }
            thread.stream.each_block(|block| hash.write(block));
        }
        hash.finish_128()
    }

    fn check_exits(&self) -> Result<(), Fault> {
        for process in self.processes() {
            let (End::Exited { thread: Some(thread), .. } | End::Executed { thread: Some(thread) }) = process.end
            else {
                continue;
            };
            if process.threads.binary_search(&thread).is_err() {
                return Err(Fault::Field { field: "exit thread", value: thread.into() });
            }
        }
        Ok(())
    }
}

/// The process image that has written a data file.
pub fn process_in(file: &DataFile) -> Process {
    let header = &file.header;
    let thread = (header.exit_thread != NONE).then_some(header.exit_thread);
    Process {
        index: header.process,
        pid: header.pid,
        main_thread: header.main_thread,
        end: match header.end {
            end::EXITED => End::Exited { code: header.exit_code, thread },
            end::EXECUTED => End::Executed { thread },
            end::STOPPED => End::Stopped { reason: header.stop_reason, clock: header.stop_clock },
            _ => End::Live,
        },
        fatal_signal: file.fatal_signal,
        crash_state: file.crash_state,
        bytes: file.used_bytes - layout::FILE_HEADER_BYTES,
        threads: file.threads.iter().map(|thread| thread.index).collect(),
    }
}

/// Stores `item` at `index`. Fails if the index is taken, or would leave too many indices unused.
fn put<T>(items: &mut Vec<Option<T>>, index: u32, item: T, known: u32) -> Result<(), Fault> {
    if index >= known.saturating_add(MISSING_MAX) {
        return Err(Fault::Sparse { thread: index, known });
    }
    let at = index as usize;
    if items.len() <= at {
        items.resize_with(at + 1, || None);
    }
    match items[at].replace(item) {
        None => Ok(()),
        Some(_) => Err(Fault::Identity { thread: index }),
    }
}
