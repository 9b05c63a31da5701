//! Runs a replay under gdb. Divergences, deadlocks and the end of the recording are reported as notes, and a thread
//! that runs for a long time is never declared stuck.
//!
//! When the replay cannot continue, the program gets `SIGINT` so that gdb stops and the user can inspect its threads.
//!
//! gdb normally starts the program. To debug another process of the tree, the replay starts as usual, that process
//! waits at its start, and gdb attaches to it.

use crate::debugger::gdb::{self, Debugger};
use crate::host::procfs::{self, is_traced};
use crate::launch::signals::BlockedSignals;
use crate::launch::starter::StackLimit;
use crate::launch::supervise::{Outcome, SupervisedChild, Woken};
use crate::replay::divergence::Report;
use crate::replay::ending::Run;
use crate::replay::watchdog::{Stuck, TICK, Verdict, Watchdog};
use crate::replay::{Policy, ReplayError, Replayer, kill_all};
use crate::service::Service;
use crate::service::control_block::ControlBlock;
use crate::store::data_file::Series;
use crate::store::packed::Packed;
use relive_trace::control::{TurnSlot, debugger as word, flag};
use rustix::process::Signal;
use rustix::thread::futex;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Release};
use std::time::Duration;
use tempfile::TempDir;

/// Something to report to the user while gdb keeps running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// The replay has diverged.
    Diverged(Box<Report>),
    /// gdb stops at a race of a parallel recording. This line belongs on standard output, where it also is with ptrace.
    AtRace(String),
    /// A non-fatal divergence; the replay continues.
    NonFatal(Box<Report>),
    /// Every recorded event has run. In the recording the process was killed at this point.
    RecordingEnds(Option<Outcome>),
}

impl Replayer {
    /// Replays under gdb, and calls `notify` with each [`Note`]. Returns gdb's exit status.
    ///
    /// # Errors
    /// [`ReplayError`] if the replay or gdb could not be started.
    pub fn debug(&self, debugger: &Debugger<'_>, mut notify: impl FnMut(Note)) -> Result<Outcome, ReplayError> {
        if let Some(process) = self.selection.only().filter(|&process| process > 0) {
            return self.debug_descendant(process, debugger, &mut notify);
        }
        let policy = Policy::choose_without_deriving(&self.recording, &self.folder);
        let blocked = BlockedSignals::new()?;
        let shared = self.prepare(&policy, flag::DEBUGGER)?;
        let script = script(&shared, debugger, "run")?;
        shared.control().debugger.store(word::ATTACHED, Release);
        let service = Service::start(Arc::clone(&shared), self.folder.clone(), Series::Derived, None)?;
        let (control, arguments, environment): (PathBuf, _, _) = (shared.path(), self.arguments(), self.environment());
        let launch = self.launch(Path::new(&control), &arguments, &environment);
        let copies = self.sysroot()?;
        let root = copies.as_ref().map(TempDir::path).or(self.packed.as_ref().map(Packed::root));
        let mut command = gdb::command(&launch, &self.executable(), root, script.as_deref(), debugger);
        let _limit = launch.start.as_ref().map(|start| StackLimit::enter(start.stack));
        let watched = SupervisedChild::new(blocked.with_original_state(|| command.spawn()).map_err(ReplayError::Gdb)?)?;
        let run = Run::new(self, &shared, &watched, &blocked, &service, &policy);
        let outcome = until_gdb_ends(&run, 0, &mut notify)?;
        kill_all(&shared);
        Ok(outcome)
    }

    /// Replays up to the start of the descendant process `number` and attaches gdb to it.
    fn debug_descendant(
        &self,
        number: u32,
        debugger: &Debugger<'_>,
        notify: &mut dyn FnMut(Note),
    ) -> Result<Outcome, ReplayError> {
        let policy = Policy::choose_without_deriving(&self.recording, &self.folder);
        let blocked = BlockedSignals::new()?;
        let shared = self.prepare(&policy, flag::DEBUGGER)?;
        let script = script(&shared, debugger, "continue")?;
        let service = Service::start(Arc::clone(&shared), self.folder.clone(), Series::Derived, None)?;
        let root = SupervisedChild::new(self.start(&shared, &blocked, false)?)?;
        let run = Run::new(self, &shared, &root, &blocked, &service, &policy);
        let outcome = if let Some(note) = run_until_attach_point(&run)? {
            notify(note);
            Outcome::Exited(DIVERGED)
        } else {
            let copies = self.sysroot()?;
            let mut command = self.attach(number, &shared, script.as_deref(), debugger);
            if let Some(root) = copies.as_ref().map(TempDir::path).or(self.packed.as_ref().map(Packed::root)) {
                gdb::set_root(&mut command, root, self.runtime.cache());
            }
            let gdb = blocked.with_original_state(|| command.spawn()).map_err(ReplayError::Gdb)?;
            until_gdb_ends(&Run { watched: &SupervisedChild::new(gdb)?, ..run }, self.first_thread(number), notify)?
        };
        root.kill();
        kill_all(&shared);
        Ok(outcome)
    }

    fn first_thread(&self, number: u32) -> u32 {
        self.recording.process(number).map_or(0, |process| process.main_thread)
    }

    fn attach(&self, number: u32, shared: &ControlBlock, script: Option<&Path>, debugger: &Debugger<'_>) -> Command {
        let pid = pid_of(shared, self.first_thread(number));
        // This is a script's interpreter, or the saved copy of a program that has changed.
        let program = self.recorded().executable(number, pid).map(|program| program.mapped);
        gdb::attach(pid, program.as_deref(), script, debugger)
    }
}

/// If gdb should stop at a race, stores the stops in the control block and writes the gdb script. The script ends with
/// the command `start`.
fn script(shared: &ControlBlock, debugger: &Debugger<'_>, start: &str) -> Result<Option<PathBuf>, ReplayError> {
    let Some(race) = debugger.race else { return Ok(None) };
    shared.stop_at(race.stops())?;
    race.script(start).map(Some)
}

/// relive's exit status for a divergence.
const DIVERGED: i32 = 125;

fn pid_of(shared: &ControlBlock, thread: u32) -> u32 {
    shared.turns().get(thread as usize).map_or(0, |slot| slot.pid.load(Acquire))
}

/// Runs the replay until the selected process waits for the debugger. Returns a note if the replay ended or diverged
/// first.
fn run_until_attach_point(run: &Run<'_>) -> Result<Option<Note>, ReplayError> {
    const POLL_INTERVAL: Duration = Duration::from_millis(5);
    let mut watch = run.watch();
    while run.shared.control().debugger.load(Acquire) != word::WANTED {
        let scene = || run.report_context();
        match run.watched.wait(run.blocked, Some(run.service.alarm()), Some(POLL_INTERVAL))? {
            Woken::Ended(found) => {
                let report = run.recorded().map(|recorded| scene().ended(recorded, found));
                return Ok(Some(report.map_or(Note::RecordingEnds(None), |report| Note::Diverged(Box::new(report)))));
            }
            Woken::Alarm => {
                return Ok(Some(Note::Diverged(Box::new(scene().reported(&run.shared.control().divergence)))));
            }
            Woken::Tick => {
                if let Verdict::Stuck(stuck) = run.verdict(&mut watch) {
                    return Ok(Some(Note::Diverged(Box::new(scene().stuck(stuck)))));
                }
            }
        }
    }
    Ok(None)
}

/// Supervises the replay until the user quits gdb. `run.watched` is the gdb process, and `thread` is the main thread of
/// the debugged process.
fn until_gdb_ends(run: &Run<'_>, thread: u32, notify: &mut dyn FnMut(Note)) -> Result<Outcome, ReplayError> {
    let mut watch = run.watch();
    let mut notified = false;
    loop {
        let alarm = (!notified).then(|| run.service.alarm());
        let waits = run.shared.control().debugger.load(Acquire) == word::WANTED;
        if let Some(report) = run.poll_nonfatal() {
            notify(Note::NonFatal(Box::new(report.clone())));
        }
        let note = match run.watched.wait(run.blocked, alarm, (!notified || waits).then_some(TICK))? {
            Woken::Ended(outcome) => return Ok(outcome),
            Woken::Alarm => {
                Some(Note::Diverged(Box::new(run.report_context().reported(&run.shared.control().divergence))))
            }
            Woken::Tick if waits => {
                release_if_traced(run.shared, thread);
                None
            }
            Woken::Tick => poll_watchdog(run, &mut watch),
        };
        if let Some(note) = note {
            notify(note);
            interrupt(run.shared, thread);
            notified = true;
        }
    }
}

/// Returns a note if the replay has reached its end or is blocked. A spinning thread does not count as stuck here,
/// because the user may have stopped it or gdb may be slowing it down.
pub(super) fn poll_watchdog(run: &Run<'_>, watch: &mut Watchdog) -> Option<Note> {
    let is_stopped = |slot: &TurnSlot| {
        let (pid, tid) = (slot.pid.load(Acquire), slot.tid.load(Acquire));
        tid != 0 && procfs::thread_state(pid, tid).is_some_and(|state| matches!(state.letter, 't' | 'T'))
    };
    if run.shared.turns().iter().any(is_stopped) {
        return None;
    }
    match run.verdict(watch) {
        Verdict::AtEnd if let Some(report) = run.missing_crash() => Some(Note::Diverged(Box::new(report))),
        Verdict::AtEnd => Some(Note::RecordingEnds(run.recorded())),
        Verdict::Stuck(stuck @ (Stuck::AllWait { .. } | Stuck::Sleeps { .. })) => {
            Some(Note::Diverged(Box::new(run.report_context().stuck(stuck))))
        }
        Verdict::Stuck(_) | Verdict::Going => None,
    }
}

/// Releases the waiting process once gdb is attached. It then runs as soon as the user continues.
fn release_if_traced(shared: &ControlBlock, thread: u32) {
    if is_traced(pid_of(shared, thread)) {
        let debugger = &shared.control().debugger;
        if debugger.compare_exchange(word::WANTED, word::ATTACHED, AcqRel, Acquire).is_ok() {
            let _ = futex::wake(debugger, futex::Flags::empty(), i32::MAX as u32);
        }
    }
}

/// Sends `SIGINT`, on which gdb stops all threads without passing the signal to the program. The target is the first
/// traced process among: the one that diverged, that of `thread`, and any other, since the user may have made gdb
/// follow a child.
fn interrupt(shared: &ControlBlock, thread: u32) {
    let control = shared.control();
    let met = (control.divergence.cause.load(Acquire) != 0).then(|| control.divergence.thread.load(Acquire));
    let threads = met.into_iter().chain([thread]).chain(0..control.created_below.load(Acquire));
    let pid = threads.map(|thread| pid_of(shared, thread)).find(|&pid| pid != 0 && is_traced(pid));
    procfs::signal(pid.unwrap_or_else(|| pid_of(shared, thread)), Signal::INT);
}
