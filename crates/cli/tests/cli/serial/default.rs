//! The default: processes run in parallel, and the threads of each take turns unless `--parallel` is given.

use super::{shell, succeeds, with_guest};
use relive_testing::needs;
use relive_testing::sandbox::Sandbox;

/// Records `arguments`, and returns the level in the manifest and which programs it has at the syscall level.
fn record(sandbox: &Sandbox, arguments: &str) -> String {
    succeeds(sandbox, &format!("rm -rf trace; $RELIVE record -o trace {arguments}"));
    let manifest = std::fs::read(sandbox.path("trace/manifest.json")).unwrap();
    let manifest: serde_json::Value = serde_json::from_slice(&manifest).unwrap();
    let member = |name: &str, default| manifest[name].as_str().unwrap_or(default).to_owned();
    format!("{} {}", member("level", "sync"), member("syscall_level", "never"))
}

#[test]
fn only_the_flags_decide_the_level() {
    let sandbox = with_guest("demo/tally.c");
    for (flags, level) in [
        ("", "serial untranslated_first"),
        ("--level serial", "serial untranslated_first"),
        ("--level syscall", "serial always"),
        ("--keep-last 1m", "serial always"),
        ("--parallel", "atomics never"),
        ("--level sync", "sync never"),
        ("--order-only", "sync never"),
    ] {
        for program in ["./program", "true"] {
            assert_eq!(record(&sandbox, &format!("{flags} {program}")), level, "{flags} {program}");
        }
    }
    for flags in ["--level auto", "--parallel --level serial", "--parallel --chaos"] {
        let refused = shell(&sandbox, &format!("$RELIVE record {flags} true"));
        assert!(refused.status != Some(0) && refused.stderr.starts_with("error: "), "{flags}: {}", refused.stderr);
    }
}

/// Two threads compute until the file `stop` exists.
const COMPUTES: &str = "#include <pthread.h>
#include <unistd.h>
static void *compute(void *it) {
    do for (volatile int count = 0; count < 5000000; count++) continue; while (access(\"stop\", F_OK));
    return it;
}
int main(void) { pthread_t id; pthread_create(&id, 0, compute, 0); compute(0); return pthread_join(id, 0); }";

#[test(full)]
fn one_line_says_what_taking_turns_costs_while_the_program_runs() {
    needs::TWO_CORES.require();
    let sandbox = Sandbox::new();
    sandbox.build("program", COMPUTES);
    let script = "$RELIVE record ./program 2>&1 | { read -r line; echo \"$line\"; touch stop; cat; }";
    let said = succeeds(&sandbox, script).stdout;
    let lines: Vec<&str> = said.lines().collect();
    assert!(lines[0].starts_with("relive: threads that could keep 2 cores busy take turns on one"), "{said}");
    assert!(lines[0].contains("--parallel") && lines[1].starts_with("relive: recorded to"), "{said}");
}

/// The main thread takes one lock for each pass of its loop that a replay, which skips the sleep, cannot repeat.
const DIVERGES: &str = "#include <pthread.h>
#include <time.h>
static volatile int is_done;
static volatile unsigned long spins;
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static void *spin(void *it) { while (!is_done) spins++; return it; }
int main(void) {
    pthread_t id;
    pthread_create(&id, 0, spin, 0);
    for (int round = 0; round < 20; round++) {
        for (unsigned long start = spins; spins == start;) continue;
        nanosleep(&(struct timespec){0, 100000}, 0);
        for (int count = spins % 64; count >= 0; count--) pthread_mutex_lock(&mutex), pthread_mutex_unlock(&mutex);
        pthread_cond_signal(&(pthread_cond_t)PTHREAD_COND_INITIALIZER);
    }
    is_done = 1;
    return pthread_join(id, 0);
}";

#[test(full)]
fn a_data_race_replays_by_default_and_is_named_if_a_parallel_replay_diverges() {
    let sandbox = Sandbox::new();
    // Without types, nothing shows the race in advance.
    sandbox.build_with("program", DIVERGES, &["-g0", "-g1"]);
    record(&sandbox, "./program");
    assert_eq!(succeeds(&sandbox, "$RELIVE replay --verbose trace").stderr, "");
    record(&sandbox, "--level sync ./program");
    let replayed = shell(&sandbox, "$RELIVE replay trace");
    assert_eq!(replayed.status, Some(125), "{}", replayed.stderr);
    assert!(replayed.stderr.contains("program.c:6"), "{}", replayed.stderr);
    assert!(replayed.stderr.ends_with("relive record --level serial -- ./program"), "{}", replayed.stderr);
}

#[test(full)]
fn races_live_uses_the_default_too() {
    let sandbox = with_guest("hunt/lock_table.rs");
    let analysed = succeeds(&sandbox, "$RELIVE races --live -- ./program fixed");
    assert!(analysed.stdout.contains("no data races"), "{}", analysed.stdout);
    assert!(succeeds(&sandbox, "$RELIVE ps").stdout.contains("syscall level"));
}
