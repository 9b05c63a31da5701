//! The checks for one guest in one mode.

use super::registry::{Guest, Promise};
use super::run::Ended;
use super::{Recording, Settings, build::Program, compare_runs, debugger};
use crate::timed::TOOL_FAILED;
use crate::{long, needs, runs};
use std::collections::BTreeSet;
use std::time::Duration;

/// The number of replays of each recording. The first derives an order, which the others follow. `RELIVE_LONG=1` raises
/// the number.
const REPLAYS: usize = 2;
const REPLAYS_LONG: usize = 5;
/// The number of replays under `RELIVE_LONG=1` for a recording that includes its inputs.
const REPLAYS_LONG_WITH_ENVIRONMENT: usize = 3;
/// The file in which the first replay saves the derived order.
const DERIVED_ORDER_FILE: &str = "derived.order";
/// A guest that varies must show two different runs within this many.
const TRIES: usize = 40;

/// How a guest is run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Natively. The guest must succeed, and must vary if the registry says so.
    Native,
    /// Recorded. The guest must succeed and vary just as it does natively.
    Record,
    /// Recorded, then replayed.
    Replay,
    /// Recorded, then replayed under gdb.
    Gdb,
    /// Recorded with its inputs, then replayed.
    Environment,
    /// Recorded at `--level atomics` after `--learn`, then replayed.
    Atomics,
    /// Recorded at `--level atomics` without any ordered accesses from `--learn`, then replayed.
    DebugInfoOnly,
    /// Under the binary translator: run directly, and replayed.
    Dbi,
    /// Recorded at `--level serial`, then replayed. No replay may diverge, even if the guest has data races.
    Serial,
    /// The same at `--level syscall`.
    Syscall,
    /// The same through the preloaded library, as an MPI rank is.
    Preloaded,
    /// The same with `--chaos`.
    Chaos,
    /// Recorded in parallel with its inputs, then replayed with `--one-at-a-time`.
    Driven,
}

impl Mode {
    /// Every mode.
    pub const ALL: &'static [Mode] = &[
        Mode::Native,
        Mode::Record,
        Mode::Replay,
        Mode::Gdb,
        Mode::Environment,
        Mode::Atomics,
        Mode::DebugInfoOnly,
        Mode::Dbi,
        Mode::Serial,
        Mode::Syscall,
        Mode::Preloaded,
        Mode::Chaos,
        Mode::Driven,
    ];

    /// Whether `guest` runs in this mode.
    pub fn suits(self, guest: &Guest) -> bool {
        match self {
            Mode::Gdb => guest.gdb,
            Mode::Environment => guest.environment,
            Mode::Atomics => guest.atomics,
            Mode::DebugInfoOnly => guest.debug_info_only,
            Mode::Replay => guest.plain,
            Mode::Driven => guest.environment && guest.replay == Promise::Same,
            // `--chaos` ends a deadlock before the harness can.
            Mode::Chaos if guest.name == "deadlock" => false,
            Mode::Serial | Mode::Syscall | Mode::Preloaded | Mode::Chaos => {
                guest.environment || guest.atomics || guest.replay == Promise::MayDiverge
            }
            _ => true,
        }
    }

    /// The mode's name in test names and in the list of known failures.
    pub const fn name(self) -> &'static str {
        match self {
            Mode::Native => "native",
            Mode::Record => "record",
            Mode::Replay => "replay",
            Mode::Gdb => "gdb",
            Mode::Environment => "environment",
            Mode::Atomics => "atomics",
            Mode::DebugInfoOnly => "untaught",
            Mode::Dbi => "dbi",
            Mode::Serial => "serial",
            Mode::Syscall => "syscall",
            Mode::Preloaded => "preloaded",
            Mode::Chaos => "chaos",
            Mode::Driven => "driven",
        }
    }
}

fn replays_with_environment() -> usize {
    if long() { REPLAYS_LONG_WITH_ENVIRONMENT } else { REPLAYS }
}

/// The argument lines that a guest gets in a mode. Under `RELIVE_LONG=1` every mode gets all of them.
///
/// Otherwise each line is still recorded and replayed in one mode, but the slower modes skip a line that differs from
/// an earlier one only in its numbers. gdb takes seconds to start and runs the same commands each time, so it gets one
/// line.
fn argument_lines(guest: &Guest, mode: Mode) -> Vec<&String> {
    let is_main_mode = match mode {
        Mode::Native | Mode::Record | Mode::Replay => true,
        Mode::Atomics => !guest.plain && !guest.debug_info_only,
        Mode::DebugInfoOnly => !guest.plain,
        Mode::Gdb
        | Mode::Environment
        | Mode::Dbi
        | Mode::Serial
        | Mode::Syscall
        | Mode::Preloaded
        | Mode::Chaos
        | Mode::Driven => false,
    };
    if long() || is_main_mode {
        return guest.args.iter().collect();
    }
    if mode == Mode::Gdb {
        return guest.args.last().into_iter().collect();
    }
    let mut seen = BTreeSet::new();
    let without_numbers = |line: &str| line.replace(|letter: char| letter.is_ascii_digit(), "");
    guest.args.iter().filter(|line| seen.insert(without_numbers(line))).collect()
}

/// How `guest` is recorded in `mode`.
pub(crate) fn settings(guest: &Guest, mode: Mode) -> Settings {
    let flags: &[&str] = match mode {
        Mode::Serial => &["--level=serial"],
        Mode::Syscall => &["--level=syscall"],
        Mode::Preloaded => &["--level=preloaded"],
        Mode::Chaos => &["--chaos"],
        Mode::Environment | Mode::Dbi | Mode::Driven if guest.environment => &["--level=sync"],
        _ => &[],
    };
    let environment = !flags.is_empty();
    let debug_info_only = mode == Mode::DebugInfoOnly;
    let atomics = mode == Mode::Atomics || debug_info_only;
    let mut settings =
        Settings { stop: guest.stop.clone(), environment, atomics, flags, debug_info_only, ..Settings::default() };
    if let Some(seconds) = guest.timeout {
        settings.timeout = Duration::from_secs(seconds);
    }
    settings
}

/// Runs `guest` in `mode` with each of its argument lines.
pub fn check(guest: &Guest, mode: Mode) -> Result<(), String> {
    if mode == Mode::Gdb {
        needs::GDB.require();
    }
    let program = guest.program()?;
    let settings = settings(guest, mode);
    for line in argument_lines(guest, mode) {
        let case = Case { guest, program: &program, arguments: line.split(' ').collect(), settings: &settings };
        let outcome = match mode {
            Mode::Native => case.run_repeatedly(|| case.native()),
            // `unchanged` compares a recording with a native run, and the native mode compares two native runs.
            Mode::Record if !guest.varies && runs() == 1 => case.unchanged(),
            Mode::Record => {
                case.run_repeatedly(|| case.record().map(|recording| recording.ended)).and_then(|()| case.unchanged())
            }
            Mode::Replay => (0..runs()).try_for_each(|_| case.replays(if long() { REPLAYS_LONG } else { REPLAYS })),
            Mode::Environment => case.replays(replays_with_environment()),
            Mode::Atomics => case.replays_after_learn(),
            Mode::DebugInfoOnly => (0..runs()).try_for_each(|_| case.replays_with_atomics()),
            Mode::Dbi => case.translated(),
            Mode::Serial | Mode::Syscall | Mode::Preloaded | Mode::Chaos => {
                (0..runs()).try_for_each(|_| case.replays_exactly())
            }
            Mode::Driven => case.replays_driven(),
            // Run gdb before and after a replay has derived an order.
            Mode::Gdb => case.record().and_then(|recording| {
                debugger::check(guest, &recording)?;
                compare_runs(&recording.ended, &recording.replay(&[]))?;
                debugger::check(guest, &recording)
            }),
        };
        outcome.map_err(|cause| format!("{} {line}: {cause}", guest.name))?;
    }
    Ok(())
}

/// A guest with one line of arguments.
pub(crate) struct Case<'a> {
    pub(crate) guest: &'a Guest,
    pub(crate) program: &'a Program,
    pub(crate) arguments: Vec<&'a str>,
    pub(crate) settings: &'a Settings,
}

impl Case<'_> {
    /// Calls `one` for the configured number of runs and, if the guest must vary, until two runs differ.
    fn run_repeatedly(&self, one: impl Fn() -> Result<Ended, String>) -> Result<(), String> {
        let first = one()?;
        let mut varied = false;
        for run in 1.. {
            // It takes two runs to see whether the output varies.
            let enough = run >= runs().max(2);
            if enough && (varied || !self.guest.varies) {
                return Ok(());
            }
            if enough && run >= TRIES {
                break;
            }
            let next = one()?;
            varied |= next.stdout != first.stdout || next.status != first.status;
            if varied && !self.guest.varies {
                return Err(format!("two runs differ\n{}\n{}", first.text(), next.text()));
            }
        }
        Err(format!("{TRIES} runs did not differ, so replay is not tested\n{}", first.text()))
    }

    /// Checks that a deterministic guest has the same output and status when it is recorded.
    fn unchanged(&self) -> Result<(), String> {
        if self.guest.varies {
            return Ok(());
        }
        let (native, recorded) = (self.native()?, self.record()?.ended);
        if native.stdout == recorded.stdout && native.status == recorded.status {
            return Ok(());
        }
        Err(format!("recording changed the output or status\n{}\n{}", native.text(), recorded.text()))
    }

    /// Checks that the guest behaves as natively under translation, that all of it was translated, and that a
    /// translated replay matches the recording.
    fn translated(&self) -> Result<(), String> {
        let ended = self.program.translated(&self.arguments, self.settings);
        self.expected(&ended).map_err(|cause| format!("translated run: {cause}"))?;
        if let Some(line) = ended.stderr.lines().find(|line| line.starts_with("relive: ")) {
            return Err(format!("some code was not translated: {line}"));
        }
        if !self.guest.varies && ended.stdout != self.native()?.stdout {
            return Err(format!("translation changed the output\n{}", ended.text()));
        }
        if self.guest.replay != Promise::Same {
            return Ok(());
        }
        let recording = self.record()?;
        self.as_recorded(&recording, &recording.replay(&["--dbi"]))
    }

    pub(crate) fn native(&self) -> Result<Ended, String> {
        let ended = self.program.native(&self.arguments, self.settings);
        self.expected(&ended).map(|()| ended)
    }

    fn record(&self) -> Result<Recording, String> {
        let recording = self.program.record(&self.arguments, self.settings);
        self.complete(&recording).map(|()| recording)
    }

    /// Checks that the recorded guest has ended as expected, and that the recorder has left out nothing unexpected.
    pub(crate) fn complete(&self, recording: &Recording) -> Result<(), String> {
        self.expected(&recording.ended).map_err(|cause| format!("recorded run: {cause}"))?;
        match (recorder_warning(&recording.ended), &self.guest.says) {
            (None, None) => Ok(()),
            // The syscall level records what the others warn about.
            (None, Some(_)) if recording.is_at_syscall_level() => Ok(()),
            (Some(line), Some(words)) if line.contains(words.as_str()) => Ok(()),
            (Some(line), _) => Err(format!("the recording is incomplete: {line}")),
            (None, Some(words)) => Err(format!("the recorder did not print `{words}`\n{}", recording.ended.stderr)),
        }
    }

    pub(crate) fn expected(&self, ended: &Ended) -> Result<(), String> {
        if ended.status.is_some_and(|status| self.guest.status.contains(&status)) {
            return Ok(());
        }
        let expected = &self.guest.status;
        Err(format!("{}, expected one of {expected:?}\n{}{}", ended.status_text(), ended.text(), ended.stderr_tail()))
    }

    /// Checks that each replay at the atomics level matches the recording, whatever the registry allows otherwise.
    fn replays_with_atomics(&self) -> Result<(), String> {
        let recording = self.record()?;
        (0..replays_with_environment()).try_for_each(|_| self.as_recorded(&recording, &recording.replay(&[])))
    }

    /// Checks that a recording replays after `--learn`. A guest with `more_learn_runs` may first diverge that often, as
    /// the manual allows for threads that do something new, but no replay may give a different result.
    fn replays_after_learn(&self) -> Result<(), String> {
        let mut report = String::new();
        for _ in 0..=self.guest.more_learn_runs {
            let ended = self.program.learn(&self.arguments, self.settings);
            self.expected(&ended).map_err(|cause| format!("--learn run: {cause}"))?;
            let recording = self.record()?;
            report.clear();
            for _ in 0..replays_with_environment() {
                let replayed = recording.replay(&[]);
                if reported_divergence(&replayed) {
                    report = replayed.stderr;
                } else {
                    self.as_recorded(&recording, &replayed)?;
                }
            }
            if report.is_empty() {
                return Ok(());
            }
        }
        Err(format!("the replay diverged despite --learn\n{report}"))
    }

    /// Checks that no replay diverges, whatever the registry allows otherwise.
    fn replays_exactly(&self) -> Result<(), String> {
        let recording = self.record()?;
        (0..REPLAYS).try_for_each(|_| {
            let replayed = recording.replay(&[]);
            never_diverged(&replayed)?;
            self.as_recorded(&recording, &replayed)
        })
    }

    /// Checks that two replays under the scheduler match the recording, and switch threads at the same positions.
    fn replays_driven(&self) -> Result<(), String> {
        let recording = self.record()?;
        self.as_recorded(&recording, &recording.replay(&[]))?;
        let switches = || {
            let mut replayed = recording.replay(&["--one-at-a-time"]);
            self.as_recorded(&recording, &replayed)?;
            // Processes run in parallel, so positions repeat only in one that is replayed alone.
            if recording.trace().join("p00001.trace").exists() {
                replayed = recording.replay(&["--one-at-a-time", "--process=0"]);
            }
            if replayed.stderr.contains(" diverged") {
                return Err(replayed.stderr);
            }
            Ok::<_, String>(replayed.stderr.lines().find(|line| line.contains("context switches")).map(str::to_owned))
        };
        // This guest's `vfork` children never reach `execve`, and `--process` cannot leave such children out.
        if self.guest.name == "exec_fail" {
            return switches().map(drop);
        }
        match (switches()?, switches()?) {
            (first, second) if first == second => Ok(()),
            both => Err(format!("two replays switched threads at different positions: {both:?}")),
        }
    }

    fn replays(&self, count: usize) -> Result<(), String> {
        let recording = self.record()?;
        for number in 1..=count {
            let replayed = recording.replay(&[]);
            if self.guest.replay == Promise::MayDiverge && reported_divergence(&replayed) {
                // Each further replay would wait for the watchdog's timeout and report the same.
                return Ok(());
            }
            if let Err(cause) = self.as_recorded(&recording, &replayed) {
                let kept_note = if std::env::var_os("RELIVE_TEST_KEEP").is_some() {
                    format!(" (trace kept in {})", recording.keep().display())
                } else {
                    String::new()
                };
                return Err(format!("replay {number}{kept_note}: {cause}"));
            }
        }
        // A replay with an event log must reach the end too, and a program that has ended by itself had no deadlock.
        // The hard file size limit of one guest leaves no room for a log.
        if long() && self.guest.replay == Promise::Same && self.guest.name != "file_limit" {
            let report = recording.locks();
            let is_false = recording.ended.status == Some(0) && report.text().contains("Deadlock:");
            if !matches!(report.status, Some(0 | 66)) || is_false {
                return Err(format!(
                    "relive locks: {}\n{}{}",
                    report.status_text(),
                    report.text(),
                    report.stderr_tail()
                ));
            }
        }
        Ok(())
    }

    /// Checks that the replay matches the recording, says why it stopped if the recording was killed, and saves the
    /// derived order.
    pub(crate) fn as_recorded(&self, recording: &Recording, replayed: &Ended) -> Result<(), String> {
        if self.guest.replay == Promise::Beginning && !recording.is_at_syscall_level() {
            return check_prefix(&recording.ended, replayed);
        }
        compare_runs(&recording.ended, replayed)?;
        // The replay either died in the same way or was stopped after the last event.
        let said = ["as recorded", "the recording ends here"].iter().any(|words| replayed.stderr.contains(words));
        if recording.ended.status > Some(128) && !said {
            return Err(format!("the replay did not say why it ended\n{}", replayed.stderr_tail()));
        }
        let derives_order = self.guest.replay == Promise::Same && self.settings.environment && !self.settings.atomics;
        if derives_order && !recording.trace().join(DERIVED_ORDER_FILE).exists() && !recording.has_async_signal() {
            return Err(format!("the first replay left no {DERIVED_ORDER_FILE}\n{}", replayed.stderr_tail()));
        }
        Ok(())
    }
}

/// Checks that the replay stopped where relive broke the recording off, said so, and did not succeed.
fn check_prefix(recorded: &Ended, replayed: &Ended) -> Result<(), String> {
    let stopped = replayed.stderr.contains("relive: the recording ends here");
    if stopped && replayed.status == Some(TOOL_FAILED) && recorded.stdout.starts_with(&replayed.stdout) {
        return Ok(());
    }
    Err(format!(
        "{}: the replay is not a prefix of the recording\n{}{}",
        replayed.status_text(),
        replayed.text(),
        replayed.stderr_tail()
    ))
}

/// The first warning from the recorder, which means that something was not recorded. The trace's location and the
/// harmless notices do not count.
fn recorder_warning(recorded: &Ended) -> Option<&str> {
    let harmless = |line: &str| {
        line.starts_with("relive: recorded to ")
            || line.starts_with("relive: level syscall ")
            || line.starts_with("relive: all atomic accesses are known")
            || line.starts_with("relive: some atomic accesses may be unknown")
            || line.contains(" is shared memory: ")
            || line.contains(" through direct futex calls, ")
    };
    recorded.stderr.lines().find(|line| line.starts_with("relive: ") && !harmless(line))
}

/// Checks that the replay reports no divergence, not even one after which it went on.
pub(crate) fn never_diverged(replayed: &Ended) -> Result<(), String> {
    replayed.stderr.lines().find(|line| line.contains(" diverged")).map_or(Ok(()), |line| Err(line.to_owned()))
}

/// Whether the replay ended in a divergence report: exit status 125 and a message from relive.
pub(crate) fn reported_divergence(replayed: &Ended) -> bool {
    replayed.status == Some(TOOL_FAILED) && replayed.stderr.lines().any(|line| line.starts_with("relive: "))
}
