//! Tests that a signal sent to a replay ends it even if the program handles the signal, and that gdb stops a replay
//! that is stuck.

use relive_testing::needs;
use relive_testing::sandbox::Sandbox;
use relive_testing::timed;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

/// Catches `SIGTERM` and `SIGINT` without acting on them, and runs until the end of its input.
const IGNORES_SIGNALS: &str = r#"
#include <signal.h>
#include <stdio.h>
#include <unistd.h>
static void heard(int number) { (void)number; }
int main(void) {
    struct sigaction action = { .sa_handler = heard, .sa_flags = SA_RESTART };
    char letter;
    sigaction(SIGTERM, &action, 0);
    sigaction(SIGINT, &action, 0);
    dprintf(1, "waits\n");
    while (read(0, &letter, 1) > 0) {}
    dprintf(1, "ends\n");
    return 0;
}
"#;

/// Sends `signal` to a replay and expects `status`. An `--order-only` replay reads its input again, so it blocks on the
/// pipe.
fn check(signal: &str, status: i32) {
    let sandbox = Sandbox::new();
    sandbox.build("deaf", IGNORES_SIGNALS);
    assert_eq!(sandbox.relive(["record", "-q", "--order-only", "./deaf"]).stdout, "waits\nends\n");
    let mut child = sandbox.start(["replay"], Stdio::piped());
    let input = child.stdin.take();
    let mut stdout = BufReader::new(child.stdout.take().unwrap());
    let mut line = String::new();
    stdout.read_line(&mut line).unwrap();
    assert_eq!(line, "waits\n");
    timed::signal(signal, child.id());
    let ended = sandbox.finish(child);
    assert_eq!(ended.status, Some(status), "{}", ended.stderr);
    drop(input);
}

#[test(full)]
fn a_replay_ends_by_a_signal_that_its_program_handles() {
    check("TERM", 143);
    check("INT", 130);
}

/// The child tests for a file, which an `--order-only` recording does not capture.
const CHECKS_FOR_FILE: &str = r#"
#include <pthread.h>
#include <sys/wait.h>
#include <unistd.h>
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static volatile int stage;
int main(void) {
    int status;
    if (fork() == 0) {
        stage = 7;
        for (int more = access("flag", F_OK) == 0 ? 1000 : 10; more > 0; more--) {
            pthread_mutex_lock(&mutex);
            pthread_mutex_unlock(&mutex);
        }
        _exit(3);
    }
    wait(&status);
    return WEXITSTATUS(status);
}
"#;

#[test(full)]
fn gdb_stops_a_stuck_replay() {
    needs::GDB.require();
    let sandbox = Sandbox::new();
    sandbox.build("looks", CHECKS_FOR_FILE);
    assert_eq!(sandbox.relive(["record", "-q", "--order-only", "./looks"]).status, Some(3));
    sandbox.build("flag", "int main(void) { return 0; }");
    for (first, shown) in [("set confirm off", "$1 = 0"), ("set follow-fork-mode child", "$1 = 7")] {
        let mut arguments = vec!["replay", "--gdb", "--gdb-batch"];
        for command in [first, "run", "print stage"] {
            arguments.extend(["--gdb-command", command]);
        }
        let debugged = sandbox.relive(&arguments);
        assert!(debugged.stderr.contains("diverged: thread 0, after event 1 of 6: blocks"), "{}", debugged.stderr);
        assert!(debugged.stdout.contains("received signal SIGINT"), "{}", debugged.stdout);
        assert!(debugged.stdout.contains(shown), "{}", debugged.stdout);
    }
}

/// After its last event the child only exits or, if `CRASHES` is set, crashes.
const CRASHES: &str = r"
#include <pthread.h>
#include <sys/wait.h>
#include <unistd.h>
static void cleanup(void *nowhere) { if (CRASHES) *(volatile int *)nowhere = 1; _exit(0); }
int main(void) {
    int status;
    if (fork() == 0) {
        pthread_cleanup_push(cleanup, 0);
        pthread_cancel(pthread_self());
        pthread_testcancel();
        pthread_cleanup_pop(0);
    }
    wait(&status);
    return status != 0;
}
";

#[test]
fn a_child_that_crashes_where_the_recorded_one_ended_is_a_divergence() {
    let sandbox = Sandbox::new();
    sandbox.build("child", &format!("#define CRASHES 0\n{CRASHES}"));
    assert_eq!(sandbox.relive(["record", "--level=sync", "-q", "./child"]).status, Some(0));
    assert_eq!(sandbox.relive(["replay"]).status, Some(0));
    sandbox.build("child", &format!("#define CRASHES 1\n{CRASHES}"));
    let replayed = sandbox.relive(["replay", "--allow-rebuilt"]);
    assert_eq!(replayed.status, Some(125), "{}", replayed.stderr);
    assert!(replayed.stderr.contains("it was killed by SIGSEGV, but not in the recording"), "{}", replayed.stderr);
}
