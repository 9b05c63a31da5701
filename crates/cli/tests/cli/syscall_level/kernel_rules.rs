//! Tests rules of the kernel that the runtime has to keep: the ends of processes, futex owners and signal frames.

use super::{built, expect, replays};
use relive_testing::needs;
use relive_testing::site::Site;

const ALL_LEVELS: [&str; 4] = ["--order-only", "--level sync", "--level serial", "--level syscall"];

fn static_guest(name: &str) -> Site {
    built("gcc -static", &format!("any_binary/{name}.c"))
}

/// Checks that `command` prints `line` when it is recorded and replayed, and that relive has no warning.
#[track_caller]
fn prints(site: &Site, command: &str, line: &str) {
    let recorded = replays(site, command).expect_code(0);
    assert_eq!((recorded.text().trim_end(), &*recorded.stderr), (line, ""), "{command}");
}

#[test(full)]
fn a_child_with_its_parents_id_is_recorded() {
    needs::NAMESPACES.require();
    let site = built("gcc", "any_binary/nested_namespaces.c");
    for flags in ["", "--order-only", "--level syscall"] {
        prints(&site, &format!("{flags} ./p fork"), "inner 1\nmiddle 1 saw 3\nouter 4");
        prints(&site, &format!("{flags} ./p vfork"), "middle 1 saw 3\nouter 4");
    }
}

#[test(full)]
fn a_child_that_shares_memory_ends_as_it_does_natively() {
    let site = static_guest("memory_sharer");
    for (cases, line) in [
        (&["fault"][..], "signal 11"),
        (&["own_term", "term"], "signal 15"),
        (&["own_kill", "kill", "kill_early", "kill_spinning", "pidfd"], "signal 9"),
        (&["stop", "creator_ends"], "exit 3"),
    ] {
        for case in cases {
            prints(&site, &format!("./p {case}"), line);
        }
    }
}

#[test(full)]
fn an_end_of_such_a_child_that_cannot_be_recorded_is_named() {
    let site = static_guest("memory_sharer");
    expect(&site, "relive record -o a ./p outlive && relive replay a", 0, &["can't outlive it"]);
    expect(&site, "relive record -o b ./p outside_spinning", 0, &["signal 9", "killed from outside while it ran"]);
    expect(&site, "relive replay b", 125, &["the recording ends here"]);
}

#[test(full)]
fn such_a_child_that_is_killed_in_the_translator_blocks_no_other_thread() {
    let site = static_guest("memory_sharer");
    for _ in 0..8 {
        expect(&site, "relive record ./p outside_translating", 0, &["signal 9"]);
    }
}

#[test(full)]
fn a_futex_with_priority_inheritance_goes_to_its_waiter() {
    let site = static_guest("inheriting_futex");
    for other in ["thread", "process"] {
        prints(&site, &format!("./p unlock {other}"), "served");
        prints(&site, &format!("./p end {other}"), "0 1 1");
    }
}

#[test]
fn the_end_of_an_image_releases_robust_mutexes_and_a_suspended_parent() {
    let site = static_guest("kernel_rules");
    prints(&site, "./p robust_exec", "0 130");
    prints(&site, "./p suspended", "1 1 1");
}

#[test]
fn seccomp_knows_its_actions_and_does_not_see_the_vdso() {
    let site = built("gcc", "any_binary/kernel_rules.c");
    prints(&site, "--level syscall ./p filtered_clock", "0 -1 -1");
    for flags in ["--level sync", "--level syscall"] {
        prints(&site, &format!("{flags} ./p actions"), "0 95 14");
    }
}

#[test]
fn a_signal_frame_holds_the_trap_flag_protection_keys_and_tiles() {
    let site = static_guest("signal_frames");
    for case in ["step", "keys", "tiles"] {
        let command = format!("./p {case}");
        prints(&site, &command, site.run(&command).expect_code(0).text().trim_end());
    }
}

#[test(full)]
fn a_thread_that_crashes_while_the_process_exits_replays() {
    let site = built("gcc", "any_binary/crash_during_exit.c");
    for flags in ALL_LEVELS {
        for (case, signal) in [("abort", 6), ("fault", 11), ("term", 15)] {
            replays(&site, &format!("{flags} ./p {case}")).expect_code(128 + signal);
        }
    }
}

#[test(full)]
fn the_vdso_has_sections() {
    prints(&static_guest("vdso_sections"), "./p", ".text");
}

#[test(full)]
fn the_id_of_a_thread_stops_its_process() {
    let site = built("gcc", "any_binary/stop_by_thread.c");
    for flags in ["--level serial", "--level syscall"] {
        for sender in ["own", "parent"] {
            prints(&site, &format!("{flags} ./p {sender}"), "resumed, status 0");
        }
    }
}
