//! Programs with data races, atomics or their own futexes replay exactly from a serial recording.

use super::{shell, succeeds, with_guest};
use relive_testing::needs;
use relive_testing::repetitions;
use relive_testing::sandbox::Sandbox;
use std::collections::BTreeSet;

/// A racy program must give two different results within this many recordings.
const TRIES: usize = 40;
const SERIAL: &str = "--level serial";
/// Confines a command to the first processor that it may use.
const ON_ONE_CORE: &str = "taskset -c $(taskset -cp $$ | sed 's/.*: //; s/[-,].*//')";

/// Records and replays `command` until it has had `results` different results. The recordings and the replays alternate
/// between all cores and one.
fn check(sandbox: &Sandbox, flags: &str, command: &str, results: usize) {
    check_until(sandbox, flags, command, |seen| seen.len() >= results);
}

/// Like [`check`], until the exit statuses and outputs so far are `enough`.
fn check_until(
    sandbox: &Sandbox,
    flags: &str,
    command: &str,
    enough: impl Fn(&BTreeSet<(Option<i32>, String)>) -> bool,
) {
    let mut seen = BTreeSet::new();
    for number in 0..TRIES {
        if number >= repetitions(1, 20) && enough(&seen) {
            return;
        }
        let [records_on, replays_on] =
            [number % 2 == 1, number % 4 < 2].map(|is_confined| if is_confined { ON_ONE_CORE } else { "" });
        let recorded =
            shell(sandbox, &format!("rm -rf trace; {records_on} $RELIVE record {flags} -o trace -- {command}"));
        assert!(recorded.stderr.contains("relive: recorded to "), "{command}: {}", recorded.stderr);
        let replayed = shell(sandbox, &format!("{replays_on} $RELIVE replay --verbose trace"));
        assert!(!replayed.stderr.contains("diverged"), "{command}: {}", replayed.stderr);
        assert_eq!(replayed.status, recorded.status, "{command}: {}", replayed.stderr);
        assert!(replayed.stdout == recorded.stdout, "{command}: the output differs\n{}", replayed.stderr);
        assert!(matches!(recorded.status, Some(0 | 139)), "{command}: {}", recorded.stderr);
        seen.insert((recorded.status, recorded.stdout));
    }
    panic!("{TRIES} recordings of {command} had too few different results, so replay is not tested");
}

#[test(full)]
fn a_lost_update() {
    check(&with_guest("serial/racy.c"), SERIAL, "./program lost", 2);
}

#[test(full)]
fn a_lock_free_stack() {
    check(&with_guest("serial/racy.c"), SERIAL, "./program stack", 2);
}

#[test(full)]
fn spinning_on_a_plain_flag() {
    check(&with_guest("serial/racy.c"), SERIAL, "./program flag", 2);
}

#[test(full)]
fn pthread_create_waits_for_the_programs_own_allocator() {
    let sandbox = with_guest("serial/own_allocator.c");
    for command in ["./program", "./program yields"] {
        check_until(&sandbox, SERIAL, command, |seen| seen.iter().any(|(_, output)| output != "0 waits\n"));
    }
}

#[test(full)]
fn generated_code_that_reads_the_time_and_random_numbers() {
    check(&with_guest("serial/racy.c"), SERIAL, "./program generated", 2);
}

#[test]
fn a_crash_that_a_data_race_decides() {
    let sandbox = with_guest("verdicts/racing_crash.c");
    check_until(&sandbox, SERIAL, "./program", |seen| seen.iter().any(|(status, _)| *status == Some(139)));
}

#[test]
fn timer_signals_in_a_loop_without_calls() {
    check(&with_guest("transparency/timer_spin.c"), SERIAL, "./program 50", 1);
}

#[test(full)]
fn parallel_sort() {
    let sandbox = Sandbox::new();
    // Below 128 Ki lines `sort` starts no thread.
    succeeds(&sandbox, "seq 300000 | rev > lines");
    check(&sandbox, SERIAL, "sort --parallel=4 -S 64M lines", 1);
}

#[test(full)]
fn openmp_tasks_without_a_flag() {
    let sandbox = Sandbox::new();
    succeeds(&sandbox, "gcc -O1 -fopenmp \"$GUESTS/serial/tasks.c\" -o tasks");
    check(&sandbox, "", "./tasks", 2);
}

#[test(full)]
fn python_threads_without_a_flag() {
    needs::PYTHON.require();
    check(&Sandbox::new(), "", "/usr/bin/python3 \"$GUESTS/serial/threads.py\" 50000", 2);
}

#[test(full)]
fn java_threads_without_a_flag() {
    needs::program("javac").require();
    let sandbox = Sandbox::new();
    succeeds(&sandbox, "javac -d . \"$GUESTS/serial/Threads.java\"");
    check(&sandbox, "", "java Threads 20000", 2);
}

#[test(long)]
fn node_with_a_worker_without_a_flag() {
    const SCRIPT: &str = "
        const { Worker, isMainThread, workerData } = require('worker_threads');
        const cells = new Int32Array(isMainThread ? new SharedArrayBuffer(8) : workerData);
        function count() {
            for (Atomics.add(cells, 1, 1); Atomics.load(cells, 1) < 2; ) cells[0]++;
            for (let round = 0; round < 500000; round++) cells[0]++;
        }
        if (isMainThread) {
            new Worker(__filename, { workerData: cells.buffer }).on('online', count).on('exit', () => console.log(cells[0]));
        } else {
            count();
        }";
    needs::program("node").require();
    let sandbox = Sandbox::new();
    std::fs::write(sandbox.path("worker.js"), SCRIPT).unwrap();
    check(&sandbox, "", "node worker.js", 2);
}

#[test(full)]
fn cargo_test_without_a_flag() {
    const MANIFEST: &str = "[package]\nname = 'racy'\nedition = '2024'\n[lib]\npath = 'racy_tests.rs'\n[workspace]\n";
    let sandbox = Sandbox::new();
    std::fs::write(sandbox.path("Cargo.toml"), MANIFEST).unwrap();
    let test = format!("'{}' test --offline --target-dir target --lib", env!("CARGO"));
    succeeds(&sandbox, &format!("cp \"$GUESTS/serial/racy_tests.rs\" . && {test} --no-run"));
    check(&sandbox, "", &format!("{test} -- --nocapture --test-threads 2"), 2);
}

#[test(full)]
fn a_handler_that_walks_the_stack_is_preempted_at_the_same_instructions() {
    let sandbox = with_guest("serial/traced_often.c");
    for _ in 0..repetitions(2, 60) {
        succeeds(&sandbox, "$RELIVE record --level serial ./program && $RELIVE replay");
    }
}
