//! Runs one recording: prepares the trace, runs the program and closes the trace.
//!
//! Once the program is running, a problem with the trace does not affect it. Such problems are reported in
//! [`Recorded`].

mod chaos;
mod closing;
mod error;
pub mod flight;
mod hangs;
mod launching;
mod memory;
mod probe;
pub(crate) mod rank;
mod saved_code;
pub(crate) mod schedule_log;
mod stackless;
mod startup;
mod strategies;
mod waiting;

pub use chaos::{Chaos, Plan, Steering, job_seed_with_buffering, random_seed};
pub(crate) use closing::{Cut, finish, hidden_warnings};
pub use error::RecordError;
pub use memory::Memory;
pub use rank::RankTrace;

use memory::Libraries;
use rank::RankRecording;
use relive_binaries::ordered_accesses::declared::Incomplete;
use relive_binaries::ordered_accesses::{Declared, OrderedAccesses};
use relive_control_block::control_block::{ControlBlock, Setup};
use relive_control_block::fd_server::FdServer;
use relive_control_block::limits::{self, Limit, Limits};
use relive_control_block::{Service, scan_cache};
use relive_mpi::Member;
use relive_processes::cpu_features::{self, CpuLevel};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::starter;
use relive_processes::launch::supervise::{Outcome, SupervisedChild};
use relive_processes::launch::{self, Runtime};
use relive_processes::program::Program;
use relive_processes::redact::{self, Pattern};
use relive_processes::{binary_id, cpuid};
use relive_store::data_file::{self, Series};
use relive_store::file_store::{self, FileStore};
use relive_store::ring::Ring;
use relive_trace::bytes::read_file_header;
use relive_trace::control::{flag, mode};
use relive_trace::interference::Interference;
use relive_trace::layout::{FileHeader, end};
use relive_trace::manifest::SyscallLevel;
use relive_trace::manifest::{CutOff, FileEntry, Hang, Level, Manifest, Text};
use rustix::thread::{MembarrierQuery, membarrier_query};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{SystemTime, UNIX_EPOCH};
use waiting::Session;

/// What to record.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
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
    /// The user has asked for a trace without the inputs.
    pub is_order_only: bool,
    /// Which operations are ordered. Levels above [`Level::Sync`] need `environment`.
    pub level: Level,
    /// The command that records an MPI job which the program starts, up to the launcher. If it is empty, the job's
    /// processes are recorded like any others.
    pub job_command: &'a [std::ffi::OsString],
    /// Which programs run at the syscall level.
    pub syscall_level: SyscallLevel,
    /// With `environment`: hide the processor's features beyond this level.
    pub cpu: Option<CpuLevel>,
    /// With [`Level::Serial`] or for an MPI rank: make an adversarial run.
    pub chaos: Option<&'a Chaos>,
    /// The plain accesses that [`Level::Atomics`] should also order.
    pub accesses: &'a OrderedAccesses,
    /// Print only errors.
    pub quiet: bool,
    /// Patterns of the environment variables whose values are not stored in the trace.
    pub redacted: &'a [Pattern],
    /// The limits on duration and size.
    pub limits: Limits,
    /// The marks, and how much of the run to keep. Keeping only the end needs [`SyscallLevel::Always`].
    pub flight: flight::FlightOptions,
    /// Record until all processes have ended, not only the first.
    pub wait: bool,
    /// What the launcher's earlier recordings have found. After the first of them a trace may lack the checksums of its
    /// copies, so a caller that keeps it calls [`FileStore::take_in`].
    pub memory: &'a Memory,
    /// The trace is one run of a hunt, and lies in the hunt's private folder. It is read only once it is completed, so it
    /// needs no manifest until then.
    pub is_for_hunt: bool,
    /// The launcher stands in for a test. If that [passes](has_passed), the trace is not completed, and the caller removes it.
    pub keeps_only_failure: bool,
}

impl RecordOptions<'_> {
    fn file_store(&self) -> FileStore {
        let store = FileStore::of(self.folder, self.runtime.cache());
        if self.keeps_only_failure { store.sparing_recent() } else { store }
    }
}

/// A finished recording.
#[derive(Debug)]
pub struct Recorded {
    /// The number of programs that ran at the syscall level.
    pub syscall_level_images: u32,
    /// How the program ended.
    pub outcome: Outcome,
    /// The number of data files.
    pub files: usize,
    /// How many accesses from the `--learn` lists lie in code that the program loaded, and so were ordered.
    pub ordered: usize,
    /// How many processes outlived their recording.
    pub stopped: usize,
    /// The error that prevented closing the trace, if any.
    pub incomplete: Option<RecordError>,
    /// How many recorded processes were still running when the first process ended.
    pub left_running: usize,
    /// The IDs and names of those processes.
    pub cut_off: Vec<CutOff>,
    /// Some process may still run and name this launcher's control block, so the launcher must not record again.
    pub may_have_left_processes: bool,
    /// How many processes ran without a data file.
    pub lost: u32,
    /// The trace has no copy of some program or library, usually for lack of space.
    pub lacks_copies: bool,
    /// The warnings that the user has not seen, because a standard error was redirected.
    pub hidden_warnings: Vec<String>,
    /// How the recording may have changed the program's verdict.
    pub interference: Vec<Interference>,
    /// How often threads waited for each other through direct system calls, which only `--level atomics` orders.
    pub unordered_waits: u64,
    /// At the atomics level, the files whose atomic accesses are not all known.
    pub partly_known: Option<Vec<Incomplete>>,
    /// Why the launcher killed the program, if it did.
    pub hang: Option<Hang>,
    /// The seed of an adversarial schedule.
    pub seed: Option<u64>,
}

/// Runs the program and records it. `reached` is called if a limit ends the recording before the program ends.
///
/// # Errors
/// [`RecordError`] if the program was not started.
pub fn record(options: &RecordOptions<'_>, reached: &mut dyn FnMut(Limit)) -> Result<Recorded, RecordError> {
    record_as(options, None, reached)
}

/// Runs the program as a rank of an MPI job, and records it. `trace` applies if the environment is recorded.
///
/// # Errors
/// As [`record`].
pub fn record_rank(
    options: &RecordOptions<'_>,
    member: &Member,
    trace: RankTrace,
    reached: &mut dyn FnMut(Limit),
) -> Result<Recorded, RecordError> {
    record_as(options, Some(RankRecording { member, trace }), reached)
}

/// Whether a test has passed. One that exits with 0 when its runner ends it has not.
pub fn has_passed(outcome: Outcome) -> bool {
    outcome == Outcome::Exited(0) && !launch::signals::is_asked_to_end()
}

/// Creates the manifest, the control block, and the first data file in the folder `data`.
fn begin(
    options: &RecordOptions<'_>,
    data: &Path,
    manifest: &mut Manifest,
    accesses: &OrderedAccesses,
) -> Result<ControlBlock, RecordError> {
    let RecordOptions { program, folder, environment, limits, .. } = *options;
    let trace_error = |cause| RecordError::Trace { path: folder.to_owned(), cause };
    manifest.accesses = accesses.to_manifest();
    // If the dynamic loader is missing, let the kernel start the program, because it reports that error best.
    manifest.start =
        (environment && (program.is_static() || program.loader.exists())).then(|| starter::choose(&program.path));
    if let (Some(start), Some(random)) = (&mut manifest.start, options.chaos.and_then(|it| it.plan.random.as_ref())) {
        start.random.clone_from(random);
    }
    log::debug!("recording {} to {}", program.path.display(), folder.display());
    log::debug!("level {:?}; inputs: {environment}", options.level);
    let mut leaves = if environment { cpuid::read_leaves() } else { Vec::new() };
    if let Some(level) = options.cpu {
        assert!(environment, "only a recording with inputs answers cpuid");
        cpu_features::restrict(&mut leaves, level)?;
    }
    manifest.cpuid = cpuid::to_text(&leaves);
    data_file::create_first(&Series::Recorded.path(data, 0)).map_err(|cause| match cause.kind() {
        io::ErrorKind::AlreadyExists => RecordError::FolderInUse(folder.to_owned()),
        _ => trace_error(cause),
    })?;
    // Replacing a file makes ext4 write the new one to disk at once, and its removal then waits for that.
    if !options.is_for_hunt {
        manifest.write(folder).map_err(trace_error)?;
    }
    let setup = Setup {
        mode: mode::RECORD,
        flags: flags_of(options) | if manifest.mpi.is_some() { flag::MPI } else { 0 },
        folder: data,
        source: data,
        thread_count: 0,
        plan_bytes: 0,
        races: None,
        cpuid: &leaves,
    };
    let shared = ControlBlock::new(&setup).map_err(RecordError::Session)?;
    shared.set_ordered_accesses(accesses).map_err(RecordError::Session)?;
    shared.redact(options.redacted).map_err(RecordError::Session)?;
    shared.set_job_command(options.job_command).map_err(RecordError::Session)?;
    if environment {
        shared.save_files_in(&options.file_store()).map_err(RecordError::Session)?;
    }
    shared.control().scheduler.chaos.seed.store(random_seed(), Relaxed);
    options.chaos.inspect(|chaos| chaos.install(shared.control(), manifest.mpi.is_some()));
    saved_code::offer(options, manifest, &shared).map_err(RecordError::Session)?;
    limits::start(shared.control(), &limits);
    Ok(shared)
}

fn record_as(
    options: &RecordOptions<'_>,
    member: Option<RankRecording<'_>>,
    reached: &mut dyn FnMut(Limit),
) -> Result<Recorded, RecordError> {
    let RecordOptions { program, runtime, folder, level, memory, .. } = *options;
    startup::check_machine(options)?;
    let blocked = BlockedSignals::for_recording().map_err(RecordError::Session)?;
    let variables = startup::variables(options, member.is_some());
    let mut manifest = begin_manifest(options, member, variables.clone().unwrap_or_else(launch::own_environment))?;
    let declared = (level == Level::Atomics).then(|| Declared::of(runtime));
    let accesses = ordered(options, declared.as_ref());
    let ring = options.flight.keep_last.map(|_| Ring::of(folder));
    let _lock = ring.as_ref().map(Ring::create).transpose().map_err(RecordError::Session)?;
    let data = ring.as_ref().map_or(folder, Ring::folder);
    let shared = Arc::new(begin(options, data, &mut manifest, &accesses)?);
    let has_gaps = declared.as_ref().is_some_and(|declared| !declared.incomplete().is_empty());
    shared.control().declared.has_gaps.store(has_gaps.into(), Relaxed);
    let running = member.map(|rank| rank.start(options, &shared, &manifest, declared.as_ref()));
    let running = running.transpose().map_err(RecordError::Session)?;
    let printed = startup::copy_output(options, &shared, member.is_some()).map_err(RecordError::Session)?;
    let scan_cache = scan_cache::ScanCache::load(runtime, &shared);
    let service = serve(options, &shared, data, declared.clone()).map_err(RecordError::Session)?;
    let timer = flight::Timer::start(&shared, options).map_err(RecordError::Session)?;
    // A failure affects only processes that switch to another user.
    let fd_server = FdServer::start(&shared, Series::Recorded, data, runtime).ok();
    let started = launching::start(options, variables.as_deref(), &shared.path(), &blocked, &mut manifest)?;
    let watched = SupervisedChild::new(started.child).map_err(RecordError::Wait)?;
    let mut session = Session::new(&shared, &service, options, data, &manifest);
    let mut wait = || session.wait(&watched, &blocked, reached);
    let outcome = if member.is_some() || memory.knows_libraries() { wait() } else { listing_libraries(options, wait) };
    let outcome = outcome.map_err(RecordError::Wait)?;
    let mut cut = session.cut;
    let ending = session.hang_watch.map_or_default(hangs::HangWatch::finish);
    let cut_off = closing::close(&shared, data, &mut cut);
    manifest.cut_off.clone_from(&cut_off);
    drop((timer, service, fd_server));
    manifest.chaos = options.chaos.map(|chaos| chaos.described(shared.control(), ending));
    startup::check_started(&shared, data, (program, runtime), outcome)?;
    scan_cache.save(&shared);
    saved_code::make_room(runtime, shared.control());
    if options.keeps_only_failure && blocked.poll_termination().is_none() && has_passed(outcome) {
        options.file_store().take_in_new(folder);
        return Ok(summary(&shared, folder, outcome, Ok(Vec::new())));
    }
    manifest.libraries.extend(memory.libraries());
    if let Some(rank) = &mut manifest.mpi {
        rank.terminated = blocked.poll_termination().is_some();
    }
    let met = shared.loaded_accesses(&accesses);
    manifest.accesses = met.to_manifest();
    manifest.fixed_layout = started.fixed_layout;
    let stored = running.map_or(Ok(()), rank::Running::finish).and(printed.map_or(Ok(()), |it| it.store()));
    let finished = stored.and(finish(&shared, folder, manifest, outcome, &cut));
    let mut closed = Recorded { seed: options.chaos.map(|it| it.seed), ..summary(&shared, folder, outcome, finished) };
    closed.hidden_warnings.extend(file_copies(options));
    closed.partly_known = declared.as_ref().map(Declared::incomplete);
    Ok(Recorded { ordered: met.count(), left_running: cut_off.len(), cut_off, hang: ending.hang, ..closed })
}

/// Hands the trace's copies to the store, if that is due. Returns a warning for each damaged one.
fn file_copies(options: &RecordOptions<'_>) -> Vec<String> {
    if !options.memory.takes_turn_to_file() {
        return Vec::new();
    }
    let damaged = options.file_store().take_in(options.folder);
    damaged.iter().map(ToString::to_string).collect()
}

/// Starts the thread that serves the recorded processes, whose files are in the folder `data`.
fn serve(
    options: &RecordOptions<'_>,
    shared: &Arc<ControlBlock>,
    data: &Path,
    declared: Option<Declared>,
) -> io::Result<Service> {
    let service = Service::start(Arc::clone(shared), data.to_owned(), Series::Recorded, declared)?;
    // Most runs of a hunt are short, and are deleted. So are the segments of a ring.
    if !options.is_for_hunt {
        service.save_space(options.flight.keep_last.is_none());
    }
    Ok(service)
}

/// Describes the libraries on another thread during `wait`, before the program can end and be rebuilt.
fn listing_libraries(options: &RecordOptions<'_>, wait: impl FnOnce() -> io::Result<Outcome>) -> io::Result<Outcome> {
    let program = options.program;
    let store = options.file_store();
    // Most tests pass, and a runner rebuilds nothing while it waits for one.
    if options.keeps_only_failure {
        let outcome = wait()?;
        options.memory.set_libraries((!has_passed(outcome)).then(|| Libraries::of(program, &store)));
        return Ok(outcome);
    }
    thread::scope(|scope| {
        let libraries = scope.spawn(|| Libraries::of(program, &store));
        let waited = wait();
        options.memory.set_libraries(libraries.join().ok());
        waited
    })
}

/// Describes a trace that has been closed.
fn summary(shared: &ControlBlock, folder: &Path, outcome: Outcome, finished: io::Result<Vec<FileEntry>>) -> Recorded {
    let (files, incomplete) = match finished {
        Ok(entries) => (entries.len(), None),
        Err(cause) => (0, Some(RecordError::Trace { path: folder.to_owned(), cause })),
    };
    log::debug!("the recording ended: {outcome:?}; {files} data files, {} bytes", folder_bytes(folder));
    let lost = shared.control().children.lost.load(Relaxed);
    Recorded {
        syscall_level_images: shared.control().scheduler.syscall_level_images.load(Relaxed),
        outcome,
        files,
        ordered: 0,
        stopped: (0..files as u32).filter(|&process| stopped_early(folder, process)).count(),
        incomplete,
        left_running: 0,
        cut_off: Vec::new(),
        // Cutting off a process counts as a limit.
        may_have_left_processes: lost > 0 || limits::is_reached(shared.control()),
        lost,
        lacks_copies: shared.control().children.failed_copies.load(Relaxed) > 0,
        hidden_warnings: hidden_warnings(shared),
        interference: closing::interference(shared),
        unordered_waits: shared.control().unordered_waits.load(Relaxed),
        partly_known: None,
        hang: None,
        seed: None,
    }
}

/// Returns the plain accesses to order: those from the `--learn` lists plus the DWARF-declared ones.
fn ordered(options: &RecordOptions<'_>, declared: Option<&Declared>) -> OrderedAccesses {
    let mut accesses = options.accesses.clone();
    let files = declared.map_or_default(|declared| declared.in_program(options.program));
    accesses.declare(files.into_iter().map(|file| (file.key, file.offsets)));
    accesses
}

fn flags_of(options: &RecordOptions<'_>) -> u32 {
    let environment = if options.environment { flag::ENVIRONMENT } else { 0 };
    let level = match options.level {
        Level::Sync => 0,
        Level::Atomics => flag::ATOMICS,
        Level::Serial => flag::SERIAL,
    };
    let quiet = if options.quiet { flag::QUIET } else { 0 };
    let test = match (options.keeps_only_failure, options.is_for_hunt) {
        (true, _) => flag::TEST | flag::KEEPS_VERDICT,
        (false, true) => flag::TEST,
        (false, false) => 0,
    };
    let disk = if options.limits.spares_disk { flag::SPARES_DISK } else { 0 };
    membarrier_flag() | environment | level | quiet | test | disk | options.syscall_level.flags()
}

/// The flag of the control block that says whether `membarrier` works.
pub(crate) fn membarrier_flag() -> u32 {
    let both = MembarrierQuery::GLOBAL_EXPEDITED | MembarrierQuery::REGISTER_GLOBAL_EXPEDITED;
    if membarrier_query().contains(both) { flag::MEMBARRIER } else { 0 }
}

fn begin_manifest(
    options: &RecordOptions<'_>,
    member: Option<RankRecording<'_>>,
    variables: Vec<(OsString, OsString)>,
) -> Result<Manifest, RecordError> {
    let RecordOptions { program, version, redacted, .. } = *options;
    let store = options.file_store();
    let own = options.memory.executable(program, &store).map_err(RecordError::Session)?;
    let command = program.command.iter().cloned().map(Text::from).collect();
    let folder = std::env::current_dir().map_err(RecordError::Folder)?;
    let mut manifest = Manifest::new(version, own, command, Text::from(folder));
    redact::store(redacted, variables, &mut manifest);
    manifest.runtime = options.runtime.hash();
    manifest.private_inputs = redact::private_inputs();
    manifest.host = options.memory.host();
    manifest.started_ms = now_ms();
    manifest.environment_recorded = options.environment;
    manifest.inputs_left_out = !options.environment && !options.is_order_only;
    manifest.syscall_level = options.syscall_level;
    manifest.level = options.level;
    manifest.mpi = member.map(|rank| rank.described(options));
    if member.is_some() {
        // List the libraries now, because the MPI launcher may kill this process together with the rank.
        manifest.libraries = binary_id::libraries(&program.loader, &program.executable);
    }
    Ok(manifest)
}

pub(crate) fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// Returns the total size of the data files, inputs files and saved copies in `folder` that no other trace has.
pub fn folder_bytes(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let counted = entries.filter(|entry| {
        let name = entry.file_name();
        let extension = Path::new(&name).extension().and_then(|extension| extension.to_str());
        matches!(extension, Some("trace" | "inputs" | "zst"))
    });
    counted.filter_map(|entry| entry.metadata().ok()).map(|metadata| metadata.len()).sum::<u64>()
        + file_store::unshared_bytes(folder)
}

fn stopped_early(folder: &Path, process: u32) -> bool {
    let mut head = [0; size_of::<FileHeader>()];
    let read = File::open(Series::Recorded.path(folder, process)).and_then(|mut file| file.read_exact(&mut head));
    // A missing header means that there was no space to write it.
    read.is_err() || read_file_header(&head).is_none_or(|header| header.end == end::STOPPED)
}
