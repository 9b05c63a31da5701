//! Tests programs that race on purpose. `relive races` must report each pair of lines that `guests/races/expected.toml`
//! lists for a program, and nothing else.
//!
//! `cargo test --test races mutex::late` runs a subset. `RELIVE_TEST_KEEP` keeps the trace of a failed test on disk.

use crate::judge;
use crate::table::{Case, Table};
use relive_testing::needs;
use relive_testing::runner::{Test, Tier, skip};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

/// A program with more cases than this has one for each of many like functions, and the further ones rotate.
const ALL_CASES_UP_TO: usize = 12;
/// The programs that are also linked statically, and against musl.
const PORTABLE: [&str; 10] = [
    "barrier.c",
    "condition.c",
    "heap.c",
    "mutex.c",
    "neighbours.c",
    "once.c",
    "rwlock.c",
    "semaphore.c",
    "stack.c",
    "thread.c",
];

/// One test for each run of each case. The further runs of a case are variants with the same races, and rotate. The quick
/// tier has the first run of every second program.
pub(crate) fn tests() -> Vec<Test> {
    let mut tests = Vec::new();
    let mut counts = BTreeMap::new();
    for case in &Table::of_guests().cases {
        let is_quick = !counts.contains_key(&case.guest) && counts.len().is_multiple_of(2);
        let count = counts.entry(&case.guest).or_insert(0usize);
        *count += 1;
        for (index, run) in case.runs.iter().enumerate() {
            let name = case.name(run);
            let tier = if is_quick && index == 0 {
                Tier::Quick
            } else if *count <= ALL_CASES_UP_TO && index == 0 || case.every_run || known_failures().contains_key(&*name)
            {
                Tier::Full
            } else {
                Tier::Matrix
            };
            // Only a parallel level records code that cannot be translated.
            let default: &[&str] = if case.guest == "untranslated.c" { &["--level=sync"] } else { &[] };
            // The detector works differently on the trace of an MPI rank, and on a stored serial one.
            let preloaded = (
                "preloaded_cases",
                if index == 0 && *count == 1 { Tier::Full } else { Tier::Matrix },
                &["--level=preloaded"][..],
            );
            let syscall = ("syscall_cases", Tier::Matrix, &["--level=syscall"][..]);
            for (module, tier, flags) in [("cases", tier, default), preloaded, syscall] {
                // The serial level refuses code that cannot be translated.
                if module != "cases" && case.guest == "untranslated.c" {
                    continue;
                }
                let name = name.clone();
                tests.push(Test::new(format!("{module}::{name}"), tier, move || {
                    if let Some(feature) = case.lacking_feature() {
                        skip(&format!("needs a processor with {feature}"));
                    }
                    known(&name, judge::check(case, run, flags))
                }));
            }
        }
    }
    tests.extend(with_other_libcs());
    tests
}

/// One test for the first run of each case of [`PORTABLE`], in each way of linking that needs the syscall level.
fn with_other_libcs() -> Vec<Test> {
    let ways: [(_, _, &[_]); 3] =
        [("static", "gcc", &["-static"]), ("musl", "musl-gcc", &[]), ("static_musl", "musl-gcc", &["-static"])];
    let mut tests = Vec::new();
    for (way, compiler, flags) in ways {
        let mut seen = BTreeSet::new();
        for case in Table::of_guests().cases.iter().filter(|case| PORTABLE.contains(&&*case.guest)) {
            let (run, name) = (&case.runs[0], case.name(&case.runs[0]));
            // musl unmaps the freed block, so the program crashes.
            if compiler == "musl-gcc" && name == "heap::late" {
                continue;
            }
            let tier = if seen.insert((&case.guest, case.pairs.is_empty())) { Tier::Full } else { Tier::Matrix };
            tests.push(Test::new(format!("{way}_cases::{name}"), tier, move || {
                needs::program(compiler).require();
                let program = case.program_with(Some(compiler), flags)?;
                known(&name, judge::check_program(case, &program, run, &["--level=syscall"]))
            }));
        }
    }
    tests
}

#[test]
fn the_table_and_its_known_failures_are_sound() {
    assert_eq!(Table::of_guests().complaints(), [""; 0]);
    assert_eq!(wrong_known_failures(), [""; 0]);
}

#[test]
fn the_judge_notices_what_is_wrong() {
    assert_eq!(judge::rejects_wrong_reports(Case::find("neighbours::same_byte")), Ok(()));
}

/// A known failure must give exactly its listed wrong result. Everything else must pass.
fn known(name: &str, outcome: Result<(), String>) -> Result<(), String> {
    match (outcome, known_failures().get(name)) {
        (Ok(()), None) => Ok(()),
        (Err(cause), None) => Err(cause),
        (Ok(()), Some(known)) => Err(format!("works, but is listed as a known failure: {}", known.reason)),
        (Err(cause), Some(known)) if judge::faults(&cause) == known.faults => Ok(()),
        (Err(cause), Some(known)) => Err(format!("fails in another way than by {:?}:\n{cause}", known.faults)),
    }
}

/// A line of the file of known failures.
struct Known {
    /// The wrong result, in the form that [`judge::faults`] returns.
    faults: Vec<&'static str>,
    reason: &'static str,
}

/// Parses the reviewed file of known failures. It is sorted, and each line has a case, its wrong result and the reason.
fn known_failures() -> &'static BTreeMap<&'static str, Known> {
    static KNOWN: OnceLock<BTreeMap<&str, Known>> = OnceLock::new();
    KNOWN.get_or_init(|| {
        let lines = include_str!("../../../../guests/races/known_failures.tsv").lines();
        let parse = |line: &'static str| match line.split('\t').collect::<Vec<_>>()[..] {
            [name, faults, reason] => (name, Known { faults: faults.split(" & ").collect(), reason }),
            _ => panic!("known_failures.tsv: not three columns: {line}"),
        };
        lines.filter(|line| !line.starts_with('#')).map(parse).collect()
    })
}

/// The errors in the file of known failures, one line each.
fn wrong_known_failures() -> Vec<String> {
    let table = Table::of_guests();
    let exists = |name: &str| table.cases.iter().any(|case| case.runs.iter().any(|run| case.name(run) == name));
    let known = known_failures();
    let wrong = known.iter().filter(|(name, known)| !exists(name) || known.reason.is_empty());
    wrong.map(|(name, _)| format!("known_failures.tsv: {name} is not a case, or has no reason")).collect()
}
