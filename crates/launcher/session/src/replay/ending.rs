//! Supervises a running replay and classifies how it ended.
//!
//! [`Run`] waits for the program, polls the watchdog, and compares the outcome with the recorded one.

use super::divergence::{Report, ReportContext};
use super::peers::{POLL, Peers};
use super::watchdog::{Proc, Stuck, TICK, Verdict, Watchdog};
use super::{Policy, Replayer, logging, processes_of};
use relive_control_block::Service;
use relive_control_block::control_block::ControlBlock;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::{Outcome, SupervisedChild, Woken};
use relive_processes::procfs;
use relive_trace::control::{IN_USE, TurnSlot, cause, claim, flag, search, turn};
use relive_trace::recording::End;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::Signal;
use rustix::thread::futex;
use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering::{Acquire, Relaxed, SeqCst};
use std::time::{Duration, Instant};

/// How a replay ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The program ended by itself, in the same way as in the recording.
    AsRecorded(Outcome),
    /// The replay was stopped where the recording ends. The recorded process had been killed there, or the recorder
    /// had, in which case there is no outcome.
    RecordingEnds(Option<Outcome>),
    /// The process selected with `--process` cannot be replayed on its own, because it shares writable memory with
    /// other processes.
    SharesMemory {
        /// The selected process, or the ancestor from which it inherited the memory.
        process: u32,
    },
    /// The replay diverged from the recording.
    Diverged(Box<Report>),
    /// The user ended the replay with this signal.
    Interrupted(i32),
    /// The program's output can no longer be written, usually because the reader has gone (`EPIPE`).
    OutputClosed(Errno),
}

/// How long a program that was killed from outside in the recording may stay without progress after its last record.
/// Then the replay ends, because further work may lie beyond the point at which it was killed. The same holds for a
/// recording that was cut. This end is reported.
const AFTER_KILL_TIMEOUT: Duration = Duration::from_millis(300);
/// How long the program may take to exit once all its events have run and no thread runs. Then the replay has diverged.
const EXIT_TIMEOUT: Duration = Duration::from_millis(900);
/// The slowdown relative to the recording that the watchdog allows under binary translation.
const TRANSLATED_SLOWDOWN: u32 = 8;
/// The slowdown that the watchdog allows under the race detector, and if threads stop at racing accesses.
const DETECTOR_SLOWDOWN: u32 = 25;
/// What the watchdog adds if the accesses around a switch are reported. Their cost does not depend on the run's length.
const INSPECTION_TIME: Duration = Duration::from_secs(30);
/// How long the other threads may keep running after a divergence during race analysis, and at most the watchdog's time
/// for user code. Then the replay is ended anyway. Only the divergence is reported.
const OTHER_THREADS_TIMEOUT: Duration = Duration::from_secs(10);
/// How long processes may take to write out their race results before they are killed. This is longer than they wait
/// for their own threads. Unless the replay has diverged, the analysis is then incomplete.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which the other threads are polled, and how many polls in a row must find none running.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const IDLE_POLLS: u32 = 5;
/// The outcome of a program that writes to a pipe without a reader: killed by `SIGPIPE`.
const KILLED_BY_SIGPIPE: Outcome = Outcome::Killed(Signal::PIPE.as_raw());
/// The signals that a program's own actions raise, as opposed to signals sent from outside.
const OWN_SIGNALS: [Signal; 10] = [
    Signal::ILL,
    Signal::TRAP,
    Signal::ABORT,
    Signal::BUS,
    Signal::FPE,
    Signal::SEGV,
    Signal::PIPE,
    Signal::XCPU,
    Signal::XFSZ,
    Signal::SYS,
];

/// A running replay, and what is needed to judge how it ends.
pub struct Run<'a> {
    /// The trace.
    pub replayer: &'a Replayer,
    /// The control block.
    pub shared: &'a ControlBlock,
    /// The first process, or the debugger that has started it.
    pub watched: &'a SupervisedChild,
    /// The signals that the launcher receives meanwhile.
    pub blocked: &'a BlockedSignals,
    /// The service thread.
    pub service: &'a Service,
    /// The order that the replay follows.
    pub policy: &'a Policy,
    pub(crate) nonfatal_report: OnceCell<Report>,
    /// The job, if this is a rank that runs on the real MPI library.
    pub(crate) peers: Option<&'a Peers<'a>>,
}

impl<'a> Run<'a> {
    /// Describes a replay that has been started under `policy`.
    pub fn new(
        replayer: &'a Replayer,
        shared: &'a ControlBlock,
        watched: &'a SupervisedChild,
        blocked: &'a BlockedSignals,
        service: &'a Service,
        policy: &'a Policy,
    ) -> Self {
        Self { replayer, shared, watched, blocked, service, policy, nonfatal_report: OnceCell::new(), peers: None }
    }
}

impl Run<'_> {
    pub(super) fn to_the_end(&self) -> io::Result<Ending> {
        let ending = self.until_ending()?;
        self.watched.kill();
        Ok(ending)
    }

    /// Waits until the ending is known. The program may still live then.
    pub(super) fn until_ending(&self) -> io::Result<Ending> {
        log::debug!("supervising pid {}", self.watched.pid());
        let ending = self.supervise()?;
        logging::ending(&ending, self.replayer.recording(), self.shared);
        Ok(ending)
    }

    fn supervise(&self) -> io::Result<Ending> {
        let mut watch = self.watch();
        let mut status_line = super::StatusLine::begin(self.replayer, self.shared);
        loop {
            status_line.update();
            let is_held = self.shared.control().rank.hold.load(Relaxed) != 0;
            let tick = if is_held && self.threads_with_mpi_calls_left().next().is_none() { POLL } else { TICK };
            let ending = match self.watched.wait(self.blocked, Some(self.service.alarm()), Some(tick))? {
                Woken::Ended(outcome) => return Ok(self.after_first(outcome, &mut watch)),
                Woken::Alarm => {
                    if self.replayer.instrument.races.is_some() {
                        self.wait_for_other_threads(&watch);
                    }
                    Some(self.reported())
                }
                Woken::Tick if self.output_closed().is_some() => self.output_closed(),
                Woken::Tick if self.blocked.termination_signal().is_some() => return Ok(self.interrupted()),
                Woken::Tick => self.poll_ending(&mut watch),
            };
            if let Some(ending) = ending {
                if self.replayer.instrument.races.is_some() {
                    self.flush_race_results();
                }
                return Ok(ending);
            }
        }
    }

    /// Kills the program on the user's request. Forwarding the signal is not enough, because the program may handle it.
    fn interrupted(&self) -> Ending {
        self.watched.kill();
        Ending::Interrupted(self.blocked.termination_signal().expect("a termination signal was read"))
    }

    /// Waits until no other thread runs. The second access of the race that caused the divergence may be still to come.
    fn wait_for_other_threads(&self, watch: &Watchdog) {
        let end = Instant::now() + OTHER_THREADS_TIMEOUT.min(watch.user_code_timeout());
        let mut still = 0;
        while still < IDLE_POLLS && !self.is_search_stuck() && Instant::now() < end && !self.replayer.is_out_of_time() {
            std::thread::sleep(POLL_INTERVAL);
            still = if self.any_runs() { 0 } else { still + 1 };
        }
    }

    /// Lets the other threads of a race analysis go on without the one that spins. One of them may have yet to make the
    /// store for which it waits, because a race can lead from a high timestamp to a low one.
    fn give_up_on(&self, thread: u32, watch: &Watchdog) {
        let slot = &self.shared.turns()[thread as usize];
        slot.state.store(turn::DIVERGED, SeqCst);
        slot.sequence.fetch_add(1, SeqCst);
        let _ = futex::wake(&slot.sequence, futex::Flags::empty(), i32::MAX as u32);
        self.wait_for_other_threads(watch);
    }

    /// Whether this is the race analysis of a search, and its threads only wait for each other.
    fn is_search_stuck(&self) -> bool {
        self.replayer.instrument.serves_search
            && self.shared.control().search.empty_runs.load(Relaxed) > search::EMPTY_RUNS_MAX
    }

    /// Sends `SIGSYS` to every process of the replay and waits for them to exit. On that signal the runtime writes out
    /// the race detector's pending results, as far as it can.
    fn flush_race_results(&self) {
        let pids = processes_of(self.shared);
        for &pid in &pids {
            procfs::signal(pid, Signal::SYS);
        }
        let end = Instant::now() + FLUSH_TIMEOUT;
        while pids.iter().any(|&pid| procfs::alive(pid)) && Instant::now() < end && !self.replayer.is_out_of_time() {
            std::thread::sleep(TICK / 10);
        }
        let left = pids.iter().filter(|&&pid| procfs::alive(pid)).count();
        log::debug!("{left} processes have outlived the request for their race results");
    }

    /// Whether some thread that has not diverged is running or ready to run.
    pub fn any_runs(&self) -> bool {
        let counts = |slot: &&TurnSlot| slot.tid.load(Acquire) != 0 && slot.state.load(Acquire) != turn::DIVERGED;
        let used = self.shared.turns().iter().filter(counts);
        let state = |slot: &TurnSlot| procfs::thread_state(slot.pid.load(Acquire), slot.tid.load(Acquire));
        used.filter_map(state).any(|state| state.letter == 'R')
    }

    /// Creates a watchdog with the timeouts of this replay.
    pub fn watch(&self) -> Watchdog {
        let totals = self.totals();
        let slower = match &self.replayer.instrument {
            instrument if instrument.races.is_some() || self.replayer.is_solved() => DETECTOR_SLOWDOWN,
            instrument if instrument.flags & (flag::TRANSLATED | flag::DRIVEN) != 0 => TRANSLATED_SLOWDOWN,
            _ => 1,
        };
        let have_calls = self.replayer.selection.have_calls(self.replayer.recording());
        let instrument = &self.replayer.instrument;
        let extra = if instrument.inspection.is_some() { INSPECTION_TIME } else { Duration::ZERO };
        let watch = Watchdog::new(totals, self.duration() * slower + extra, self.policy.is_derived(), Instant::now());
        let watch = watch.with_calls(have_calls).analysed(instrument.races.is_some());
        watch.watching(instrument.watched).expecting(instrument.stuck_spin)
    }

    /// Returns the number of events that each thread must complete. While an MPI trace is derived, a single-threaded
    /// process counts no events.
    fn totals(&self) -> Vec<u64> {
        let recording = self.replayer.recording();
        let mut totals = self.replayer.selection.totals(recording);
        if !self.peers.is_some_and(|peers| peers.derives) {
            return totals;
        }
        for process in recording.processes() {
            if let [only] = process.threads[..] {
                totals[only as usize] = 0;
            }
        }
        totals
    }

    fn duration(&self) -> Duration {
        self.peers.map_or_else(|| self.replayer.duration(), |peers| peers.duration)
    }

    /// Polls the watchdog. `AtEnd` is passed on only if the recording ends before the program did.
    pub fn verdict(&self, watch: &mut Watchdog) -> Verdict {
        match watch.poll(self.shared.turns(), &Proc, Instant::now()) {
            Verdict::AtEnd if !self.cut_short() => Verdict::Going,
            verdict => verdict,
        }
    }

    /// Whether the program was killed from outside, and the replay has run all its events and system calls.
    pub fn has_reached_kill(&self) -> bool {
        let watch = self.watch();
        let turns = self.shared.turns();
        self.killed_from_outside() && watch.complete(turns) && watch.calls_complete(turns, &Proc)
    }

    /// Determines the ending after the first process has ended, waiting for the other recorded processes first.
    pub fn after_first(&self, outcome: Outcome, watch: &mut Watchdog) -> Ending {
        let is_left_out = self.shared.control().left_out.load(Acquire) == self.watched.pid();
        let outcome = if is_left_out { self.recorded().unwrap_or(outcome) } else { outcome };
        if let (Some(signal), true) = (self.blocked.last(), Some(outcome) != self.recorded()) {
            return Ending::Interrupted(signal);
        }
        if outcome == KILLED_BY_SIGPIPE && Some(outcome) != self.recorded() && is_pipe_broken() {
            return Ending::OutputClosed(Errno::PIPE);
        }
        if let Some(unread) = self.output_closed() {
            return unread;
        }
        let alarmed = || self.shared.control().divergence.claimed.load(Acquire) == claim::COMPLETE;
        while self.others_live() && !alarmed() {
            if let Some(unread) = self.output_closed() {
                return unread;
            }
            if let Some(signal) = self.blocked.poll_termination() {
                return Ending::Interrupted(signal);
            }
            let Some(ending) = self.poll_ending(watch) else {
                std::thread::sleep(TICK / 10);
                continue;
            };
            // Processes that outlive the first one, such as agents, are ended here.
            if self.replayer.instrument.races.is_some() {
                self.flush_race_results();
            }
            match ending {
                Ending::RecordingEnds(_) => break,
                ending => return ending,
            }
        }
        if alarmed() {
            return self.reported();
        }
        self.compare(outcome, watch)
    }

    fn output_closed(&self) -> Option<Ending> {
        let error = self.shared.control().echo_errno.load(Relaxed);
        // The program can write any number there.
        (1..4096).contains(&error).then(|| Ending::OutputClosed(Errno::from_raw_os_error(error.cast_signed())))
    }

    fn compare(&self, outcome: Outcome, watch: &Watchdog) -> Ending {
        // A crash of one thread does not wait for the MPI calls of the others.
        let has_crashed_at_end = matches!(outcome, Outcome::Killed(_))
            && self.shared.turns().iter().any(|slot| slot.mpi_done.load(Acquire) != 0);
        let unfinished = if has_crashed_at_end { None } else { self.threads_with_mpi_calls_left().next() };
        match self.recorded() {
            // The MPI launcher killed this rank while it was about to end by itself.
            _ if unfinished.is_none() && self.peers.is_some_and(Peers::was_terminated) => Ending::AsRecorded(outcome),
            Some(recorded) if recorded != outcome => diverged(self.report_context().ended(recorded, outcome)),
            _ if let Some(thread) = unfinished => diverged(self.report_context().too_few_calls(thread)),
            Some(Outcome::Killed(_)) => Ending::AsRecorded(outcome),
            _ if watch.complete(self.shared.turns()) => Ending::AsRecorded(outcome),
            _ => self.report_context().incomplete(&self.totals()).map_or(Ending::AsRecorded(outcome), diverged),
        }
    }

    fn poll_ending(&self, watch: &mut Watchdog) -> Option<Ending> {
        if self.replayer.is_out_of_time() {
            return Some(Ending::Interrupted(super::OUT_OF_TIME));
        }
        if self.is_search_stuck() {
            return Some(diverged(self.report_context().stuck(self.going_on())));
        }
        self.poll_nonfatal();
        if let Some(ControlFlow::Break(ending)) = self.peers.map(|peers| peers.look(self)) {
            return ending;
        }
        let now = Instant::now();
        let turns = self.shared.turns();
        let verdict = watch.poll(turns, &Proc, now);
        let complete = watch.complete(turns)
            && watch.calls_complete(turns, &Proc)
            && self.threads_with_mpi_calls_left().next().is_none();
        let still = watch.standstill(now);
        if let Verdict::Stuck(stuck) = verdict {
            log::debug!("the watchdog finds {stuck:?} after {still:.1?} without progress");
        }
        let here = || Some(Ending::RecordingEnds(self.recorded()));
        match verdict {
            Verdict::AtEnd | Verdict::Stuck(_) if let Some(report) = self.missing_crash() => Some(diverged(report)),
            // A recorded crash gets this long after the last record. Then it may be reported as missing.
            Verdict::Going if complete && still < watch.user_code_timeout() * 2 && self.awaits_crash() => None,
            Verdict::Going if complete && self.is_cut() && self.awaits_crash() => self.missing_crash().map(diverged),
            Verdict::AtEnd if self.cut_short() => here(),
            Verdict::AtEnd if still >= EXIT_TIMEOUT => Some(diverged(self.report_context().stuck(self.going_on()))),
            Verdict::Stuck(_) if (complete && self.cut_short()) || self.lacks_processes() => here(),
            Verdict::Stuck(stuck) => {
                let report = self.report_context().stuck(stuck);
                if let (Stuck::Spins { thread }, Some(_)) = (stuck, &self.replayer.instrument.races) {
                    self.give_up_on(thread, watch);
                }
                Some(diverged(report))
            }
            Verdict::Going if complete && self.killed_from_outside() && self.has_done_enough(watch, now) => here(),
            Verdict::Going if complete && self.is_cut() && self.is_idle(watch, now) => here(),
            // Threads that run in short bursts without any event count as neither idle nor spinning, so a timeout ends
            // the replay.
            Verdict::Going if complete && self.is_cut() && still >= watch.user_code_timeout() => here(),
            Verdict::Going | Verdict::AtEnd => None,
        }
    }

    /// Whether a program that was killed in the recording has got as far in the replay.
    ///
    /// Without recorded inputs the trace does not show how far that was. A program that keeps running without events
    /// then gets as much time as the recording took.
    fn has_done_enough(&self, watch: &mut Watchdog, now: Instant) -> bool {
        let still = watch.standstill(now) >= AFTER_KILL_TIMEOUT;
        if self.replayer.recording().manifest.environment_recorded {
            return still;
        }
        let rests = self.is_idle(watch, now);
        still && (rests || watch.elapsed(now) >= self.duration())
    }

    /// Whether no thread has run or written anything for `AFTER_KILL_TIMEOUT`.
    fn is_idle(&self, watch: &mut Watchdog, now: Instant) -> bool {
        let pids: BTreeSet<u32> = self.shared.turns().iter().map(|slot| slot.pid.load(Acquire)).collect();
        let written = pids.into_iter().filter(|&pid| pid != 0).map(procfs::bytes_written).sum();
        watch.idle(self.any_runs(), written, now) >= AFTER_KILL_TIMEOUT
    }

    /// Describes the state in which all recorded events have run but the program does not exit.
    fn going_on(&self) -> Stuck {
        let parked = self.shared.turns().iter().position(|slot| slot.state.load(Acquire) == turn::PARKED);
        parked.map_or(Stuck::AllWait { thread: 0 }, |thread| Stuck::GoesOn { thread: thread as u32 })
    }

    /// Whether the recording of some process ends before that process did.
    pub fn cut_short(&self) -> bool {
        !matches!(self.recorded(), Some(Outcome::Exited(_)))
            || self.is_cut()
            || self.replayer.selection.processes(self.replayer.recording()).any(|process| process.end == End::Live)
    }

    /// Whether some process is missing from the trace because there was no space even for its header. A thread that
    /// waits for one of its events waits for ever.
    fn lacks_processes(&self) -> bool {
        self.replayer.recording().has_unwritten_process()
    }

    fn is_cut(&self) -> bool {
        self.replayer.recording().cut().is_some()
    }

    fn killed_from_outside(&self) -> bool {
        match self.recorded() {
            Some(Outcome::Killed(signal)) => !OWN_SIGNALS.map(Signal::as_raw).contains(&signal),
            Some(Outcome::Exited(_)) => false,
            None => true,
        }
    }

    /// Whether any process of the session other than the first, which has been reaped, is alive.
    fn others_live(&self) -> bool {
        let used = self.shared.control().processes.iter().filter(|slot| slot.state.load(Acquire) == IN_USE);
        used.map(|slot| slot.pid.load(Acquire)).any(|pid| pid != self.watched.pid() && procfs::alive(pid))
            || self.is_process_starting()
    }

    /// Whether a recorded process has been created but has not registered its ID yet.
    fn is_process_starting(&self) -> bool {
        let (recording, turns) = (self.replayer.recording(), self.shared.turns());
        let is_starting = |slot: &TurnSlot| slot.state.load(Acquire) == turn::RUNNING && slot.tid.load(Acquire) == 0;
        // A child that was killed before its first record may be killed as early in the replay, and then never starts.
        let has_records =
            |index| recording.thread(index).is_some_and(|it| it.events > 0 || it.entries().next().is_some());
        self.replayer.selection.processes(recording).any(|process| {
            turns.get(process.main_thread as usize).is_some_and(is_starting)
                && (process.end != End::Live || has_records(process.main_thread))
        })
    }

    /// Returns how the selected process, or else the first one, ended in the recording, if that is known.
    pub fn recorded(&self) -> Option<Outcome> {
        self.replayer.selection.recorded(self.replayer.recording())
    }

    /// Builds the ending from the divergence that a process has reported in the control block.
    fn reported(&self) -> Ending {
        let met = &self.shared.control().divergence;
        let process = self.replayer.recording().process_of(met.thread.load(Acquire));
        match process {
            Some(process) if met.cause.load(Acquire) == cause::SHARED => {
                Ending::SharesMemory { process: process.index }
            }
            _ => diverged(self.report_context().reported(met)),
        }
    }

    /// What a report of a divergence is built from.
    pub fn report_context(&self) -> ReportContext<'_> {
        ReportContext::new(self.replayer.recording(), self.shared, self.policy.is_derived(), self.replayer.recorded())
    }
}

/// Whether the launcher's standard output is a pipe without a reader. Without recorded inputs the program writes to it
/// directly.
fn is_pipe_broken() -> bool {
    let output = io::stdout();
    let mut looked = [PollFd::new(&output, PollFlags::OUT)];
    poll(&mut looked, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })).is_ok() && looked[0].revents().contains(PollFlags::ERR)
}

fn diverged(report: Report) -> Ending {
    Ending::Diverged(Box::new(report))
}
