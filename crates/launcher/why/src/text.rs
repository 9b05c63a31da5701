//! The answer of `relive why` as lines of text, without control characters.

mod chain;

use super::exception;
use super::{Action, Cause, Doubt, End, Explanation, Failure, Finding, Site, Trap};
use relive_debuginfo::frames;
use relive_debuginfo::names::Frame;
use relive_languages::Language;
use relive_processes::launch::signals;
use relive_processes::launch::supervise::Outcome;
use relive_processes::shell;
use relive_timeline::locks::Report;
use relive_timeline::printable;
use std::ffi::OsString;

/// How many links the compact form shows in all, and how many lines of a lock report.
const COMPACT_LINKS: usize = 6;
const COMPACT_LOCK_LINES: usize = 12;
/// How many lines the stack of the failure has.
const FRAMES_MAX: usize = 24;
const SOURCE_CHARACTERS_MAX: usize = 100;

/// How much the text says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// At most 13 lines: one for each link, without the process, source text or gdb's command.
    Compact,
    /// The whole report.
    Full,
}

impl Cause {
    /// The answer as text.
    pub fn lines(&self, detail: Detail) -> Vec<String> {
        let mut lines = Vec::new();
        for Doubt { rank, because } in &self.doubts {
            let rank = rank.map_or_default(|rank| format!(" of rank {rank}"));
            lines.push(format!("The marked values{rank} may differ from the recording, because {because}"));
        }
        if detail == Detail::Full && self.has_others && !matches!(self.finding, Finding::NoFailure { .. }) {
            let program = self.process.program.iter().map(OsString::from).collect();
            let words = self.process.arguments.clone().unwrap_or(program);
            lines.push(format!("Process {}: {}", self.process.number, shell::command(words.iter().map(AsRef::as_ref))));
        }
        match &self.finding {
            Finding::NoFailure { crashed: Some(number) } => lines.push(format!(
                "The program exited with status 0, but process {number} crashed. To explain that: {}",
                self.command_with(&["why"], &["--process", &number.to_string()])
            )),
            Finding::NoFailure { crashed: None } => lines.push(format!(
                "No failure: the program exited with status 0. To follow a wrong result: {}",
                self.command(&["why", "--value", "NAME"])
            )),
            Finding::StillRunning(report) => {
                let absent = if report.is_undecided() { "No crash" } else { "No crash and no deadlock" };
                lines.push(format!("{absent}: the process was still running when the trace ended."));
                self.list_waits(report, detail, &mut lines);
                if detail == Detail::Full {
                    lines.push(format!("To follow a wrong value: {}", self.command(&["why", "--value", "NAME"])));
                    if self.has_others {
                        lines.push(format!("To see how other processes ended: {}", self.command_with(&["ps"], &[])));
                    }
                }
            }
            Finding::HandledCrash(report) => {
                lines.push("A process got a crash signal, and handled it but did not recover.".into());
                lines.push(format!("To see how each process ended: {}", self.command_with(&["ps"], &[])));
                lines.push(format!("To explain an end: {}", self.command_with(&["why"], &["--process", "N"])));
                self.list_waits(report, detail, &mut lines);
            }
            Finding::Hang(report) => {
                if report.is_undecided() && !report.is_cut_short() {
                    lines.push("No crash: the program was killed, or its recording ends early.".into());
                } else if !report.has_deadlock() && !report.is_cut_short() {
                    lines.push("No crash and no deadlock: the program was killed, or its recording ends early.".into());
                }
                self.list_waits(report, detail, &mut lines);
            }
            Finding::Explained(explanation) => self.explain(explanation, detail, &mut lines),
        }
        if let Some(report) = &self.left {
            let text = report.blocked_text();
            if detail == Detail::Full {
                lines.extend([""].into_iter().chain(text.lines()).map(str::to_owned));
            } else {
                let what = if report.has_deadlock() { "were deadlocked" } else { "still waited" };
                lines.push(format!("Other threads {what} then; to see where: {}", self.command(&["why"])));
            }
        }
        lines.into_iter().map(printable).collect()
    }

    fn list_waits(&self, report: &Report, detail: Detail, lines: &mut Vec<String>) {
        lines.extend(report.blocked_text().lines().map(str::to_owned));
        if detail == Detail::Compact && lines.len() > COMPACT_LOCK_LINES + 1 {
            lines.truncate(COMPACT_LOCK_LINES);
            lines.push(format!("  ... for the rest: {}", self.command(&["why"])));
        }
    }

    fn explain(&self, explanation: &Explanation, detail: Detail, lines: &mut Vec<String>) {
        let Explanation { failure, site, chains, notes, .. } = explanation;
        let ending = match self.process.outcome {
            _ if *failure == Failure::Position => "Position".to_owned(),
            Some(Outcome::Killed(signal)) => signals::name(signal),
            Some(Outcome::Exited(code)) => format!("Exit status {code}"),
            None if matches!(failure, Failure::InMpiCall { .. }) => "Fatal MPI error".to_owned(),
            None => "End of the recording".to_owned(),
        };
        if let Some(exception) = &explanation.exception {
            let describe = if detail == Detail::Full { exception::lines } else { exception::short_lines };
            return lines.extend(describe(&ending, site, exception));
        }
        lines.push(format!("{ending}: {}", sentence(site, &what_failed(*failure))));
        if detail == Detail::Full {
            lines.extend(source(site));
            lines.extend(stack(site));
        }
        if *failure == Failure::Position && chains.is_empty() {
            lines.push("Nothing is stored there, and relive found no test that led there.".to_owned());
        }
        if *failure == Failure::CorruptHeap && chains.is_empty() {
            lines.push("The cause is unknown: relive found no overwritten word in the main heap.".to_owned());
        }
        if let (Failure::InMpiCall { function }, []) = (*failure, &chains[..]) {
            self.list_mpi_arguments(function, site, lines);
        }
        for chain in chains {
            if detail == Detail::Full {
                lines.push(String::new());
            }
            chain::describe(
                self,
                chain,
                detail,
                COMPACT_LINKS / chains.iter().filter(|it| it.subject.is_none()).count(),
                lines,
            );
        }
        if detail == Detail::Full {
            lines.push(String::new());
            lines.extend(notes.iter().map(|note| format!("Note: {note}")));
        }
        self.suggest_commands(explanation, detail, lines);
    }

    /// Only the library knows which argument was wrong, so each one that is passed in a register gets a command.
    fn list_mpi_arguments(&self, function: u32, site: &Site, lines: &mut Vec<String>) {
        const REGISTERS: [&str; 6] = ["%rdi", "%rsi", "%rdx", "%rcx", "%r8", "%r9"];
        lines.push("The cause is unknown. What the MPI library printed in the recorded run may name it.".to_owned());
        let Some(function) = relive_mpi_table::find_by_id(function).map(|entry| entry.function) else { return };
        let mut arguments: Vec<_> = function.numbers().map(|(what, at)| (what, at, 4)).collect();
        if matches!(self.process.outcome, Some(Outcome::Killed(_))) {
            arguments.splice(..0, function.buffers().map(|(what, at)| (what, at, 8)));
        }
        for (what, at, bytes) in arguments {
            if let Some(register) = REGISTERS.get(usize::from(at)) {
                let command = self.follow_command(site, Some(&format!("{register}:{bytes}")));
                lines.push(format!("  To follow the {what}: {command}"));
            }
        }
    }

    fn suggest_commands(&self, explanation: &Explanation, detail: Detail, lines: &mut Vec<String>) {
        let Explanation { failure, site, chains, .. } = explanation;
        let is_asked = chains.iter().flat_map(|chain| &chain.links).any(|link| link.action == Action::Held);
        let is_open = !is_asked && chains.iter().all(|chain| matches!(chain.end, End::Computed | End::Unknown));
        let has_variables = !explanation.language.is_some_and(Language::is_interpreted);
        if has_variables && is_open
            || has_variables
                && detail == Detail::Full
                && !is_asked
                && matches!(failure, Failure::Abort | Failure::Panic | Failure::Exit | Failure::Position)
        {
            let at: &[&str] = if *failure == Failure::Position { &["--at", &site.position] } else { &[] };
            lines.push(format!(
                "To follow a variable: {}",
                self.command(&[&["why"], at, &["--value", "NAME"]].concat())
            ));
        }
        if detail == Detail::Full {
            let command = self.debug_command();
            let start = match self.rank {
                Some(rank) if !self.has_others || self.crosses_ranks() => &format!("`rank {rank}` and "),
                _ if self.has_others => "",
                _ => "`starti` and ",
            };
            lines.push(format!("To stop at a [position]: {command}, then {start}`goto {}`", site.position));
            for fork in chains.iter().flat_map(|chain| &chain.links).filter(|link| link.action == Action::Forked) {
                let line = format!(
                    "For those of process {}: {}",
                    fork.site.process,
                    self.command_at(&fork.site, &["replay", "--gdb"])
                );
                if !lines.contains(&line) {
                    lines.push(line);
                }
            }
        }
    }
}

fn what_failed(failure: Failure) -> String {
    match failure {
        Failure::BadAccess { address, writes: false } => format!("read from the bad address {address:#x}"),
        Failure::BadAccess { address, writes: true } => format!("wrote to the bad address {address:#x}"),
        Failure::BadJump { address } => format!("jumped to the bad address {address:#x}"),
        Failure::DoubleFree { address } => format!("freed the block {address:#x} a second time"),
        Failure::BadFree { address } => format!("freed the bad pointer {address:#x}"),
        Failure::Division { is_by_zero: true } => "divided by zero".to_owned(),
        Failure::Division { is_by_zero: false } => "overflowed a division".to_owned(),
        Failure::Trap(Trap::Invalid) => "made an invalid floating-point operation".to_owned(),
        Failure::Trap(Trap::Division) => "made a floating-point division by zero".to_owned(),
        Failure::Trap(Trap::Overflow) => "had a floating-point overflow".to_owned(),
        Failure::Trap(Trap::Underflow) => "had a floating-point underflow".to_owned(),
        Failure::Trap(Trap::Denormal) => "used a subnormal number".to_owned(),
        Failure::StackOverflow => "overflowed its stack".to_owned(),
        Failure::CorruptHeap => "found the heap corrupted".to_owned(),
        Failure::Abort => "aborted".to_owned(),
        Failure::Panic => "panicked".to_owned(),
        Failure::FailedTest => "failed the test".to_owned(),
        Failure::Signal => "got the signal".to_owned(),
        Failure::Position => "was".to_owned(),
        Failure::Exit => "exited".to_owned(),
        Failure::InMpiCall { function } => match relive_mpi_table::find_by_id(function) {
            Some(entry) => format!("failed inside {entry}"),
            None => "failed inside an MPI call".to_owned(),
        },
        Failure::Unfinished => "ran last".to_owned(),
    }
}

/// `thread 0.1 read NULL from cache[3] at use() a.c:65, holding lock  [812:401a2c]`
fn sentence(site: &Site, what: &str) -> String {
    let locks = if site.locks.is_empty() { String::new() } else { format!(", holding {}", site.locks.join(" and ")) };
    let who = match site.rank {
        Some(rank) if site.logical_thread == "thread 0" => format!("rank {rank}"),
        Some(rank) => format!("rank {rank}, {}", site.logical_thread),
        None => site.logical_thread.clone(),
    };
    let inside = callees(site).next().map_or_default(|it| format!("in {}, called ", frames::describe(it)));
    format!("{who} {what} {inside}at {}{locks}  [{}]", frames::describe(&site.place), site.position)
}

/// Whether `frame` is the program's, or a library's that it has brought along.
fn is_shown(frame: &Frame) -> bool {
    // The linker's stubs follow `_init`, and so get its name.
    !frames::is_system(frame) && !matches!(frame.function.as_deref(), Some("_start" | "_init"))
}

/// The frames without a line that the place of `site` has called, innermost first. A stub of the linker has no name.
fn callees(site: &Site) -> impl Iterator<Item = &Frame> {
    let is_stub = |frame: &Frame| {
        frame.function.as_ref().is_none_or(|it| it.ends_with("@plt")) && frame.module == site.place.module
    };
    site.stack.iter().take_while(|&frame| *frame != site.place).filter(move |it| is_shown(it) && !is_stub(it))
}

/// The lines for the frames of `site` that its sentence does not have. A recursion takes two.
fn stack(site: &Site) -> Vec<String> {
    let mut lines: Vec<String> =
        callees(site).skip(1).map(|it| format!("    through {}", frames::describe(it))).collect();
    let callers = site.stack.iter().skip_while(|&frame| *frame != site.place).skip(1);
    // A failure inside a runtime has only its frames.
    let has_own = site.stack.iter().any(is_shown);
    let callers: Vec<String> = callers
        .filter(|it| is_shown(it) || !has_own && it.is_standard && it.line.is_some())
        .map(frames::describe)
        .collect();
    for same in callers.chunk_by(|one, next| one == next) {
        let times = if same.len() > 1 { format!(", {} times", same.len()) } else { String::new() };
        lines.push(format!("    called from {}{times}", same[0]));
    }
    if lines.len() > FRAMES_MAX {
        lines.truncate(FRAMES_MAX - 1);
        lines.push("    ... (--json has the other callers)".to_owned());
    }
    lines
}

fn source(site: &Site) -> Option<String> {
    let text: String = site.source.as_ref()?.replace('\t', " ").chars().take(SOURCE_CHARACTERS_MAX).collect();
    Some(format!("    {:>4} | {text}", site.place.line?))
}
