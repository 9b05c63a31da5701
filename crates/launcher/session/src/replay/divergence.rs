//! Builds the report of a divergence: what was recorded, what the program did instead, the state of each thread, and
//! the likely cause.
//!
//! Source locations are read from the replayed processes, so a report must be built while they are alive.

mod blame;
mod crash;
mod mpi;
pub mod symbolize;
mod thread_pc;

use super::gaps;
use crate::replay::watchdog::Stuck;
pub use blame::has_parallel_threads;
use blame::{NOT_AT_THIS_LEVEL, NOT_RECORDED, SHARES_MEMORY, UNPLACED_SIGNAL, is_vague, with_unplaced_signal};
use relive_control_block::control_block::ControlBlock;
use relive_order::Kind;
use relive_processes::launch::signals;
use relive_processes::launch::supervise::Outcome;
use relive_store::recorded_paths::RecordedPaths;
use relive_trace::control::flag;
use relive_trace::control::{Divergence, TurnSlot, cause, turn};
use relive_trace::record::{TIMED_WAITS, instruction};
use relive_trace::recording::Recording;
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use symbolize::Symbolizer;

/// The most threads that a report describes.
const LISTED_THREADS_MAX: usize = 16;

/// The next step that is most likely to help the user. The CLI turns it into a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// Record again, with the program's inputs.
    RecordInputs,
    /// Record again at the serial level.
    RecordSerial,
    /// Look at the divergence in gdb, and report it: relive knows no reason for it.
    Report,
    /// Replay without comparing the contents of messages, or output that may depend on a redacted value.
    AllowOtherData,
    /// Replay all processes instead of one.
    ReplayAllProcesses,
    /// Look at the divergence in gdb.
    Debug,
}

/// The text of a divergence report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// Which thread did what instead of what was recorded, and where.
    pub headline: String,
    /// One line for each other live thread, with its progress and state.
    pub thread_lines: Vec<String>,
    /// The likely cause. Empty if the program has not diverged, and the headline says why it cannot be replayed.
    pub likely: String,
    /// The timeouts that have expired, as text to append to the cause.
    pub timeouts: String,
    /// What the user can do about it.
    pub remedy: Remedy,
    /// If a thread spins or blocks outside any recorded operation: its index and the number of events that it has
    /// completed.
    pub stuck_spin: Option<(u32, u64)>,
    /// The executable of the process that diverged, if that is known.
    pub program: Option<PathBuf>,
}

/// The inputs of a report. The replayed processes must still be alive.
pub struct ReportContext<'a> {
    recording: &'a Recording,
    shared: &'a ControlBlock,
    derived: bool,
    names: RecordedPaths,
    symbolizers: BTreeMap<u32, Symbolizer>,
}

fn call_name(number: u64) -> String {
    let instruction = || u16::try_from(number).ok().and_then(instruction::name);
    match relive_syscall_table::find(number as usize).map(|call| call.name).or_else(instruction) {
        Some(name) => name.to_owned(),
        None if number == u64::MAX => "none".to_owned(),
        None => number.to_string(),
    }
}

impl<'a> ReportContext<'a> {
    pub(crate) fn new(
        recording: &'a Recording,
        shared: &'a ControlBlock,
        derived: bool,
        recorded: RecordedPaths,
    ) -> Self {
        Self { recording, shared, derived, names: recorded, symbolizers: BTreeMap::new() }
    }

    /// Reports a divergence that a replayed process has detected.
    pub fn reported(mut self, d: &Divergence) -> Report {
        let (thread, event) = (d.thread.load(Relaxed), d.event.load(Relaxed));
        let (expected, found) = (d.expected.load(Relaxed), d.found.load(Relaxed));
        let did = kind_name(d.did.load(Relaxed));
        let total = self.total(thread);
        let number = event + 1;
        let (what, likely) = match d.cause.load(Relaxed) {
            cause::HASH => (
                format!("event {number} of {total}: one of its last 256 operations differs in kind from the recording"),
                NOT_RECORDED,
            ),
            cause::CLOCK => (
                format!(
                    "event {number} of {total}: {did} follows a different operation than in the recording (recorded \
                     timestamp {expected}, object clock {found})"
                ),
                NOT_RECORDED,
            ),
            cause::MORE_EVENTS => (format!("{did} after the last of its {total} recorded events"), NOT_RECORDED),
            cause::FEWER_EVENTS => (format!("it ended after {event} of {total} recorded events"), NOT_RECORDED),
            cause::MORE_THREADS => {
                (format!("event {number} of {total}: {did} of a thread that is not in the recording"), NOT_RECORDED)
            }
            cause::VALUE => (
                format!("event {number} of {total}: {did}, but the recording has a different operation here"),
                NOT_RECORDED,
            ),
            cause::BUSY => (
                format!("event {number} of {total}: {did}, but the object {:#x} is not free", d.object.load(Relaxed)),
                NOT_RECORDED,
            ),
            cause::FAILED => (
                format!("event {number} of {total}: {did} returned {}, expected {}", found as i64, expected as i64),
                "resource limits, free memory, files or input differ from the recording",
            ),
            cause::CALL => {
                let (found, expected) = (call_name(found), call_name(expected));
                (
                    format!("before event {number} of {total}: system call {found}, but the recording has {expected}"),
                    NOT_RECORDED,
                )
            }
            cause::OUTPUT => {
                (format!("after event {event} of {total}: its output differs from the recording"), NOT_RECORDED)
            }
            cause::NONFATAL_OUTPUT => return self.passable_output(d, "its output to a file"),
            cause::REDACTED_OUTPUT => return self.passable_output(d, "its output"),
            cause::SCHEDULE => (format!("after event {event} of {total}: it misses a context switch"), NOT_RECORDED),
            cause::INVARIANT => (self.broken_invariant(), "a bug in relive"),
            cause::CRASH => return self.other_crash(d),
            cause::MPI => self.mpi_text(d),
            cause::KILLED => (crashed(event, total, found), NOT_RECORDED),
            cause::SHARED => (
                format!("event {number} of {total}: it shares writable memory with its child processes"),
                SHARES_MEMORY,
            ),
            cause::ADDRESS => (
                format!("before event {number} of {total}: can't map memory at {expected:#x} as recorded"),
                "the address layout changed because limits, environment or libraries differ, or ASLR is on",
            ),
            _ => (format!("event {number} of {total}: its recorded stream is damaged"), "a bug in relive"),
        };
        let of_call = matches!(d.cause.load(Relaxed), cause::CALL | cause::OUTPUT);
        let place = self.divergence_location(thread, d.pc.load(Relaxed), of_call);
        let report = self.finish(thread, &what, place, likely.to_owned());
        if mpi::is_other_data(likely) { Report { remedy: Remedy::AllowOtherData, ..report } } else { report }
    }

    fn broken_invariant(&self) -> String {
        let statement: String = self.shared.control().broken.letters().collect();
        format!("internal error: the invariant \"{statement}\" is broken")
    }

    /// Reports `output` after which the replay goes on: that of a `pwrite`, or any output if values were redacted.
    fn passable_output(mut self, d: &Divergence, output: &str) -> Report {
        let (thread, event) = (d.thread.load(Relaxed), d.event.load(Relaxed));
        let what = format!("after event {event} of {}: {output} differs from the recording", self.total(thread));
        let place = self.divergence_location(thread, d.pc.load(Relaxed), true);
        let report = self.finish(thread, &what, place, NOT_RECORDED.to_owned());
        if report.remedy == Remedy::Debug { Report { remedy: Remedy::AllowOtherData, ..report } } else { report }
    }

    /// Reports a replay that the watchdog has declared stuck.
    pub fn stuck(mut self, stuck: Stuck) -> Report {
        let (Stuck::AllWait { thread }
        | Stuck::Spins { thread }
        | Stuck::Sleeps { thread }
        | Stuck::GoesOn { thread }
        | Stuck::Vanished { thread }) = stuck;
        let slot = &self.shared.turns()[thread as usize];
        let (event, total) = (slot.events.load(Acquire), self.total(thread));
        let place = self.thread_location(slot);
        let at = place.as_deref().unwrap_or("an unknown location");
        let name = self.recording.name(thread);
        let outside = |does: &str| {
            let what = format!("after event {event} of {total}: {does} outside any recorded operation");
            (what, format!("thread {name} {does} at {at}: {NOT_AT_THIS_LEVEL}"))
        };
        let (what, likely) = match stuck {
            Stuck::AllWait { .. } => {
                let waits = self.state(slot);
                (
                    format!("after event {event} of {total}: it {waits}, and no thread can continue"),
                    NOT_RECORDED.to_owned(),
                )
            }
            Stuck::GoesOn { .. } => (
                format!("{} after the last of its {total} recorded events", kind_name(slot.kind.load(Relaxed))),
                NOT_RECORDED.to_owned(),
            ),
            Stuck::Spins { .. } if slot.unplaced_signals.load(Relaxed) > 0 => {
                (outside("spins").0, UNPLACED_SIGNAL.to_owned())
            }
            Stuck::Spins { .. } => outside("spins"),
            Stuck::Sleeps { .. } => outside("blocks"),
            Stuck::Vanished { .. } => {
                (format!("it ended after {event} of {total} recorded events"), NOT_RECORDED.to_owned())
            }
        };
        let stuck_spin = matches!(stuck, Stuck::Spins { .. } | Stuck::Sleeps { .. }).then_some((thread, event));
        Report { stuck_spin, ..self.finish(thread, &what, place, likely) }
    }

    /// Reports a process that ended differently from the recording.
    pub fn ended(mut self, recorded: Outcome, found: Outcome) -> Report {
        let headline = format!("the program {}, but in the recording it {}", found.describe(), recorded.describe());
        if found == Outcome::Killed(Signal::BUS.as_raw()) && self.shared.lacks_pool() {
            let headline = headline + "; a replay of shared mappings needs an unlimited file size (ulimit -f)";
            let (thread_lines, likely) = (Vec::new(), String::new());
            let timeouts = String::new();
            return Report {
                headline,
                thread_lines,
                likely,
                timeouts,
                remedy: Remedy::Debug,
                stuck_spin: None,
                program: None,
            };
        }
        let (mut likely, mut remedy) = self.advise(0, NOT_RECORDED.to_owned());
        if self.shared.turns().iter().any(|slot| slot.unplaced_signals.load(Relaxed) > 0) {
            (likely, remedy) = with_unplaced_signal(&likely, remedy);
        }
        let timeouts = gaps::timeouts(&self.recording.manifest, self.shared);
        Report {
            headline,
            thread_lines: self.thread_lines(u32::MAX),
            likely,
            timeouts,
            remedy,
            stuck_spin: None,
            program: None,
        }
    }

    /// Reports the first thread that has recorded events left, if any, after the process has ended as recorded.
    pub(crate) fn incomplete(self, totals: &[u64]) -> Option<Report> {
        let turns = self.shared.turns();
        let thread = turns.iter().zip(totals).position(|(slot, &total)| slot.events.load(Acquire) < total)? as u32;
        let (event, total) = (turns[thread as usize].events.load(Acquire), self.total(thread));
        Some(self.finish(
            thread,
            &format!("it ended after {event} of {total} recorded events"),
            None,
            NOT_RECORDED.into(),
        ))
    }

    fn finish(mut self, thread: u32, what: &str, place: Option<String>, likely: String) -> Report {
        let at = place.map_or_default(|place| format!(", at {place}"));
        let headline = format!("thread {}, {what}{at}", self.recording.name(thread));
        let slot = self.shared.turns().get(thread as usize);
        let has_missed =
            slot.is_some_and(|slot| slot.unplaced_signals.load(Relaxed) > slot.seeks_signal_point.load(Relaxed));
        let is_vague = is_vague(&likely);
        let (mut likely, mut remedy) = self.advise(thread, likely);
        if has_missed && is_vague {
            (likely, remedy) = with_unplaced_signal(&likely, remedy);
        }
        let image = self.recording.process_of(thread).map_or(0, |process| process.index);
        let program = slot.and_then(|slot| Some(self.names.executable(image, slot.pid.load(Relaxed))?.recorded));
        let timeouts = gaps::timeouts(&self.recording.manifest, self.shared);
        Report {
            headline,
            thread_lines: self.thread_lines(thread),
            likely,
            timeouts,
            remedy,
            stuck_spin: None,
            program,
        }
    }

    fn thread_lines(&mut self, except: u32) -> Vec<String> {
        // A race analysis shows only the headline, and the threads' places may need the debug information of libc.
        if self.shared.control().flags & (flag::RACES | flag::RACES_WATCHED) != 0 {
            return Vec::new();
        }
        let live = |slot: &TurnSlot| !matches!(slot.state.load(Acquire), turn::UNBORN | turn::ENDED);
        let turns = self.shared.turns();
        let mut threads: Vec<u32> =
            (0..turns.len() as u32).filter(|&index| index != except && live(&turns[index as usize])).collect();
        // List finished threads last, because their processes may have ended.
        threads.sort_by_key(|&index| {
            let slot = &turns[index as usize];
            (slot.events.load(Acquire) >= self.total(index), slot.state.load(Acquire) != turn::WAITING)
        });
        let mut lines: Vec<String> =
            threads.iter().take(LISTED_THREADS_MAX).map(|&index| self.thread_line(index)).collect();
        if let Some(more) = threads.len().checked_sub(LISTED_THREADS_MAX).filter(|&more| more > 0) {
            lines.push(format!("and {more} more threads"));
        }
        lines
    }

    fn thread_line(&mut self, thread: u32) -> String {
        let slot = &self.shared.turns()[thread as usize];
        let (events, total) = (slot.events.load(Acquire), self.total(thread));
        let state = self.state(slot);
        let at = self.thread_location(slot).map_or_default(|place| format!(", at {place}"));
        format!("thread {}: {events} of {total} events, {state}{at}", self.recording.name(thread))
    }

    fn state(&self, slot: &TurnSlot) -> String {
        match slot.state.load(Acquire) {
            turn::RUNNING => "runs".to_owned(),
            turn::WAITING => format!("waits in {} {}", kind_name(slot.kind.load(Relaxed)), self.awaited(slot)),
            turn::BLOCKED => "is blocked".to_owned(),
            turn::SUSPENDED => "is switched out".to_owned(),
            turn::IN_MPI => format!("is in {}", relive_mpi::function_name(slot.mpi_function.load(Relaxed))),
            turn::TIMED_WAIT => "waits for other threads to catch up after a timed wait".to_owned(),
            turn::PARKED => "has reached the end of the recording".to_owned(),
            _ => "is stopped at a divergence".to_owned(),
        }
    }

    /// Describes what a thread is waiting for. In strict timestamp order `wants` is a timestamp. With a derived order,
    /// and at the end of a process, it is an event count.
    fn awaited(&self, slot: &TurnSlot) -> String {
        let (other, wants) = (slot.waits_for.load(Relaxed), slot.wants.load(Relaxed));
        let Some(stream) = self.recording.thread(other) else { return "for a thread that was not recorded".to_owned() };
        if wants & TIMED_WAITS != 0 {
            return format!("for thread {} to finish a timed wait", self.recording.name(other));
        }
        let done = self.shared.turns()[other as usize].events.load(Acquire);
        let until = stream.index().events_until(wants.saturating_sub(1));
        let event = if self.derived || until <= done { wants } else { until };
        format!("for event {event} of thread {}", self.recording.name(other))
    }

    fn total(&self, thread: u32) -> u64 {
        self.recording.thread(thread).map_or(0, |thread| thread.events)
    }

    /// Returns the source location of a thread's divergence, normally the call site of the return address `address`. If
    /// there is no address, or the divergence is `in_call` (a system call) and the address is not in the program,
    /// searches the thread's stack.
    fn divergence_location(&mut self, thread: u32, address: u64, in_call: bool) -> Option<String> {
        let slot = self.shared.turns().get(thread as usize)?;
        let (pid, tid) = (slot.pid.load(Relaxed), slot.tid.load(Relaxed));
        // The replay may have named any process, and this one is stopped with `ptrace`.
        let is_member = self.shared.is_mapped_by(pid);
        let places = self.symbolizer_of(pid);
        if address == 0 || in_call && !places.is_program_code(address) {
            is_member.then(|| thread_pc::diverged_thread(places, pid, tid))?
        } else {
            places.call_site(address)
        }
    }

    fn thread_location(&mut self, slot: &TurnSlot) -> Option<String> {
        let (pid, tid) = (slot.pid.load(Relaxed), slot.tid.load(Relaxed));
        if slot.state.load(Acquire) == turn::RUNNING {
            return self.shared.is_mapped_by(pid).then(|| thread_pc::thread(self.symbolizer_of(pid), pid, tid))?;
        }
        let address = slot.pc.load(Relaxed);
        self.symbolizer_of(pid).call_site(address)
    }

    fn symbolizer_of(&mut self, pid: u32) -> &mut Symbolizer {
        self.symbolizers.entry(pid).or_insert_with(|| Symbolizer::of(pid).with_recorded_paths(&self.names))
    }
}

fn kind_name(code: u32) -> &'static str {
    Kind::from_code(code as u8).map_or("an operation", Kind::name)
}

/// Describes a child process that `signal` killed although it ended by itself in the recording. Signal 0 means the
/// reverse: a recorded crash did not happen.
fn crashed(event: u64, total: u64, signal: u64) -> String {
    if signal == 0 {
        return format!("after event {event} of {total}: it crashed in the recording, but not in this replay");
    }
    let signal = signals::name(signal as i32);
    format!("after event {event} of {total}: it was killed by {signal}, but not in the recording")
}
