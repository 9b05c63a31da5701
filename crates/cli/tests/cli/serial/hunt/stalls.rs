//! Failures that a stall, a variation, the clock or random bytes decide.

use super::{hunt, shell, succeeds, with_guest};
use crate::languages::GO_BUILD;
use relive_testing::sandbox::Sandbox;
use relive_testing::{needs, repetitions};
use serde_json::Value;

const IN_C: &str = include_str!("../../../../../../guests/hunt/timing/waits.c");
const PYTHON: &str = "/usr/bin/python3 \"$GUESTS/hunt/timing/waits.py\"";

/// Hunts, checks the verdict and both replays, and returns what decides.
fn decider(sandbox: &Sandbox, arguments: &str, verdict: &str) -> Value {
    let (status, mut result) = hunt(sandbox, &format!("--why {arguments}"));
    let found = (status, result["failure"]["why"]["verdict"].as_str());
    assert_eq!(found, (Some(66), Some(verdict)), "{arguments}: {result}");
    let replayed = shell(sandbox, "$RELIVE replay found");
    assert!(
        matches!(replayed.status, Some(1 | 134)) && !replayed.stderr.contains("diverged"),
        "{arguments}: {replayed:?}"
    );
    succeeds(sandbox, "$RELIVE replay found/passing && rm -r found");
    result["failure"]["why"]["decider"].take()
}

fn passes(sandbox: &Sandbox, arguments: &str) {
    let (status, result) = hunt(sandbox, &format!("-n {} {arguments}", repetitions(12, 200)));
    assert_eq!(status, Some(0), "{arguments}: {result}");
}

/// The explanation of the C test `name` must show each line that is marked for it, and its correct twin must pass.
fn explains(sandbox: &Sandbox, options: &str, name: &str, verdict: &str) -> Value {
    let decider = decider(sandbox, &format!("{options} ./program {name}"), verdict);
    for line in IN_C.lines().filter(|line| line.contains(&format!(" <{name}>"))) {
        assert!(decider.to_string().contains(&Value::from(line.trim()).to_string()), "{line}: {decider}");
    }
    passes(sandbox, &format!("{options} ./program {name} fixed"));
    decider
}

#[test]
fn a_stall_outlasts_a_sleep_unless_max_stall_forbids_it() {
    let sandbox = with_guest("hunt/timing/waits.c");
    let (status, result) = hunt(&sandbox, "-n 200 ./program server");
    assert_eq!(status, Some(66), "{result}");
    let said = succeeds(&sandbox, "$RELIVE hunt -n 6 --max-stall 1ms ./program server fixed").stderr;
    assert!(said.contains("the longest stall was 1.0 ms") && said.contains("slept for 2.0 ms"), "{said}");
    let said = succeeds(&sandbox, "$RELIVE hunt -n 6 --max-stall 0 ./program reads fixed").stderr;
    assert!(!said.contains("longest stall") && said.contains("--vary reads would"), "{said}");
}

#[test(full)]
fn the_late_work_and_the_wait_are_named() {
    let sandbox = with_guest("hunt/timing/waits.c");
    for name in ["sleep", "limit", "server", "file"] {
        let decider = explains(&sandbox, "", name, "depends-on-stall");
        let late = decider["changes"][0]["site"]["place"]["function"].as_str().unwrap();
        assert!(late == "work" || late.ends_with(name) && decider["changes"][0]["process"] == 1, "{decider}");
        assert!(decider["passes_with"].as_f64() < decider["changes"][0]["seconds"].as_f64(), "{decider}");
    }
}

#[test(full)]
fn a_test_after_a_long_start_is_stalled() {
    let (status, result) = hunt(&with_guest("hunt/timing/waits.c"), "-n 100 ./program crowded");
    assert_eq!(status, Some(66), "{result}");
}

#[test(full)]
fn a_series_keeps_the_stalls_that_the_failure_needs() {
    let decider = explains(&with_guest("hunt/timing/waits.c"), "", "series", "depends-on-stall");
    // The machine itself may supply one of the four.
    assert!((3..=4).contains(&decider["count"].as_u64().unwrap()), "{decider}");
}

#[test(long)]
fn java_has_its_own_lines_and_no_wait_of_the_virtual_machine_is_blamed() {
    needs::program("javac").require();
    let sandbox = Sandbox::new();
    succeeds(&sandbox, "javac -g -d . \"$GUESTS/hunt/timing/Waits.java\"");
    let decider = decider(&sandbox, "java Waits sleep", "depends-on-stall");
    assert_eq!(decider["wait"]["site"]["place"]["function"], "Waits.main", "{decider}");
    let said = shell(&sandbox, "$RELIVE hunt --why --seed 1 -o found java Waits woken").stderr;
    // The bug needs a switch between the wake-up on line 18 and the store on line 19, so either line is right.
    let is_in_window = |line: &str| line.contains("Waits.java:18") || line.contains("Waits.java:19");
    assert!(said.lines().any(|line| line.contains("\"Thread-0\"") && is_in_window(line)), "{said}");
}

fn expect_the_two_calls_of_a_race_between_processes(options: &str) {
    let decider = explains(&with_guest("hunt/timing/waits.c"), options, "order", "depends-on-stall");
    assert_eq!([&decider["changes"][0]["process"], &decider["overtaking"]["process"]], [0, 1], "{decider}");
}

#[test(full)]
fn the_two_calls_of_a_race_between_processes_are_named() {
    expect_the_two_calls_of_a_race_between_processes("");
}

#[test(long)]
fn the_two_calls_of_a_race_between_processes_are_named_at_the_syscall_level() {
    expect_the_two_calls_of_a_race_between_processes("--level syscall");
}

#[test(full)]
fn only_the_reading_that_decides_is_blamed() {
    let sandbox = with_guest("hunt/timing/waits.c");
    explains(&sandbox, "", "second", "depends-on-clock");
    explains(&sandbox, "", "stamps", "depends-on-clock");
    explains(&sandbox, "", "random", "depends-on-random");
}

#[test(full)]
fn an_order_that_only_hands_out_other_times_is_not_blamed() {
    let (_, result) = hunt(&with_guest("hunt/timing/measured.c"), "--why ./program");
    // No order passes if the machine has held up the quick thread too.
    let verdict = result["failure"]["why"]["verdict"].as_str();
    assert!(matches!(verdict, Some("depends-on-clock" | "always-fails")), "{result}");
}

#[test(full)]
fn each_variation_is_found_and_named() {
    let sandbox = with_guest("hunt/timing/waits.c");
    explains(&sandbox, "--vary reads", "reads", "depends-on-variation");
    explains(&sandbox, "--vary all", "folders", "depends-on-variation");
    explains(&sandbox, "--vary reads,clock", "clock", "depends-on-clock");
    passes(&sandbox, "./program folders");
    let refused = shell(&sandbox, "$RELIVE hunt --vary clock --max-stall 0 ./program clock");
    assert!(refused.status == Some(125) && refused.stderr.contains("leave out --max-stall 0"), "{refused:?}");
}

#[test(full)]
fn each_deadline_is_shifted_with_the_wall_clock() {
    let sandbox = with_guest("hunt/timing/clocks.c");
    for arguments in ["./program", "./program threads", "--level syscall ./program threads"] {
        let (status, result) = hunt(&sandbox, &format!("-n 16 --vary clock {arguments}"));
        assert_eq!(status, Some(0), "{arguments}: {result}");
        succeeds(&sandbox, "rm midnight");
    }
}

#[test(full)]
fn a_run_that_fails_with_skipped_seconds_is_dropped_but_mentioned() {
    let sandbox = with_guest("hunt/timing/steady_clock.c");
    let report = succeeds(&sandbox, "$RELIVE hunt -n 40 -j1 --max-stall 10ms ./program").stderr;
    assert!(report.contains("which exited with 1") && report.contains("wall clock skip seconds"), "{report}");
    let quiet = succeeds(&sandbox, "$RELIVE hunt -q --json -n 40 -j1 --max-stall 10ms ./program");
    assert!(quiet.stderr.contains("wall clock skip seconds"), "{}", quiet.stderr);
    let result: serde_json::Value = serde_json::from_str(&quiet.stdout).unwrap();
    assert!(result["skipped_seconds"].as_str().is_some_and(|run| run.contains("exited with 1")), "{result}");
    assert!(!succeeds(&sandbox, "$RELIVE hunt -n 40 -j1 --max-stall 0 ./program").stderr.contains("dropped"));
}

#[test(full)]
fn a_read_is_short_only_if_a_late_packet_could_explain_it() {
    let sandbox = with_guest("hunt/timing/whole_reads.c");
    let status = |kind| hunt(&sandbox, &format!("-n 16 --vary reads --max-stall 0 ./program {kind}")).0;
    for kind in ["closed", "half-closed", "urgent", "low-water", "counted", "unix"] {
        assert_eq!(status(kind), Some(0), "{kind}");
    }
    assert_eq!(status("open"), Some(66));
}

#[test(full)]
fn a_handler_runs_before_a_read_returns_what_its_sender_wrote_later() {
    let sandbox = with_guest("hunt/timing/signals.c");
    for name in ["handled", "handled-sigqueue", "handled-tgkill"].repeat(repetitions(7, 100)) {
        succeeds(&sandbox, &format!("$RELIVE record ./program {name} && $RELIVE replay"));
    }
}

#[test(full)]
fn a_stalled_process_gets_its_signals_and_each_run_replays() {
    let sandbox = with_guest("hunt/timing/signals.c");
    for name in ["handled", "polled", "killed", "exits"] {
        // A native run has no trace.
        let check = "test -f found/.hunt*/native.stdout || $RELIVE replay found/.hunt*/*.trace";
        let (status, result) = hunt(&sandbox, &format!("-n 30 -j 1 --check '{check}' ./program {name}"));
        assert!(status == Some(0) && result["longest_stall"].as_f64() > Some(0.0), "{name}: {result}");
    }
}

#[test(full)]
fn a_subshell_is_stalled_beyond_a_sleep() {
    let script = "sh -c 'rm -f ready; (: >ready) & sleep 0.2; test -e ready; status=$?; wait; exit $status'";
    let decider = decider(&Sandbox::new(), script, "depends-on-stall");
    assert_eq!(decider["wait"]["seconds"], 0.2, "{decider}");
}

#[test(full)]
fn the_random_bytes_of_a_child_are_blamed() {
    let decider = decider(&Sandbox::new(), "sh -c 'test $(shuf -i 0-7 -n 1) != 0'", "depends-on-random");
    assert_eq!(decider["readings"][0]["call"], "getrandom", "{decider}");
}

#[test(full)]
fn python_has_its_own_lines() {
    needs::PYTHON.require();
    let sandbox = Sandbox::new();
    let stamp = decider(&sandbox, &format!("{PYTHON} stamp"), "depends-on-clock");
    assert!(stamp["readings"][0]["site"]["source"].as_str().unwrap().ends_with("<stamp>"), "{stamp}");
    for name in ["asyncio", "sleep"] {
        assert_eq!(hunt(&Sandbox::new(), &format!("{PYTHON} {name}")).0, Some(66), "{name}");
        passes(&sandbox, &format!("{PYTHON} {name} fixed"));
    }
}

#[test(full)]
fn a_goroutine_is_stalled_and_a_woken_one_goes_first() {
    needs::program("go").require();
    let sandbox = Sandbox::new();
    succeeds(&sandbox, &format!("{GO_BUILD} -o program \"$GUESTS/hunt/timing/waits.go\""));
    for arguments in ["./program limit", "--max-stall 0 ./program woken"] {
        passes(&sandbox, &format!("{arguments} fixed"));
        assert_eq!(hunt(&sandbox, arguments).0, Some(66), "{arguments}");
        assert_eq!(shell(&sandbox, "$RELIVE replay found").status, Some(1), "{arguments}");
        succeeds(&sandbox, "rm -r found");
    }
    let said = shell(&sandbox, "$RELIVE hunt --why --seed 1 -o found ./program limit").stderr;
    assert!(said.contains("had a stall") && !said.contains("can't find a line"), "{said}");
}

#[test(full)]
fn a_tight_limit_in_go_is_blamed_on_time_and_not_on_random_bytes_or_an_order() {
    needs::program("go").require();
    let sandbox = Sandbox::new();
    // The file stands for a moment of load, which delays only the second run.
    let source = r#"package main
        import ("os"; "time")
        func main() {
            start, pause := time.Now().UnixNano(), time.Millisecond
            if os.Mkdir("first", 0700) != nil && os.Mkdir("second", 0700) == nil { pause *= 1500 }
            time.Sleep(pause)
            if time.Now().UnixNano() - start > 1e9 { os.Exit(1) }
        }"#;
    std::fs::write(sandbox.path("main.go"), source).unwrap();
    succeeds(&sandbox, &format!("{GO_BUILD} -o program main.go"));
    let (_, result) = hunt(&sandbox, "--why --max-stall 0 ./program");
    assert_eq!(result["failure"]["why"]["verdict"], "depends-on-clock", "{result}");
}
