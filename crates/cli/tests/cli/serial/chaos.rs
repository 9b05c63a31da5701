//! Tests adversarial schedules that stop a thread at libc's own locks. Each seed gives a strategy that stops there often.

use relive_testing::sandbox::Sandbox;
use std::path::Path;

/// Records `guest` with each seed, and replays it.
fn check(guest: &str, arguments: &[&str], seeds: &[&str]) {
    let sandbox = Sandbox::new();
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../guests").join(guest);
    sandbox.build_with("guest", &format!("#include \"{}\"\n", source.display()), &["-D_GNU_SOURCE"]);
    for seed in seeds {
        let recorded =
            sandbox.relive([&["record", "-q", "--chaos", "--seed", seed, "--", "./guest"], arguments].concat());
        assert_eq!(recorded.status, Some(0), "seed {seed}: {recorded:?}");
        let replayed = sandbox.relive(["replay"]);
        assert_eq!((replayed.status, replayed.stdout), (Some(0), recorded.stdout), "seed {seed}: {}", replayed.stderr);
    }
}

#[test(full)]
fn a_fork_waits_for_a_thread_that_looks_a_user_up() {
    check("process/forks_and_streams.c", &["4"], &["3", "5", "13", "14"]);
}

#[test(full)]
fn a_thread_is_preempted_while_it_opens_a_stream() {
    check("serial/opens_streams.c", &[], &["1", "2", "3", "4", "5", "6"]);
}

#[test(full)]
fn a_thread_is_sent_signals_while_it_exits() {
    check("signal/flood.c", &["8", "2"], &["12", "13", "20", "21", "26", "29", "31", "33"]);
}

#[test(full)]
fn a_signal_that_arrives_at_an_atomic_instruction_of_libc_is_delivered() {
    check("signal/fast_timer.c", &["stream", "100"], &["3", "6", "11"]);
}
