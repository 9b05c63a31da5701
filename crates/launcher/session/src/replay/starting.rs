//! Writes the plan of a replay into a new control block, and starts the program on it.

use super::{Confined, Policy, ReplayError, Replayer, crashes, logging};
use crate::record::membarrier_flag;
use relive_binaries::ordered_accesses::OrderedAccesses;
use relive_confinement::Confinement;
use relive_control_block::control_block::{ControlBlock, Setup};
use relive_control_block::scan_cache;
use relive_processes::cpuid;
use relive_processes::launch::Launch;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::starter::Start;
use relive_store::event_log;
use relive_store::packed::Packed;
use relive_sys::linux::time_slice::ShortSlices;
use relive_trace::control::{flag, mode, search};
use relive_trace::edge_sources;
use relive_trace::manifest::Level;
use relive_trace::plan_builder::PlanBuilder;
use relive_trace::recording::Snapshot;
use std::ffi::OsString;
use std::io::Write;
use std::process::Child;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

impl Replayer {
    /// Creates the control block of one replay, with these further bits of [`flag`].
    ///
    /// # Errors
    /// [`ReplayError`] if this machine cannot run the replay, or a file has changed.
    pub fn prepare(&self, policy: &Policy, flags: u32) -> Result<Arc<ControlBlock>, ReplayError> {
        self.prepare_from(policy, flags, None)
    }

    /// Like [`Self::prepare`], for a replay that may `start` at one of [`Self::later_snapshots`].
    ///
    /// # Errors
    /// As [`Self::prepare`].
    pub fn prepare_from(
        &self,
        policy: &Policy,
        flags: u32,
        start: Option<&Snapshot>,
    ) -> Result<Arc<ControlBlock>, ReplayError> {
        self.check_consent()?;
        logging::plan(self, policy, flags);
        self.check_images()?;
        let files = self.packed.as_ref().map_or(&[][..], Packed::identities);
        let kept = self.images.entries(&self.recording, self.rebuilt, start.map_or(0, |start| start.process));
        let is_first_pass = self.instrument.flags & flag::RACES != 0;
        let sources = is_first_pass.then(|| edge_sources::find(&self.recording)).flatten().unwrap_or_default();
        let crashes = crashes::unlocated(&self.recording);
        let plan = PlanBuilder::new(&self.recording, policy.derived()).with_roles(self.selection.roles());
        let plan =
            plan.with_sources(&sources).with_unlocated_crashes(&crashes).with_inputs(&self.inputs).with_start(start);
        let listed = files.iter().flatten().chain(kept.iter().flatten());
        let listed: Vec<u8> = listed.flat_map(|word| word.to_le_bytes()).collect();
        let leaves = cpuid::from_text(&self.recording.manifest.cpuid);
        let shared = ControlBlock::new(&Setup {
            mode: mode::REPLAY,
            flags: self.fence_flag() | policy.flag() | flags | self.own_flags(),
            folder: self.instrument.cut.as_ref().map_or(policy.folder(&self.folder), |(folder, _)| folder),
            source: &self.folder,
            thread_count: self.recording.thread_count(),
            plan_bytes: plan.bytes() + listed.len() as u64,
            races: self.instrument.races.as_deref(),
            cpuid: &leaves,
        })?;
        shared.set_recorded_format(self.recording.manifest.format)?;
        shared.set_start(Duration::from_millis(self.recording.manifest.started_ms))?;
        scan_cache::ScanCache::load(&self.runtime, &shared);
        shared.set_auxv(self.recording.manifest.start.as_ref().map_or(&[], |start| &start.auxv))?;
        shared.set_ordered_accesses(&OrderedAccesses::from_manifest(&self.recording.manifest.accesses))?;
        shared.set_stuck_thread(self.instrument.stuck_spin.map(|(thread, _)| thread))?;
        // If the log cannot be created, the replay runs without it and its reader finds none.
        if let Some(path) = self.instrument.event_log.as_ref().filter(|path| event_log::start(path).is_ok()) {
            shared.set_event_log(path)?;
        }
        self.configure_checks(&shared);
        self.configure_call_log(&shared.control().call_log);
        self.configure_snapshots(&shared, start);
        self.configure_scheduler(&shared.control().scheduler);
        if let Ok(Some(solution)) = &self.solution {
            let mode = if self.instrument.serves_search { search::mode::DETECTS } else { search::mode::FOLLOWS };
            solution.install(&shared.control().search, mode);
            shared.control().search.slow_thread.store(self.instrument.slow_thread.map_or(0, |it| it + 1), Relaxed);
        }
        shared.list_files(files.len(), kept.len())?;
        let mut writer = shared.plan_writer()?;
        plan.write(&mut writer)?;
        writer.write_all(&listed)?;
        writer.flush()?;
        drop(writer);
        Ok(Arc::new(shared))
    }

    /// `membarrier` saves a fence at each event, and interrupts all processors at each sleep. A crowd of threads sleeps often.
    fn fence_flag(&self) -> u32 {
        const THREADS_PER_PROCESSOR_MAX: usize = 32;
        let most = THREADS_PER_PROCESSOR_MAX * std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        if self.recording.processes().any(|process| process.threads.len() > most) { 0 } else { membarrier_flag() }
    }

    fn own_flags(&self) -> u32 {
        let flags = [
            (flag::ENVIRONMENT, self.recording.manifest.environment_recorded),
            (flag::ATOMICS, self.recording.manifest.level == Level::Atomics && !self.recording.has_dropped_atomics()),
            (flag::WITHOUT_ATOMICS, self.recording.has_dropped_atomics()),
            (self.recording.manifest.syscall_level.flags(), true),
            (flag::SERIAL, self.recording.is_serial()),
            (flag::WITHOUT_SCHEDULES, self.recording.is_reduced()),
            (flag::MPI, self.recording.manifest.mpi.is_some()),
            (flag::GUIDED, self.recording.manifest.mpi.as_ref().is_some_and(|rank| rank.derived)),
            (flag::PACKED, self.packed.is_some()),
            (flag::SINGLE_PROCESS, self.selection.only().is_some()),
            (flag::DRIVEN | flag::RELAXED_ORDER, self.is_solved()),
            (flag::REBUILT, self.rebuilt),
            (flag::KEEPS_FAILED_LOOKUP, self.keeps_failed_lookup()),
        ];
        flags.into_iter().filter(|&(_, holds)| holds).fold(self.instrument.flags, |all, (flag, _)| all | flag)
    }

    /// Starts the program on `shared`. With `capture`, its standard output is a pipe.
    ///
    /// # Errors
    /// [`ReplayError::Start`] if it cannot be executed.
    pub fn start(&self, shared: &ControlBlock, blocked: &BlockedSignals, capture: bool) -> Result<Child, ReplayError> {
        self.start_from(shared, blocked, capture, None)
    }

    /// Like [`Self::start`], after [`Self::prepare_from`].
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_from(
        &self,
        shared: &ControlBlock,
        blocked: &BlockedSignals,
        capture: bool,
        start: Option<&Snapshot>,
    ) -> Result<Child, ReplayError> {
        self.note_terminals(shared);
        let (confined, arguments, environment) = (self.confine(shared)?, self.arguments(), self.environment());
        // With recorded inputs, the runtime echoes the program's output itself and needs standard error for its own
        // messages.
        let silent = self.instrument.flags & flag::SILENT != 0 && !self.recording.manifest.environment_recorded;
        let launch = Launch {
            path: start.map_or(&self.program, |start| &start.program),
            capture,
            silent,
            output: self.instrument.output.as_deref(),
            ..self.launch(&confined, &arguments, &environment)
        };
        // Replayed threads hand the turn to each other constantly, so ask for short time slices in case the machine is
        // busy.
        let _slices = ShortSlices::begin();
        let started = blocked.with_original_state(|| launch.start());
        Ok(started.map_err(|cause| ReplayError::Start { path: self.program.clone(), cause })?.child)
    }

    /// Whether the program's output goes to a file.
    pub fn captures_output(&self) -> bool {
        self.instrument.output.is_some()
    }

    /// How the program is started once it is [`Self::confine`]d.
    pub fn launch<'a>(
        &'a self,
        confined: &'a Confined,
        arguments: &'a [OsString],
        environment: &'a [(OsString, OsString)],
    ) -> Launch<'a> {
        let start = self.recording.manifest.start.as_ref();
        Launch {
            path: &self.program,
            command: arguments,
            environment: Some(environment),
            folder: Some(&self.working_directory),
            library: &confined.runtime.library,
            control: &confined.control,
            confinement: confined.confinement.as_ref().map(Confinement::description),
            capture: false,
            silent: false,
            output: None,
            start: start.map(|start| Start::recorded(&confined.runtime.starter, start)),
        }
    }

    /// The recorded command.
    pub fn arguments(&self) -> Vec<OsString> {
        self.recording.manifest.command.iter().map(|word| word.0.clone()).collect()
    }

    /// The recorded environment.
    pub fn environment(&self) -> Vec<(OsString, OsString)> {
        let pairs = self.recording.manifest.environment.iter();
        pairs.map(|(name, value)| (name.0.clone(), value.0.clone())).collect()
    }
}
