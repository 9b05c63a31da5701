//! One replay under the gdb server, from the program's start to the moment at which the server drops it.

use super::ServerError;
use crate::debugger::run::{Note, poll_watchdog};
use crate::launch::signals::BlockedSignals;
use crate::launch::supervise::{Outcome, SupervisedChild};
use crate::replay::ending::Run;
use crate::replay::watchdog::TICK;
use crate::replay::{Ending, Policy, Replayer, kill_all};
use crate::service::Service;
use crate::service::control_block::ControlBlock;
use crate::store::data_file::Series;
use relive_trace::control::debugger::{HALTED, Link, Moment, RUNNING, Stop, Watch};
use relive_trace::control::{claim, flag};
use rustix::thread::futex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::time::Instant;

/// How often a running replay is checked for its end, and gdb for an interrupt.
const POLL: futex::Timespec = futex::Timespec { tv_sec: 0, tv_nsec: 2_000_000 };

/// The breakpoints and watchpoints that gdb has set.
#[derive(Clone, Debug, Default)]
pub(super) struct Traps {
    pub(super) breakpoints: BTreeSet<u64>,
    pub(super) watches: Vec<Watch>,
}

/// A thread that is to step. See the fields of [`Link`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Stepper {
    pub(super) thread: u32,
    pub(super) from_clock: u64,
    pub(super) frames: u64,
}

/// How far the process is to run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request<'a> {
    pub(super) limit: Moment,
    /// Whether it passes `traps` and steps, and only notes the last of them.
    pub(super) is_scan: bool,
    pub(super) traps: &'a Traps,
    pub(super) stepper: Option<Stepper>,
}

/// How a request has ended.
#[derive(Clone, Debug)]
pub(super) enum Event {
    /// The process waits for the next request.
    Halted(Stop),
    /// The process lives, but the replay cannot go on.
    Stuck(Note),
    /// The process is gone. The note says if that is a divergence.
    Ended(Outcome, Option<Note>),
}

/// A running replay. Dropping it kills its processes.
pub(super) struct Pass<'a> {
    replayer: &'a Replayer,
    blocked: &'a BlockedSignals,
    pub(super) shared: Arc<ControlBlock>,
    service: Service,
    root: SupervisedChild,
    has_ended: bool,
}

impl<'a> Pass<'a> {
    /// Starts a replay that halts at the first instruction of process `image`. It does not repeat the first `echoed`
    /// bytes of standard output and standard error.
    pub(super) fn start(
        replayer: &'a Replayer,
        blocked: &'a BlockedSignals,
        image: u32,
        echoed: [u64; 2],
    ) -> Result<Self, ServerError> {
        let shared = replayer.prepare(&Policy::Timestamps, flag::DRIVEN)?;
        shared.control().gdb.process.store(image + 1, Relaxed);
        shared.control().output_bytes_before.iter().zip(echoed).for_each(|(word, bytes)| word.store(bytes, Relaxed));
        let service = Service::start(Arc::clone(&shared), replayer.folder.clone(), Series::Derived, None)?;
        let root = SupervisedChild::new(replayer.start(&shared, blocked, false)?)?;
        Ok(Self { replayer, blocked, shared, service, root, has_ended: false })
    }

    pub(super) fn link(&self) -> &Link {
        &self.shared.control().gdb
    }

    /// The numbers of bytes that the program has written to standard output and standard error.
    pub(super) fn echoed(&self) -> [u64; 2] {
        self.shared.control().output_bytes.each_ref().map(|bytes| bytes.load(Relaxed))
    }

    /// Lets the halted process work on `request`.
    pub(super) fn resume(&self, request: &Request<'_>) {
        let link = self.link();
        link.limit.set(request.limit);
        link.is_scan.store(request.is_scan.into(), Relaxed);
        link.stepper.store(request.stepper.map_or(0, |it| it.thread + 1), Relaxed);
        link.steps_from.store(request.stepper.map_or(0, |it| it.from_clock), Relaxed);
        link.step_frames.store(request.stepper.map_or(0, |it| it.frames), Relaxed);
        link.breakpoints.set(request.traps.breakpoints.iter().copied());
        link.watches.set(request.traps.watches.iter().copied());
        link.last_hit.clear();
        link.last_step.clear();
        link.interrupt.store(0, Relaxed);
        link.state.store(RUNNING, Release);
        let _ = futex::wake(&link.state, futex::Flags::empty(), 1);
    }

    /// Waits for the end of the current request. `is_interrupted` is polled meanwhile. Non-fatal divergences go to
    /// `notify`.
    pub(super) fn wait(
        &mut self,
        is_interrupted: &mut dyn FnMut() -> bool,
        notify: &mut dyn FnMut(Note),
    ) -> Result<Event, ServerError> {
        let policy = Policy::Timestamps;
        let run = Run::new(self.replayer, &self.shared, &self.root, self.blocked, &self.service, &policy);
        let (control, mut watchdog, mut next_tick) = (self.shared.control(), None, Instant::now() + TICK);
        loop {
            let _ = futex::wait(&control.gdb.state, futex::Flags::empty(), RUNNING, Some(&POLL));
            if let Some(report) = run.poll_nonfatal() {
                notify(Note::NonFatal(Box::new(report.clone())));
            }
            if let Some(stop) = (control.gdb.state.load(Acquire) == HALTED).then(|| control.gdb.stop.get()).flatten() {
                return Ok(Event::Halted(stop));
            }
            if control.divergence.claimed.load(Acquire) == claim::COMPLETE {
                return Ok(Event::Stuck(Note::Diverged(Box::new(run.report_context().reported(&control.divergence)))));
            }
            if let Some(outcome) = self.root.try_wait()? {
                let note = match run.after_first(outcome, &mut run.watch()) {
                    Ending::Diverged(report) => Some(Note::Diverged(report)),
                    _ => None,
                };
                self.has_ended = true;
                return Ok(Event::Ended(outcome, note));
            }
            if is_interrupted() {
                control.gdb.interrupt.store(1, Relaxed);
            }
            if Instant::now() >= next_tick {
                next_tick = Instant::now() + TICK;
                if let Some(note) = poll_watchdog(&run, watchdog.get_or_insert_with(|| run.watch())) {
                    return Ok(Event::Stuck(note));
                }
            }
        }
    }
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        kill_all(&self.shared);
        if !self.has_ended {
            self.root.kill();
        }
    }
}
