//! Runs one recording: prepares the trace, runs the program and closes the trace.
//!
//! Once the program is running, a problem with the trace does not affect it. Such problems are reported in
//! [`Recorded`].

mod closing;
mod startup;

pub(crate) use closing::{Cut, finish};

use crate::host::program::Program;
use crate::host::{binary_id, cpuid, file_limit};
use crate::launch::signals::BlockedSignals;
use crate::launch::starter::{self, Start};
use crate::launch::supervise::{Outcome, SupervisedChild, Woken};
use crate::launch::{self, Launch, Runtime};
use crate::mpi::{Member, without_memory_hooks};
use crate::ordered_accesses::{Declared, OrderedAccesses};
use crate::service::control_block::{ControlBlock, Setup};
use crate::service::fd_server::FdServer;
use crate::service::limits::{self, Limit, Limits};
use crate::service::redact::{self, Pattern};
use crate::service::{Service, scan_cache};
use crate::store::data_file::{self, Series};
use relive_trace::bytes::read_file_header;
use relive_trace::control::{flag, mode};
use relive_trace::layout::{FileHeader, end};
use relive_trace::manifest::{CutOff, FileEntry, Level, Manifest, Text};
use relive_trace::saved_files;
use rustix::thread::{MembarrierQuery, membarrier_query};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// What to record.
#[derive(Clone, Debug)]
pub struct RecordOptions<'a> {
    /// The program.
    pub program: &'a Program,
    /// The runtime library and the stage-0 loader.
    pub runtime: &'a Runtime,
    /// The trace folder, existing and empty.
    pub folder: &'a Path,
    /// The version of relive, for the manifest.
    pub version: &'a str,
    /// Also record the program's inputs, such as the results of system calls.
    pub environment: bool,
    /// Which operations are ordered. Levels above [`Level::Sync`] need `environment`.
    pub level: Level,
    /// The plain accesses that [`Level::Atomics`] should also order.
    pub accesses: &'a OrderedAccesses,
    /// Print only errors.
    pub quiet: bool,
    /// Patterns of the environment variables whose values are not stored in the trace.
    pub redacted: &'a [Pattern],
    /// The limits on duration and size.
    pub limits: Limits,
    /// Record until all processes have ended, not only the first.
    pub wait: bool,
}

/// A finished recording.
#[derive(Debug)]
pub struct Recorded {
    /// How the program ended.
    pub outcome: Outcome,
    /// The number of data files.
    pub files: usize,
    /// How many accesses from the `--learn` lists lie in code that the program loaded, and so were ordered.
    pub ordered: usize,
    /// The size of the trace in bytes.
    pub bytes: u64,
    /// How many processes outlived their recording.
    pub stopped: usize,
    /// The error that prevented closing the trace, if any.
    pub incomplete: Option<RecordError>,
    /// How many recorded processes were still running when the first process ended.
    pub left_running: usize,
    /// The IDs and names of those processes.
    pub cut_off: Vec<CutOff>,
    /// How many processes ran without a data file.
    pub lost: u32,
    /// Warnings about unrecorded processes that went to a redirected standard error.
    pub hidden_warnings: Vec<String>,
    /// How often threads waited for each other through direct system calls, which only `--level atomics` orders.
    pub unordered_waits: u64,
}

/// Why a recording failed or is incomplete.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The trace can't be prepared or closed.
    #[error("write trace {}: {cause}; {}", path.display(), remedy(cause))]
    Trace {
        /// The file or folder.
        path: PathBuf,
        /// The I/O error.
        cause: io::Error,
    },
    /// The current directory cannot be determined.
    #[error("record in the current folder: {0}; change to a folder that exists")]
    Folder(io::Error),
    /// The launcher cannot set up its own resources, such as the control block or its threads.
    #[error("prepare the recording{}: {}", file_limit::remedy(.0), .0)]
    Session(io::Error),
    /// The program ran without the runtime.
    #[error(transparent)]
    NotLoaded(#[from] launch::loading::NotLoaded),
    /// The program could not be started.
    #[error("start {}: {cause}", path.display())]
    Start {
        /// The program.
        path: PathBuf,
        /// The error from `fork` or `execve`.
        cause: io::Error,
    },
}

fn remedy(cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::NotFound => "the folder was removed or moved; record again",
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free some space or name another folder with -o",
        io::ErrorKind::FileTooLarge => "raise the limit on file size (ulimit -f)",
        _ if cause.raw_os_error() == Some(nix::libc::EMFILE) => "raise the limit on open files (ulimit -n)",
        _ => "name another folder with -o",
    }
}

/// Runs the program and records it. `reached` is called if a limit ends the recording before the program ends.
///
/// # Errors
/// [`RecordError`] if the program was not started.
pub fn record(options: &RecordOptions<'_>, reached: &mut dyn FnMut(Limit)) -> Result<Recorded, RecordError> {
    record_as(options, None, reached)
}

/// Runs the program as a rank of an MPI job, and records it. The trace is self-contained if the environment is
/// recorded.
///
/// # Errors
/// As [`record`].
pub fn record_rank(
    options: &RecordOptions<'_>,
    member: &Member,
    reached: &mut dyn FnMut(Limit),
) -> Result<Recorded, RecordError> {
    record_as(options, Some(member), reached)
}

/// Creates the first data file, the manifest and the control block.
fn begin(
    options: &RecordOptions<'_>,
    manifest: &mut Manifest,
    accesses: &OrderedAccesses,
) -> Result<ControlBlock, RecordError> {
    let RecordOptions { program, folder, environment, limits, .. } = *options;
    let trace_error = |cause| RecordError::Trace { path: folder.to_owned(), cause };
    manifest.accesses = accesses.to_manifest();
    // If the dynamic loader is missing, let the kernel start the program, because it reports that error best.
    manifest.start = (environment && program.loader.exists()).then(|| starter::choose(&program.path));
    let leaves = if environment { cpuid::read_leaves() } else { Vec::new() };
    manifest.cpuid = cpuid::to_text(&leaves);
    data_file::create_first(&Series::Recorded.path(folder, 0)).map_err(trace_error)?;
    manifest.write(folder).map_err(trace_error)?;
    let setup = Setup {
        mode: mode::RECORD,
        flags: flags_of(options) | if manifest.mpi.is_some() { flag::MPI } else { 0 },
        folder,
        source: folder,
        thread_count: 0,
        plan_bytes: 0,
        races: None,
        cpuid: &leaves,
    };
    let shared = ControlBlock::new(&setup).map_err(RecordError::Session)?;
    shared.set_ordered_accesses(accesses).map_err(RecordError::Session)?;
    shared.redact(options.redacted).map_err(RecordError::Session)?;
    if environment {
        shared.save_files_from_now().map_err(RecordError::Session)?;
    }
    shared.control().scheduler.chaos.seed.store(now_ms() ^ u64::from(std::process::id()) << 20, Relaxed);
    limits::start(shared.control(), &limits);
    shared.control().rank.number.store(manifest.mpi.as_ref().map_or(0, |rank| rank.rank), Relaxed);
    Ok(shared)
}

fn record_as(
    options: &RecordOptions<'_>,
    member: Option<&Member>,
    reached: &mut dyn FnMut(Limit),
) -> Result<Recorded, RecordError> {
    let RecordOptions { program, runtime, folder, level, .. } = *options;
    let blocked = BlockedSignals::new().map_err(RecordError::Session)?;
    let variables = (member.is_some() && options.environment).then(|| without_memory_hooks(launch::own_environment()));
    let mut manifest = begin_manifest(options, variables.clone().unwrap_or_else(launch::own_environment))?;
    let declared = (level == Level::Atomics).then(|| Declared::of(runtime));
    let accesses = ordered(options, declared.as_ref());
    manifest.mpi = member.map(Member::described);
    if member.is_some() {
        // List the libraries now, because the MPI launcher may kill this process together with the rank.
        manifest.libraries = binary_id::libraries(&program.loader, &program.executable);
    }
    let shared = Arc::new(begin(options, &mut manifest, &accesses)?);
    let scan_cache = scan_cache::ScanCache::load(runtime, &shared);
    let service = Service::start(Arc::clone(&shared), folder.to_owned(), Series::Recorded, declared)
        .map_err(RecordError::Session)?;
    // A failure affects only processes that switch to another user.
    let fd_server = FdServer::start(&shared, Series::Recorded, folder, runtime).ok();
    let control = shared.path();
    let chosen = manifest.start.as_ref().map(|chosen| Start::recorded(&runtime.starter, chosen));
    let started = match launch(options, variables.as_deref(), &control, &blocked, chosen) {
        // If the stage-0 loader cannot be executed, fall back to the kernel's address layout.
        Err(_) if manifest.start.take().is_some() => launch(options, variables.as_deref(), &control, &blocked, None),
        started => started,
    };
    let started = started.map_err(|cause| RecordError::Start { path: program.path.clone(), cause })?;
    let watched = SupervisedChild::new(started.child).map_err(RecordError::Session)?;
    // Describe the libraries on another thread while the program runs, before the program can end and be rebuilt.
    let mut session = Session::new(&shared, &service, options);
    let (libraries, outcome) = thread::scope(|scope| {
        let libraries =
            member.is_none().then(|| scope.spawn(|| binary_id::libraries(&program.loader, &program.executable)));
        let outcome = session.wait(&watched, &blocked, reached);
        (libraries.and_then(|thread| thread.join().ok()), outcome)
    });
    let outcome = outcome.map_err(RecordError::Session)?;
    let mut cut = session.cut;
    let cut_off = closing::close(&shared, folder, &mut cut);
    manifest.cut_off.clone_from(&cut_off);
    drop((service, fd_server));
    startup::check_started(&shared, folder, (program, runtime), outcome)?;
    scan_cache.save(&shared);
    manifest.libraries.extend(libraries.into_iter().flatten());
    if let Some(rank) = &mut manifest.mpi {
        rank.terminated = blocked.last().and(blocked.termination_signal()).is_some();
    }
    let met = shared.loaded_accesses(&accesses);
    manifest.accesses = met.to_manifest();
    manifest.fixed_layout = started.fixed_layout;
    let finished = finish(&shared, folder, manifest, outcome, &cut);
    Ok(Recorded {
        ordered: met.count(),
        left_running: cut_off.len(),
        cut_off,
        ..summary(&shared, folder, outcome, finished)
    })
}

/// Describes a trace that has been closed.
fn summary(shared: &ControlBlock, folder: &Path, outcome: Outcome, finished: io::Result<Vec<FileEntry>>) -> Recorded {
    let (files, bytes, incomplete) = match finished {
        Ok(entries) => (entries.len(), folder_bytes(folder), None),
        Err(cause) => (0, 0, Some(RecordError::Trace { path: folder.to_owned(), cause })),
    };
    Recorded {
        outcome,
        files,
        ordered: 0,
        bytes,
        stopped: (0..files as u32).filter(|&process| stopped_early(folder, process)).count(),
        incomplete,
        left_running: 0,
        cut_off: Vec::new(),
        lost: shared.control().children.lost.load(Relaxed),
        hidden_warnings: closing::hidden_warnings(shared),
        unordered_waits: shared.control().unordered_waits.load(Relaxed),
    }
}

/// Returns the plain accesses to order: those from the `--learn` lists plus the DWARF-declared ones.
fn ordered(options: &RecordOptions<'_>, declared: Option<&Declared>) -> OrderedAccesses {
    let mut accesses = options.accesses.clone();
    accesses.declare(declared.map(|declared| declared.in_program(options.program)).unwrap_or_default());
    accesses
}

fn flags_of(options: &RecordOptions<'_>) -> u32 {
    let environment = if options.environment { flag::ENVIRONMENT } else { 0 };
    let atomics = match options.level {
        Level::Sync => 0,
        Level::Atomics => flag::ATOMICS,
        Level::Serial => flag::SERIAL,
    };
    let quiet = if options.quiet { flag::QUIET } else { 0 };
    common_flags() | environment | atomics | quiet
}

fn launch(
    options: &RecordOptions<'_>,
    environment: Option<&[(OsString, OsString)]>,
    control: &Path,
    blocked: &BlockedSignals,
    start: Option<Start<'_>>,
) -> io::Result<launch::Started> {
    let RecordOptions { program, runtime, .. } = *options;
    let (path, command, library) = (&program.path, &program.command, &runtime.library);
    let launch =
        Launch { path, command, environment, folder: None, library, control, capture: false, silent: false, start };
    blocked.with_original_state(|| launch.start())
}

/// Returns the control block flags that recording and replay share.
pub(crate) fn common_flags() -> u32 {
    let both = MembarrierQuery::GLOBAL_EXPEDITED | MembarrierQuery::REGISTER_GLOBAL_EXPEDITED;
    if membarrier_query().contains(both) { flag::MEMBARRIER } else { 0 }
}

fn begin_manifest(options: &RecordOptions<'_>, variables: Vec<(OsString, OsString)>) -> Result<Manifest, RecordError> {
    let RecordOptions { program, version, redacted, .. } = *options;
    let own = binary_id::describe(&launch::absolute(&program.executable)).map_err(RecordError::Session)?;
    let command = program.command.iter().cloned().map(Text::from).collect();
    let folder = std::env::current_dir().map_err(RecordError::Folder)?;
    let mut manifest = Manifest::new(version, own, command, Text::from(folder));
    let shown = variables.into_iter().map(|(name, value)| {
        let value = redact::redacted(redacted, &name, value);
        (Text::from(name), Text::from(value))
    });
    manifest.environment = shown.collect();
    manifest.host = binary_id::host();
    manifest.started_ms = now_ms();
    manifest.environment_recorded = options.environment;
    manifest.level = options.level;
    Ok(manifest)
}

pub(crate) fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// The launcher's state while the recorded program runs.
struct Session<'a> {
    shared: &'a ControlBlock,
    service: &'a Service,
    folder: &'a Path,
    limits: Limits,
    /// Whether to wait for all processes.
    waits_for_all: bool,
    /// The limit that ended the recording, if any.
    reached: Option<Limit>,
    cut: Cut,
}

impl<'a> Session<'a> {
    fn new(shared: &'a ControlBlock, service: &'a Service, options: &RecordOptions<'a>) -> Self {
        let RecordOptions { folder, limits, wait, .. } = *options;
        Self { shared, service, folder, limits, waits_for_all: wait, reached: None, cut: Cut::default() }
    }

    /// Waits for the program to end. Calls `on_limit` if the recording reaches a limit first.
    fn wait(
        &mut self,
        watched: &SupervisedChild,
        blocked: &BlockedSignals,
        on_limit: &mut dyn FnMut(Limit),
    ) -> io::Result<Outcome> {
        let mut start = Instant::now();
        loop {
            let alarm = self.reached.is_none().then(|| self.service.alarm());
            let limit = match watched.wait(blocked, alarm, limits::time_left(&self.limits, start, self.reached))? {
                Woken::Ended(outcome) => {
                    self.wait_for_others(blocked, start, on_limit);
                    // The program ended so soon after the size limit that the limit has not been reported yet.
                    if self.reached.is_none() && limits::is_reached(self.shared.control()) {
                        self.reach(Limit::Bytes, on_limit);
                    }
                    return Ok(outcome);
                }
                Woken::Alarm => Limit::Bytes,
                // The duration counts from when the runtime has registered the first process.
                Woken::Tick if self.shared.control().next_process.load(Acquire) == 0 => {
                    start = Instant::now();
                    continue;
                }
                Woken::Tick => Limit::Duration,
            };
            self.reach(limit, on_limit);
        }
    }

    /// With `--wait`, waits until the other processes have ended, a limit is reached, or a signal asks for the end.
    fn wait_for_others(&mut self, blocked: &BlockedSignals, start: Instant, report: &mut dyn FnMut(Limit)) {
        const POLL: Duration = Duration::from_millis(20);
        while self.waits_for_all && !limits::is_reached(self.shared.control()) {
            if closing::survivors(self.shared).is_empty() || blocked.last().and(blocked.termination_signal()).is_some()
            {
                return;
            }
            if limits::time_left(&self.limits, start, None) == Some(Duration::ZERO) {
                return self.reach(Limit::Duration, report);
            }
            thread::sleep(POLL);
        }
    }

    fn reach(&mut self, limit: Limit, report: &mut dyn FnMut(Limit)) {
        self.reached = Some(limit);
        self.cut.living = limits::recording_now(self.shared).collect();
        limits::reach(self.shared, self.folder);
        report(limit);
    }
}

/// Returns the total size of the data files, inputs files and saved copies in `folder`.
fn folder_bytes(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let counted = entries.filter(|entry| {
        let name = entry.file_name();
        let extension = Path::new(&name).extension().and_then(|extension| extension.to_str());
        matches!(extension, Some("trace" | "inputs")) || name.to_str().is_some_and(saved_files::is_name)
    });
    counted.filter_map(|entry| entry.metadata().ok()).map(|metadata| metadata.len()).sum()
}

fn stopped_early(folder: &Path, process: u32) -> bool {
    let mut head = [0; size_of::<FileHeader>()];
    let read = File::open(Series::Recorded.path(folder, process)).and_then(|mut file| file.read_exact(&mut head));
    // A missing header means that there was no space to write it.
    read.is_err() || read_file_header(&head).is_none_or(|header| header.end == end::STOPPED)
}
