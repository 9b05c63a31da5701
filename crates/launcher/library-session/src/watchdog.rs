//! Monitors a running replay through the control block and decides whether it has ended as recorded, diverged or
//! stalled.
//!
//! The watchdog also re-sends the external signals that ended processes in the recording: the user's Ctrl-C, or a
//! `SIGKILL`.

mod activity;

use crate::control::{Control, Progress};
use crate::family::{self, Family};
use crate::{LibraryError, LibraryTrace, Replay};
use activity::Activity;
use relive_processes::launch::signals;
use relive_processes::launch::supervise::{Outcome, SupervisedChild};
use relive_processes::procfs;
use relive_tape::control::Failure;
use relive_tape::header::{Ending, Kind};
use relive_tape::part_id;
use relive_trace::library::Part;
use relive_trace::manifest;
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a replay that has no events left must be idle before it is ended as the recording was. The signal that
/// ended the recording, or `SIGKILL`, is then sent silently.
const IDLE_BEFORE_END: Duration = Duration::from_millis(400);
/// A report names at most this many waiting threads.
const WAITS_SHOWN: usize = 8;

/// How a replay has ended.
#[derive(Debug)]
pub enum Verdict {
    /// Every event was replayed, and every process ended as recorded.
    AsRecorded,
    /// Every event was replayed. The recording was ended from outside, for this reason.
    RecordingEnds(String),
    /// The user has ended the replay with this signal.
    Interrupted(i32),
    /// The replay diverged from the recording.
    Diverged(Divergence),
}

/// A description of a divergence.
#[derive(Debug)]
pub struct Divergence {
    /// The difference, in one line.
    pub headline: String,
    /// For a stall, what each thread or processor waits for.
    pub waits: Vec<String>,
    /// Every event was replayed, and only the output differs.
    pub is_of_output: bool,
}

/// The first process of a part.
#[derive(Debug)]
pub(crate) struct Running<'a> {
    pub(crate) part: &'a Part,
    pub(crate) child: SupervisedChild,
    pub(crate) outcome: Option<Outcome>,
}

pub(crate) struct Watchdog<'a> {
    trace: &'a LibraryTrace,
    control: &'a Control<'a>,
    family: &'a Family,
    parts: BTreeSet<u64>,
    activity: Activity,
    /// How many times the watchdog has re-sent the signals that ended the recording.
    signals_sent: u32,
}

fn diverged(headline: String) -> Verdict {
    Verdict::Diverged(Divergence { headline, waits: Vec::new(), is_of_output: false })
}

/// Why the recording of a part ended, if the program did not end by itself.
fn external_end(part: &Part) -> Option<String> {
    const CRASHES: [Signal; 6] = [Signal::ILL, Signal::TRAP, Signal::ABORT, Signal::BUS, Signal::FPE, Signal::SEGV];
    let killed = match part.outcome {
        None => return Some("it was not finished".to_owned()),
        Some(manifest::Outcome::Killed(signal)) => Some(signal),
        Some(manifest::Outcome::Exited(_)) => None,
    };
    let killed = killed.filter(|&signal| !CRASHES.iter().any(|crash| crash.as_raw() == i32::from(signal)));
    part.stopped
        .clone()
        .or(killed.or(part.interrupted).map(|signal| format!("it was ended by {}", signals::name(signal.into()))))
}

/// The failure that a process has reported, if any.
pub(crate) fn reported(trace: &LibraryTrace, control: &Control<'_>) -> Result<Option<Divergence>, LibraryError> {
    let Some(reported) = control.reported() else { return Ok(None) };
    if reported.failure != Failure::Diverged {
        return Err(LibraryError::Refused { action: "replay", path: trace.folder().to_owned(), why: reported.message });
    }
    let owner = reported.tape.map_or_default(|tape| format!("{}: ", trace.describe(tape)));
    Ok(Some(Divergence { headline: owner + &reported.message, waits: Vec::new(), is_of_output: false }))
}

impl<'a> Watchdog<'a> {
    pub(crate) fn new(replay: &Replay<'a>, control: &'a Control<'a>, family: &'a Family) -> Self {
        let parts = replay.parts.iter().map(|part| part_id(&part.name)).collect();
        Self { trace: replay.trace, control, family, parts, activity: Activity::new(replay), signals_sent: 0 }
    }

    fn slots(&self) -> Vec<Progress<'a>> {
        self.control.progress().into_iter().filter(|slot| self.parts.contains(&slot.tape.header.part)).collect()
    }

    /// Polls the replay once. Returns the verdict if the replay is over.
    pub(crate) fn poll(&mut self, running: &[Running<'_>]) -> Result<Option<Verdict>, LibraryError> {
        let has_ended = running.iter().all(|part| part.outcome.is_some());
        // The slots of a process are final only if they are read after it has exited.
        let started = self.slots().into_iter().filter(|slot| slot.tape.header.kind == Kind::Process && slot.pid != 0);
        let gone: BTreeSet<u64> =
            started.filter(|slot| !procfs::alive(slot.pid)).map(|slot| slot.tape.header.id).collect();
        let is_empty = has_ended && self.family.members().iter().all(|&(pid, _)| !procfs::alive(pid));
        let slots = self.slots();
        if let Some(divergence) = reported(self.trace, self.control)? {
            return Ok(Some(Verdict::Diverged(divergence)));
        }
        let mut ended = slots.iter().filter(|slot| is_empty || gone.contains(&slot.tape.header.process));
        if let Some(headline) = ended.find_map(|slot| self.difference(slot, &slots)) {
            return Ok(Some(diverged(headline)));
        }
        let is_drained = slots.iter().all(Progress::is_drained);
        let is_due_to_end = |slot: &Progress<'_>| {
            let header = &slot.tape.header;
            header.kind == Kind::Process
                && header.ending != Ending::Unknown
                && slot.pid != 0
                && !gone.contains(&header.id)
        };
        if has_ended && is_drained && !slots.iter().any(is_due_to_end) {
            return Ok(Some(conclude(running)));
        }
        let first_processes: Vec<u32> = running.iter().map(|part| part.child.pid()).collect();
        self.activity.sample(slots.iter().map(|slot| slot.done).sum(), self.family, |zombie| {
            if !first_processes.contains(&zombie) {
                family::reap(zombie);
            }
        });
        let is_stalled = self.activity.is_stalled();
        let is_settled = is_drained && self.activity.has_been_idle(IDLE_BEFORE_END);
        if (is_settled || is_stalled) && self.end_as_recorded(running, &slots, is_stalled) {
            self.activity.restart();
            return Ok(None);
        }
        let waits =
            |slot: &Progress<'_>| slot.is_waiting || slot.tape.header.kind == Kind::Processor && !slot.is_drained();
        Ok((is_stalled && (has_ended || slots.iter().any(waits))).then(|| self.stall(&slots)))
    }

    /// Describes how the replay of a tape differs from the recording, once its process has exited.
    fn difference(&self, slot: &Progress<'_>, slots: &[Progress<'_>]) -> Option<String> {
        let (header, owner) = (&slot.tape.header, || self.trace.describe(slot.tape));
        if !slot.is_drained() {
            let process = slots.iter().find(|other| other.tape.header.id == header.process);
            return Some(match process.filter(|process| process.pid != 0) {
                None => format!("{} is missing: its process never started", owner()),
                Some(process) => {
                    let end = if process.ending == Ending::Unknown {
                        "was killed".to_owned()
                    } else {
                        process.ending.to_string()
                    };
                    format!("{}: the process {end} after {} of {} recorded events", owner(), slot.done, header.events)
                }
            });
        }
        let differs = match (header.kind, header.ending, slot.ending) {
            (Kind::Process, Ending::Crashed(_), _) | (Kind::Process, Ending::Exited(_), Ending::Crashed(_)) => {
                header.ending != slot.ending
            }
            _ => false,
        };
        differs.then(|| format!("{} {}, but {} in the recording", owner(), slot.ending, header.ending))
    }

    /// Sends the signals that came from outside in the recording. Returns `false` if there are none left to send.
    fn end_as_recorded(&mut self, running: &[Running<'_>], slots: &[Progress<'_>], is_stalled: bool) -> bool {
        let is_drained = slots.iter().all(Progress::is_drained);
        let mut targets = Vec::new();
        for Running { part, child, .. } in
            running.iter().filter(|it| it.outcome.is_none() && external_end(it.part).is_some())
        {
            // A handler of the user's signal may have recorded events, so send that signal even if events remain.
            let signal = match part.interrupted.and_then(|signal| Signal::from_named_raw(signal.into())) {
                Some(signal) if self.signals_sent == 0 => signal,
                Some(_) if !is_stalled => continue,
                _ if is_drained => Signal::KILL,
                _ => continue,
            };
            let family = procfs::descendants(child.pid(), &[]).into_iter().map(|(pid, _)| pid);
            targets.extend([child.pid()].into_iter().chain(family).map(|pid| (pid, signal)));
        }
        if targets.is_empty() && is_stalled && is_drained {
            // The command is waiting for a process that was killed externally in the recording.
            let was_killed = |slot: &&Progress<'_>| {
                (slot.tape.header.kind, slot.tape.header.ending) == (Kind::Process, Ending::Unknown) && slot.pid != 0
            };
            targets.extend(
                slots.iter().filter(was_killed).filter(|it| procfs::alive(it.pid)).map(|it| (it.pid, Signal::KILL)),
            );
        }
        self.signals_sent += u32::from(!targets.is_empty());
        targets.iter().map(|&(pid, signal)| procfs::signal(pid, signal)).count() > 0
    }

    fn stall(&self, slots: &[Progress<'_>]) -> Verdict {
        let mut open: Vec<_> = slots.iter().filter(|slot| slot.is_waiting || !slot.is_drained()).collect();
        // List first the threads that have not started or are not waiting for relive, because they are the likely
        // cause.
        open.sort_by_key(|slot| {
            (slot.pid != 0, slot.is_waiting, self.trace.process_number(slot.tape), slot.tape.header.name)
        });
        let describe = |slot: &&Progress<'_>| {
            let (owner, note) = (self.trace.describe(slot.tape), self.control.note(slot));
            match slot.tape.header.kind {
                Kind::Processor if slot.pid == 0 => format!("{owner} is missing: it has not started"),
                kind if slot.is_waiting || kind == Kind::Processor && !note.is_empty() => format!("{owner}: {note}"),
                _ => format!("{owner} has replayed {} of its {} events", slot.done, slot.tape.header.events),
            }
        };
        let mut waits: Vec<String> = open.iter().take(WAITS_SHOWN).map(describe).collect();
        waits.extend((open.len() > WAITS_SHOWN).then(|| format!("and {} more", open.len() - WAITS_SHOWN)));
        Verdict::Diverged(Divergence {
            headline: format!("no event for {:.1?}", self.activity.quiet()),
            waits,
            is_of_output: false,
        })
    }
}

/// The verdict on a replay that has no events left, and whose commands have ended.
fn conclude(running: &[Running<'_>]) -> Verdict {
    let mut verdict = Verdict::AsRecorded;
    for Running { part, outcome, .. } in running {
        let recorded = part.outcome.map(Outcome::from);
        match (external_end(part), recorded, *outcome) {
            (Some(why), ..) => verdict = Verdict::RecordingEnds(why),
            (None, Some(recorded), Some(replayed)) if recorded != replayed => {
                let program = part.command[0].as_path().display().to_string();
                let (program, replayed, recorded) = (program.escape_debug(), replayed.describe(), recorded.describe());
                return diverged(format!("{program} {replayed}, but {recorded} in the recording"));
            }
            _ => {}
        }
    }
    verdict
}
