//! The other commands on serial traces, and `replay --one-at-a-time` on parallel ones.

use super::{shell, succeeds, with_guest};
use serde_json::Value;

const RECORD: &str = "$RELIVE record -q --level serial -o trace";

#[test(full)]
fn a_context_switch_hides_no_race_from_the_detector() {
    let sandbox = with_guest("demo/tally.c");
    succeeds(&sandbox, &format!("{RECORD} ./program"));
    let found = shell(&sandbox, "$RELIVE races -q trace");
    assert_eq!(found.status, Some(66), "{}", found.stderr);
    assert!(found.stdout.starts_with("1 data race") && found.stdout.contains("tally.c:12"), "{}", found.stdout);
}

#[test]
fn stats_and_dump_agree_on_the_context_switches() {
    let sandbox = with_guest("serial/racy.c");
    succeeds(&sandbox, &format!("{RECORD} ./program flag"));
    let stats: Value = serde_json::from_str(&succeeds(&sandbox, "$RELIVE stats --json trace").stdout).unwrap();
    let switches: u64 = stats["threads"].as_array().unwrap().iter().map(|it| it["switches"].as_u64().unwrap()).sum();
    let dumped = succeeds(&sandbox, "$RELIVE dump --kind block --kind preempt trace").stdout;
    let count = |kind: &str| dumped.lines().filter(|line| line.split(' ').nth(3) == Some(kind)).count() as u64;
    // Each of the four threads spins until it is preempted, at least once between two of its five turns.
    assert!(count("preempt") >= 16, "{dumped}");
    assert_eq!(count("preempt") + count("block"), switches);
    assert!(succeeds(&sandbox, "$RELIVE stats trace").stdout.contains(&format!("switches    {switches}\n")));
}

#[test(full)]
fn a_packed_trace_replays_without_the_program() {
    let sandbox = with_guest("serial/racy.c");
    let recorded = succeeds(&sandbox, &format!("{RECORD} ./program stack"));
    let replayed = succeeds(
        &sandbox,
        "$RELIVE pack -q trace -o packed.relive && rm -r trace program && $RELIVE replay packed.relive",
    );
    assert_eq!(replayed.stdout, recorded.stdout);
}

#[test]
fn one_process_of_a_script_replays_alone() {
    let sandbox = with_guest("serial/racy.c");
    let recorded = succeeds(&sandbox, &format!("{RECORD} sh -c './program lost; ./program stack; true'"));
    let stats: Value = serde_json::from_str(&succeeds(&sandbox, "$RELIVE stats --json trace").stdout).unwrap();
    let last = stats["processes"].as_array().unwrap().iter().rfind(|process| process["threads"] == 5).unwrap();
    let replayed = succeeds(&sandbox, &format!("$RELIVE replay --process {} trace", last["index"]));
    assert_eq!(replayed.stdout.lines().collect::<Vec<_>>(), [recorded.stdout.lines().nth(1).unwrap()]);
}

#[test(full)]
fn a_recording_that_a_limit_ends_replays_up_to_there() {
    let sandbox = with_guest("transparency/timer_spin.c");
    succeeds(&sandbox, &format!("{RECORD} --duration 100ms ./program 1500"));
    let replayed = succeeds(&sandbox, "$RELIVE replay trace");
    assert!(replayed.stdout.is_empty() && replayed.stderr.contains("the recording ends here"), "{replayed:?}");
}

#[test]
fn what_the_serial_level_cannot_do_is_refused() {
    let sandbox = with_guest("demo/tally.c");
    succeeds(&sandbox, &format!("{RECORD} ./program && $RELIVE record -q --order-only -o order ./program"));
    for (command, cause) in [
        ("replay --one-at-a-time order", "--one-at-a-time needs recorded inputs"),
        ("record --chaos --level sync ./program", "--chaos needs the serial level"),
        ("record --level serial --learn ./program", "--learn and --learnt are for --parallel"),
    ] {
        let refused = shell(&sandbox, &format!("$RELIVE {command}"));
        assert_eq!((refused.status, &*refused.stdout), (Some(125), ""), "{command}");
        assert!(refused.stderr.contains(cause), "{command}: {}", refused.stderr);
    }
}

#[test(full)]
fn the_scheduler_gives_every_replay_of_a_racy_parallel_recording_the_same_result() {
    let sandbox = with_guest("serial/racy.c");
    succeeds(&sandbox, "$RELIVE record -q --level sync -o trace ./program flag");
    // The output differs from the recorded one, which is a divergence that a replay survives.
    let replay = || shell(&sandbox, "$RELIVE replay --one-at-a-time --verbose trace");
    let first = replay();
    assert!(first.stderr.contains("context switches; their checksum is"), "{}", first.stderr);
    assert_eq!((replay(), replay()), (replay(), first));
}

#[test(full)]
fn threads_that_spin_until_the_last_one_exists_replay_one_at_a_time() {
    let sandbox = with_guest("serial/start_together.c");
    succeeds(&sandbox, "$RELIVE record -q --level sync -o trace ./program");
    assert_eq!(succeeds(&sandbox, "$RELIVE replay --one-at-a-time trace").stdout, "all have ended\n");
}

#[test]
fn a_vfork_child_outlives_its_process() {
    let sandbox = with_guest("serial/orphaned_vfork.c");
    let run = succeeds(&sandbox, "mkfifo fifo; { $RELIVE record -q -o trace ./program; echo $?; : >fifo; } | cat");
    assert_eq!(run.stdout, "3\nlate\n");
    assert!(run.stderr.contains("the child goes on unrecorded"), "{run:?}");
    assert_eq!(shell(&sandbox, "$RELIVE replay trace").status, Some(3));
}
