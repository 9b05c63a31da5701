//! Tests that `RELIVE_LOG=debug` shows the launcher's decisions, keeps secrets, and changes nothing else.

use relive_testing::sandbox::{Run, Sandbox};

/// Prints what a log could disturb: the order of locks, addresses, descriptors and the environment. If the file `skip`
/// exists, the second thread takes fewer locks.
const PROGRAM: &str = r#"
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static unsigned long order;
static void *work(void *id)
{
    for (int i = id && access("skip", F_OK) == 0 ? 50 : 0; i < 100; i++) {
        pthread_mutex_lock(&mutex);
        order = order * 31 + (unsigned long)id;
        pthread_mutex_unlock(&mutex);
    }
    return NULL;
}
int main(int argc, char **argv)
{
    pthread_t thread;
    pthread_create(&thread, NULL, work, (void *)1);
    work(NULL);
    pthread_join(thread, NULL);
    printf("%lu %d %d\n", order, dup(1), getenv("RELIVE_LOG") != NULL);
    if (argc > 1)
        printf("%p %p\n", (void *)argv, malloc(1));
    fputs("done\n", stderr);
    return 3;
}
"#;

fn sandbox() -> Sandbox {
    let sandbox = Sandbox::new();
    sandbox.build("locks", PROGRAM);
    sandbox
}

/// Removes the log from the standard error of `run`, and returns it.
fn take_log(run: &mut Run) -> String {
    let (log, rest) = run.stderr.split_inclusive('\n').partition(|line| line.starts_with("relive: debug: "));
    run.stderr = rest;
    log
}

#[test(full)]
fn the_log_does_not_change_a_replay() {
    let sandbox = sandbox();
    for record in [
        "$RELIVE record -q --level sync ./locks addresses",
        "$RELIVE record -q --level serial ./locks addresses",
        "$RELIVE record -q --order-only ./locks",
        "RELIVE_LOG=debug $RELIVE record -q ./locks addresses",
    ] {
        let recorded = sandbox.shell(record);
        for level in ["debug", "", "off", "debug"] {
            let mut replayed = sandbox.shell(&format!("RELIVE_LOG={level} $RELIVE replay"));
            let log = take_log(&mut replayed);
            assert_eq!(log.is_empty(), level != "debug", "{log}");
            assert_eq!(replayed.status, Some(3), "{record}: {replayed:?}");
            assert_eq!(replayed.stdout, recorded.stdout, "{record}");
            assert_eq!(replayed.stderr.trim_end(), "done", "{record}");
        }
    }
}

#[test]
fn the_log_names_the_level_and_the_order() {
    let sandbox = sandbox();
    for (command, decision) in [
        ("record --level sync ./locks", "level Sync"),
        ("replay", "in relaxed order"),
        ("replay", "in the derived order"),
    ] {
        let log = take_log(&mut sandbox.shell(&format!("RELIVE_LOG=debug $RELIVE {command}")));
        assert!(log.contains(decision), "{log}");
    }
}

#[test]
fn the_log_lists_the_threads_of_a_divergence() {
    let mut run =
        sandbox().shell("$RELIVE record -q --order-only ./locks; touch skip; RELIVE_LOG=debug $RELIVE replay");
    let log = take_log(&mut run);
    assert_eq!(run.status, Some(125), "{run:?}");
    for part in ["the replay diverged", "thread 0: ", "thread 0.0: "] {
        assert!(log.contains(part), "{log}");
    }
}

#[test(full)]
fn the_log_shows_checkpoints_and_programs_that_are_judged_by_their_names() {
    let mut run = sandbox()
        .shell("$RELIVE record -q sh -c './locks; cp locks diff; ./diff; exit 3'; RELIVE_LOG=debug $RELIVE why");
    let log = take_log(&mut run);
    for part in [
        "diff is known by its name: its exit status is never blamed",
        "a pass starts",
        "] checkpoint at clock",
        "restoring the checkpoint",
        "scanning from clock",
    ] {
        assert!(log.contains(part), "{part}: {log}");
    }
}

#[test]
fn the_log_has_no_secrets() {
    let mut run = sandbox().shell(
        "export RELIVE_LOG=trace TOKEN=secret1 OTHER=secret2
         $RELIVE record --redact-env TOKEN -o trace-$TOKEN ./locks $TOKEN secret3
         mv trace-$TOKEN moved && $RELIVE replay moved",
    );
    let log = take_log(&mut run);
    assert_eq!(run.status, Some(3), "{run:?}");
    assert!(log.contains("trace-[redacted]") && !log.contains("secret"), "{log}");
}

#[test]
fn an_unknown_level_is_only_a_warning() {
    let run = Sandbox::new().shell("RELIVE_LOG=yes $RELIVE ls");
    assert_eq!(run.status, Some(0));
    assert!(run.stderr.starts_with("relive: ignoring RELIVE_LOG"), "{run:?}");
}
