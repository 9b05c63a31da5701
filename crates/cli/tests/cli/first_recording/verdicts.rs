//! No command reports success for what it has not seen, and none destroys a trace.

use super::{run, sandbox_with};
use relive_testing::needs;
use relive_testing::sandbox::Sandbox;
use relive_trace::manifest::Manifest;

#[test(full)]
fn races_names_a_child_that_was_left_out() {
    needs::STATIC_LIBC.require();
    let sandbox = sandbox_with("racy_counter.c", "-static");
    run(&sandbox, "relive record -q --level sync sh -c './p; true'");
    let found = sandbox.relive(["races", "-q"]);
    assert_eq!(found.status, Some(125));
    assert!(found.stdout.contains("the program ./p, which was not recorded"), "{}", found.stdout);
    assert!(sandbox.relive(["races", "-q", "--format", "json"]).stdout.contains(r#""complete": false"#));
}

#[test]
fn a_replay_fails_if_the_recorder_was_killed() {
    let sandbox = Sandbox::new();
    let script = "mkfifo started; setsid $RELIVE record -o t sh -c 'echo > started; exec sleep 100' &
        cat started; kill -KILL -$!; wait";
    run(&sandbox, script);
    let replayed = sandbox.relive(["replay", "-q", "t"]);
    assert_eq!(replayed.status, Some(125));
    assert!(replayed.stderr.contains("the recorder did not finish the trace"), "{}", replayed.stderr);
}

/// strace kills the program at one system call of an attempt after another. relive itself makes most of those calls.
#[test(full)]
fn a_program_that_is_killed_during_a_failing_exec_replays_to_its_end() {
    needs::program("strace").require();
    let sandbox = Sandbox::new();
    run(
        &sandbox,
        r#"echo 'int main(void) { for (;;) execl("missing", "m", 0); }' | cc -w -include unistd.h -o p -xc -"#,
    );
    // An attempt has three calls of `getpid` if inputs are recorded, and none otherwise.
    let with_inputs = [("execve", 1000), ("getpid", 1000), ("getpid", 1001), ("getpid", 1002)];
    let without = [("execve", 1000), ("munmap", 1000)];
    for (option, kills) in
        [("--level sync", &with_inputs[..]), ("--level serial", &with_inputs), ("--order-only", &without)]
    {
        for (call, count) in kills {
            let strace = format!("strace -f -o /dev/null -e trace={call} -e inject={call}:signal=KILL:when={count}");
            let recorded = sandbox.shell(&format!("rm -rf t; {strace} $RELIVE record -q {option} -o t ./p"));
            assert_eq!(recorded.status, Some(137), "{option}, {call} {count}: {}", recorded.stderr);
            let replayed = sandbox.relive(["replay", "t"]);
            assert_eq!(replayed.status, Some(137), "{option}, {call} {count}: {}", replayed.stderr);
        }
    }
}

#[test(full)]
fn of_two_recorders_with_one_folder_one_keeps_its_trace() {
    let script = "for round in $(seq 20); do
        relive record -q -o t$round echo kept & relive record -q -o t$round echo kept & wait; relive replay t$round
    done";
    assert_eq!(run(&Sandbox::new(), script).stdout, "kept\n".repeat(40));
}

#[test]
fn no_command_records_into_a_folder_that_another_has_just_taken() {
    needs::program("flock").require();
    let sandbox = Sandbox::new();
    for command in ["record", "record --level library", "hunt"] {
        let refused = sandbox.shell(&format!("mkdir -p t; flock t $RELIVE {command} -o t true"));
        assert_eq!(refused.status, Some(125), "{command}");
        assert!(refused.stderr.contains("another recording is using this folder"), "{}", refused.stderr);
        assert!(sandbox.path("t").is_dir());
    }
}

#[test]
fn a_divergence_names_the_timeouts_of_its_recording() {
    let sandbox = Sandbox::new();
    run(&sandbox, "touch input; relive record --order-only -o t test -e input; rm input");
    let mut manifest = Manifest::read(&sandbox.path("t")).unwrap();
    manifest.expired = [("other threads before a crash".to_owned(), 2)].into();
    manifest.write(&sandbox.path("t")).unwrap();
    let report = sandbox.relive(["replay", "t"]).stderr;
    assert!(report.contains("the recording's wait for other threads before a crash timed out 2 times"), "{report}");
}

#[test(full)]
fn a_blank_in_a_path_leaves_the_names_in_reports() {
    let sandbox = sandbox_with("racy_counter.c", "");
    run(&sandbox, "mkdir 'my  project'; mv p 'my  project/a b'; relive record 'my  project/a b'");
    let report = sandbox.relive(["races", "-q"]).stdout;
    assert!(
        report.starts_with("1 data race") && report.contains("racy_counter.c:7") && report.contains("hits"),
        "{report}"
    );
}

/// Its thread touches new memory for ever, slowly, and has no event after the post.
const NEVER_DONE: &str = r"
#include <pthread.h>
#include <semaphore.h>
static volatile char lines[1 << 20][64];
static sem_t started;
static void *walk(void *unused) {
    sem_post(&started);
    for (int line = 0; line < 1 << 20; line++)
        for (int again = 0; again < 100000; again++) lines[line][0]++;
    return unused;
}
int main(void) {
    pthread_t thread;
    sem_init(&started, 0, 0);
    pthread_create(&thread, 0, walk, 0);
    sem_wait(&started);
}
";

#[test(full)]
fn an_analysis_that_a_timeout_cuts_short_is_not_complete() {
    let sandbox = Sandbox::new();
    sandbox.build("p", NEVER_DONE);
    let found = sandbox.relive(["races", "--live", "--level=sync", "--", "./p"]);
    assert_eq!(found.status, Some(125), "{}", found.stdout);
    assert!(found.stdout.contains("the wait for the threads of an exiting process"), "{}", found.stdout);
}

/// Without its limit the search would outlast the test's.
#[test(full)]
fn the_search_for_the_cause_of_a_divergence_ends() {
    let sandbox = sandbox_with("dense_races.c", "-O1");
    run(&sandbox, "relive record --level=sync ./p");
    let replayed = sandbox.relive(["replay"]);
    assert_eq!(replayed.status, Some(125));
    assert!(replayed.stderr.contains("relive record --level serial"), "{}", replayed.stderr);
}
