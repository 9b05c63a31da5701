//! Runs a replay: verifies the trace and its files, writes the plan into the control block, starts the program and
//! supervises it until it ends or diverges.
//!
//! The analyses, the checkpoint engine and the debuggers are functions over a [`Replayer`], in crates of their own.

use crate::record::rank::options_of_order;
use crate::record::schedule_log;
use ending::Run;
use paths::{find_program, working_folder};
use relive_control_block::Service;
use relive_control_block::control_block::ControlBlock;
use relive_control_block::fd_server::FdServer;
use relive_mpi::Spool;
use relive_processes::launch::Runtime;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::SupervisedChild;
use relive_store::data_file::Series;
use relive_store::file_store::copies;
use relive_store::packed::Packed;
use relive_store::saved_files::ImageFiles;
use relive_store::solution::{Solution, Unusable};
use relive_trace::control::flag;
use relive_trace::derived::DerivedOrder;
use relive_trace::manifest::Level;
use relive_trace::recording::Recording;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ChildStdout;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Instant;

mod binaries;
mod confining;
mod crashes;
pub mod divergence;
mod duration;
pub mod ending;
mod error;
mod failed_lookup;
mod for_real;
mod gaps;
mod instrument;
mod logging;
mod nonfatal;
mod paths;
mod peers;
mod policy;
mod processes;
mod processor;
mod progress;
mod rank;
mod retry;
mod selection;
mod snapshots;
mod starting;
mod status_line;
pub mod trimming;
pub mod watchdog;
mod without_atomics;

pub use confining::Confined;
pub use ending::Ending;
pub use error::ReplayError;
pub use instrument::{Inspection, Instrument};
pub use nonfatal::NonFatalDivergences;
pub use policy::{Policy, SaveOrderError};
pub use processes::{kill_all, processes_of};
pub use progress::Progress;
pub use rank::RankOptions;
pub use selection::Selection;
pub use status_line::StatusLine;

/// An opened and verified trace, ready to be replayed any number of times.
#[derive(Debug)]
pub struct Replayer {
    folder: PathBuf,
    runtime: Runtime,
    inherited_runtime: Option<confining::InheritedRuntime>,
    recording: Recording,
    /// The contents of the inputs files that are compressed, by process.
    inputs: Vec<relive_trace::spool::Bytes>,
    program: PathBuf,
    /// The program or a library differs from the recorded build.
    rebuilt: bool,
    /// The packed files that replace this machine's, if the trace was packed.
    packed: Option<Packed>,
    /// The files that the process images were started from.
    images: ImageFiles,
    /// Which differences from the recording the user accepts.
    allow: Allow,
    /// The working directory of the replay.
    working_directory: PathBuf,
    selection: Selection,
    /// Whether the replay runs under binary translation, and with which tool.
    instrument: Instrument,
    /// The order of racing accesses that the replay follows, or why a stored one is ignored.
    solution: Result<Option<Solution>, Unusable>,
    progress: Progress,
    /// Writes to the terminal; see [`Self::showing_progress`].
    print_progress: Option<fn(&str)>,
    /// When a replay is ended as if the user had interrupted it.
    deadline: Option<Instant>,
    /// From then on a detection pass ends once it has found racing bytes, which leaves time to identify them.
    half_time: Option<Instant>,
    /// Bits of [`relive_trace::control::rank::option`] that say how the trace of a rank holds the order.
    order_options: u32,
    /// How a rank gets the payloads that its trace lacks, if the other ranks are replayed too.
    spool: Option<Arc<Spool>>,
}

/// The signal in [`Ending::Interrupted`] if a time limit has ended the replay.
pub const OUT_OF_TIME: i32 = rustix::process::Signal::ALARM.as_raw();

/// The differences from the recording that a replay accepts.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub struct Allow {
    /// The program or a library may be another build.
    pub rebuilt: bool,
    /// The CPU may lack features that the recording CPU had.
    pub processor: bool,
    /// Messages and output may differ, where they cannot change the course of the replay.
    pub other_data: bool,
    /// The program may run for real, and so repeat its writes and packets.
    pub run_again: bool,
    /// A packed trace may replay on a machine that cannot confine it.
    pub unconfined: bool,
}

/// The settings of one attempt at a replay.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    /// How many bytes of standard output and standard error an earlier attempt has already echoed.
    echoed: [u64; 2],
    /// Use relaxed ordering: threads wait only for their recorded dependencies.
    uses_relaxed_order: bool,
}

/// A finished replay.
#[derive(Debug)]
pub struct Replayed {
    /// How many bytes of standard output and standard error the runtime has echoed.
    echoed: [u64; 2],
    /// How many events have run.
    pub events: u64,
    /// How the replay ended.
    pub ending: Ending,
    /// The non-fatal divergences, if there were any.
    pub nonfatal: Option<NonFatalDivergences>,
    /// Why the derived order could not be saved, if that failed.
    pub derive_error: Option<SaveOrderError>,
    /// After [`Replayer::driven`]: the number of context switches, and a checksum of their positions.
    pub switches: (u64, u64),
    /// What an analysis of this replay has not seen: programs that were not recorded, and what timeouts cut off.
    pub gaps: Vec<(String, u64)>,
    /// Whether no entry is missing in [`Instrument::call_log`].
    pub has_whole_call_log: bool,
    /// Whether a process has not taken its snapshot for [`Instrument::cut`].
    lacks_snapshot: bool,
}

impl Replayed {
    /// What the control block says about a replay that has ended.
    fn new(ending: Ending, shared: &ControlBlock) -> Self {
        let control = shared.control();
        Self {
            // A retry may diverge earlier than the attempt before it.
            echoed: [0, 1]
                .map(|at| control.output_bytes[at].load(Relaxed).max(control.output_bytes_before[at].load(Relaxed))),
            events: 0,
            ending,
            nonfatal: None,
            derive_error: None,
            switches: (control.scheduler.switches.load(Relaxed), control.scheduler.checksum.load(Relaxed)),
            gaps: gaps::of(shared),
            has_whole_call_log: control.call_log.is_incomplete.load(Relaxed) == 0,
            lacks_snapshot: control.flight.take_failure().is_some(),
        }
    }
}

impl Replayer {
    /// Reads and verifies the trace in `folder` and finds its program.
    ///
    /// # Errors
    /// [`ReplayError`] if the trace is damaged or too old, a file that it needs is missing or changed, or the CPU lacks
    /// a feature.
    pub fn open(folder: &Path, runtime: &Runtime, allow: Allow) -> Result<Self, ReplayError> {
        Self::of(Recording::open(folder)?, folder, runtime, allow)
    }

    /// Like [`Self::open`], for [`Self::run_rank`]. Leaves out the inputs of a trace that also holds the order.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_order(folder: &Path, runtime: &Runtime, allow: Allow) -> Result<Self, ReplayError> {
        let mut recording = Recording::open(folder)?;
        let order_options = options_of_order(&recording.manifest);
        if recording.manifest.holds_order() {
            recording.drop_inputs();
        }
        Ok(Self { order_options, ..Self::of(recording, folder, runtime, allow)? })
    }

    fn of(mut recording: Recording, folder: &Path, runtime: &Runtime, allow: Allow) -> Result<Self, ReplayError> {
        schedule_log::write(&recording);
        let manifest = &recording.manifest;
        let working = manifest.folder.as_path();
        let missing = |path: &Path| ReplayError::Missing { folder: folder.to_owned(), path: path.to_owned() };
        if !working.is_dir() && !manifest.environment_recorded {
            return Err(missing(working));
        }
        copies::verify(folder, manifest, runtime.cache(), allow.rebuilt)?;
        let packed = Packed::open(folder)?;
        let mut images = ImageFiles::of(folder, manifest);
        // Without recorded inputs the program queries the real CPU again and adapts to it.
        if manifest.environment_recorded && !allow.processor {
            processor::check(folder, &recording, packed.as_ref(), &images)?;
        }
        let rebuilt = binaries::choose(folder, manifest, packed.as_ref(), &mut images, allow)?;
        let first = images.opened_by(|image| image == 0).next();
        let program = match (first, &manifest.start) {
            (Some(file), Some(_))
                if !manifest.quirks().saves_only_changed_files || images.replacement(file).is_some() =>
            {
                file.path.clone()
            }
            (_, Some(start)) if packed.is_some() => start.name.as_path().to_owned(),
            _ => find_program(manifest),
        };
        let selection = Selection::all();
        let working = working_folder(working, packed.as_ref());
        // A schedule names instructions, so it fits no other build.
        if rebuilt {
            if let Some(process) = recording.first_at_syscall_level() {
                return Err(ReplayError::RebuiltAtSyscallLevel(process));
            }
            recording.drop_schedules();
        }
        let solution = Solution::read(folder, &recording).map(|found| found.filter(|it| it.is_complete && !rebuilt));
        Ok(Self {
            folder: folder.to_owned(),
            runtime: runtime.clone(),
            inherited_runtime: confining::InheritedRuntime::of(runtime)?,
            inputs: recording.expand_inputs(folder)?,
            order_options: options_of_order(&recording.manifest),
            spool: None,
            recording,
            program,
            rebuilt,
            packed,
            images,
            allow,
            working_directory: working,
            selection,
            instrument: Instrument::default(),
            solution,
            progress: Progress::default(),
            print_progress: None,
            deadline: None,
            half_time: None,
        })
    }

    /// Restricts the replay to the process with index `number` (`--process`).
    ///
    /// # Errors
    /// [`ReplayError::NoProcess`] if there is no such process; [`ReplayError::NeedsInputs`] if the trace has no
    /// recorded inputs.
    pub fn only(self, number: u32) -> Result<Self, ReplayError> {
        Ok(Self { selection: Selection::single(&self.recording, &self.folder, number)?, ..self })
    }

    /// Like [`Self::only`], for the checkpoint engine. If the process shares memory, the others run too.
    ///
    /// # Errors
    /// As for [`Self::only`].
    pub fn debugging(self, number: u32) -> Result<Self, ReplayError> {
        let alone = self.only(number)?;
        Ok(Self { selection: alone.selection.with_sharers(&alone.recording), ..alone })
    }

    /// Lets a rank pass payloads to the other ranks, and get its own from them. It can then be replayed only once.
    #[must_use]
    pub fn with_spool(self, spool: Option<Arc<Spool>>) -> Self {
        Self { spool, ..self }
    }

    /// Whether another attempt can follow one that has diverged. Without inputs it would repeat the program's writes.
    pub fn can_retry(&self) -> bool {
        self.spool.is_none() && self.recording.manifest.environment_recorded
    }

    /// Returns the replay policy for the first attempt.
    pub fn first_policy(&self) -> Policy {
        let has_atomics = self.recording.manifest.level == Level::Atomics && !self.recording.is_reduced();
        match self.selection.only() {
            // In strict order, threads that spin side by side advance in lock-step.
            _ if !self.can_retry() => {
                if has_atomics {
                    Policy::Relaxed
                } else {
                    Policy::Timestamps
                }
            }
            _ if self.instrument.flags & flag::DRIVEN != 0 || self.is_solved() => Policy::Timestamps,
            None => Policy::choose(&self.recording, &self.folder),
            // A replay of a single process cannot derive the order of all processes.
            Some(_) => Policy::choose_without_deriving(&self.recording, &self.folder),
        }
    }

    /// Whether a replay under this policy may diverge where strict timestamp order would not. If such a replay
    /// diverges, the caller should retry with [`Replayer::run_again`].
    pub fn is_relaxed(&self, policy: &Policy) -> bool {
        policy.is_derived() || self.uses_relaxed_order(policy)
    }

    /// Whether threads wait only for their recorded dependencies. This needs recorded inputs, as a retry does.
    fn uses_relaxed_order(&self, policy: &Policy) -> bool {
        matches!(policy, Policy::Derive(_) | Policy::Relaxed) && self.recording.manifest.environment_recorded
    }

    /// Retries in strict timestamp order after an attempt with relaxed ordering has diverged, fatally or by writing
    /// different bytes. `before` is that attempt's result.
    ///
    /// If the retry reaches the end, the derived order is marked invalid so that later replays skip it. Without a
    /// derived order, the retry derives one; it is marked invalid only if the first attempt wrote different bytes and
    /// the retry did not. Output that the first attempt has echoed is not echoed again.
    ///
    /// # Errors
    /// As [`Replayer::run`].
    pub fn run_again(
        &self,
        policy: &Policy,
        before: &Replayed,
        output: Option<&mut (dyn Write + Send)>,
    ) -> Result<Replayed, ReplayError> {
        let derives = matches!(policy, Policy::Derive(_));
        let again = if derives { Policy::start_deriving(&self.folder) } else { Policy::Timestamps };
        let replayed = self.attempt(&again, Attempt { echoed: before.echoed, uses_relaxed_order: false }, output)?;
        let is_invalidated = !derives || before.nonfatal.is_some() && replayed.nonfatal.is_none();
        if is_invalidated && matches!(replayed.ending, Ending::AsRecorded(_) | Ending::RecordingEnds(_)) {
            log::debug!("only the retry matched the recording, so later replays use strict order");
            DerivedOrder::invalidate(&self.folder, &self.recording);
        }
        Ok(replayed)
    }

    /// Runs one replay under the given policy. The program's standard output goes to `output`, if given.
    ///
    /// # Errors
    /// [`ReplayError`] if the replay could not be started.
    pub fn run(&self, policy: &Policy, output: Option<&mut (dyn Write + Send)>) -> Result<Replayed, ReplayError> {
        self.attempt(policy, Attempt { echoed: [0; 2], uses_relaxed_order: self.uses_relaxed_order(policy) }, output)
    }

    /// Runs one replay whose standard output is discarded.
    ///
    /// # Errors
    /// As [`Replayer::run`].
    pub fn run_in_order(&self, policy: &Policy, is_relaxed: bool) -> Result<Ending, ReplayError> {
        let attempt = Attempt { echoed: [0; 2], uses_relaxed_order: is_relaxed };
        Ok(self.attempt(policy, attempt, Some(&mut io::sink()))?.ending)
    }

    fn attempt(
        &self,
        policy: &Policy,
        attempt: Attempt,
        output: Option<&mut (dyn Write + Send)>,
    ) -> Result<Replayed, ReplayError> {
        let blocked = BlockedSignals::new()?;
        let policy = if self.is_solved() { &Policy::Timestamps } else { policy };
        let shared = self.prepare(policy, if attempt.uses_relaxed_order { flag::RELAXED_ORDER } else { 0 })?;
        for (word, echoed) in shared.control().output_bytes_before.iter().zip(attempt.echoed) {
            word.store(echoed, Relaxed);
        }
        let service =
            Service::start(Arc::clone(&shared), policy.folder(&self.folder).to_owned(), Series::Derived, None)?;
        // Without recorded inputs, a process really switches to another user during a replay too.
        let serve = || FdServer::start(&shared, Series::Derived, policy.folder(&self.folder), &self.runtime);
        let _fd_server = (!self.is_confined()).then(serve);
        let printed = self.printed()?;
        if let Some(printed) = &printed {
            printed.share(&shared.control().output_copies);
        }
        let mut child = self.start(&shared, &blocked, output.is_some())?;
        self.progress.set(Some(Arc::clone(&shared)));
        let stdout = child.stdout.take();
        let leader = SupervisedChild::new(child)?;
        let (ending, nonfatal) = thread::scope(|scope| {
            if let Some((from, to)) = stdout.zip(output) {
                scope.spawn(move || copy_output(from, to));
            }
            let (_stop, stopped) = mpsc::channel();
            if let Some(spool) = &self.spool {
                let shared = &shared;
                scope.spawn(move || spool.supervise(shared, &stopped));
            }
            let run = Run::new(self, &shared, &leader, &blocked, &service, policy);
            let ending = run.to_the_end();
            kill_all(&shared);
            (ending, run.nonfatal_divergences())
        });
        let events = self.progress.events().unwrap_or(0);
        self.progress.set(None);
        if shared.control().broken.is_set() {
            policy.clean();
            return Err(ReplayError::BrokenInvariant(shared.control().broken.letters().collect()));
        }
        let mut ending = ending?;
        if let Some(printed) = &printed {
            ending = self.check_output(printed, ending);
        }
        // A race analysis would go on to its next replay, and the signal would be lost.
        if self.instrument.races.is_some()
            && let Some(signal) = blocked.last().and(blocked.termination_signal())
        {
            ending = Ending::Interrupted(signal);
        }

        // Conditional breakpoints for asynchronous signals compare memory in which only replays by timestamp keep the
        // mutex clocks. So do not save a derived order if one was set.
        let watched = shared.control().liveness.answered.load(Relaxed) > 0;
        let derive_error = if is_faithful(&ending) && !watched {
            policy.save_order(&self.recording, &self.folder, service.refused()).err()
        } else {
            None
        };
        drop(service);
        policy.clean();
        Ok(Replayed { events, nonfatal, derive_error, ..Replayed::new(ending, &shared) })
    }

    /// Returns a handle for reading the progress of this trace's replays.
    pub fn progress(&self) -> Progress {
        self.progress.clone()
    }

    /// The recording.
    pub fn recording(&self) -> &Recording {
        &self.recording
    }

    /// The trace's folder.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The runtime that the replays use.
    pub fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    /// The differences from the recording that the replays accept.
    pub fn allowed(&self) -> Allow {
        self.allow
    }

    /// The processes that run.
    pub fn selection(&self) -> &Selection {
        &self.selection
    }

    /// The folder that stands for the root of the file system, if the trace was packed.
    pub fn packed_root(&self) -> Option<&Path> {
        self.packed.as_ref().map(Packed::root)
    }
}

/// Copies the program's output to `to`. Keeps reading after a write error, because a full pipe would block the replay.
fn copy_output(mut from: ChildStdout, to: &mut (dyn Write + Send)) {
    let mut buffer = vec![0; 1 << 16];
    let mut taken = true;
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        taken = taken && to.write_all(&buffer[..count]).is_ok();
    }
    let _ = to.flush();
}

/// Whether the replay has followed the whole recording.
fn is_faithful(ending: &Ending) -> bool {
    !matches!(
        ending,
        Ending::Diverged(_) | Ending::Interrupted(_) | Ending::SharesMemory { .. } | Ending::OutputClosed(_)
    )
}
