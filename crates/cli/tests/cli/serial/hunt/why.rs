//! `relive hunt --why`.

use super::{GUESTS, hunt, shell, succeeds, with_guest};
use relive_testing::needs;
use relive_testing::sandbox::Sandbox;
use serde_json::Value;

fn steps<'a>(result: &'a Value, run: &str) -> &'a [Value] {
    result["failure"]["why"]["schedule"]["steps"][run].as_array().map_or(&[], Vec::as_slice)
}

#[test(full)]
fn the_interleavings_of_a_bug_without_a_race_differ_in_one_switch() {
    let sandbox = with_guest("hunt/overdraft.c");
    let (status, result) = hunt(&sandbox, "--why ./program");
    assert_eq!((status, &result["failure"]["why"]["schedule"]["preemptions"]), (Some(66), &1.into()), "{result}");
    let story = |run| {
        let sentence = |step: &Value| match step["switch"].as_bool() {
            Some(true) => step["action"].to_string(),
            _ => format!("{} {} {} {}", step["line"], step["action"], step["variable"], step["value"] == "100"),
        };
        steps(&result, run).iter().map(sentence).collect::<Vec<_>>().join(", ").replace('"', "")
    };
    assert!(
        story("failing").starts_with("21 reads balance true, is preempted, 21 reads balance true, 30 writes"),
        "{result}"
    );
    assert!(
        story("passing").starts_with("21 reads balance true, goes on, 30 writes balance false, 21 reads balance false"),
        "{result}"
    );
    assert_eq!(shell(&sandbox, "$RELIVE replay found").status, Some(1));
    succeeds(&sandbox, "$RELIVE replay found/passing");
    succeeds(&sandbox, r"$RELIVE view --no-races -o page found && grep -q 'is preempted at overdraft.c' page");
}

#[test(full)]
fn the_report_of_a_crash_ends_with_its_chain_and_fits_a_screen() {
    let sandbox = with_guest("demo/eviction.c");
    let report = shell(&sandbox, "$RELIVE hunt --why --seed 1 -o found ./program").stderr;
    for part in ["--- is preempted ---", "eviction.c:37 cache[slot] = NULL;", "read NULL from cache[", "stored NULL"] {
        assert!(report.contains(part), "{part}: {report}");
    }
    assert!(report.lines().count() <= 24, "{report}");
    assert_eq!(shell(&sandbox, "$RELIVE pack found -o pack && $RELIVE replay pack").status, Some(139));
}

/// With this seed the failing run preempts a thread twice before one atomic instruction.
#[test(full)]
fn a_schedule_with_two_preemptions_at_one_place_is_shrunk() {
    let sandbox = Sandbox::new();
    succeeds(&sandbox, "g++ -O1 -g -pthread \"$GUESTS\"/hunt/seqlock_writers.cpp");
    let report = shell(&sandbox, "$RELIVE hunt --why -n 9000 --seed 4001 -o found ./a.out").stderr;
    assert!(report.contains("--- is preempted ---"), "{report}");
    succeeds(&sandbox, "$RELIVE replay found/passing");
}

#[test(full)]
fn the_schedule_of_a_plain_run_is_repeated_at_the_syscall_level() {
    needs::STATIC_LIBC.require();
    let sandbox = Sandbox::new();
    succeeds(&sandbox, "gcc -static -O1 -g -pthread \"$GUESTS\"/serial/long_window.c");
    let (_, result) = hunt(&sandbox, "--why -j1 ./a.out");
    assert_eq!(result["failure"]["strategy"], "plain", "{result}");
    assert_eq!(result["failure"]["why"]["verdict"], "depends-on-schedule", "{result}");
}

#[test(full)]
fn a_stripped_program_has_module_offsets() {
    let report = shell(&with_guest("hunt/transfer.c"), "strip program; $RELIVE hunt --why --seed 1 ./program").stderr;
    assert!(report.lines().any(|line| line.contains("program+0x") && line.contains("blocks")), "{report}");
    assert!(report.contains("Deadlock: 3 threads"), "{report}");
}

#[test(full)]
fn a_failure_with_another_cause_is_not_blamed_on_the_schedule() {
    let sandbox = with_guest("hunt/transfer.c");
    for (arguments, verdict) in [
        ("false", "always-fails"),
        ("--check false ./program fixed", "always-fails"),
        ("--check '! mkdir once' ./program fixed", "does-not-repeat"),
        ("-j 1 mkdir \"$PWD\"/first", "no-passing-trial"),
    ] {
        let (status, result) = hunt(&sandbox, &format!("--why {arguments}"));
        assert_eq!((status, &result["failure"]["why"]["verdict"]), (Some(66), &verdict.into()), "{result}");
        succeeds(&sandbox, "test -f found/manifest.json && rm -r found");
    }
}

/// The column `guilty lines` has groups such as `35|36`. The interleavings must have a line of each group.
fn expect_most_guilty_lines(level: u32) {
    let mut missed = Vec::new();
    for row in GUESTS.lines().skip(1).map(|line| line.split('\t').collect::<Vec<_>>()) {
        let compiler = match row[0].rsplit('.').next() {
            Some("rs") => "rustc --edition 2024 -Copt-level=",
            Some("cpp") => "g++ -pthread -O",
            _ => "gcc -pthread -O",
        };
        let sandbox = Sandbox::new();
        succeeds(&sandbox, &format!("{compiler}{level} -g $GUESTS/hunt/{} -o program", row[0]));
        let (_, result) = hunt(&sandbox, "--why -j2 ./program");
        let named: Vec<String> = ["failing", "passing"]
            .iter()
            .flat_map(|run| steps(&result, run))
            .map(|step| step["line"].to_string())
            .collect();
        let is_named = row[3].split(' ').all(|group| group.split('|').any(|line| named.iter().any(|it| it == line)));
        let schedule = &result["failure"]["why"]["schedule"];
        if !is_named || schedule["minimal"] != true || schedule["preemptions"].as_u64() > Some(3) {
            missed.push(row[0]);
        }
    }
    assert!(missed.len() <= 4, "at level {level}: {missed:?}");
}

#[test(long)]
fn the_guilty_lines_of_most_guests_are_named() {
    expect_most_guilty_lines(0);
}

#[test(long)]
fn the_guilty_lines_of_most_optimised_guests_are_named() {
    expect_most_guilty_lines(2);
}

#[test(full)]
fn the_write_that_a_failing_run_never_makes_is_shown() {
    let sandbox = Sandbox::new();
    succeeds(&sandbox, "gcc -pthread -O2 -g \"$GUESTS\"/hunt/stale_length.c");
    let (_, result) = hunt(&sandbox, "--why ./a.out");
    assert!(steps(&result, "passing").iter().any(|step| step["line"] == 33), "{result}");
}

#[test(full)]
fn steps_in_a_getter_and_a_setter_have_the_lines_of_their_caller() {
    for (compiler, guest) in [("gcc -O2", "account.c"), ("g++", "account.cpp")] {
        let sandbox = Sandbox::new();
        succeeds(&sandbox, &format!("{compiler} -g -pthread \"$GUESTS\"/hunt/callers/{guest}"));
        let run = shell(&sandbox, "$RELIVE hunt --why --json --seed 1 --max-stall 0 -o found ./a.out");
        let shown = serde_json::to_string(steps(&serde_json::from_str(&run.stdout).unwrap(), "failing")).unwrap();
        for call in ["get(); // guilty", "set(old + 1);"] {
            assert!(shown.contains(call) && run.stderr.contains(call), "{call}: {run:?}");
        }
    }
}

#[test(full)]
fn the_steps_of_a_virtual_machine_are_its_system_calls() {
    let sandbox = Sandbox::new();
    succeeds(&sandbox, "gcc -s -rdynamic -pthread \"$GUESTS\"/hunt/machine.c");
    let (_, result) = hunt(&sandbox, "--why --max-stall 0 ./a.out");
    for run in ["failing", "passing"] {
        let shown = serde_json::to_string(steps(&result, run)).unwrap();
        assert!(shown.contains("first") && shown.contains("…/folder/second") && !shown.contains("+0x"), "{result}");
    }
}
