//! The traces of all ranks of a job ([`relive_trace::job`]), and what follows from them together: the first failure,
//! the exit status and the duration.

use super::{JobError, Launcher, Member};
use relive_processes::launch::supervise::Outcome;
use relive_processes::{binary_id, private_folder};
use relive_store::data_file::Series;
use relive_sys::linux::constants;
use relive_trace::job::{self, JOB, Job};
use relive_trace::manifest::{self, Manifest};
use relive_trace::mpi::marks;
use relive_trace::recording::{End, Recording};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, iter};

/// The trace of a job, in which every rank is present.
#[derive(Debug)]
pub struct JobTrace {
    folder: PathBuf,
    job: Option<Job>,
    manifests: Vec<Manifest>,
    failed_first: Option<(u32, Calls)>,
}

/// Why a job whose trace has the inputs cannot run again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// The trace has only the inputs.
    #[error("it was recorded with --messages or --level, which leave out the order that a real run needs")]
    NoOrder,
    /// A rank has made a window.
    #[error("the order of its one-sided communication is not recorded")]
    Windows,
    /// A rank's working folder is gone.
    #[error("its working folder no longer exists")]
    NoFolder,
}

/// A summary of the MPI logs of one rank.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Calls {
    /// Calls that were entered, without local functions and failed tests.
    pub calls: u64,
    /// Wildcard receives and probes.
    pub wildcards: u64,
    /// Tests and non-blocking probes that failed.
    pub failed_tests: u64,
    /// Bytes of the logs.
    pub bytes: u64,
    /// The last function that the thread with the most calls entered; empty if there is none.
    pub last: String,
    /// The rank died inside an MPI call.
    pub is_inside: bool,
    /// The error code and the time in milliseconds, if it called `MPI_Abort`.
    pub abort: Option<(i32, u64)>,
    /// The time in milliseconds at which the library asked the MPI launcher to end the job, if relive saw that.
    pub ended_job_ms: Option<u64>,
    /// The first line of the library's version.
    pub library: Option<String>,
}

/// The name of the MPI function with this id.
pub fn function_name(id: u32) -> String {
    relive_mpi_table::find_by_id(id).map_or("an MPI function".to_owned(), |entry| entry.to_string())
}

/// The error code and the time of the first `MPI_Abort` in a recording.
pub fn abort_of(recording: &Recording) -> Option<(i32, u64)> {
    recording.threads().filter_map(|thread| thread.mpi.as_ref()?.abort()).min_by_key(|&(_, time)| time)
}

impl Calls {
    /// Sums up the logs of a rank's threads.
    pub fn of(recording: &Recording) -> Self {
        let logs = || recording.threads().filter_map(|thread| thread.mpi.as_ref());
        let has_finalized = logs().any(|log| function_name(log.head.finished.function) == "MPI_Finalize");
        let busiest =
            logs().map(|log| log.head).filter(|head| head.started.calls > 0).max_by_key(|head| head.started.calls);
        let last = if has_finalized {
            Some("MPI_Finalize".to_owned())
        } else {
            busiest.map(|head| function_name(head.started.function))
        };
        let version = logs().find_map(relive_trace::mpi::Log::identity).map(|identity| identity.version);
        Self {
            calls: logs().map(|log| log.head.started.calls).fold(0, u64::saturating_add),
            wildcards: logs().map(|log| log.head.wildcards).fold(0, u64::saturating_add),
            failed_tests: logs().map(|log| log.head.tests_failed).fold(0, u64::saturating_add),
            bytes: logs().map(relive_trace::mpi::Log::bytes).sum(),
            last: last.unwrap_or_default(),
            is_inside: busiest.is_some_and(|head| head.is_inside_call()),
            abort: abort_of(recording),
            ended_job_ms: logs().filter_map(|log| log.head.ended_job_ms()).min(),
            library: version,
        }
    }
}

/// The folder of the self-contained trace that is derived from the rank's trace in `rank_folder`.
pub fn derived_folder(rank_folder: &Path) -> PathBuf {
    rank_folder.join("alone")
}

/// The prefix of a derived trace that is still being recorded; the id of its recorder follows.
pub const DERIVING: &str = "deriving.";

/// Keeps a derived trace whose recorder the MPI launcher killed after the rank had reached its end. Like any trace, it
/// is valid even though it was not completed.
pub fn keep_unfinished(rank_folder: &Path) {
    let entries = fs::read_dir(rank_folder).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(DERIVING)) {
        let _ = fs::rename(entry.path(), derived_folder(rank_folder));
    }
}

impl JobTrace {
    /// Reads the manifests of all ranks in `folder`.
    ///
    /// # Errors
    /// [`JobError`] if a rank is missing, damaged, or from another job.
    pub fn open(folder: &Path) -> Result<Self, JobError> {
        let read = |rank| {
            let path = job::rank_folder(folder, rank);
            if !path.is_dir() {
                return Err(JobError::MissingRank { folder: folder.to_owned(), rank });
            }
            Ok(Manifest::read(&path)?)
        };
        let foreign = |rank| JobError::ForeignRank { folder: folder.to_owned(), rank };
        let first = read(0)?.mpi.filter(|first| first.size > 0).ok_or_else(|| foreign(0))?;
        let mut manifests = Vec::new();
        for rank in 0..first.size {
            let manifest = read(rank)?;
            if manifest.mpi.as_ref().is_none_or(|it| (it.rank, it.size, &it.job) != (rank, first.size, &first.job)) {
                return Err(foreign(rank));
            }
            manifests.push(manifest);
        }
        let mut trace = Self { folder: folder.to_owned(), job: Job::read(folder)?, manifests, failed_first: None };
        if trace.has_failed() {
            trace.failed_first = trace.find_first_failure()?;
        }
        Ok(trace)
    }

    /// Finds the first rank that failed by itself, as opposed to being terminated by the MPI launcher.
    fn find_first_failure(&self) -> Result<Option<(u32, Calls)>, JobError> {
        let mut failures = Vec::new();
        for (rank, manifest) in (0..).zip(&self.manifests) {
            let recording = Recording::open(&self.rank_folder(rank)?)?;
            let calls = Calls::of(&recording);
            let is_terminated = manifest.mpi.as_ref().is_some_and(|rank| rank.terminated);
            let is_orderly = calls.calls == 0 || calls.last.ends_with("inalize");
            let is_good = manifest.outcome == Some(manifest::Outcome::Exited(0)) && is_orderly;
            // The launcher may have killed the recorder of a program that had already called `exit`.
            let has_exited = recording.process(0).is_some_and(|it| matches!(it.end, End::Exited { code: 1.., .. }));
            let failed_ms = if is_terminated || is_good { None } else { manifest.ended_ms };
            let ended = failed_ms.or(has_exited.then_some(u64::MAX));
            failures.extend(
                calls.abort.map(|(_, time)| time).or(calls.ended_job_ms).or(ended).map(|time| (time, rank, calls)),
            );
        }
        Ok(failures.into_iter().min_by_key(|&(time, rank, _)| (time, rank)).map(|(_, rank, calls)| (rank, calls)))
    }

    /// The job's folder.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The number of ranks.
    pub fn size(&self) -> u32 {
        self.manifests.len() as u32
    }

    /// The manifests, by rank.
    pub fn manifests(&self) -> &[Manifest] {
        &self.manifests
    }

    /// The folder of a rank.
    ///
    /// # Errors
    /// [`JobError::NoSuchRank`].
    pub fn rank_folder(&self, rank: u32) -> Result<PathBuf, JobError> {
        let absent = || JobError::NoSuchRank { folder: self.folder.clone(), rank, size: self.size() };
        (rank < self.size()).then(|| job::rank_folder(&self.folder, rank)).ok_or_else(absent)
    }

    /// Whether every rank's trace has its inputs.
    pub fn has_inputs(&self) -> bool {
        self.manifests.iter().all(|manifest| manifest.environment_recorded)
    }

    /// Whether every rank's trace has its inputs, and also what an order trace has.
    pub fn holds_order(&self) -> bool {
        self.manifests.iter().all(Manifest::holds_order)
    }

    fn has_mark(&self, rank: u32, name: &str) -> bool {
        job::rank_folder(&self.folder, rank).join(name).exists()
    }

    /// Whether the trace of `rank` lacks payloads, which a replay of their senders supplies.
    pub fn has_gaps(&self, rank: u32) -> bool {
        self.has_mark(rank, marks::GAPS)
    }

    /// Whether the recorded trace of `rank` can be replayed without the other ranks.
    pub fn replays_alone(&self, rank: u32) -> bool {
        self.manifests.get(rank as usize).is_some_and(|manifest| manifest.environment_recorded)
            && (!self.has_gaps(rank) || self.has_mark(rank, marks::REGENERATED))
    }

    /// Whether every rank can be replayed on its own.
    pub fn is_self_contained(&self) -> bool {
        (0..self.size()).all(|rank| self.replays_alone(rank))
    }

    /// What keeps a trace with inputs from a replay on the real library, besides a missing MPI launcher.
    pub fn obstacle_to_running_again(&self) -> Option<Obstacle> {
        if !self.holds_order() {
            Some(Obstacle::NoOrder)
        } else if (0..self.size()).any(|rank| self.has_mark(rank, marks::WINDOWS)) {
            Some(Obstacle::Windows)
        } else if !self.manifests.iter().all(|manifest| manifest.folder.as_path().is_dir()) {
            Some(Obstacle::NoFolder)
        } else {
            None
        }
    }

    /// Whether the user has recorded the job with `--order-only`. Earlier formats had no other default, nor had their hunts.
    pub fn is_order_only(&self) -> bool {
        const FIRST_FORMAT_WITH_INPUTS: u32 = 20;
        self.manifests.iter().all(|manifest| manifest.is_order_only() && manifest.format >= FIRST_FORMAT_WITH_INPUTS)
            && self.job.as_ref().is_none_or(|job| job.chaos.is_none())
    }

    /// Whether the programs and their libraries are still the recorded builds.
    pub fn has_same_programs(&self) -> bool {
        let files = self.manifests.iter().flat_map(|manifest| iter::once(&manifest.program).chain(&manifest.libraries));
        let by_path: BTreeMap<_, _> = files.map(|file| (file.path.as_path(), file)).collect();
        by_path.into_iter().all(|(path, file)| binary_id::is_same(file, path))
    }

    /// The launcher that starts the job again.
    ///
    /// # Errors
    /// [`JobError::NoLauncher`].
    pub fn launcher(&self) -> Result<Launcher, JobError> {
        let launcher = self.job.as_ref().map(|job| Launcher::recorded(job, self.size()));
        let path = launcher.as_ref().map(|launcher| launcher.path().to_owned());
        let absent = || JobError::NoLauncher { folder: self.folder.clone(), launcher: path, size: self.size() };
        launcher.filter(|launcher| launcher.path().is_file()).ok_or_else(absent)
    }

    /// Checks that the launcher has started as many ranks as were recorded.
    ///
    /// # Errors
    /// [`JobError::Size`].
    pub fn check_size(&self, member: &Member) -> Result<(), JobError> {
        let other = || JobError::Size { folder: self.folder.clone(), recorded: self.size(), started: member.size };
        (member.size == self.size()).then_some(()).ok_or_else(other)
    }

    /// Whether some rank did not exit with 0.
    pub fn has_failed(&self) -> bool {
        self.manifests.iter().any(|manifest| manifest.outcome != Some(manifest::Outcome::Exited(0)))
    }

    /// The rank that failed first; `None` if none failed, or if the whole job was ended from outside.
    pub fn failed_first(&self) -> Option<(u32, &Calls)> {
        self.failed_first.as_ref().map(|(rank, calls)| (*rank, calls))
    }

    /// The rank that failed first, if it died by itself inside an MPI call, for example in an error handler of the
    /// library.
    pub fn failed_in_call(&self) -> Option<u32> {
        const SIGKILL: i32 = constants::SIGKILL as i32;
        let (rank, calls) = self.failed_first()?;
        (calls.is_inside && calls.abort.is_none() && self.outcome(rank) != Some(Outcome::Killed(SIGKILL)))
            .then_some(rank)
    }

    /// The rank that failed first, if it called `MPI_Abort` or `exit`.
    pub fn ended_the_job(&self) -> Option<u32> {
        let (rank, calls) = self.failed_first()?;
        let has_exited = !calls.is_inside && matches!(self.outcome(rank), Some(Outcome::Exited(_)));
        (calls.abort.is_some() || has_exited).then_some(rank)
    }

    /// How a rank ended, if its recorder saw that.
    pub fn outcome(&self, rank: u32) -> Option<Outcome> {
        self.manifests.get(rank as usize)?.outcome.map(Outcome::from)
    }

    /// The exit status of the job: that of the rank that failed first, else the launcher's, else the highest of a rank.
    pub fn exit_status(&self) -> u8 {
        let of_first = self.failed_first().and_then(|(rank, calls)| {
            calls.abort.map(|(code, _)| Outcome::Exited(code)).or(self.outcome(rank)).map(Outcome::exit_status)
        });
        let of_launcher = self.job.as_ref().and_then(|job| job.outcome).map(|it| Outcome::from(it).exit_status());
        let of_ranks = (0..self.size()).filter_map(|rank| self.outcome(rank)).map(Outcome::exit_status).max();
        of_first.filter(|&status| status != 0).or(of_launcher).or(of_ranks).unwrap_or(0)
    }

    /// For a job that was recorded with `--chaos`: how it ended, and the strategy.
    pub fn ending_under_chaos(&self) -> Option<(manifest::Outcome, manifest::Chaos)> {
        let first = self.failed_first().filter(|(_, calls)| calls.abort.is_none());
        let outcome = match first.and_then(|(rank, _)| self.manifests[rank as usize].outcome) {
            Some(killed @ manifest::Outcome::Killed(_)) => killed,
            _ => manifest::Outcome::Exited(self.exit_status()),
        };
        Some((outcome, self.job.as_ref()?.chaos.clone()?))
    }

    /// How long the job ran.
    pub fn duration(&self) -> Duration {
        /// If no end was recorded, the job is assumed to have run this long after the last change of a file.
        const UNKNOWN_END_MS: u64 = 10_000;
        let changed = |rank| {
            let file = Series::Recorded.path(&job::rank_folder(&self.folder, rank), 0);
            Some(fs::metadata(file).ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?.as_millis() as u64)
        };
        let ends = self.manifests.iter().map(|manifest| manifest.ended_ms);
        let ended = ends.chain(self.job.as_ref().map(|job| job.ended_ms)).flatten().max();
        let ended = ended.or_else(|| Some((0..self.size()).filter_map(changed).max()? + UNKNOWN_END_MS));
        let started = self.manifests.iter().map(|manifest| manifest.started_ms).min();
        Duration::from_millis(ended.unwrap_or(0).saturating_sub(started.unwrap_or(0)))
    }
}

/// Creates the folder for the trace of `member` in the job's `folder`, which other ranks may be creating at the same
/// time.
///
/// # Errors
/// [`JobError::NotEmpty`] if the folder holds anything but this job; [`JobError::Create`].
pub fn create_rank_folder(folder: &Path, member: &Member) -> Result<PathBuf, JobError> {
    let fail = |cause| JobError::Create { path: folder.to_owned(), cause };
    private_folder::create_all(folder).map_err(fail)?;
    let names =
        fs::read_dir(folder).map_err(fail)?.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
    let is_of_job = |name: &str| name.starts_with("rank-") || name.contains(JOB) || name == marks::WARNED;
    let has_others = names.into_iter().any(|name| !is_of_job(&name));
    let earlier =
        job::ranks_in(folder).first().and_then(|&rank| Manifest::read(&job::rank_folder(folder, rank)).ok()?.mpi);
    if has_others || earlier.is_some_and(|rank| (rank.size, &rank.job) != (member.size, &member.job)) {
        return Err(JobError::NotEmpty(folder.to_owned()));
    }
    let own = job::rank_folder(&fs::canonicalize(folder).map_err(fail)?, member.rank);
    match private_folder::create(&own) {
        Err(cause) if cause.kind() == ErrorKind::AlreadyExists => Err(JobError::NotEmpty(folder.to_owned())),
        made => made.map(|()| own).map_err(fail),
    }
}
