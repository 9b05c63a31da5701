//! Tests the time in which a process runs untranslated, and each way in which that ends.

use super::{shell, succeeds};
use relive_testing::needs;
use relive_testing::sandbox::{Run, Sandbox};

/// Where the first process has begun to count ticks.
#[derive(Debug, PartialEq, Eq)]
enum Translated {
    Never,
    AtAnchor,
    AtSnapshot,
}

fn with_program() -> Sandbox {
    let sandbox = Sandbox::new();
    sandbox.build_with("program", include_str!("../../../../../guests/serial/untranslated.c"), &["-O2"]);
    sandbox
}

/// Records `case`. It must replay both untranslated and translated.
fn record(sandbox: &Sandbox, case: &str) -> (Run, Translated) {
    let recorded = shell(sandbox, &format!("rm -rf trace; $RELIVE record -q -o trace ./program {case}"));
    for flags in ["", "--dbi"] {
        let replayed = shell(sandbox, &format!("$RELIVE replay {flags} trace"));
        assert_eq!((replayed.status, &replayed.stdout), (recorded.status, &recorded.stdout), "{case}: {replayed:?}");
    }
    let dump = succeeds(sandbox, "$RELIVE dump trace").stdout;
    let translated = match dump.lines().find(|line| line.starts_with("0 ") && line.contains("name=translation")) {
        None => Translated::Never,
        Some(line) if line.ends_with(" bytes=0") => Translated::AtAnchor,
        Some(_) => Translated::AtSnapshot,
    };
    (recorded, translated)
}

#[test]
fn a_process_is_translated_only_after_a_trigger() {
    let sandbox = with_program();
    for case in ["plain", "few", "dense"] {
        assert_eq!(record(&sandbox, case).1, Translated::Never, "{case}");
    }
    for case in ["thread", "timer", "shares", "generates", "ignores", "many"] {
        assert_eq!(record(&sandbox, case).1, Translated::AtAnchor, "{case}");
    }
}

#[test]
fn a_signal_in_a_loop_without_calls_comes_in_the_same_round() {
    let sandbox = with_program();
    for (case, status) in [("register", 0), ("memory", 0), ("vector", 0), ("killed", 143)] {
        let (recorded, translated) = record(&sandbox, case);
        assert_eq!((recorded.status, translated), (Some(status), Translated::AtSnapshot), "{case}");
    }
}

#[test]
fn the_signal_that_ends_sigsuspend_is_handled_under_its_mask() {
    let (recorded, translated) = record(&with_program(), "suspends");
    assert!(recorded.stdout.starts_with("handled 10\n") && translated == Translated::Never, "{recorded:?}");
}

#[test(full)]
fn the_analyses_find_that_round_too() {
    needs::GDB.require();
    let sandbox = with_program();
    let recorded = record(&sandbox, "memory").0.stdout;
    assert!(succeeds(&sandbox, "$RELIVE races -q trace").stdout.contains("no data races"));
    let commands = ["handle SIGUSR1 nostop", "break handle", "run", "print in_memory"];
    let commands = commands.map(|command| format!("--gdb-command '{command}'")).join(" ");
    let shown = succeeds(&sandbox, &format!("$RELIVE replay trace --gdb --gdb-batch {commands}")).stdout;
    let at_signal: u64 = shown.rsplit("$1 = ").next().unwrap().trim().parse().unwrap();
    let at_end: u64 = recorded.lines().next().unwrap().parse().unwrap();
    assert!((at_end - 1..=at_end).contains(&at_signal), "{at_signal} of {at_end}");
}

#[test]
fn signals_and_limits_work_as_they_do_natively() {
    let sandbox = with_program();
    // The last line is a value of the time stamp counter.
    let without_counter = |run: Run| (run.status, run.stdout.trim_end().rsplit_once('\n').unwrap().0.to_owned());
    for case in ["waits", "blocks", "limit"] {
        let native = succeeds(&sandbox, &format!("./program {case}"));
        assert_eq!(without_counter(record(&sandbox, case).0), without_counter(native), "{case}");
    }
}
