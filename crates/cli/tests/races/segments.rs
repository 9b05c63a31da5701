//! Tests `relive races --segments`, which counts what a segment-based detector would store and compare, against numbers
//! worked out from the program's source.

use relive_testing::sandbox::Sandbox;
use serde_json::Value;

/// How often each thread takes its lock.
const ROUNDS: u64 = 10;

/// Two threads, each with its own lock, so nothing orders one with the other.
const SEPARATE_LOCKS: &str = "#include <pthread.h>
static pthread_mutex_t locks[2] = {PTHREAD_MUTEX_INITIALIZER, PTHREAD_MUTEX_INITIALIZER};
static int counts[2][64];
static void *work(void *which) {
    for (int n = 0; n < ROUNDS; n++) {
        pthread_mutex_lock(&locks[(long)which]);
        counts[(long)which][0]++;
        pthread_mutex_unlock(&locks[(long)which]);
    }
    return NULL;
}
int main(void) {
    pthread_t threads[2];
    for (long n = 0; n < 2; n++) pthread_create(&threads[n], NULL, work, (void *)n);
    for (int n = 0; n < 2; n++) pthread_join(threads[n], NULL);
    return 0;
}
";

/// The expected number of segments in all three threads, and of unordered pairs of segments.
fn expected() -> (u64, u64) {
    // Each unlock ends a segment, and the last segment ends with the thread.
    let of_worker = ROUNDS + 1;
    // Whether each segment of the main thread is unordered with each worker: before both creations, between them,
    // before the first join, before the second join, and up to the end.
    let of_main = [[false, false], [true, false], [true, true], [false, true], [false, false]];
    let with_main = of_main.iter().flatten().filter(|&&unordered| unordered).count() as u64 * of_worker;
    (2 * of_worker + of_main.len() as u64, of_worker * of_worker + with_main)
}

#[test]
fn segment_counts_match_those_worked_out_from_the_source() {
    let sandbox = Sandbox::new();
    sandbox.build("apart", &SEPARATE_LOCKS.replace("ROUNDS", &ROUNDS.to_string()));
    sandbox.relive(["record", "-q", "--", "./apart"]);
    let json = sandbox.relive(["races", "-q", "--segments", "--format", "json"]);
    assert_eq!(json.status, Some(0), "{json:?}");
    let report: Value = serde_json::from_str(&json.stdout).expect("JSON");
    let number = |way: &str, name: &str| report["segments"][way][name].as_u64().expect("a number");
    let (created, compared) = expected();
    for way in ["exact", "snooped"] {
        assert_eq!((number(way, "created"), number(way, "compared")), (created, compared), "{way}");
    }
    for what in ["stored_max", "bytes_max"] {
        assert!(number("exact", what) <= number("snooped", what), "{what}: {report}");
        assert!(number("exact", what) > 0, "{what}: {report}");
    }
    // All segments of one worker stay stored until the other worker's last segment ends.
    assert!(number("exact", "stored_max") > ROUNDS && number("snooped", "stored_max") <= created, "{report}");
    let text = sandbox.relive(["races", "-q", "--segments"]).stdout;
    assert!(text.starts_with("no data races\n\nSegments, as RecPlay counts them:\n"), "{text}");
    assert_eq!(text.lines().count(), 6, "{text}");
}

#[test]
fn segments_are_reported_only_on_request() {
    let sandbox = Sandbox::new();
    sandbox.build("apart", &SEPARATE_LOCKS.replace("ROUNDS", "1"));
    sandbox.relive(["record", "-q", "--", "./apart"]);
    assert_eq!(sandbox.relive(["races", "-q"]).stdout, "no data races\n");
    let json: Value = serde_json::from_str(&sandbox.relive(["races", "-q", "--format", "json"]).stdout).expect("JSON");
    assert_eq!(json["segments"], Value::Null);
}
