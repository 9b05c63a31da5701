//! Catchpoints for the children of the debugged process.

use super::{PARALLEL, SYSCALL, debug_with, expect, recorded};

fn catches_each_child(recorder: &str, flags: &str) {
    let sandbox = recorded("debugger/children.c", &format!("{recorder} > out"));
    let out = std::fs::read_to_string(sandbox.path("out")).unwrap();
    let children: Vec<_> = out.lines().filter_map(|line| line.strip_prefix("child ")).collect();
    let [refused, _, _, fork, stack, vfork, spawn, _, back, _, first, _, end] = debug_with(
        &sandbox,
        flags,
        [
            "set follow-fork-mode child",
            "catch fork",
            "catch vfork",
            "run",
            "bt",
            "continue",
            "continue",
            "stepi",
            "reverse-continue",
            "reverse-continue",
            "reverse-continue",
            "delete",
            "continue",
        ],
    );
    expect(&refused, &["cannot follow a child"]);
    expect(&fork, &[&format!("Catchpoint 1 (forked process {})", children[0])]);
    expect(&stack, &["main () at", "children.c:13"]);
    expect(&vfork, &[&format!("Catchpoint 2 (vforked process {})", children[1])]);
    for stop in [spawn, back] {
        expect(&stop, &[&format!("Catchpoint 2 (vforked process {})", children[2])]);
    }
    expect(&first, &[&format!("Catchpoint 1 (forked process {})", children[0])]);
    expect(&end, &[&out, "exited normally"]);
    assert!(!end.contains("relive:"), "{end}");
}

#[test(full)]
fn forks_are_caught_in_both_directions() {
    catches_each_child(PARALLEL, "--process 0");
}

#[test(full)]
fn forks_are_caught_at_the_syscall_level() {
    catches_each_child(SYSCALL, "");
}

#[test(full)]
fn a_child_that_is_starting_does_not_outlive_its_pass() {
    let sandbox = recorded("debugger/children.c", SYSCALL);
    let [back, on] = ["reverse-continue", "continue"];
    let said = debug_with(&sandbox, "", ["break reap", "run", on, on, back, on, back, on, back, on, on]).concat();
    expect(&said, &["exited normally"]);
    assert!(!said.contains("relive:"), "{said}");
}
