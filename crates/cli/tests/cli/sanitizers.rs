//! Tests programs built with compiler sanitizers, as they are for CI. The sanitizer's runtime and relive's library both
//! expect to come first in symbol look-up.

use relive_testing::needs;
use relive_testing::sandbox::Sandbox;

const COUNTS: &str = r#"
#include <pthread.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static int count;
static sem_t started, go, may_exit[2];
static void *add(void *own_exit) {
    sem_post(&started);
    sem_wait(&go);
    for (int i = 0; i < 1000; i++) {
        pthread_mutex_lock(&mutex);
        count++;
        pthread_mutex_unlock(&mutex);
    }
    sem_wait(own_exit);
    return 0;
}
int main(void) {
    pthread_t threads[2];
    sem_init(&started, 0, 0);
    sem_init(&go, 0, 0);
    for (int i = 0; i < 2; i++) {
        sem_init(may_exit + i, 0, 0);
        pthread_create(threads + i, 0, add, may_exit + i);
        sem_wait(&started);
    }
    for (int i = 0; i < 2; i++) sem_post(&go);
    for (int i = 0; i < 2; i++) {
        sem_post(may_exit + i);
        pthread_join(threads[i], 0);
    }
    char *room = malloc(10);
    room[getpid() > 0] = 1;
    dprintf(1, "%d %d\n", count, room[1]);
    free(room);
    return 0;
}
"#;
const EXPECTED_OUTPUT: &str = "2000 1\n";

#[test(full)]
fn a_program_with_address_sanitizer_is_recorded_and_replayed() {
    needs::SANITIZERS.require();
    let sandbox = Sandbox::new();
    sandbox.build_with("counts", COUNTS, &["-fsanitize=address,undefined"]);
    let plain = sandbox.relive(["record", "-q", "--order-only", "./counts"]);
    assert_eq!((plain.status, &*plain.stdout, &*plain.stderr), (Some(0), EXPECTED_OUTPUT, ""));
    let without_leaks = sandbox.shell("ASAN_OPTIONS=detect_leaks=0 \"$RELIVE\" record -q ./counts");
    assert_eq!((without_leaks.status, &*without_leaks.stdout, &*without_leaks.stderr), (Some(0), EXPECTED_OUTPUT, ""));
    for trace in ["counts-1", "counts-2"] {
        for _ in 0..3 {
            let replayed = sandbox.relive(["replay", trace]);
            assert_eq!(
                (replayed.status, &*replayed.stdout),
                (Some(0), EXPECTED_OUTPUT),
                "{trace}\n{}",
                replayed.stderr
            );
        }
    }
}

#[test(full)]
fn threads_that_start_and_exit_together_under_address_sanitizer_replay() {
    needs::SANITIZERS.require();
    let sandbox = Sandbox::new();
    let source = include_str!("../../../../guests/first_recording/sanitized_threads.c");
    sandbox.build_with("p", source, &["-fsanitize=address"]);
    for options in [&["record", "./p"][..], &["record", "--chaos", "./p"]] {
        let recorded = sandbox.relive(options);
        let replayed = sandbox.relive(["replay"]);
        assert_eq!((replayed.status, replayed.stdout, &*replayed.stderr), (Some(0), recorded.stdout, ""));
    }
}

#[test(full)]
fn an_address_sanitizer_error_ends_the_program_as_it_does_natively() {
    needs::SANITIZERS.require();
    let sandbox = Sandbox::new();
    sandbox.build_with("counts", &COUNTS.replace("getpid() > 0", "getpid() > 0 ? 10 : 0"), &["-fsanitize=address"]);
    for options in [&["record", "-q", "./counts"][..], &["record", "-q", "--order-only", "./counts"]] {
        let recorded = sandbox.relive(options);
        assert!(recorded.stderr.contains("heap-buffer-overflow"), "{}", recorded.stderr);
        assert_eq!(recorded.status, Some(1), "{}", recorded.stderr);
    }
}

/// A thread that still runs has the only pointer to a block, in a register or on its stack.
const KEEPS: &str = "#include <pthread.h>
#include <semaphore.h>
#include <stdlib.h>
static sem_t has_block;
static void *keep(void *it) { volatile char *block = malloc(77); sem_post(&has_block); for (;;) block[0]++; return it; }
__attribute__((noinline)) static void lose(void) { for (int i = 0; i < 9; i++) *(volatile char *)malloc(40) = 0; }
int main(int count, char **words) {
    pthread_t id;
    sem_init(&has_block, 0, 0);
    pthread_create(&id, 0, keep, words);
    sem_wait(&has_block);
    if (count > 1) lose();
}";

#[test(full)]
fn by_default_the_leak_check_has_its_native_verdict_and_replays() {
    needs::SANITIZERS.require();
    let sandbox = Sandbox::new();
    sandbox.build_with("p", KEEPS, &["-O2", "-fsanitize=address"]);
    for flags in ["", "--chaos"] {
        for (argument, status) in [("", 0), ("leaks", 1)] {
            let recorded = sandbox.shell(&format!("\"$RELIVE\" record -q {flags} ./p {argument}"));
            assert_eq!(recorded.status, Some(status), "{flags} {argument}: {}", recorded.stderr);
            assert_eq!(recorded.stderr.contains("detected memory leaks"), status == 1, "{}", recorded.stderr);
            assert!(!recorded.stderr.contains("77 byte"), "{}", recorded.stderr);
            assert_eq!(sandbox.relive(["replay"]), recorded);
        }
    }
}

/// `LeakSanitizer` stops all threads with `ptrace`, from a process that shares their memory.
#[test(full)]
fn in_parallel_the_leak_check_runs_only_on_request_and_then_ends_the_recording() {
    needs::SANITIZERS.require();
    let sandbox = Sandbox::new();
    sandbox.build_with("counts", COUNTS, &["-fsanitize=address"]);
    sandbox.build_with("leaks", &COUNTS.replace("free(room);", "room = 0;"), &["-fsanitize=address"]);
    for (program, status) in [("./counts", 0), ("./leaks", 1)] {
        let without = sandbox.relive(["record", "--level=sync", program]);
        assert_eq!(without.stderr.matches("leak check is off").count(), 1, "{}", without.stderr);
        let replayed = sandbox.relive(["replay"]);
        assert_eq!((replayed.status, &*replayed.stdout), (Some(0), EXPECTED_OUTPUT), "{}", replayed.stderr);
        let recorded = sandbox.shell(&format!("ASAN_OPTIONS=detect_leaks=1 \"$RELIVE\" record --level sync {program}"));
        let replayed = sandbox.relive(["replay"]);
        let end = "relive: the recording ends here: the program did something that can't be recorded";
        assert_eq!((replayed.status, &*replayed.stderr), (Some(125), end));
        assert_eq!((recorded.status, &*recorded.stdout), (Some(status), EXPECTED_OUTPUT), "{}", recorded.stderr);
        assert!(recorded.stderr.contains("uses clone"), "{}", recorded.stderr);
        assert_eq!(recorded.stderr.contains("detected memory leaks"), status == 1, "{}", recorded.stderr);
    }
}

#[test]
fn a_clone_may_stop_a_thread_that_is_in_the_translator() {
    let sandbox = Sandbox::new();
    sandbox.build_with("tracer", include_str!("../../../../guests/transparency/tracer.c"), &["-O0"]);
    let recorded = sandbox.relive(["record", "--level", "preloaded", "./tracer"]);
    assert_eq!((recorded.status, recorded.stdout.trim_end()), (Some(0), "done"), "{}", recorded.stderr);
}

/// Like the runtime of gcc 11, this library cannot free a block while it looks up libc's functions.
const EARLY_RUNTIME: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
static volatile int is_starting;
void free(void *block) {
    if (block && is_starting) abort();
}
__attribute__((constructor)) static void start(void) {
    is_starting = 1;
    dlsym(RTLD_NEXT, "memset");
    is_starting = 0;
}
"#;

#[test]
fn relive_frees_nothing_while_the_sanitizer_initialises_itself() {
    let sandbox = Sandbox::new();
    let library = sandbox.build_with("libasan.so", EARLY_RUNTIME, &["-shared", "-fPIC"]);
    sandbox.build_with("p", "int main(void) { return 3; }", &["-Wl,--no-as-needed", library.to_str().unwrap()]);
    assert_eq!(sandbox.relive(["record", "./p"]).status, Some(3));
    assert_eq!(sandbox.relive(["replay"]).status, Some(3));
}

#[test]
fn a_program_with_thread_sanitizer_is_refused() {
    needs::SANITIZERS.require();
    let sandbox = Sandbox::new();
    sandbox.build_with("counts", COUNTS, &["-fsanitize=thread"]);
    let line = "relive: record ./counts: it is built with ThreadSanitizer, which has no room for what records it; build it \
                without, and `relive races` finds its races";
    for options in [&["record", "./counts"][..], &["record", "--order-only", "./counts"]] {
        let refused = sandbox.relive(options);
        assert_eq!((refused.status, &*refused.stdout, &*refused.stderr), (Some(125), "", line));
    }
}
