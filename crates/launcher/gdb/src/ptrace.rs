//! Runs a replay under gdb. Divergences, deadlocks and the end of the recording are reported as notes, and a thread
//! that runs for a long time is never declared stuck.
//!
//! When the replay cannot continue, the program gets `SIGINT` so that gdb stops and the user can inspect its threads.
//!
//! gdb normally starts the program. To debug another process of the tree, the replay starts as usual, that process
//! waits at its start, and gdb attaches to it.

use crate::DebugError;
use crate::at_race::Script;
use relive_checkpoints::note::{Note, poll_watchdog};
use relive_checkpoints::race_stops::RaceStops;
use relive_control_block::Service;
use relive_control_block::control_block::ControlBlock;
use relive_processes::launch::gdb::{self, Debugger};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::starter::StackLimit;
use relive_processes::launch::supervise::{Outcome, SupervisedChild, Woken};
use relive_processes::procfs::{self, is_traced};
use relive_session::replay::ending::Run;
use relive_session::replay::watchdog::{TICK, Verdict};
use relive_session::replay::{Policy, Replayer, kill_all};
use relive_store::data_file::Series;
use relive_trace::control::{debugger as word, flag};
use rustix::process::Signal;
use rustix::thread::futex;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Release};
use std::time::Duration;
use tempfile::TempDir;

/// Replays under gdb, which stops at the accesses of `race`, and calls `notify` with each [`Note`]. Returns gdb's exit status.
///
/// # Errors
/// [`DebugError`] if the replay or gdb could not be started.
pub fn debug(
    replayer: &Replayer,
    debugger: &Debugger<'_>,
    race: Option<&RaceStops>,
    mut notify: impl FnMut(Note),
) -> Result<Outcome, DebugError> {
    if let Some(process) = replayer.selection().only().filter(|&process| process > 0) {
        return debug_descendant(replayer, process, debugger, race, &mut notify);
    }
    let policy = policy(replayer);
    let blocked = BlockedSignals::new()?;
    let shared = replayer.prepare(&policy, flag::DEBUGGER)?;
    let script = script(&shared, race, "run")?;
    shared.control().debugger.store(word::ATTACHED, Release);
    let service = Service::start(Arc::clone(&shared), replayer.folder().to_owned(), Series::Derived, None)?;
    let (confined, arguments, environment) = (replayer.confine(&shared)?, replayer.arguments(), replayer.environment());
    let launch = replayer.launch(&confined, &arguments, &environment);
    if launch.confinement.is_some() && launch.start.is_none() {
        return Err(DebugError::NeedsStarter(replayer.folder().to_owned()));
    }
    let copies = replayer.sysroot()?;
    let root = copies.as_ref().map(TempDir::path).or(replayer.packed_root());
    let mut command =
        gdb::command(&launch, &replayer.executable(), root, script.as_ref().map(Script::path).as_deref(), debugger);
    let _limit = launch.start.as_ref().map(|start| StackLimit::enter(start.stack));
    let watched = SupervisedChild::new(blocked.with_original_state(|| command.spawn()).map_err(DebugError::Gdb)?)?;
    let run = Run::new(replayer, &shared, &watched, &blocked, &service, &policy);
    let outcome = until_gdb_ends(&run, 0, &mut notify)?;
    kill_all(&shared);
    Ok(outcome)
}

/// Replays up to the start of the descendant process `number` and attaches gdb to it.
fn debug_descendant(
    replayer: &Replayer,
    number: u32,
    debugger: &Debugger<'_>,
    race: Option<&RaceStops>,
    notify: &mut dyn FnMut(Note),
) -> Result<Outcome, DebugError> {
    let policy = policy(replayer);
    let blocked = BlockedSignals::new()?;
    let shared = replayer.prepare(&policy, flag::DEBUGGER)?;
    let script = script(&shared, race, "continue")?;
    let service = Service::start(Arc::clone(&shared), replayer.folder().to_owned(), Series::Derived, None)?;
    let root = SupervisedChild::new(replayer.start(&shared, &blocked, false)?)?;
    let run = Run::new(replayer, &shared, &root, &blocked, &service, &policy);
    let outcome = if let Some(note) = run_until_attach_point(&run)? {
        notify(note);
        Outcome::Exited(DIVERGED)
    } else {
        let copies = replayer.sysroot()?;
        let mut command = attach(replayer, number, &shared, script.as_ref().map(Script::path).as_deref(), debugger);
        if let Some(root) = copies.as_ref().map(TempDir::path).or(replayer.packed_root()) {
            gdb::set_root(&mut command, root, replayer.runtime().cache());
        }
        let gdb = SupervisedChild::new(blocked.with_original_state(|| command.spawn()).map_err(DebugError::Gdb)?)?;
        let mut run = run;
        run.watched = &gdb;
        until_gdb_ends(&run, first_thread(replayer, number), notify)?
    };
    root.kill();
    kill_all(&shared);
    Ok(outcome)
}

/// A `vfork` child cannot wait for its turn, because gdb stops the other threads meanwhile. Only timestamp order allows
/// that: in a derived order, later events rely on each wait.
fn policy(replayer: &Replayer) -> Policy {
    if replayer.recording().process_count() > 1 {
        return Policy::Timestamps;
    }
    Policy::choose_without_deriving(replayer.recording(), replayer.folder())
}

fn first_thread(replayer: &Replayer, number: u32) -> u32 {
    replayer.recording().process(number).map_or(0, |process| process.main_thread)
}

fn attach(
    replayer: &Replayer,
    number: u32,
    shared: &ControlBlock,
    script: Option<&Path>,
    debugger: &Debugger<'_>,
) -> Command {
    let pid = pid_of(shared, first_thread(replayer, number));
    // This is a script's interpreter, or the saved copy of a program that has changed.
    let program = replayer.recorded().executable(number, pid).map(|program| program.mapped);
    gdb::attach(pid, program.as_deref(), script, debugger)
}

/// If gdb should stop at a race, stores the stops in the control block and writes the gdb script. The script ends with
/// the command `start`.
fn script<'a>(
    shared: &ControlBlock,
    race: Option<&'a RaceStops>,
    start: &str,
) -> Result<Option<Script<'a>>, DebugError> {
    let Some(race) = race else { return Ok(None) };
    shared.stop_at(&race.stops)?;
    Ok(Some(Script::write(race, start)?))
}

/// relive's exit status for a divergence.
const DIVERGED: i32 = 125;

/// The process of `thread`, or 0 if it has none in this replay.
fn pid_of(shared: &ControlBlock, thread: u32) -> u32 {
    let named = shared.turns().get(thread as usize).map(|slot| slot.pid.load(Acquire));
    named.filter(|&pid| pid != 0 && shared.is_mapped_by(pid)).unwrap_or(0)
}

/// Runs the replay until the selected process waits for the debugger. Returns a note if the replay ended or diverged
/// first.
fn run_until_attach_point(run: &Run<'_>) -> Result<Option<Note>, DebugError> {
    /// How often the launcher checks whether the process waits for gdb.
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
fn until_gdb_ends(run: &Run<'_>, thread: u32, notify: &mut dyn FnMut(Note)) -> Result<Outcome, DebugError> {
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
    let threads =
        met.into_iter().chain([thread]).chain((0..control.created_below.load(Acquire)).take(shared.turns().len()));
    let pid = threads.map(|thread| pid_of(shared, thread)).find(|&pid| pid != 0 && is_traced(pid));
    procfs::signal(pid.unwrap_or_else(|| pid_of(shared, thread)), Signal::INT);
}
