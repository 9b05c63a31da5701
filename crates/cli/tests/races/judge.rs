//! Records one program, runs `relive races` on it, and compares the report with the expected races.

use crate::report::{Access, AccessKind, Certainty, Frame, Race, RaceKind, Report};
use crate::table::{self, Case, Class, Kind, Pair, SourceLine};
use relive_testing::harness::build::Program;
use relive_testing::harness::{Recording, Settings, relive, run};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write;

/// Exit statuses of `relive races`.
const CLEAN: i32 = 0;
const RACES: i32 = 66;
const UNDECIDED: i32 = 125;

/// Records the program of `case` with `arguments` and these `flags` of `record`, and checks its race report.
pub(crate) fn check(case: &Case, arguments: &str, flags: &'static [&'static str]) -> Result<(), String> {
    check_program(case, &case.program()?, arguments, flags)
}

/// The same for another build of its `program`.
pub(crate) fn check_program(
    case: &Case,
    program: &Program,
    arguments: &str,
    flags: &'static [&'static str],
) -> Result<(), String> {
    let settings = Settings { environment: true, flags, ..Settings::default() };
    let words: Vec<&str> = arguments.split(' ').collect();
    let recording = program.record(&words, &settings);
    if recording.ended.status != Some(case.status) {
        return Err(format!("the recorded run: {}\n{}", recording.ended.status_text(), recording.ended.stderr_tail()));
    }
    judge(case, &recording, &settings).map_err(|cause| {
        let kept = std::env::var_os("RELIVE_TEST_KEEP").map(|_| recording.keep());
        let kept = kept.map_or(String::new(), |trace| format!("\ntrace kept in {}", trace.display()));
        format!("{cause}{kept}")
    })
}

fn judge(case: &Case, recording: &Recording, settings: &Settings) -> Result<(), String> {
    let mut command = relive();
    command.args(["races", "--format", "json"]).arg(recording.trace());
    let ended = run::run(command, &run::Limits { timeout: settings.timeout, stop: None });
    let is_whole = case.whole_at_syscall_level && matches!(settings.flags, [] | ["--level=syscall"]);
    let says =
        |verdict| ended.status == Some(UNDECIDED) && ended.text().contains(&format!(r#""verdict": "{verdict}""#));
    let is_incomplete = case.partial && !is_whole && case.pairs.is_empty() && says("incomplete");
    if ended.status != Some(CLEAN) && ended.status != Some(RACES) && !says("undecided") && !is_incomplete {
        return Err(format!("relive races: {}\n{}{}", ended.status_text(), ended.text(), ended.stderr_tail()));
    }
    let may_be_partial = case.may_diverge || case.partial && !is_whole;
    let report = Report::parse(&ended.stdout, may_be_partial).map_err(|cause| format!("{cause}\n{}", ended.text()))?;
    compare(case, &report)?;
    if case.partial && !is_whole && report.complete {
        return Err("the report claims to be complete".to_owned());
    }
    if let Some(words) = case.unobserved.as_ref().filter(|_| !is_whole)
        && !report.unobserved.iter().any(|one| one.count > 0 && one.what.contains(words))
    {
        return Err(format!("not listed as unobserved: {words}; listed: {:?}", report.unobserved));
    }
    report.agrees_with_itself()?;
    let sure = report.races.iter().any(|race| race.certainty != Certainty::PossibleAtomic);
    match ended.status {
        Some(CLEAN) if !report.races.is_empty() => {
            Err("races were found, and the exit status says that none were".to_owned())
        }
        Some(UNDECIDED) if sure || report.races.is_empty() && !is_incomplete => Err("nothing is undecided".to_owned()),
        Some(RACES) if report.races.is_empty() => Err("the exit status indicates races, but none is listed".to_owned()),
        _ => Ok(()),
    }
}

/// Checks that each reported race is expected and that each expected race is reported.
fn compare(case: &Case, report: &Report) -> Result<(), String> {
    let lines = case.tagged_lines();
    let mut was_found = vec![false; case.pairs.len()];
    let mut faults = String::new();
    for race in &report.races {
        let matches = |pair: &Pair| matches_pair(pair, race, &lines);
        let listed = case.pairs.iter().chain(&case.possible).find(|pair| matches(pair));
        let listed = listed.map_or_default(|pair| format!(" ({pair})"));
        let fault = if let Some(index) = case.pairs.iter().position(matches) {
            was_found[index] = true;
            wrong_class(case.class(&case.pairs[index]), race.certainty)
        } else if case.possible.iter().any(matches) {
            (race.certainty == Certainty::Certain).then_some("a right use of atomics is no certain race")
        } else {
            Some("not expected")
        };
        if let Some(fault) = fault.or_else(|| wrong_kind(race)) {
            let _ = writeln!(faults, "{fault}{listed}: {}", describe(race));
        }
    }
    for (pair, _) in case.pairs.iter().zip(&was_found).filter(|(_, was_found)| !**was_found) {
        let _ = writeln!(faults, "not found: {pair}");
    }
    if faults.is_empty() { Ok(()) } else { Err(faults) }
}

/// The faults that an error of [`check`] names, sorted, without the stacks under them.
pub(crate) fn faults(error: &str) -> Vec<&str> {
    let is_fault = |line: &&str| !line.is_empty() && !line.starts_with(' ') && !line.starts_with("trace kept in ");
    let mut faults: Vec<_> = error.lines().filter(is_fault).collect();
    faults.sort_unstable();
    faults
}

fn wrong_class(expected: Class, certainty: Certainty) -> Option<&'static str> {
    let right = match expected {
        Class::Certain => certainty == Certainty::Certain,
        Class::After => certainty == Certainty::AfterFirst,
        Class::Real => certainty != Certainty::PossibleAtomic,
        Class::Unsure => true,
    };
    (!right).then_some("of another class than expected")
}

/// A race must have the kind that its accesses imply.
fn wrong_kind(race: &Race) -> Option<&'static str> {
    let has = |kind| race.accesses.iter().any(|access| access.kind == kind);
    let implied = match race.kind {
        RaceKind::DataRace => !has(AccessKind::Free) && !has(AccessKind::Lock),
        RaceKind::RaceWithFree | RaceKind::UseAfterFree => has(AccessKind::Free),
        RaceKind::ForeignUnlock => has(AccessKind::Unlock),
        RaceKind::DestroyedLocked => has(AccessKind::Destroy),
    };
    (!implied).then_some("of the wrong kind")
}

/// Whether `race` has the two accesses of `pair`, in either order.
fn matches_pair(pair: &Pair, race: &Race, lines: &BTreeMap<String, SourceLine>) -> bool {
    let [one, other] = pair.sides();
    let [first, second] = &race.accesses;
    let is = |expected: &table::Access, found: &Access| {
        is_of_kind(expected.kind, found.kind) && source_line(found).as_ref() == lines.get(&expected.tag)
    };
    (is(one, first) && is(other, second)) || (is(one, second) && is(other, first))
}

const fn is_of_kind(expected: Kind, found: AccessKind) -> bool {
    match expected {
        Kind::Read => matches!(found, AccessKind::Read | AccessKind::AtomicRead),
        Kind::Write => matches!(found, AccessKind::Write | AccessKind::AtomicWrite),
        Kind::Free => matches!(found, AccessKind::Free),
        Kind::Use => matches!(found, AccessKind::Synchronise),
        Kind::Lock => matches!(found, AccessKind::Lock),
        Kind::Unlock => matches!(found, AccessKind::Unlock),
        Kind::Destroy => matches!(found, AccessKind::Destroy),
        Kind::Any => true,
    }
}

/// The innermost stack frame of `access` that is in a test program's source, not in a header or a library.
fn source_line(access: &Access) -> Option<SourceLine> {
    let own = |frame: &Frame| {
        let (folder, file) = frame.file.as_deref()?.rsplit_once('/')?;
        let is_ours = folder.ends_with("races") && file.rsplit('.').next() != Some("h");
        is_ours.then_some(SourceLine { file: file.to_owned(), line: frame.line? })
    };
    access.stack.iter().find_map(own)
}

fn describe(race: &Race) -> String {
    let side = |access: &Access| {
        let frames: Vec<String> = access.stack.iter().map(describe_frame).collect();
        format!("\n  {:?} by thread {}: {}", access.kind, access.thread, frames.join(" < "))
    };
    format!("{:?}, {:?}{}{}", race.kind, race.certainty, side(&race.accesses[0]), side(&race.accesses[1]))
}

fn describe_frame(frame: &Frame) -> String {
    let function = frame.function.as_deref().unwrap_or("?");
    match (&frame.file, frame.line) {
        (Some(file), Some(line)) => format!("{function} {file}:{line}"),
        _ => function.to_owned(),
    }
}

/// Tests the comparison itself on fixture reports: one is correct, and each of the others is wrong in a different way.
pub(crate) fn rejects_wrong_reports(case: &Case) -> Result<(), String> {
    let lines = case.tagged_lines();
    let race = |certainty: &str, kind: &str, sides: [(&str, &str); 2]| {
        let access = |thread: usize, (kind, tag): (&str, &str)| {
            let frame = |function: &str, file: &str, line: u32| json!({"function": function, "file": file, "line": line, "module": "m", "offset": "0x1"});
            let stack = [frame("inlined", "/usr/include/x.h", 1), frame("f", "/x/races/neighbours.c", lines[tag].line)];
            json!({"thread": format!("0.{thread}"), "kind": kind, "size": 1, "value": null, "event": 1, "stack": stack,
                "locks": [], "created_at": []})
        };
        json!({"id": 1, "certainty": certainty, "kind": kind, "address": "0x1", "size": 1, "object": null, "count": 1,
            "accesses": [access(0, sides[0]), access(1, sides[1])]})
    };
    let (byte, read) = (("write", "byte_3"), ("read", "read_of_byte_3"));
    let right = race("certain", "data-race", [read, byte]);
    let wrong = [
        vec![],
        vec![race("after-first", "data-race", [byte, read])],
        vec![race("possible-atomic", "data-race", [byte, read])],
        vec![race("certain", "use-after-free", [byte, read])],
        vec![race("certain", "data-race", [("read", "byte_3"), read])],
        vec![race("certain", "data-race", [byte, ("read", "byte_4")])],
        vec![right.clone(), race("certain", "data-race", [byte, byte])],
    ];
    let verdict = |races: &[Value]| {
        let text = json!({"races": races, "unobserved": []}).to_string();
        compare(case, &Report::parse(text.as_bytes(), false).expect("of the right shape"))
    };
    verdict(std::slice::from_ref(&right))?;
    match wrong.iter().position(|races| verdict(races).is_ok()) {
        Some(index) => Err(format!("wrong report {index} was accepted")),
        None => Ok(()),
    }
}
