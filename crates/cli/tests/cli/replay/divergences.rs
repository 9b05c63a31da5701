//! How `relive replay` reports a divergence, and when it retries in a stricter order.

use insta::assert_snapshot;
use relive_testing::sandbox::{Run, Sandbox};
use relive_testing::site::Site;
use std::fmt::Write as _;
use std::fs;

/// One worker thread, which deviates halfway through if the file `switch` exists.
const SWITCH: &str = r#"
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
/* Waits until the first thread has slept for a while. A fixed sleep is too short on a busy machine. */
static void await_join(void) {
    for (int asleep = 0; asleep < 20; usleep(5000)) {
        char stat[128] = "";
        int file = open("/proc/self/stat", O_RDONLY);
        asleep = read(file, stat, sizeof stat - 1) > 0 && strstr(stat, ") S ") ? asleep + 1 : 0;
        close(file);
    }
}
static pthread_mutex_t m = PTHREAD_MUTEX_INITIALIZER;
static volatile int forever = 1;
static void step(void) { pthread_mutex_lock(&m); pthread_mutex_unlock(&m); }
static void *idle(void *unused) { return unused; }
static void other_way(int way) {
    pthread_t t; await_join();
    if (way == 1) step();
    if (way == 2) while (forever) { }
    if (way == 3) pthread_create(&t, 0, idle, 0);
    if (way == 4) sleep(1000);
    if (way == 5) exit(9);
    if (way == 6) { usleep(300000); abort(); }
    if (way == 7) pthread_mutex_lock(&m);
}
static void *work(void *way) {
    for (int i = 0; i < 10; i++) step();
    int there = access("switch", F_OK) == 0;
    if (there && *(char *)way == '8') return 0;
    if (there) other_way(atoi(way));
    for (int i = 0; i < 10; i++) step();
    return 0;
}
int main(int count, char **words) {
    pthread_t t;
    pthread_create(&t, 0, work, words[count - 1]);
    pthread_join(t, 0);
    puts("done");
    return 0;
}
"#;

#[test(full)]
fn each_kind_of_divergence_has_its_own_report() {
    let sandbox = Sandbox::new();
    sandbox.build("switch-program", SWITCH);
    let mut seen = String::new();
    for way in 1..=8 {
        let _ = fs::remove_file(sandbox.path("switch"));
        let recorded = sandbox.relive(["record", "--order-only", "-q", "./switch-program", &way.to_string()]);
        assert_eq!((recorded.status, recorded.stdout.as_str()), (Some(0), "done\n"));
        fs::write(sandbox.path("switch"), "").unwrap();
        let replayed = sandbox.relive(["replay"]);
        writeln!(seen, "{way}: {}\n{}", replayed.status.unwrap(), replayed.stderr).unwrap();
    }
    assert_snapshot!(seen, @r"
    1: 125
    relive: replay SANDBOX/traces/switch-program-1 diverged: thread 0.0, lock after the last of its 40 recorded events, at SANDBOX/switch-program.c:19 (step)
    relive:   thread 0: 1 of 9 events, is blocked, at SANDBOX/switch-program.c:42 (main)
    relive: likely cause: unknown; threads ran in parallel, so a data race, an inline atomic or a raw futex call may turn out differently; the trace lacks the program's inputs (time, files, sockets, signals)
    relive: to record the inputs too: relive record -- ./switch-program 1
    2: 125
    relive: replay SANDBOX/traces/switch-program-2 diverged: thread 0.0, after event 20 of 40: spins outside any recorded operation, at SANDBOX/switch-program.c:24 (other_way)
    relive:   thread 0: 1 of 9 events, is blocked, at SANDBOX/switch-program.c:42 (main)
    relive: likely cause: thread 0.0 spins at SANDBOX/switch-program.c:24 (other_way): it waits for another thread in a way that was not recorded; the trace lacks the program's inputs (time, files, sockets, signals)
    relive: to record the inputs too: relive record -- ./switch-program 2
    3: 125
    relive: replay SANDBOX/traces/switch-program-3 diverged: thread 0.0, event 21 of 40: create of a thread that is not in the recording, at SANDBOX/switch-program.c:25 (other_way)
    relive:   thread 0: 1 of 9 events, is blocked, at SANDBOX/switch-program.c:42 (main)
    relive: likely cause: unknown; threads ran in parallel, so a data race, an inline atomic or a raw futex call may turn out differently; the trace lacks the program's inputs (time, files, sockets, signals)
    relive: to record the inputs too: relive record -- ./switch-program 3
    4: 125
    relive: replay SANDBOX/traces/switch-program-4 diverged: thread 0.0, after event 20 of 40: blocks outside any recorded operation, at SANDBOX/switch-program.c:26 (other_way)
    relive:   thread 0: 1 of 9 events, is blocked, at SANDBOX/switch-program.c:42 (main)
    relive: likely cause: thread 0.0 blocks at SANDBOX/switch-program.c:26 (other_way): it waits for another thread in a way that was not recorded; the trace lacks the program's inputs (time, files, sockets, signals)
    relive: to record the inputs too: relive record -- ./switch-program 4
    5: 125
    relive: replay SANDBOX/traces/switch-program-5 diverged: thread 0.0, after event 25 of 40: it waits in libc-leave for event 9 of thread 0, and no thread can continue, at SANDBOX/switch-program.c:27 (other_way)
    relive:   thread 0: 1 of 9 events, is blocked, at SANDBOX/switch-program.c:42 (main)
    relive: likely cause: unknown; threads ran in parallel, so a data race, an inline atomic or a raw futex call may turn out differently; the trace lacks the program's inputs (time, files, sockets, signals)
    relive: to record the inputs too: relive record -- ./switch-program 5
    6: 125
    relive: replay SANDBOX/traces/switch-program-6 diverged: the program was killed by SIGABRT, but in the recording it exited with 0
    relive:   thread 0: 1 of 9 events, is blocked
    relive:   thread 0.0: 20 of 40 events, runs
    relive: likely cause: unknown; threads ran in parallel, so a data race, an inline atomic or a raw futex call may turn out differently; the trace lacks the program's inputs (time, files, sockets, signals)
    relive: to record the inputs too: relive record -- ./switch-program 6
    7: 125
    relive: replay SANDBOX/traces/switch-program-7 diverged: thread 0.0, event 22 of 40: lock, but the object 0x5555555580c0 is not free, at SANDBOX/switch-program.c:19 (step)
    relive:   thread 0: 1 of 9 events, is blocked, at SANDBOX/switch-program.c:42 (main)
    relive: likely cause: unknown; threads ran in parallel, so a data race, an inline atomic or a raw futex call may turn out differently; the trace lacks the program's inputs (time, files, sockets, signals)
    relive: to record the inputs too: relive record -- ./switch-program 7
    8: 125
    relive: replay SANDBOX/traces/switch-program-8 diverged: thread 0.0, it ended after 20 of 40 recorded events, at SANDBOX/switch-program.c:42 (main)
    relive:   thread 0: 1 of 9 events, runs, at SANDBOX/switch-program.c:42 (main)
    relive: likely cause: unknown; threads ran in parallel, so a data race, an inline atomic or a raw futex call may turn out differently; the trace lacks the program's inputs (time, files, sockets, signals)
    relive: to record the inputs too: relive record -- ./switch-program 8
    ");
}

#[test(full)]
fn functions_are_named_without_their_arguments() {
    let source = r#"
#include <pthread.h>
#include <string>
#include <unistd.h>
#include <vector>
template <class T> __attribute__((noinline)) void spin(const std::vector<T> &, int from) { for (volatile int i = from;; i++); }
int main() {
    pthread_mutex_t m = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&m);
    if (access("switch", F_OK) == 0) spin(std::vector<std::string>(), 1);
    pthread_mutex_unlock(&m);
}"#;
    let sandbox = Sandbox::new();
    fs::write(sandbox.path("spins.cc"), source).unwrap();
    assert_eq!(
        sandbox.shell("g++ -g -O1 -pthread -o spins spins.cc && \"$RELIVE\" record -q --order-only ./spins").status,
        Some(0)
    );
    fs::write(sandbox.path("switch"), "").unwrap();
    let replayed = sandbox.relive(["replay"]);
    assert_eq!(replayed.status, Some(125));
    assert!(replayed.stderr.contains(" at SANDBOX/spins.cc:6 (spin)\n"), "{}", replayed.stderr);
}

#[test(full)]
fn a_program_that_runs_for_real_is_not_started_again_after_a_divergence() {
    let sandbox = Sandbox::new();
    sandbox.build("switch-program", SWITCH);
    sandbox.relive(["record", "--order-only", "-q", "./switch-program", "3"]);
    assert_eq!(sandbox.relive(["replay"]).status, Some(0));
    fs::write(sandbox.path("switch"), "").unwrap();
    let replayed = sandbox.relive(["replay", "--verbose"]);
    assert_eq!(replayed.status, Some(125));
    let first =
        "relive: replay SANDBOX/traces/switch-program-1 diverged: thread 0.0, event 21 of 40: create of a thread";
    assert!(replayed.stderr.starts_with(first) && !replayed.stderr.contains("retrying"), "{}", replayed.stderr);
}

/// Helper functions: a slow store, a wait for it that orders nothing, and lock/unlock steps.
///
/// In a recording, `wait_long` lasts until the thread that stores has exited, however busy the machine is. In a replay
/// it takes no time, because the results of its system calls come from the trace.
const WAITS: &str = r"
#define _GNU_SOURCE
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <unistd.h>
static pthread_mutex_t locks[2] = { PTHREAD_MUTEX_INITIALIZER, PTHREAD_MUTEX_INITIALIZER };
static void step(int which, int times) {
    for (int i = 0; i < times; i++) { pthread_mutex_lock(&locks[which]); pthread_mutex_unlock(&locks[which]); }
}
static volatile int is_set, setter, is_waiting;
static void set_late(void) {
    setter = gettid();
    step(0, 10); /* so that timestamp order lets the other threads start */
    while (!is_waiting) {}
    for (volatile long i = 0; i < 300000000; i++) {}
    is_set = 1;
}
static void wait_long(void) {
    sigset_t none;
    sigemptyset(&none);
    is_waiting = 1;
    while (sched_getscheduler(setter) != -1) sigtimedwait(&none, 0, &(struct timespec){ 0, 20000000 });
}
";

/// The second thread reads a plain variable that the first set long before. Only timestamp order preserves that.
const LATE: &str = r#"
static void *first(void *argument) {
    set_late();
    step(0, 10);
    return argument;
}
static void *second(void *argument) {
    wait_long();
    step(1, 100);
    write(1, "then ", 5);
    step(1, is_set ? 5 : 7);
    return argument;
}
int main(void) {
    pthread_t threads[2];
    pthread_create(&threads[0], 0, first, 0);
    pthread_create(&threads[1], 0, second, 0);
    for (int i = 0; i < 2; i++) pthread_join(threads[i], 0);
    write(1, is_set ? "set\n" : "not\n", 4);
    return 0;
}
"#;

#[test(full)]
fn an_invalidated_derived_order_is_not_used_again() {
    let sandbox = Sandbox::new();
    sandbox.build("late", &(WAITS.to_owned() + LATE));
    sandbox.relive(["record", "-q", "--level=sync", "-o", "seen", "./late"]);
    let replays: Vec<_> = (0..3).map(|_| sandbox.relive(["replay", "--verbose", "seen"])).collect();
    assert!(replays.iter().all(|replay| replay.status == Some(0) && replay.stdout == "then set\n"), "{replays:#?}");
    assert_eq!([0, 2].map(|number: usize| &*replays[number].stderr), ["", ""]);
    assert!(replays[1].stderr.ends_with("\nrelive: retrying in strict timestamp order"), "{}", replays[1].stderr);
    assert!(sandbox.path("seen/derived.refuted").exists() && !sandbox.path("seen/derived.order").exists());
}

/// Like `LATE`, but the reading thread spins until a third thread has waited, and its own lock depends on no other
/// thread.
const EARLY: &str = r#"
static volatile int is_looking, may_go;
static void *sets(void *argument) {
    set_late();
    step(0, 10);
    return argument;
}
static void *looks(void *argument) {
    is_looking = 1;
    while (!may_go) {}
    step(1, 100);
    step(1, is_set ? 5 : 7);
    return argument;
}
static void *sleeps(void *argument) { while (!is_looking) {} wait_long(); may_go = 1; return argument; }
int main(void) {
    void *(*work[])(void *) = { sleeps, looks, sets };
    pthread_t threads[3];
    write(1, "then ", 5);
    for (int i = 0; i < 3; i++) pthread_create(&threads[i], 0, work[i], 0);
    for (int i = 0; i < 3; i++) pthread_join(threads[i], 0);
    write(1, is_set ? "set\n" : "not\n", 4);
    return 0;
}
"#;

#[test(full)]
fn a_divergence_in_relaxed_order_is_retried_in_timestamp_order() {
    let sandbox = Sandbox::new();
    sandbox.build("early", &(WAITS.to_owned() + EARLY));
    sandbox.relive(["record", "-q", "--level=sync", "-o", "seen", "./early"]);
    let replays: Vec<_> = (0..3).map(|_| sandbox.relive(["replay", "--verbose", "seen"])).collect();
    assert!(replays.iter().all(|replay| replay.status == Some(0) && replay.stdout == "then set\n"), "{replays:#?}");
    // The derived order fails too, because nothing recorded orders the read of `is_set`.
    for (replay, how) in replays.iter().zip(["with relaxed ordering", "in the derived order"]) {
        let how = format!("relive: the replay {how} diverged: thread 0.1, ");
        assert!(replay.stderr.starts_with(&how), "{}", replay.stderr);
        assert!(replay.stderr.ends_with("\nrelive: retrying in strict timestamp order"), "{}", replay.stderr);
    }
    assert_eq!(replays[2].stderr, "");
}

#[test(full)]
fn a_retry_that_succeeds_is_silent() {
    let sandbox = Sandbox::new();
    sandbox.build("early", &(WAITS.to_owned() + EARLY));
    sandbox.relive(["record", "-q", "--level=sync", "-o", "seen", "./early"]);
    for _ in 0..2 {
        let replay = sandbox.relive(["replay", "seen"]);
        assert_eq!((replay.status, &*replay.stdout, &*replay.stderr), (Some(0), "then set\n", ""));
    }
    assert!(sandbox.path("seen/derived.refuted").exists(), "the second replay was retried");
}

/// Twelve threads wait for a lock. The main thread holds it, and spins for ever if the file `switch` exists.
const MANY: &str = r#"
#include <pthread.h>
#include <unistd.h>
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static void *take(void *argument) { pthread_mutex_lock(&lock); pthread_mutex_unlock(&lock); return argument; }
int main(void) {
    pthread_t threads[12];
    pthread_mutex_lock(&lock);
    for (int i = 0; i < 12; i++) pthread_create(&threads[i], 0, take, 0);
    if (access("switch", F_OK) == 0) for (volatile int i = 0;; i++) {}
    pthread_mutex_unlock(&lock);
    for (int i = 0; i < 12; i++) pthread_join(threads[i], 0);
}
"#;

#[test(full)]
fn a_report_is_short_and_its_command_helps() {
    let sandbox = Sandbox::new();
    sandbox.build("many", MANY);
    sandbox.relive(["record", "--order-only", "-q", "./many", "it's $(touch injected)", "two\nlines"]);
    fs::write(sandbox.path("switch"), "").unwrap();
    let (short, long) = (sandbox.relive(["replay"]), sandbox.relive(["replay", "--verbose"]));
    assert_eq!((short.status, long.status), (Some(125), Some(125)));
    let threads = |run: &Run| run.stderr.lines().filter(|line| line.starts_with("relive:   thread 0.")).count();
    assert_eq!((threads(&short), threads(&long)), (3, 12), "{}\n{}", short.stderr, long.stderr);
    assert!(short.stderr.lines().count() <= 10 && short.stderr.matches("diverged").count() == 1, "{}", short.stderr);

    // With its inputs recorded, the program replays whether or not the file exists.
    let advice = short.stderr.lines().last().and_then(|line| line.strip_prefix("relive: to record the inputs too: "));
    fs::write(sandbox.path("advice"), format!("relive() {{ \"$RELIVE\" \"$@\"; }}\n{}\n", advice.unwrap())).unwrap();
    fs::remove_file(sandbox.path("switch")).unwrap();
    assert_eq!(sandbox.shell("bash advice").status, Some(0));
    assert!(!sandbox.path("injected").exists(), "the program's arguments stay text");
    fs::write(sandbox.path("switch"), "").unwrap();
    assert_eq!(sandbox.relive(["replay"]).status, Some(0));
}

const YIELDS: &str = r#"
#include <sched.h>
#include <stdio.h>

static volatile int way = WAY;

int main(void) {
    while (way == 2) sched_yield();
    puts("done");
}
"#;

#[test(full)]
fn a_loop_of_yields_is_reported_although_its_processor_is_busy() {
    let site = Site::new();
    site.write("yields.c", YIELDS);
    site.run("gcc -DWAY=1 yields.c && relive record --level sync ./a.out && gcc -DWAY=2 yields.c").expect_code(0);
    let replayed = site.run(
        "taskset -cp $(cut -d' ' -f39 /proc/self/stat) $$
         for _ in 1 2 3; do while kill -0 $$; do :; done >/dev/null 2>&1 & done
         relive replay --allow-rebuilt",
    );
    assert!(replayed.stderr.contains("spins outside any recorded operation"), "{}", replayed.stderr);
    replayed.expect_code(125);
}
