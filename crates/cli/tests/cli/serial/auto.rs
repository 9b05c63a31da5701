//! `--level auto`: which level it chooses, what it says, and what it learns from a divergence.

use super::{shell, succeeds, with_guest};
use relive_testing::sandbox::Sandbox;

/// Records `arguments`. Returns the lines about the level, and the level in the manifest.
fn record(sandbox: &Sandbox, arguments: &str) -> (String, String) {
    let said = succeeds(sandbox, &format!("rm -rf trace; $RELIVE record -o trace {arguments}")).stderr;
    let lines: Vec<&str> = said.lines().filter(|line| line.starts_with("relive: level ")).collect();
    let manifest = std::fs::read(sandbox.path("trace/manifest.json")).unwrap();
    let manifest: serde_json::Value = serde_json::from_slice(&manifest).unwrap();
    (lines.join("\n"), manifest["level"].as_str().unwrap_or("sync").to_owned())
}

#[test]
fn a_pthread_program_runs_in_parallel() {
    let sandbox = with_guest("demo/tally.c");
    let line = "relive: level sync, because program synchronises through pthread calls; data races need --level serial";
    assert_eq!(record(&sandbox, "./program"), (line.to_owned(), "sync".to_owned()));
    assert_eq!(record(&sandbox, "true"), (String::new(), "sync".to_owned()));
}

#[test(full)]
fn a_rust_program_is_serial_even_behind_a_script_unless_the_user_says_otherwise() {
    let sandbox = with_guest("hunt/lock_table.rs");
    let line = "relive: level serial, because program has threads and Rust code; if it has no data races, --level atomics \
                records it in parallel";
    assert_eq!(record(&sandbox, "sh -c './program fixed; ./program fixed'"), (line.to_owned(), "serial".to_owned()));
    succeeds(&sandbox, "$RELIVE replay trace");
    for flag in ["--level sync", "--order-only"] {
        assert_eq!(record(&sandbox, &format!("{flag} ./program fixed")), (String::new(), "sync".to_owned()));
    }
}

#[test]
fn a_program_with_its_own_futex_calls_is_serial() {
    let sandbox = Sandbox::new();
    sandbox.build(
        "program",
        "#include <linux/futex.h>\n#include <pthread.h>\n#include <sys/syscall.h>\n#include <unistd.h>\n\
         static _Atomic int word;\n\
         static void *wake(void *it) { word = 1; syscall(SYS_futex, &word, FUTEX_WAKE, 1); return it; }\n\
         int main(void) { pthread_t id; pthread_create(&id, 0, wake, 0);\n\
         while (!word) syscall(SYS_futex, &word, FUTEX_WAIT, 0, 0); return pthread_join(id, 0); }\n",
    );
    let (line, level) = record(&sandbox, "./program");
    assert!(line.contains("because program makes its own futex calls"), "{line}");
    assert_eq!(level, "serial");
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
fn after_a_divergence_the_program_is_recorded_serially() {
    let sandbox = Sandbox::new();
    // Without types, nothing shows the race in advance.
    sandbox.build_with("program", DIVERGES, &["-g0", "-g1"]);
    assert_eq!(record(&sandbox, "./program").1, "sync");
    let replayed = shell(&sandbox, "$RELIVE replay trace");
    assert_eq!(replayed.status, Some(125), "{}", replayed.stderr);
    assert!(replayed.stderr.contains("program.c:6"), "{}", replayed.stderr);
    assert!(replayed.stderr.ends_with("relive record --level serial -- ./program"), "{}", replayed.stderr);
    let (line, level) = record(&sandbox, "./program");
    assert!(line.contains("did not replay from an earlier recording"), "{line}");
    assert_eq!(level, "serial");
    assert_eq!(succeeds(&sandbox, "$RELIVE replay --verbose trace").stderr, "");
    assert_eq!(record(&sandbox, "--level sync ./program").1, "sync");
}

#[test(full)]
fn races_live_chooses_in_the_same_way() {
    let sandbox = with_guest("hunt/lock_table.rs");
    let analysed = succeeds(&sandbox, "$RELIVE races --live -- ./program fixed");
    assert!(analysed.stderr.contains("level serial, because program"), "{}", analysed.stderr);
    assert!(analysed.stdout.contains("no data races"), "{}", analysed.stdout);
}
