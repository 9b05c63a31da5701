//! Tests with very many threads, alive at once or created in sequence. They expose whatever grows with the thread
//! count: memory, the trace and look-up times.

use relive_testing::timed;
use std::time::Duration;

/// The number of threads that are alive at the same time.
const ALIVE: &str = "1000";
/// The number of threads created in sequence, without and with `RELIVE_LONG=1`.
const IN_SEQUENCE: &str = "5000";
const IN_SEQUENCE_LONG: &str = "100000";
/// A slow machine needs a while for a hundred thousand threads.
const LIMIT: Duration = Duration::from_mins(5);

fn check(guest: &str, arguments: &[&str]) {
    let folder = tempfile::tempdir().expect("a folder");
    let program = timed::guest(folder.path(), guest);
    let trace = folder.path().join("trace");
    let recorded = timed::run(timed::record(&trace, &program).args(arguments), LIMIT).expect_code(0);
    assert!(recorded.text().contains(arguments[0]), "the program did not finish\n{}", recorded.stderr);
    for _ in 0..2 {
        let replayed = timed::run(&mut timed::replay(&trace), LIMIT).expect_code(0);
        assert_eq!(replayed.text(), recorded.text(), "wrong replay\n{}", replayed.stderr);
    }
}

#[test(full)]
fn a_thousand_threads_alive_at_once() {
    check("crowd", &[ALIVE]);
}

#[test(long)]
fn very_many_threads_in_sequence() {
    check("parade", &[if relive_testing::long() { IN_SEQUENCE_LONG } else { IN_SEQUENCE }, "1000"]);
}
