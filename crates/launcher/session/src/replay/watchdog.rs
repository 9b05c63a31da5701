//! The watchdog, which detects that a replay is stuck or has reached the end of the recording.
//!
//! The launcher polls it a few times a second. It declares a replay stuck only on evidence that machine load cannot
//! produce: no event has completed for a while, and every thread that is not waiting for its turn has either used more
//! CPU time since then than the whole recording took, or slept throughout. A runnable thread that merely gets no CPU is
//! never declared stuck. A stuck replay is reported as a divergence, or as the end of a recording that was cut short.

mod kernel;
mod locked_out;

pub use kernel::{Kernel, Proc};
use relive_processes::procfs::{self, SystemCall};
use relive_processes::sampler::Sampler;
use relive_sys::linux::syscall::number;
use relive_trace::control::{TurnSlot, turn};
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::time::{Duration, Instant};

/// How often the watchdog is polled.
pub const TICK: Duration = Duration::from_millis(100);
/// If all threads wait for each other this long, the replay is stuck: only they could release one another.
const WAITING_MAX: Duration = Duration::from_millis(300);
/// The same timeout for when a thread is in a blocking call, from which the kernel may still wake it.
const BLOCKED_MAX: Duration = Duration::from_millis(700);
/// How long a thread whose turn has come may take to wake. Covers the runtime's timeout for lost wake-ups. After that
/// the thread no longer prevents a verdict. In a race analysis this also bounds a sleep on a private futex while all
/// other threads wait.
const WAKING_MAX: Duration = Duration::from_millis(1700);
/// The shortest time outside recorded operations after which a thread is declared stuck. The *user code timeout* is
/// twice the recorded duration, and at least this. It bounds a sleep on a futex, and 90 % of it bounds CPU time.
const OUTSIDE_MIN: Duration = Duration::from_millis(900);
/// How long no thread may run after the last event before the replay counts as at its end.
const END_IDLE_TIME: Duration = Duration::from_millis(150);
/// How long a new thread may take to publish its ID. After that the watchdog stops waiting for it.
const THREAD_START_MAX: Duration = Duration::from_secs(10);
/// The shortest sleep in a system call other than `futex` after which a thread is declared stuck. Twice the user code
/// timeout applies if that is longer. A read from a terminal is unbounded.
const SYSCALL_SLEEP_MIN: Duration = Duration::from_millis(1700);
/// The lower bound on how long a thread may wait for child processes when none of them is recorded. Twice the user code
/// timeout applies if that is longer. Then the thread is declared stuck.
const CHILDREN_MIN: Duration = Duration::from_secs(10);
/// How many polls it takes to classify a thread as sleep-polling.
const SLEEP_POLL_SAMPLES: u32 = 10;
/// A sleep-polling thread is declared stuck after this multiple of the user code timeout.
const SLEEP_POLL_FACTOR: u32 = 2;
/// The factor on the user code timeout while a breakpoint searches for an asynchronous signal's point.
const BREAKPOINT_FACTOR: u32 = 60;
/// The factor on the user code timeout while the race detector works for a thread. Further CPU time between two events
/// counts as spinning.
const DETECTOR_FACTOR: u32 = 20;
/// The extra time allowed for each byte that the race detector watches.
const DETECTOR_TIME_PER_BYTE: Duration = Duration::from_micros(20);
/// The stuck timeout while a thread is at the event where it got stuck in an earlier replay.
const KNOWN_STUCK_TIMEOUT: Duration = Duration::from_secs(3);
const READ: i64 = number::READ as i64;
const WAIT4: i64 = number::WAIT4 as i64;
const FUTEX: i64 = number::FUTEX as i64;
const WAITID: i64 = number::WAITID as i64;

/// The watchdog's conclusion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The replay may still make progress.
    Going,
    /// Every thread has run its last recorded event, and none is still running.
    AtEnd,
    /// The replay cannot continue.
    Stuck(Stuck),
}

/// Why a replay cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stuck {
    /// Every thread waits for another one.
    AllWait {
        /// One of the waiting threads.
        thread: u32,
    },
    /// A thread runs user code without reaching a recorded operation.
    Spins {
        /// The thread.
        thread: u32,
    },
    /// A thread sleeps outside any recorded operation.
    Sleeps {
        /// The thread.
        thread: u32,
    },
    /// A thread continues past its last recorded event, although the recorded program ended by itself.
    GoesOn {
        /// The thread.
        thread: u32,
    },
    /// A thread is gone with recorded events left.
    Vanished {
        /// The thread.
        thread: u32,
    },
}

/// The watchdog of one replay.
#[derive(Debug)]
pub struct Watchdog {
    totals: Vec<u64>,
    have_calls: Vec<bool>,
    derived: bool,
    /// The replay serves a race analysis.
    is_analysed: bool,
    outside_max: Duration,
    working_max: Duration,
    /// The sum of the race detector's work counters in the slots at the last poll.
    detected: u64,
    /// The sum of the slots' `limited_polls` at the last poll.
    limited_polls: u64,
    /// The CPU time of the busiest thread since the last event, counted while the detector was working.
    working: Duration,
    /// By how much idle time has exceeded busy time while the detector was working.
    resting: Duration,
    /// Its progress is events and system calls, and its activity is running and writing.
    sampler: Sampler,
    started: Instant,
    /// When the race detector was last seen working.
    worked: Instant,
    /// The bytes that the processes had written at the last poll.
    written: u64,
    rest_since: Option<Instant>,
    /// For each thread that was running when progress stopped: its CPU time then, and how long it has slept.
    running: Vec<Option<Running>>,
    gone: Vec<bool>,
    /// The thread that got stuck in an earlier replay, and how many events it had completed.
    stuck_spin: Option<(u32, u64)>,
}

#[derive(Clone, Copy, Debug)]
struct Running {
    ticks: u64,
    rest: Option<Rest>,
    /// How often the thread has been polled since, and how often it was asleep in `futex`.
    looks: u32,
    asleep: u32,
}

impl Running {
    fn new(ticks: u64) -> Self {
        Self { ticks, rest: None, looks: 0, asleep: 0 }
    }

    /// Whether the thread is sleep-polling: asleep in `futex` at three quarters of the polls or more.
    fn sleep_polls(&self) -> bool {
        self.looks >= SLEEP_POLL_SAMPLES && self.asleep * 4 >= self.looks * 3
    }
}

/// The CPU time of a sleeping thread, and when that last changed.
#[derive(Clone, Copy, Debug)]
struct Rest {
    ticks: u64,
    since: Instant,
}

impl Watchdog {
    /// Creates a watchdog. `totals` is the number of events of each thread, `recorded` is the duration of the
    /// recording, and `derived` says whether the replay follows a derived order.
    pub fn new(totals: Vec<u64>, recorded: Duration, derived: bool, now: Instant) -> Self {
        let count = totals.len();
        let outside_max = OUTSIDE_MIN.max(recorded * 2);
        Self {
            totals,
            have_calls: vec![false; count],
            derived,
            is_analysed: false,
            outside_max,
            working_max: outside_max * DETECTOR_FACTOR,
            detected: 0,
            limited_polls: 0,
            working: Duration::ZERO,
            resting: Duration::ZERO,
            sampler: Sampler::new(now),
            started: now,
            worked: now,
            written: 0,
            rest_since: None,
            running: vec![None; count],
            gone: vec![false; count],
            stuck_spin: None,
        }
    }

    /// Sets, for each thread, whether it must also complete its recorded system calls.
    #[must_use]
    pub fn with_calls(self, have_calls: Vec<bool>) -> Self {
        Self { have_calls, ..self }
    }

    /// Allows extra time for the `bytes` that the race detector watches.
    #[must_use]
    pub fn watching(mut self, bytes: u64) -> Self {
        self.working_max += DETECTOR_TIME_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX);
        self
    }

    /// Sets the thread and event count at which an earlier replay got stuck, to give up there sooner.
    #[must_use]
    pub fn expecting(self, stuck_spin: Option<(u32, u64)>) -> Self {
        Self { stuck_spin, ..self }
    }

    /// Whether every recorded event has run.
    pub fn complete(&self, slots: &[TurnSlot]) -> bool {
        slots.iter().zip(&self.totals).all(|(slot, &total)| slot.events.load(Acquire) >= total)
    }

    /// Whether every recorded system call has run. A thread that still runs after its last event may have calls left; a
    /// thread that is gone needs none.
    pub fn calls_complete(&self, slots: &[TurnSlot], kernel: &impl Kernel) -> bool {
        slots.iter().zip(&self.have_calls).filter(|(_, has)| **has).all(|(slot, _)| {
            let stands = matches!(slot.state.load(Acquire), turn::PARKED | turn::ENDED);
            stands || slot.is_done.load(Acquire) != 0 || !lives(slot, kernel)
        })
    }

    /// Polls the threads once and returns the verdict.
    pub fn poll(&mut self, slots: &[TurnSlot], kernel: &impl Kernel, now: Instant) -> Verdict {
        let before = records(slots);
        let verdict = self.judge(slots, before, kernel, now);
        // The launcher may lose its CPU between two slots. What it has read is a snapshot only if no thread has gone on.
        if records(slots) == before { verdict } else { Verdict::Going }
    }

    fn judge(&mut self, slots: &[TurnSlot], records: u64, kernel: &impl Kernel, now: Instant) -> Verdict {
        let sample = self.sampler.sample(records, now);
        self.leave_out(sample.pause);
        let complete = self.complete(slots);
        if self.has_wait_that_will_end(slots) || sample.has_progressed || kernel.is_output_full() {
            self.sampler.restart(now);
            self.rest_since = None;
            self.running.fill(None);
            self.gone.fill(false);
            (self.working, self.resting) = (Duration::ZERO, Duration::ZERO);
            return Verdict::Going;
        }
        if let Some(thread) = self.known_stuck_thread(slots, now) {
            return Verdict::Stuck(Stuck::Spins { thread });
        }
        let detector_works = self.detector_works(slots, kernel, now, sample.gap);
        if let Some(thread) = self.idle_polling_thread(slots) {
            return Verdict::Stuck(Stuck::Spins { thread });
        }
        if detector_works {
            return Verdict::Going;
        }
        if let Some(thread) = self.vanished(slots, kernel) {
            return Verdict::Stuck(Stuck::Vanished { thread });
        }
        // An announced thread may never start, because libc creates some threads only when a timer expires.
        let may_come = self.standstill(now) < THREAD_START_MAX;
        let comes = |slot: &TurnSlot| slot.tid.load(Relaxed) != 0 || may_come;
        // A thread in catch-up after a timed wait continues by itself if the others do not advance.
        let goes_on = |slot: &TurnSlot| matches!(slot.state.load(Acquire), turn::RUNNING | turn::TIMED_WAIT);
        let runs = |slot: &&TurnSlot| goes_on(slot) && comes(slot) && lives(slot, kernel);
        let any_runs = slots.iter().any(|slot| runs(&slot));
        if complete && !any_runs {
            let rest_since = *self.rest_since.get_or_insert(now);
            return if now - rest_since >= END_IDLE_TIME { Verdict::AtEnd } else { Verdict::Going };
        }
        self.rest_since = None;
        if any_runs { self.check_running(slots, kernel, now) } else { self.check_waiting(slots, kernel, now) }
    }

    /// Whether a thread has polled for a turn that it will give up. The threads that spin may be waiting for just that.
    fn has_wait_that_will_end(&mut self, slots: &[TurnSlot]) -> bool {
        let polls = slots.iter().map(|slot| slot.awaited.limited_polls.load(Relaxed)).fold(0, u64::wrapping_add);
        std::mem::replace(&mut self.limited_polls, polls) != polls
    }

    /// Returns the thread that is stuck at the same event as in an earlier replay.
    fn known_stuck_thread(&self, slots: &[TurnSlot], now: Instant) -> Option<u32> {
        let (thread, events) = self.stuck_spin?;
        let is_there = slots.get(thread as usize)?.events.load(Acquire) == events;
        (is_there && self.sampler.standstill(now) >= KNOWN_STUCK_TIMEOUT).then_some(thread)
    }

    /// Whether the race detector is working and is still within its time budget. CPU time used meanwhile does not count
    /// as spinning.
    ///
    /// Also tracks idle time. If all threads mostly sleep, the detector is not the cause of the delay: a thread is
    /// polling a lock in the program's own memory and sleeping in between.
    fn detector_works(&mut self, slots: &[TurnSlot], kernel: &impl Kernel, now: Instant, gap: Duration) -> bool {
        let looked = slots.iter().fold(0u64, |sum, slot| sum.wrapping_add(slot.detector_runs.load(Relaxed)));
        if looked == std::mem::replace(&mut self.detected, looked) || self.working >= self.working_max {
            return false;
        }
        let mut most = Duration::ZERO;
        let mut any_is_ready = false;
        for (running, slot) in self.running.iter_mut().zip(slots) {
            let runs = slot.state.load(Acquire) == turn::RUNNING && slot.tid.load(Relaxed) != 0;
            let state = || kernel.state(slot.pid.load(Relaxed), slot.tid.load(Relaxed));
            let state = runs.then(state).flatten();
            any_is_ready |= state.is_some_and(|state| state.is_runnable());
            if let (Some(before), Some(state)) = (&*running, state) {
                most = most.max(state.cpu_time_since(before.ticks));
            }
            *running = state.map(|state| Running::new(state.ticks));
        }
        self.working += most;
        let is_busy = any_is_ready || most >= gap / 2;
        self.resting = if is_busy { self.resting.saturating_sub(gap) } else { self.resting + gap };
        self.worked = now;
        self.rest_since = None;
        true
    }

    /// Returns a thread that keeps polling memory in a replay that has been mostly idle for the user code timeout.
    fn idle_polling_thread(&self, slots: &[TurnSlot]) -> Option<u32> {
        let runs = |slot: &TurnSlot| slot.state.load(Acquire) == turn::RUNNING && slot.detector_runs.load(Relaxed) != 0;
        (self.resting >= self.outside_max).then(|| slots.iter().position(runs)).flatten().map(|thread| thread as u32)
    }

    /// Returns how long the replay has made no progress. The work of the race detector counts as progress here.
    pub fn standstill(&self, now: Instant) -> Duration {
        self.sampler.standstill(now).min(now - self.worked)
    }

    /// Returns how long the replay has been fully idle: no progress, no thread running at a poll (`runs`), and no
    /// change in the total bytes `written`.
    pub fn idle(&mut self, runs: bool, written: u64, now: Instant) -> Duration {
        if std::mem::replace(&mut self.written, written) != written || runs {
            self.sampler.note_activity(now);
        }
        self.sampler.idle(now).min(self.standstill(now))
    }

    /// Returns how long the replay has been running.
    pub fn elapsed(&self, now: Instant) -> Duration {
        now - self.started
    }

    /// Returns how long threads may spend outside recorded operations.
    pub fn user_code_timeout(&self) -> Duration {
        self.outside_max
    }

    /// Discounts time in which the launcher did not run.
    fn leave_out(&mut self, pause: Duration) {
        self.worked += pause;
        self.rest_since = self.rest_since.map(|since| since + pause);
        for rest in self.running.iter_mut().flatten().filter_map(|running| running.rest.as_mut()) {
            rest.since += pause;
        }
    }

    /// Returns a thread with events left that was gone at two polls in a row. One poll may catch a normal exit.
    fn vanished(&mut self, slots: &[TurnSlot], kernel: &impl Kernel) -> Option<u32> {
        for (index, slot) in slots.iter().enumerate() {
            let state = slot.state.load(Acquire);
            if state == turn::UNBORN || slot.events.load(Acquire) >= self.totals[index] {
                continue;
            }
            let gone = !lives(slot, kernel);
            if std::mem::replace(&mut self.gone[index], gone) && gone {
                return Some(index as u32);
            }
        }
        None
    }

    fn check_waiting(&self, slots: &[TurnSlot], kernel: &impl Kernel, now: Instant) -> Verdict {
        let is_blocked = |slot: &TurnSlot| matches!(slot.state.load(Acquire), turn::BLOCKED | turn::SUSPENDED);
        let most = if slots.iter().any(is_blocked) { BLOCKED_MAX } else { WAITING_MAX };
        if self.standstill(now) < most || self.any_can_continue(slots, kernel, now) {
            return Verdict::Going;
        }
        let find = |wanted: &dyn Fn(usize, &TurnSlot) -> bool| {
            slots.iter().enumerate().position(|(index, slot)| wanted(index, slot)).map(|thread| thread as u32)
        };
        let incomplete = |index: usize, slot: &TurnSlot| slot.events.load(Acquire) < self.totals[index];
        if let Some(thread) = find(&|index, slot| slot.state.load(Acquire) == turn::ENDED && incomplete(index, slot)) {
            return Verdict::Stuck(Stuck::Vanished { thread });
        }
        let waiting = find(&|_, slot| slot.state.load(Acquire) == turn::WAITING);
        let first = waiting.or_else(|| find(&incomplete));
        first.map_or(Verdict::Going, |thread| Verdict::Stuck(Stuck::AllWait { thread }))
    }

    /// Whether some thread could continue and is only waiting for a CPU or has not woken yet.
    fn any_can_continue(&self, slots: &[TurnSlot], kernel: &impl Kernel, now: Instant) -> bool {
        let still = self.standstill(now);
        // The program has not reached its first instruction. If it dies first, the launcher sees that directly.
        let is_unborn = |slot: &TurnSlot| slot.state.load(Acquire) == turn::UNBORN;
        if still < THREAD_START_MAX && slots.iter().all(is_unborn) {
            return true;
        }
        slots.iter().any(|slot| {
            let (pid, tid) = (slot.pid.load(Relaxed), slot.tid.load(Relaxed));
            let runnable = || kernel.state(pid, tid).is_some_and(|state| state.is_runnable());
            let is_stopped = || kernel.state(pid, tid).is_some_and(|state| state.letter == 'T');
            match slot.state.load(Acquire) {
                turn::RUNNING => tid == 0 && still < THREAD_START_MAX,
                // A thread that polls its condition may see it satisfied as soon as it gets a CPU, or is continued.
                turn::WAITING => runnable() || still < WAKING_MAX && (self.may_go(slots, slot) || is_stopped()),
                turn::BLOCKED | turn::SUSPENDED => runnable(),
                _ => false,
            }
        })
    }

    /// Whether the thread's condition is satisfied, so that it only has to wake up.
    ///
    /// In strict timestamp order `wants` is a timestamp, except at the end of a process, where it is the other thread's
    /// event count.
    fn may_go(&self, slots: &[TurnSlot], slot: &TurnSlot) -> bool {
        let (wants, other) = (slot.wants.load(Acquire), slot.waits_for.load(Acquire) as usize);
        let Some(awaited) = slots.get(other) else { return false };
        let counts = self.derived || wants == self.totals[other];
        if counts { awaited.events.load(Acquire) >= wants } else { awaited.awaited.next.load(Acquire) >= wants }
    }

    fn check_running(&mut self, slots: &[TurnSlot], kernel: &impl Kernel, now: Instant) -> Verdict {
        let still = self.standstill(now);
        let looks = slots.iter().any(|slot| slot.seeks_signal_point.load(Acquire) != 0);
        let outside_max = if looks { self.outside_max * BREAKPOINT_FACTOR } else { self.outside_max };
        let mut verdict = None;
        let (mut all, mut waited_enough) = (true, true);
        for (index, slot) in slots.iter().enumerate() {
            let (pid, tid) = (slot.pid.load(Relaxed), slot.tid.load(Relaxed));
            if slot.state.load(Acquire) != turn::RUNNING || tid == 0 {
                continue;
            }
            let Some(state) = kernel.state(pid, tid) else { continue };
            let call = kernel.call(pid, tid);
            // A stopped thread counts as sleeping, because it waits for `SIGCONT`.
            let sleeps = matches!(state.letter, 'S' | 'D' | 'T') && !waits_for_input(call, pid);
            let timeout = self.timeout(call, slots, pid);
            let seen = self.running[index].get_or_insert(Running::new(state.ticks));
            let burnt = state.cpu_time_since(seen.ticks);
            let rest = seen.rest.filter(|rest| rest.ticks == state.ticks);
            seen.rest = sleeps.then(|| rest.unwrap_or(Rest { ticks: state.ticks, since: now }));
            let rested = seen.rest.map(|rest| now - rest.since);
            seen.looks += 1;
            seen.asleep += u32::from(state.letter == 'S' && call.is_some_and(|call| call.number == FUTEX));
            let sleep_polls = burnt > Duration::ZERO && seen.sleep_polls() && still >= outside_max * SLEEP_POLL_FACTOR;
            let found = if burnt >= outside_max * 9 / 10 || sleep_polls {
                Some(Stuck::Spins { thread: index as u32 })
            } else {
                waited_enough &= rested >= Some(timeout);
                rested.filter(|&rested| rested >= outside_max).map(|_| Stuck::Sleeps { thread: index as u32 })
            };
            all &= found.is_some();
            // Prefer to report a spinning thread, because a sleeping one may be waiting for it.
            if matches!(found, Some(Stuck::Spins { .. })) || verdict.is_none() {
                verdict = found.or(verdict);
            }
        }
        waited_enough |= matches!(verdict, Some(Stuck::Spins { .. }));
        let is_due = all && waited_enough && still >= outside_max;
        match verdict {
            Some(stuck) if is_due && !self.any_can_continue(slots, kernel, now) => Verdict::Stuck(stuck),
            _ => self.locked_out(slots, kernel, now).map_or(Verdict::Going, Verdict::Stuck),
        }
    }

    /// Returns how long a thread may sleep outside recorded operations. Most system calls wait for something outside
    /// the recording, which may be slower this time.
    fn timeout(&self, call: Option<SystemCall>, slots: &[TurnSlot], pid: u32) -> Duration {
        let alive = |slot: &TurnSlot| !matches!(slot.state.load(Acquire), turn::UNBORN | turn::ENDED);
        let alone = || slots.iter().all(|slot| slot.pid.load(Relaxed) == pid || !alive(slot));
        match call.map(|call| call.number) {
            Some(FUTEX) | None => self.outside_max,
            Some(WAIT4 | WAITID) if alone() => CHILDREN_MIN.max(self.outside_max * 2),
            Some(_) => SYSCALL_SLEEP_MIN.max(self.outside_max * 2),
        }
    }
}

/// The number of events and system calls that the threads have replayed. Its change is the progress of a replay.
pub fn records(slots: &[TurnSlot]) -> u64 {
    let of_thread = |slot: &TurnSlot| slot.events.load(Acquire).wrapping_add(slot.calls.load(Relaxed));
    slots.iter().map(of_thread).fold(0, u64::wrapping_add)
}

fn lives(slot: &TurnSlot, kernel: &impl Kernel) -> bool {
    let (pid, tid) = (slot.pid.load(Relaxed), slot.tid.load(Relaxed));
    // ID 0 means that the thread was created but has not published its ID yet.
    tid == 0 || kernel.state(pid, tid).is_some()
}

/// Whether the thread is reading from a terminal. A user may take any amount of time to type.
fn waits_for_input(call: Option<SystemCall>, pid: u32) -> bool {
    let Some(call) = call.filter(|call| call.number == READ) else { return false };
    let target = std::fs::read_link(procfs::descriptor_path(pid, call.arguments[0])).unwrap_or_default();
    target.starts_with("/dev/pts") || target.starts_with("/dev/tty")
}

#[cfg(test)]
mod tests;
