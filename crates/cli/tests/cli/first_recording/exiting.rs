//! A recording has no signal at a point of an exiting thread that a replay could miss.

use super::{record_and_replay, run, sandbox_with};
use std::collections::HashSet;

#[test(full)]
fn no_signal_has_its_point_in_the_exit_code_of_libc() {
    let sandbox = sandbox_with("exiting.c", "-O1");
    record_and_replay(&sandbox, "sync", &["./p"]);
    let records = run(&sandbox, "relive dump").stdout;
    // A thread stores its tallies when its start routine returns.
    let mut finished = HashSet::new();
    for line in records.lines() {
        match line.split(' ').collect::<Vec<_>>()[..] {
            [thread, _, _, "tally", ..] if thread != "0" => _ = finished.insert(thread),
            // Such a record holds the snapshot by which a replay finds the point of a signal.
            [thread, _, _, "call", "name=rt_sigreturn", result, ..] if result != "result=0" => {
                assert!(!finished.contains(thread), "{line}");
            }
            _ => {}
        }
    }
    assert_eq!(finished.len(), 1600);
}
