//! Black-box tests of `relive replay`: the same output, the same exit, and a report for each kind of divergence.

mod divergences;

use insta::assert_snapshot;
use relive_testing::needs;
use relive_testing::sandbox::{Run, Sandbox};
use relive_testing::timed;
use std::fmt::Write as _;
use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::process::Stdio;

/// The output depends on the order in which the threads get the lock.
const ORDER: &str = r#"
#include <pthread.h>
#include <stdio.h>
static pthread_mutex_t m = PTHREAD_MUTEX_INITIALIZER;
static unsigned long x;
static void *work(void *name) {
    for (int i = 0; i < 5000; i++) {
        pthread_mutex_lock(&m);
        x = x * 31 + (unsigned long)name;
        pthread_mutex_unlock(&m);
    }
    return 0;
}
int main(void) {
    pthread_t t[4];
    for (long i = 0; i < 4; i++) pthread_create(t + i, 0, work, (void *)(i + 1));
    for (int i = 0; i < 4; i++) pthread_join(t[i], 0);
    printf("%lu\n", x);
    return 3;
}
"#;

/// Threads share a lock until one of them ends the process in the way that the argument selects.
const ENDS: &str = r#"
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
static pthread_mutex_t m = PTHREAD_MUTEX_INITIALIZER;
static int n;
static void end(int way) {
    if (way == 1) *(volatile int *)0 = 1;
    if (way == 2) abort();
    if (way == 3) kill(getpid(), SIGKILL);
    if (way == 4) _exit(5);
    if (way == 5) exit(6);
    if (way == 6) { dprintf(1, "stuck\n"); pthread_mutex_lock(&m); }
}
static void *work(void *way) {
    for (int i = 0; i < 1000; i++) {
        pthread_mutex_lock(&m);
        if (++n == 2500) end(atoi(way));
        pthread_mutex_unlock(&m);
    }
    return 0;
}
int main(int count, char **words) {
    pthread_t t[4];
    for (int i = 0; i < 4; i++) pthread_create(t + i, 0, work, words[count - 1]);
    for (int i = 0; i < 4; i++) pthread_join(t[i], 0);
    return 0;
}
"#;

#[test]
fn a_replay_has_the_recordings_output_and_exit_status_as_often_as_wanted() {
    let sandbox = Sandbox::new();
    sandbox.build("order", ORDER);
    let recorded = sandbox.relive(["record", "./order"]);
    assert_eq!(recorded.status, Some(3));
    assert!(!sandbox.latest().join("derived.order").exists());
    let files = fs::read_dir(sandbox.latest()).unwrap().count();
    for _ in 0..3 {
        let replayed = sandbox.relive(["replay"]);
        assert_eq!(replayed, Run { status: Some(3), stdout: recorded.stdout.clone(), stderr: String::new() });
        assert!(sandbox.latest().join("derived.order").is_file());
    }
    let left: Vec<_> = fs::read_dir(sandbox.latest()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left.len(), files + 1, "{left:?}");
    let repeated = sandbox.relive(["replay", "order-1", "--repeat", "4"]);
    assert_eq!((repeated.status, repeated.stdout), (Some(3), recorded.stdout));
    assert_snapshot!(repeated.stderr, @"relive: 4 replays, same output and exit status");
}

#[test]
fn a_damaged_derived_order_is_derived_again() {
    let sandbox = Sandbox::new();
    sandbox.build("order", ORDER);
    let recorded = sandbox.relive(["record", "./order"]);
    sandbox.relive(["replay"]);
    let path = sandbox.latest().join("derived.order");
    let good = fs::read(&path).unwrap();
    fs::write(&path, &good[..good.len() / 2]).unwrap();
    let replayed = sandbox.relive(["replay"]);
    assert_eq!((replayed.status, replayed.stdout), (Some(3), recorded.stdout));
    assert_ne!(fs::read(&path).unwrap().len(), good.len() / 2);
}

#[test(full)]
fn a_process_ends_as_it_did() {
    let sandbox = Sandbox::new();
    sandbox.build("ends", ENDS);
    let mut seen = String::new();
    for (way, status) in [("1", 139), ("2", 134), ("3", 137), ("4", 5), ("5", 6)] {
        assert_eq!(sandbox.relive(["record", "-q", "./ends", way]).status, Some(status));
        for _ in 0..2 {
            let replayed = sandbox.relive(["replay"]);
            // Which threads were blocked at a kill depends on the schedule.
            let ending = replayed.stderr.split("\nrelive: Blocked when the recording ended").next().unwrap();
            writeln!(seen, "{} {ending}", replayed.status.unwrap()).unwrap();
        }
    }
    assert_snapshot!(seen, @r"
    139 relive: killed by SIGSEGV, as recorded
    139 relive: killed by SIGSEGV, as recorded
    134 relive: killed by SIGABRT, as recorded
    134 relive: killed by SIGABRT, as recorded
    137 relive: the recording ends here: killed by SIGKILL
    137 relive: the recording ends here: killed by SIGKILL
    5 
    5 
    6 
    6
    ");
}

#[test(full)]
fn a_replay_stops_where_a_deadlocked_process_was_killed() {
    let sandbox = Sandbox::new();
    sandbox.build("ends", ENDS);
    let mut child = sandbox.start(["record", "-q", "./ends", "6"], Stdio::null());
    let mut stdout = BufReader::new(child.stdout.take().unwrap());
    let mut text = String::new();
    stdout.read_line(&mut text).unwrap();
    timed::signal("INT", child.id());
    stdout.read_to_string(&mut text).unwrap();
    assert_eq!(sandbox.finish(child).status, Some(130));
    let replayed = sandbox.relive(["replay"]);
    assert_eq!((replayed.status, replayed.stdout.as_str()), (Some(130), "stuck\n"));
    let expected = "relive: killed by SIGINT, as recorded\nrelive: Deadlock: ";
    assert!(replayed.stderr.starts_with(expected), "{}", replayed.stderr);
}

#[test]
fn a_missing_gdb_is_reported() {
    let sandbox = Sandbox::new();
    sandbox.relive(["record", "-q", "true"]);
    let run = sandbox.shell("PATH=/nowhere; export PATH; exec \"$RELIVE\" replay --gdb");
    assert_eq!(run.status, Some(125));
    assert_snapshot!(run.stderr, @"relive: start gdb: No such file or directory (os error 2); install gdb, or add it to $PATH");
}

#[test]
fn a_failure_to_echo_the_output_is_reported() {
    let sandbox = Sandbox::new();
    sandbox.relive(["record", "-q", "seq", "100000"]);
    let full = sandbox.shell("exec \"$RELIVE\" replay > /dev/full");
    assert_eq!(full.status, Some(125));
    assert_snapshot!(full.stderr, @"relive: replay SANDBOX/traces/seq-1: write the program's output: No space left on device (os error 28); check where it is redirected");
    let closed = sandbox.shell("exec \"$RELIVE\" replay >&-");
    assert_eq!((closed.status, closed.stderr.as_str()), (Some(0), ""));
}

#[test(full)]
fn a_rebuilt_program_is_replayed_only_on_request() {
    let sandbox = Sandbox::new();
    sandbox.build("order", ORDER);
    let recorded = sandbox.relive(["record", "--order-only", "-q", "./order"]);
    sandbox.build("order", &ORDER.replace("return 3;", "puts(\"added\"); return 3;"));
    let refused = sandbox.relive(["replay"]);
    assert_eq!((refused.status, refused.stdout.as_str()), (Some(125), ""));
    assert_snapshot!(refused.stderr, @"relive: replay SANDBOX/traces/order-1: SANDBOX/order was rebuilt or replaced since the recording; restore it, or try `relive replay --allow-rebuilt`");
    let printing = ORDER
        .replace("return 3;", "fprintf(stderr, \"x\\n\"); return 3;")
        .replace("x = x * 31", "if (i % 1000 == 0) fprintf(stderr, \"%d\\n\", i); x = x * 31");
    sandbox.build("order", &printing);
    for _ in 0..2 {
        let allowed = sandbox.relive(["replay", "--allow-rebuilt"]);
        assert_eq!((allowed.status, &allowed.stdout), (Some(3), &recorded.stdout), "{}", allowed.stderr);
        assert_eq!(allowed.stderr.lines().count(), 4 * 5 + 1, "{}", allowed.stderr);
    }
    fs::remove_file(sandbox.path("order")).unwrap();
    assert_snapshot!(sandbox.relive(["replay", "--allow-rebuilt"]).stderr, @"relive: replay SANDBOX/traces/order-1: SANDBOX/order no longer exists; restore it");
}

#[test]
fn repeated_replays_that_differ_are_reported() {
    let sandbox = Sandbox::new();
    sandbox.build(
        "clock",
        "#include <stdio.h>\n#include <unistd.h>\nint main(void) { printf(\"%d\\n\", getpid()); return 0; }",
    );
    sandbox.relive(["record", "--order-only", "-q", "./clock"]);
    let repeated = sandbox.relive(["replay", "--repeat", "2"]);
    assert_eq!(repeated.status, Some(125));
    assert!(repeated.stderr.starts_with("relive: replay 2 of 2 differs from the first"), "{}", repeated.stderr);
}

#[test]
fn a_path_that_is_not_a_trace_is_refused_in_one_line() {
    let sandbox = Sandbox::new();
    fs::create_dir(sandbox.path("empty")).unwrap();
    let mut seen = String::new();
    for arguments in [vec!["replay"], vec!["replay", "nothing"], vec!["replay", "./empty"]] {
        let run = sandbox.relive(&arguments);
        writeln!(seen, "{} {}", run.status.unwrap(), run.stderr).unwrap();
    }
    assert_snapshot!(seen, @r"
    125 relive: open the latest trace: there is none in SANDBOX/traces; make one with `relive record`
    125 relive: open trace nothing: no such trace; `relive ls` lists them
    125 relive: read SANDBOX/empty: not a relive trace; name a folder that `relive record` made
    ");
}

#[test(full)]
fn gdb_stops_in_any_thread_and_does_not_change_the_execution() {
    needs::GDB.require();
    let sandbox = Sandbox::new();
    sandbox.build("order", ORDER);
    let recorded = sandbox.relive(["record", "-q", "./order"]);
    let mut arguments = vec!["replay", "--gdb", "--gdb-batch"];
    for command in ["break work", "run", "next", "print x", "delete", "continue"] {
        arguments.extend(["--gdb-command", command]);
    }
    for _ in 0..2 {
        let debugged = sandbox.relive(&arguments);
        assert_eq!(debugged.status, Some(0), "{}", debugged.stderr);
        assert!(debugged.stdout.contains("hit Breakpoint 1, work (name="), "{}", debugged.stdout);
        assert!(debugged.stdout.contains("$1 = "), "{}", debugged.stdout);
        assert!(debugged.stdout.contains(recorded.stdout.trim_end()), "{}", debugged.stdout);
        assert!(debugged.stdout.contains("exited with code 03"), "{}", debugged.stdout);
        sandbox.relive(["replay"]);
    }
}

#[test(full)]
fn gdb_stops_where_the_recording_of_a_killed_process_ends() {
    needs::GDB.require();
    let sandbox = Sandbox::new();
    sandbox.build("ends", ENDS);
    let mut child = sandbox.start(["record", "--level=sync", "-q", "./ends", "6"], Stdio::null());
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    timed::signal("INT", child.id());
    assert_eq!(sandbox.finish(child).status, Some(130));
    let arguments = ["replay", "--gdb", "--gdb-batch", "--gdb-command", "run", "--gdb-command", "print n"];
    let debugged = sandbox.relive(arguments);
    assert!(debugged.stdout.contains("$1 = 2500"), "{}\n{}", debugged.stdout, debugged.stderr);
    assert!(debugged.stderr.contains("relive: the recording ends here: killed by SIGINT"), "{}", debugged.stderr);
}

#[test]
fn a_format_that_was_never_released_is_refused_by_its_number() {
    let sandbox = Sandbox::new();
    let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/../shared/trace/tests/golden");
    for (trace, format) in [("v14", 13), ("v16", 15), ("job16", 15), ("library16", 15)] {
        let edit = format!("find {trace} -name '*.json' | xargs sed -i 's/\"format\": [0-9]*/\"format\": {format}/'");
        assert_eq!(sandbox.shell(&format!("cp -r '{golden}/{trace}' . && {edit}")).status, Some(0));
        for command in ["replay", "stats"] {
            let run = sandbox.relive([command, trace]);
            assert_eq!((run.status, run.stdout.as_str()), (Some(125), ""), "{command} {trace}");
            assert!(run.stderr.contains(&format!("trace format {format} was never released")), "{}", run.stderr);
            assert_eq!(run.stderr.lines().count(), 1, "{}", run.stderr);
        }
    }
}

#[test]
fn a_replay_into_a_closed_pipe_ends_with_sigpipe() {
    for environment in ["--order-only", ""] {
        let sandbox = Sandbox::new();
        let run = sandbox.shell(&format!(
            "$RELIVE record -q {environment} seq 200000 | tail -1; {{ $RELIVE replay; echo $? >&2; }} | head -1"
        ));
        assert_eq!(run, Run { status: Some(0), stdout: "200000\n1\n".to_owned(), stderr: "141".to_owned() });
    }
}
