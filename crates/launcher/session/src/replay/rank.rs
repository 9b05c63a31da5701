//! Replays one rank of an order trace on the real MPI library, and derives a self-contained trace of it meanwhile if
//! asked.

use super::ending::{Ending, Run};
use super::peers::Peers;
use super::{Policy, ReplayError, Replayer, kill_all, processes_of};
use crate::record::{self, membarrier_flag};
use relive_binaries::ordered_accesses::OrderedAccesses;
use relive_control_block::control_block::{ControlBlock, Setup};
use relive_control_block::{Service, scan_cache};
use relive_mpi::{self as mpi, Board, DERIVING, JobTrace, Member};
use relive_processes::launch::Launch;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::starter::{self, Start};
use relive_processes::launch::supervise::{Outcome, SupervisedChild};
use relive_processes::private_folder;
use relive_processes::{cpuid, procfs};
use relive_store::data_file::{self, Series};
use relive_store::file_store::FileStore;
use relive_store::printed::{Extent, Printed};
use relive_sys::linux::constants;
use relive_trace::control::rank::option;
use relive_trace::control::{flag, mode};
use relive_trace::manifest::{Level, Manifest, Text};
use relive_trace::mpi::Log;
use relive_trace::plan_builder::PlanBuilder;
use rustix::process::Signal;
use std::ffi::OsString;
use std::fs::{self};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

const SIGKILL: i32 = constants::SIGKILL as i32;

/// How to replay a rank.
#[derive(Clone, Copy, Debug)]
pub struct RankOptions<'a> {
    /// The job.
    pub trace: &'a JobTrace,
    /// This process's rank in the job.
    pub member: &'a Member,
    /// The board on which the ranks publish their status.
    pub board: &'a Board,
    /// Also record a self-contained trace, and keep it in [`mpi::derived_folder`].
    pub derives: bool,
    /// The version of relive, for the derived trace.
    pub version: &'a str,
}

impl Replayer {
    /// Replays this rank of a job. `conclude` gets the ending before the rank is killed and before it waits for the
    /// others. [`Ending::Interrupted`] with 0 means that another rank has given up.
    ///
    /// # Errors
    /// [`ReplayError`] if the rank could not be started or the derived trace could not be written.
    pub fn run_rank(&self, options: &RankOptions<'_>, conclude: impl FnOnce(&Ending)) -> Result<Ending, ReplayError> {
        self.check_consent()?;
        let blocked = BlockedSignals::new()?;
        // Only a recording has the events of a trace with inputs, so that is always followed by one.
        let is_discarded = self.recording.manifest.holds_order() && !options.derives;
        let derives = options.derives || is_discarded;
        let peers = Peers::new(options.trace, options.member, options.board, derives);
        let (arguments, environment) = (self.arguments(), mpi::environment_for_replay(self.environment()));
        let mut environment = if derives { mpi::without_memory_hooks(environment) } else { environment };
        mpi::processors::add_thread_count(&self.recording.manifest, &mut environment);
        let folder = if is_discarded {
            options.board.folder().join(format!("rank-{}", options.member.rank))
        } else {
            self.folder.join(format!("{DERIVING}{}", std::process::id()))
        };
        let failed = |cause| ReplayError::Derive { folder: self.folder.clone(), cause };
        let derived = derives.then(|| self.begin_derived(&folder, &environment, options));
        let derived = derived.transpose().map_err(failed)?;
        let (shared, series) = match &derived {
            Some(manifest) => (self.prepare_derived(&folder, manifest)?, Series::Recorded),
            None => (self.prepare(&Policy::Timestamps, 0)?, Series::Derived),
        };
        configure(&shared, options, is_discarded);
        mpi::processors::install(&self.recording.manifest, &shared.control().rank.processors);
        let printed = if self.checks_output() { mpi::printed_by_rank(&self.folder)? } else { None };
        if let Some(printed) = &printed {
            printed.share(&shared.control().output_copies);
        }
        let service = Service::start(Arc::clone(&shared), folder.clone(), series, None)?;
        let confined = self.confine(&shared)?;
        let start = derived.as_ref().and_then(|manifest| manifest.start.as_ref());
        let start = start.map(|start| Start::recorded(&self.runtime.starter, start));
        let launch = Launch { start, ..self.launch(&confined, &arguments, &environment) };
        let started = blocked.with_original_state(|| launch.start());
        let started = started.map_err(|cause| ReplayError::Start { path: self.program.clone(), cause })?;
        let watched = SupervisedChild::new(started.child)?;
        let run =
            Run { peers: Some(&peers), ..Run::new(self, &shared, &watched, &blocked, &service, &Policy::Timestamps) };
        let ending = match run.until_ending()? {
            // The MPI library has made the MPI launcher end the job, as in the recording.
            Ending::Interrupted(1..) if peers.has_entered_failing_call(&run) => Ending::RecordingEnds(run.recorded()),
            ending => ending,
        };
        let ending = match printed {
            Some(printed) => self.check_output_of_rank(&printed, ending, &peers),
            None => ending,
        };
        conclude(&ending);
        let is_faithful = matches!(ending, Ending::AsRecorded(_) | Ending::RecordingEnds(_));
        // The trace must be complete before the other ranks may end, because the MPI launcher then kills this process.
        let derived = if is_faithful && !is_discarded { derived } else { None };
        let kept = derived.map(|manifest| {
            let killed = run.recorded().filter(|outcome| matches!(outcome, Outcome::Killed(_)));
            let outcome = if let Ending::AsRecorded(outcome) = ending { Some(outcome) } else { killed };
            let outcome = outcome.unwrap_or(Outcome::Killed(SIGKILL));
            finish_derived(&shared, &folder, manifest, outcome)?;
            // A command that opens the trace reports a damaged copy.
            FileStore::of(&folder, self.runtime.cache()).take_in(&folder);
            fs::rename(&folder, mpi::derived_folder(&self.folder))
        });
        if is_faithful && !matches!(kept, Some(Err(_))) {
            peers.finish(&blocked);
        }
        watched.kill();
        kill_all(&shared);
        drop(service);
        let _ = fs::remove_dir_all(&folder);
        kept.transpose().map_err(failed)?;
        Ok(ending)
    }

    /// Turns `ending` into a divergence if the rank has printed something else than in the recording.
    fn check_output_of_rank(&self, printed: &Printed, ending: Ending, peers: &Peers<'_>) -> Ending {
        let whole = if peers.derives { Extent::Recorded } else { Extent::All };
        let rank = self.recording.manifest.mpi.as_ref().map(|rank| rank.rank);
        let extent = match ending {
            Ending::AsRecorded(Outcome::Exited(_)) if !peers.trace.has_failed() => whole,
            Ending::AsRecorded(_) | Ending::RecordingEnds(_) if peers.trace.ended_the_job() == rank => {
                if self.recording.thread_count() == 1 { whole } else { Extent::StartOfBoth }
            }
            Ending::AsRecorded(_) | Ending::RecordingEnds(_) => Extent::Start,
            _ => return ending,
        };
        self.compare_output(printed, extent).unwrap_or(ending)
    }

    /// Tells the runtime about its rank, and how to compare the data of MPI calls.
    pub(super) fn configure_checks(&self, shared: &ControlBlock) {
        let rank = &shared.control().rank;
        if let Some(recorded) = &self.recording.manifest.mpi {
            rank.number.store(recorded.rank, Relaxed);
            rank.size.store(recorded.size, Relaxed);
        }
        rank.options.fetch_or(self.order_options, Relaxed);
        if let Some(spool) = &self.spool {
            spool.install(&rank.spool, self.is_confined());
        }
        if self.allow.other_data {
            rank.options.fetch_or(option::ANY_DATA, Relaxed);
        }
        let quirks = self.recording.manifest.quirks();
        for (has_quirk, older) in [
            (quirks.lacks_hybrid_ranks, option::BEFORE_HYBRID),
            (quirks.lacks_sent_data_checks, option::CHECKS_PADDING),
            (quirks.skips_complete_requests, option::BEFORE_COMPLETE_REQUESTS),
            (quirks.orders_fewer_openmp_atomics, option::BEFORE_ALL_OPENMP_ATOMICS),
        ] {
            if has_quirk {
                rank.options.fetch_or(older, Relaxed);
            }
        }
    }

    /// Starts the derived trace in `folder`.
    fn begin_derived(
        &self,
        folder: &Path,
        environment: &[(OsString, OsString)],
        options: &RankOptions<'_>,
    ) -> io::Result<Manifest> {
        let recorded = &self.recording.manifest;
        let program = relive_processes::binary_id::describe(recorded.program.path.as_path())?;
        let mut manifest = Manifest::new(options.version, program, recorded.command.clone(), recorded.folder.clone());
        let pair = |(name, value): &(OsString, OsString)| (Text::from(name.clone()), Text::from(value.clone()));
        manifest.environment = environment.iter().map(pair).collect();
        let libraries =
            recorded.libraries.iter().map(|library| relive_processes::binary_id::describe(library.path.as_path()));
        manifest.libraries = libraries.collect::<io::Result<_>>()?;
        (manifest.host, manifest.started_ms) = (relive_processes::binary_id::host(), record::now_ms());
        (manifest.environment_recorded, manifest.fixed_layout) = (true, true);
        // The order trace lacks what happens inside a thread pool, which a rank that replays alone must repeat.
        let mut logs =
            (0..self.recording.thread_count()).filter_map(|index| self.recording.thread(index)?.mpi.as_ref());
        if options.derives && self.recording.thread_count() > 1 && logs.any(Log::has_thread_pool) {
            manifest.level = Level::Serial;
        }
        manifest.accesses.clone_from(&recorded.accesses);
        manifest.start = Some(starter::choose(&self.program));
        manifest.cpuid = cpuid::to_text(&cpuid::read_leaves());
        manifest.mpi = recorded.mpi.clone().map(|rank| relive_trace::manifest::Rank { derived: true, ..rank });
        procfs::remove_stale_folders(&self.folder, DERIVING);
        private_folder::create(folder)?;
        data_file::create_first(&Series::Recorded.path(folder, 0))?;
        manifest.write(folder)?;
        if self.allow.other_data {
            fs::write(folder.join(mpi::UNCHECKED), [])?;
        }
        Ok(manifest)
    }

    /// Creates the control block of a recording that follows the plan of this trace.
    fn prepare_derived(&self, folder: &Path, manifest: &Manifest) -> io::Result<Arc<ControlBlock>> {
        let plan = PlanBuilder::new(&self.recording, None);
        let level = if manifest.level == Level::Serial { flag::SERIAL } else { 0 };
        let shared = ControlBlock::new(&Setup {
            mode: mode::RECORD,
            flags: membarrier_flag() | flag::ENVIRONMENT | flag::MPI | flag::GUIDED | flag::QUIET | level,
            folder,
            source: folder,
            thread_count: self.recording.thread_count(),
            plan_bytes: plan.bytes(),
            races: None,
            cpuid: &cpuid::from_text(&manifest.cpuid),
        })?;
        self.configure_checks(&shared);
        shared.set_ordered_accesses(&OrderedAccesses::from_manifest(&manifest.accesses))?;
        shared.control().next_thread.store(self.recording.thread_count(), Relaxed);
        scan_cache::ScanCache::load(&self.runtime, &shared);
        shared.save_files_in(&FileStore::of(folder, self.runtime.cache()))?;
        let mut writer = shared.plan_writer()?;
        plan.write(&mut writer)?;
        writer.flush()?;
        drop(writer);
        Ok(Arc::new(shared))
    }
}

fn configure(shared: &ControlBlock, options: &RankOptions<'_>, is_discarded: bool) {
    let rank = &shared.control().rank;
    let yields = if options.member.ranks_per_processor() > 1 { option::YIELD } else { 0 };
    let fails = if options.trace.failed_in_call() == Some(options.member.rank) { option::FAILS_IN_CALL } else { 0 };
    let discards = if is_discarded { option::IS_DISCARDED } else { 0 };
    rank.options.fetch_or(yields | fails | discards, Relaxed);
    rank.hold.store(options.trace.has_failed().into(), Relaxed);
}

/// Completes a derived trace. Its process may still be alive, at the point where the recorded one was killed.
fn finish_derived(shared: &ControlBlock, folder: &Path, manifest: Manifest, outcome: Outcome) -> io::Result<()> {
    for pid in processes_of(shared) {
        procfs::signal(pid, Signal::STOP);
    }
    record::finish(shared, folder, manifest, outcome, &record::Cut::default()).map(drop)
}
