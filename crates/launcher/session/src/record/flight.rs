//! The recorder's thread that publishes the time for marks. With `--keep-last` it also makes the cuts, removes old segments,
//! and saves the ring when a process crashes or deadlocks. `docs/internals/snapshots.md` describes the design.

mod cuts;
mod saving;

use super::RecordOptions;
use cuts::Cuts;
use relive_control_block::control_block::ControlBlock;
use relive_store::cutting::CutError;
use relive_store::ring::{Ring, Stale};
use relive_trace::control::Control;
use relive_trace::control::flight::{Obstacle, START_TIME};
use relive_trace::manifest::{Level, SyscallLevel};
use saving::Saver;
pub use saving::create_beside;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The usual time between two marks. A quarter of `--keep-last` applies if that is less.
pub const MARK_INTERVAL: Duration = Duration::from_millis(100);

/// The settings of the flight recorder.
#[derive(Clone, Copy, Debug)]
pub struct FlightOptions {
    /// The time between two marks of a process at the syscall level.
    pub mark_interval: Duration,
    /// Keep only the end of the run, and at least this much of it.
    pub keep_last: Option<Duration>,
    /// Whether to report [`Notice::TakesTurns`].
    pub reports_turns: bool,
    /// Is called on another thread while the program runs.
    pub report: fn(&Notice),
}

/// Why the recorder saves its ring while the program runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incident {
    /// One of the processes has crashed.
    Crash,
    /// One has handled a crash signal, and failed soon afterwards.
    LateFailure,
    /// The process with this id has entered its handler of a crash signal long ago, and was not seen to leave it.
    SlowHandler(u32),
    /// All threads of the process with this id wait for each other.
    Deadlock(u32),
}

/// What the user should hear of while the program runs.
#[derive(Debug)]
pub enum Notice {
    /// Threads that could have kept this many cores busy have taken turns on one for some seconds.
    TakesTurns(usize),
    /// The ring was saved in this folder, or could not be.
    Saved(Incident, Result<(PathBuf, Option<Stale>), CutError>),
    /// The ring was not saved, because this many earlier traces are beside it.
    TooMany(Incident, usize),
    /// A process has crashed while it was not recorded.
    UnrecordedCrash,
    /// The program has ended so soon after a crash that its own trace has it.
    LateCrash,
    /// A gap has begun, for this [reason](relive_trace::layout::stop).
    Interrupted(u32),
    /// A cut after the gap has its snapshots.
    Resumed,
    /// A snapshot has met this obstacle for the first time.
    Obstacle(Obstacle),
    /// Several cuts in a row have failed, so the ring grows.
    SnapshotsFail,
}

/// The thread. It stops when this value is dropped.
pub(super) struct Timer {
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Timer {
    /// Starts the thread, unless the threads of the recording do not take turns.
    pub(super) fn start(shared: &Arc<ControlBlock>, options: &RecordOptions<'_>) -> io::Result<Option<Self>> {
        // A mark is a context switch, and those of an adversarial run depend only on its seed.
        if options.level != Level::Serial || options.chaos.is_some() {
            return Ok(None);
        }
        let FlightOptions { mark_interval, keep_last, mut reports_turns, report } = options.flight;
        // A snapshot cannot hold a process that runs untranslated.
        let has_marks = matches!(options.syscall_level, SyscallLevel::IfNeeded | SyscallLevel::Always);
        let interval = keep_last.map_or(mark_interval, |keep| mark_interval.min(keep / 4));
        let ring = Ring::of(options.folder);
        let mut keeper = keep_last
            .map(|keep| (Cuts::new(ring.clone(), keep, report), Saver::new(ring, options.runtime.cache(), report)));
        shared.control().flight.now.store(if has_marks { START_TIME } else { 0 }, SeqCst);
        shared.control().flight.has_cuts.store(keeper.is_some().into(), SeqCst);
        let shared = Arc::clone(shared);
        let (stop, stopped) = channel();
        let start = Instant::now();
        let body = move || {
            let control = shared.control();
            let now = || START_TIME + start.elapsed().as_micros() as u64;
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                let now = now();
                if let Some((cuts, saver)) = &mut keeper {
                    saver.poll(control, now);
                    cuts.advance(control, now);
                }
                if has_marks {
                    control.flight.now.store(now, SeqCst);
                }
                if reports_turns && let Some(cores) = lost_cores(control) {
                    reports_turns = false;
                    report(&Notice::TakesTurns(cores));
                }
            }
            let Some((mut cuts, saver)) = keeper else { return };
            cuts.take_reports(control);
            saver.report_unsaved(control);
            while saver.is_saving() {
                cuts.serve_request(control, now());
                thread::sleep(interval);
            }
        };
        Ok(Some(Self { stop, thread: Some(thread::Builder::new().name("relive-marks".to_owned()).spawn(body)?) }))
    }
}

/// The number of cores that the threads could have kept busy, once they have taken turns for long.
fn lost_cores(control: &Control) -> Option<usize> {
    /// How long threads may wait for their turns before one line names `--parallel`. Nothing else depends on it.
    const LONG: Duration = Duration::from_secs(3);
    if Duration::from_nanos(control.scheduler.crowded_ns.load(SeqCst)) < LONG {
        return None;
    }
    let cores = thread::available_parallelism().ok()?.get().min(control.scheduler.crowd.load(SeqCst) as usize);
    (cores > 1).then_some(cores)
}

impl Drop for Timer {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
