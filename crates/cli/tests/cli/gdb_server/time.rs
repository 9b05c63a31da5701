//! Checkpoints, and the commands about time and locks.

use super::{HUNT, PARALLEL, PRELOADED, SERIAL, debug, debug_with, expect, recorded};
use relive_testing::sandbox::Sandbox;

#[test(full)]
fn goto_reaches_an_event_a_name_and_both_ends() {
    for recorder in [PARALLEL, PRELOADED] {
        let sandbox = recorded("debugger/locked.c", recorder);
        let commands = [
            "tbreak main",
            "run",
            "goto 0.1 5",
            "when",
            "print total",
            "checkpoint middle",
            "goto end",
            "goto 0.0 1",
            "bt 1",
            "goto middle",
            "print total == $1",
            "goto start",
            "print total",
            "goto 0.0 999",
        ];
        let [_, _, _, when, _, _, end, _, first, _, same, _, start, refused] = debug(&sandbox, commands);
        expect(&when, &["thread 0.1, event 5 of "]);
        expect(&end, &[&sandbox.relive(["replay", "trace"]).stdout, "exit"]);
        expect(&first, &["locked.c:12"]);
        expect(&same, &[" = 1\n"]);
        expect(&start, &[" = 0\n"]);
        expect(&refused, &["relive: thread 0.0 has only "]);
    }
}

#[test(full)]
fn goto_says_when_the_replay_lacks_a_position() {
    let sandbox = recorded("debugger/locked.c", SERIAL);
    let [_, before, beyond] = debug(&sandbox, ["starti", "goto 1:1", "goto 999999999:1"]);
    expect(&before, &["the replay does not reach 1:1; it is at the first instruction after that position"]);
    expect(&beyond, &["the replay does not reach 999999999:1; it ends before that position"]);
}

#[test(full)]
fn locks_names_the_holders_and_waiters_of_a_deadlock() {
    let sandbox = recorded("hunt/transfer.c", HUNT);
    let [_, locks] = debug(&sandbox, ["run", "locks"]);
    let count = |parts: [&str; 2]| locks.lines().filter(|line| parts.iter().all(|it| line.contains(it))).count();
    assert_eq!(count([" holds mutex 0x", "transfer.c:29"]), 2, "{locks}");
    assert_eq!(count([" waits for mutex 0x", "transfer.c:30"]), 2, "{locks}");
    expect(&locks, &["which thread 0.0 holds", "which thread 0.1 holds"]);
}

/// `owners.c` handles this signal.
const PASS: &str = "handle SIGUSR1 noprint";

#[test(full)]
fn catch_up_runs_another_thread_until_it_needs_this_one() {
    let sandbox = recorded("debugger/owners.c", PARALLEL);
    let commands = [PASS, "tbreak 20", "run", "catch-up", "thread apply 1 bt 1", "locks", "continue"];
    let [_, _, _, own, other, locks, end] = debug(&sandbox, commands);
    expect(&own, &["20\t    while (sem_wait(&go)"]);
    // The main thread was waiting for `ready`, and is now past that.
    assert!(other.contains("owners.c:") && !other.contains("owners.c:36"), "{other}");
    assert_eq!(locks.matches("thread 0.0 holds mutex").count(), 2, "{locks}");
    expect(&end, &["exited normally"]);
}

/// A call takes a checkpoint, and the replay goes on in a copy of it.
#[test(full)]
fn restored_threads_keep_their_mutexes_and_get_their_signals() {
    for recorder in [PARALLEL, PRELOADED] {
        let sandbox = recorded("debugger/owners.c", recorder);
        let owner = "print recursive.__data.__owner";
        let commands =
            [PASS, "tbreak milestone", "run", owner, "call milestone()", "checkpoint", "next", owner, "continue"];
        let [_, _, _, before, _, list, _, after, end] = debug(&sandbox, commands);
        assert!(!list.starts_with("0 ") && !list.starts_with("1 "), "{list}");
        expect(&before, &[" = 10000002\n"]);
        expect(&after, &[" = 10000002\n"]);
        expect(&end, &["again 0\ndead 1, signal 10\n", "exited normally"]);
    }
}

#[test(full)]
fn checkpoints_stay_within_their_memory_and_none_outlives_the_server() {
    let sandbox = recorded("debugger/long_run.c", &format!("{SERIAL} 300"));
    let commands = ["run", "checkpoint", "watch -l finished", "reverse-continue", "checkpoint"];
    let [_, forth, _, write, back] = debug_with(&sandbox, "--checkpoint-memory 40M", commands);
    expect(&write, &["Old value = 600", "New value = 599"]);
    for list in [forth, back] {
        let numbers: Vec<u32> = list.split(' ').filter_map(|word| word.parse().ok()).collect();
        assert!(matches!(numbers[..], [1..=40, 1..=42]), "{list}");
    }
    let program = sandbox.path("program");
    assert_eq!(sandbox.shell(&format!("grep -ls '{}' /proc/[0-9]*/maps", program.display())).stdout, "");
}

#[test(full)]
fn a_forked_process_goes_back_from_its_own_checkpoints() {
    let sandbox = recorded("debugger/locked.c", "$RELIVE record -q -o trace sh -c './program; true'");
    let commands =
        ["tbreak locked.c:32", "continue", "watch total", "reverse-continue", "reverse-continue", "checkpoint"];
    let [.., write, list] = debug_with(&sandbox, "--process 1", commands);
    expect(&write, &["Old value", "12\t    total = total"]);
    assert!(!list.starts_with("0 "), "{list}");
}

#[test(full)]
fn a_serial_recording_stops_at_both_accesses_of_a_race_and_goes_back_from_there() {
    let sandbox = Sandbox::new();
    let source = "#include <pthread.h>
        #include <signal.h>
        long cells[2][100], shared;
        void ignore(int number) {}
        void *work(void *own) {
            for (int round = 0; round < 100; round++) {
                long *cell = round == 57 ? &shared : (long *)own + round;
                *cell = round;
            }
            return own;
        }
        int main(void) {
            pthread_t other;
            signal(SIGUSR1, ignore);
            raise(SIGUSR1);
            pthread_create(&other, 0, work, cells[1]);
            work(cells[0]);
            return pthread_join(other, 0);
        }";
    sandbox.build_with("program", source, &["-g", "-O0"]);
    assert_eq!(sandbox.shell(SERIAL).status, Some(0));
    let here = r#"printf "%d %d\n", round, shared"#;
    let commands = [here, "continue", here, "watch shared", "reverse-continue"];
    let [first, on, second, _, back] = debug_with(&sandbox, "--at-race 1", commands);
    assert_eq!((&*first, &*second), ("57 0\n", "57 57\n"));
    expect(&on, &["relive: right before the second access of race 1"]);
    expect(&back, &["Old value = 57", "New value = 0"]);
}
