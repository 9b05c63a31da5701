//! Choosing a process of a tree, and going backwards in it.

use super::{PARALLEL, SERIAL, debug, debug_with, expect, recorded};
use relive_testing::needs;
use relive_testing::sandbox::Sandbox;

const GUESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../guests");

#[track_caller]
fn expect_checkpoints(list: &str, least: u32) {
    let count: u32 = list.split(' ').next().and_then(|word| word.parse().ok()).expect(list);
    assert!(count >= least, "{list}");
}

#[test]
fn the_failed_child_of_a_runner_is_named_listed_and_debugged() {
    let sandbox = recorded("debugger/long_run.c", "$RELIVE record -q -o trace sh -c './program 2 \"a b\"; exit $?'");
    let said = sandbox.shell("$RELIVE replay trace --gdb --gdb-batch --gdb-command run").stderr;
    expect(&said, &["the failure began in process", "--process failed"]);
    expect(&sandbox.relive(["ps", "trace"]).stdout, &["exit 139", "SIGSEGV (failed)", "  ./program 2 'a b'"]);
    for (flag, start) in [("--process failed", "run"), ("--process program", "continue")] {
        let [_, _, write] = debug_with(&sandbox, flag, [start, "watch rounds", "reverse-continue"]);
        expect(&write, &["rounds = count"]);
    }
    let refused = sandbox.relive(["replay", "trace", "--process", "other"]);
    assert_eq!(refused.status, Some(125));
    expect(&refused.stderr, &["none runs other"]);
}

#[test(full)]
fn a_child_does_not_trigger_the_watchpoint_of_its_parent() {
    let sandbox = recorded("debugger/forked_copy.c", SERIAL);
    let [.., write, _, end] =
        debug(&sandbox, ["break done", "run", "watch level", "reverse-continue", "continue", "continue"]);
    expect(&write, &["level = 1;"]);
    expect(&end, &["Breakpoint 1, done"]);
}

#[test(full)]
fn the_trace_of_a_hunt_without_threads_runs_backwards() {
    let sandbox = recorded("debugger/lost_sigchld.c", "$RELIVE hunt --seed 1 --timeout 2s -o trace ./program");
    expect(&debug(&sandbox, ["run", "watch ended", "reverse-continue"])[2], &["on_child"]);
}

#[test(full)]
fn a_worker_that_shares_memory_has_checkpoints() {
    for recorder in [SERIAL, "$RELIVE record -q -o trace sh -c './program; exit 3'"] {
        let sandbox = recorded("first_recording/shared_tickets.c", recorder);
        let rows: Vec<serde_json::Value> =
            serde_json::from_str(&sandbox.relive(["ps", "trace", "--json"]).stdout).unwrap();
        let flag = format!("--process {}", rows.last().unwrap()["number"]);
        let [_, _, _, late, _, write, list, _, _, _, again, end] = debug_with(
            &sandbox,
            &flag,
            [
                "break printf",
                "run",
                "up",
                "output *next",
                "watch -l *next",
                "reverse-continue",
                "checkpoint",
                "delete 2",
                "continue",
                "up",
                "output *next",
                "continue",
            ],
        );
        expect(&write, &["Old value", "atomic_fetch_add"]);
        expect_checkpoints(&list, 1);
        assert_eq!(late, again);
        expect(&end, &["exited normally"]);
        assert!(!end.contains("diverge"), "{end}");
    }
}

#[test(full)]
fn a_checkpoint_has_a_child_whose_main_thread_has_exited() {
    let sandbox = recorded("debugger/orphaned_worker.c", SERIAL);
    // The server takes a checkpoint before a call.
    let commands = [
        "break halfway",
        "run",
        "call (int)getpid()",
        "watch answer",
        "continue",
        "continue",
        "reverse-continue",
        "delete",
        "continue",
    ];
    let [.., write, _, end] = debug(&sandbox, commands);
    expect(&write, &["Old value = 7", "New value = 6"]);
    expect(&end, &["the last answer is 10", "exited normally"]);
}

#[test(full)]
fn a_checkpoint_has_a_thread_of_a_child_that_has_not_run_yet() {
    let sandbox = recorded("debugger/unstarted_worker.c", SERIAL);
    // The server restores a checkpoint after each call.
    let [.., end] = debug(&sandbox, ["start", "break halfway if (int)getpid() == 0", "continue"]);
    expect(&end, &["the child's status is 0", "exited normally"]);
}

#[test(full)]
fn a_program_can_be_debugged_before_its_exec() {
    let sandbox = Sandbox::new();
    let source =
        "#include <unistd.h>\nint level;\nint main(void) {\nlevel = 1;\nexecl(\"/bin/true\", \"true\", NULL); }";
    sandbox.build_with("program", source, &["-g", "-O0"]);
    sandbox.shell(PARALLEL);
    for flags in ["--process program", "--process 0 --before-exec"] {
        let [.., write, _, end] = debug_with(
            &sandbox,
            flags,
            ["break execl", "run", "watch level", "reverse-continue", "delete", "continue"],
        );
        expect(&write, &["New value = 0", "main ()"]);
        expect(&end, &["exited normally"]);
    }
}

#[test(full)]
fn a_reverse_watchpoint_works_under_cargo_test() {
    let sandbox = Sandbox::new();
    let source = "static mut LEVEL: u8 = 0;\nfn spoil() { unsafe { LEVEL = 7 } }\nfn check() { assert_eq!(unsafe { LEVEL }, 0) }\n\
        #[test] fn broken() { spoil(); check() }";
    sandbox.shell(&format!(
        "export CARGO_TARGET_DIR=built; mkdir src; echo '{source}' > src/lib.rs
         printf '[package]\\nname = \"sample\"\\n[workspace]\\n' > Cargo.toml
         cargo test --offline --lib --no-run && $RELIVE record -o trace cargo test --offline --lib"
    ));
    let commands = ["break sample::check", "run", "watch sample::LEVEL", "reverse-continue"];
    expect(&debug_with(&sandbox, "--process failed", commands)[3], &["sample::spoil", "LEVEL = 7"]);
}

#[test(full)]
fn a_reverse_watchpoint_works_in_a_multiprocessing_worker() {
    needs::PYTHON.require();
    let sandbox = Sandbox::new();
    let source = "int spoilt; void spoil(void) { spoilt = 1; }\nvoid check(void) { if (spoilt) __builtin_abort(); }";
    sandbox.build_with("library.so", source, &["-g", "-shared", "-fPIC"]);
    sandbox.shell(&format!("$RELIVE record -o trace /usr/bin/python3 '{GUESTS}/debugger/pool.py'"));
    let [crash, _, write, list] =
        debug_with(&sandbox, "--process failed", ["run", "watch spoilt", "reverse-continue", "checkpoint"]);
    expect(&crash, &["SIGABRT"]);
    expect(&write, &["spoil ()"]);
    expect_checkpoints(&list, 1);
}

#[test(full)]
fn java_has_checkpoints() {
    needs::program("javac").require();
    let sandbox = Sandbox::new();
    sandbox.shell("$RELIVE record -o trace java -version");
    let commands = ["set breakpoint pending on", "break exit", "run", "reverse-stepi", "checkpoint", "continue"];
    let [.., list, again] = debug(&sandbox, commands);
    expect_checkpoints(&list, 2);
    expect(&again, &["Breakpoint 1"]);
}

#[test(full)]
fn a_vfork_child_does_not_wait_for_the_threads_that_gdb_has_stopped() {
    for recorder in [PARALLEL, "$RELIVE record -q --order-only -o trace ./program"] {
        let sandbox = recorded("debugger/vforks.c", &format!("{recorder} && $RELIVE replay trace"));
        let [ran] = debug_with(&sandbox, "--ptrace", ["run"]);
        expect(&ran, &["24 children succeeded", "exited normally"]);
    }
}
