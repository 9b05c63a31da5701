//! Replays parts of a trace: starts their commands, and runs them under the watchdog.

use crate::control::Control;
use crate::family::Family;
use crate::watchdog::{Divergence, Running, Verdict, Watchdog};
use crate::{LibraryError, LibraryTrace, command};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::Woken;
use relive_store::event_log::{self, EventLogs};
use relive_store::printed::{Extent, Printed};
use relive_tape::header::{Ending, Kind};
use relive_tape::part_id;
use relive_trace::library::Part;
use relive_trace::manifest::Outcome;
use rustix::fs::{MemfdFlags, memfd_create};
use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

/// How often the watchdog polls the replay.
pub(crate) const TICK: Duration = Duration::from_millis(20);
/// Parts start with their recorded delays, so that a server is up before its client, but at most this far apart.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// What to replay.
#[derive(Clone, Debug)]
pub struct Replay<'a> {
    /// The trace.
    pub trace: &'a LibraryTrace,
    /// The parts that run on this host.
    pub parts: Vec<&'a Part>,
    /// The runtime to preload.
    pub runtime: &'a Path,
    /// The time without progress that counts as a divergence; `None` derives it from the recording.
    pub idle_timeout: Option<Duration>,
    /// RPC messages may differ from the recording.
    pub allows_other_data: bool,
    /// The output must not differ.
    pub checks_output: bool,
}

/// Where the output of a replay goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Output {
    /// Standard output is returned in [`Replayed::output`].
    pub is_captured: bool,
    /// Nothing is shown.
    pub is_hidden: bool,
}

/// The result of a replay.
#[derive(Debug)]
pub struct Replayed {
    /// How the replay ended.
    pub verdict: Verdict,
    /// The standard output of all parts, one after the other, if it was captured.
    pub output: Vec<u8>,
    /// A difference that may be harmless.
    pub warning: Option<String>,
}

impl Replay<'_> {
    /// Replays once. No process of the replay outlives this call.
    ///
    /// # Errors
    /// [`LibraryError`] if a command cannot start, or a process refuses to be replayed.
    pub fn run(&self, output: Output) -> Result<Replayed, LibraryError> {
        self.run_with(&Control::for_replay(self)?, output)
    }

    /// Replays once without output, and writes the events into `logs`.
    ///
    /// # Errors
    /// As [`Replay::run`], or if the log cannot be created.
    pub fn collect_events(&self, logs: &EventLogs) -> Result<Verdict, LibraryError> {
        let (control, path) = (Control::for_replay(self)?, logs.log(0));
        event_log::start(&path)
            .and_then(|()| control.set_event_log(&path))
            .map_err(LibraryError::of("create", &path))?;
        Ok(self.run_with(&control, Output { is_captured: false, is_hidden: true })?.verdict)
    }

    fn run_with(&self, control: &Control<'_>, output: Output) -> Result<Replayed, LibraryError> {
        let failed = |action| LibraryError::of(action, self.trace.folder());
        let held = BlockedSignals::new().map_err(failed("replay"))?;
        let family = Family::with_orphans();
        let mut captures = Vec::new();
        let mut copies = Vec::new();
        let mut redirect = |part: &Part, command: &mut std::process::Command| {
            let printed = if self.checks_output { Printed::new(self.trace.folder(), Some(&part.name))? } else { None };
            copies.push(printed.filter(Printed::is_recorded).inspect(|printed| printed.pass_to(command)));
            if output.is_hidden {
                command.stdout(Stdio::null()).stderr(Stdio::null());
            }
            if output.is_captured {
                captures.push(File::from(memfd_create("relive-output", MemfdFlags::CLOEXEC)?));
                let capture = &captures[captures.len() - 1];
                // Processes that share a memfd do not serialise their writes unless they append.
                rustix::fs::fcntl_setfl(capture, rustix::fs::OFlags::APPEND)?;
                command.stdout(capture.try_clone()?);
            }
            Ok(())
        };
        let verdict = self
            .start(control, &held, &mut redirect)
            .and_then(|running| self.watch(Watchdog::new(self, control, &family), &held, running));
        family.kill();
        let mut captured = Vec::new();
        for mut capture in captures {
            capture.rewind().and_then(|()| capture.read_to_end(&mut captured)).map_err(failed("read the output of"))?;
        }
        let verdict = self.check_output(verdict?, &copies).map_err(failed("check the output of"))?;
        Ok(Replayed { verdict, output: captured, warning: control.warning() })
    }

    /// Turns `verdict` into a divergence if a part has printed something else than in the recording. `copies` has an entry
    /// for each part.
    fn check_output(&self, verdict: Verdict, copies: &[Option<Printed>]) -> io::Result<Verdict> {
        for (part, printed) in self.parts.iter().zip(copies) {
            let Some(printed) = printed else { continue };
            // A process that was killed may have got further in either run, and a shell may or may not report its end.
            let mut processes = self.trace.of_kind(Kind::Process).filter(|it| it.header.part == part_id(&part.name));
            let have_exited = processes.all(|it| matches!(it.header.ending, Ending::Exited(_)));
            let extent = match (&verdict, part.outcome) {
                (Verdict::AsRecorded, Some(Outcome::Exited(_))) if have_exited => Extent::All,
                (Verdict::AsRecorded | Verdict::RecordingEnds(_), _) => Extent::Start,
                _ => break,
            };
            if let Some(difference) = printed.difference(part.format, extent)? {
                let headline = format!("part `{}`: {difference}", part.name);
                return Ok(Verdict::Diverged(Divergence { headline, waits: Vec::new(), is_of_output: true }));
            }
        }
        Ok(verdict)
    }

    /// Starts the commands of the parts, calling `adjust` on each one first.
    pub(crate) fn start(
        &self,
        control: &Control<'_>,
        held: &BlockedSignals,
        adjust: &mut dyn FnMut(&Part, &mut std::process::Command) -> io::Result<()>,
    ) -> Result<Vec<Running<'_>>, LibraryError> {
        let mut running: Vec<Running<'_>> = Vec::new();
        for &part in &self.parts {
            if let Some(previous) = running.last() {
                std::thread::sleep(Duration::from_millis(part.started_ms - previous.part.started_ms).min(DELAY_MAX));
            }
            let mut command = command::prepare(part, self.runtime, control)?;
            adjust(part, &mut command).map_err(LibraryError::of("start", command.get_program()))?;
            running.push(Running { part, child: command::start(&mut command, held)?, outcome: None });
        }
        Ok(running)
    }

    fn watch(
        &self,
        mut watchdog: Watchdog<'_>,
        held: &BlockedSignals,
        mut running: Vec<Running<'_>>,
    ) -> Result<Verdict, LibraryError> {
        loop {
            let mut timeout = TICK;
            for part in running.iter_mut().filter(|part| part.outcome.is_none()) {
                let woken = part.child.wait(held, None, Some(std::mem::take(&mut timeout)));
                if let Woken::Ended(outcome) = woken.map_err(LibraryError::of("replay", self.trace.folder()))? {
                    part.outcome = Some(outcome);
                }
            }
            std::thread::sleep(timeout);
            held.to_forward();
            if let Some(signal) = held.termination_signal() {
                return Ok(Verdict::Interrupted(signal));
            }
            if let Some(verdict) = watchdog.poll(&running)? {
                return Ok(verdict);
            }
        }
    }
}
