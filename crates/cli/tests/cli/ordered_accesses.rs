//! Tests where the ordered accesses found by `--learn` apply: in any recording that loads the same binary, in later
//! builds of it, and elsewhere through a `--learnt` list.
//!
//! `crates/cli/tests/cli/learning.rs` tests which accesses are found.

use relive_testing::sandbox::{Run, Sandbox};
use std::fs;

const STOP: &str = include_str!("learning/stop.c");
const LIST: &str = "orders.json";

/// Rebuilds the program with other addresses, registers and functions, and with the flag at another offset.
fn rebuild(sandbox: &Sandbox) {
    let other = STOP.replace("static char stop;", "static char before[40], stop;").replace(
        "int main(void)",
        "void *more(void *argument)\n{\n    before[3]++;\n    return argument ? work(argument) : NULL;\n}\n\nint main(void)",
    );
    assert_ne!(other, STOP);
    sandbox.build_with("stop", &other, &["-O1", "-fno-omit-frame-pointer", "-fcf-protection"]);
}

/// A sandbox in which the program was recorded with `--learn` and `options`.
fn sandbox_after_learn(options: &[&str]) -> Sandbox {
    let sandbox = Sandbox::new();
    sandbox.build("stop", STOP);
    let learn_run = sandbox.relive([&["record", "--learn"], options, &["./stop"]].concat());
    assert!(learn_run.stderr.contains("; recording again with "), "{learn_run:?}");
    sandbox
}

/// Records `command` and checks that replays print the same output. Returns the recorded run.
fn check(sandbox: &Sandbox, options: &[&str], command: &[&str]) -> Run {
    let recorded = sandbox.relive([&["record"], options, &["--"], command].concat());
    assert_eq!(recorded.status, Some(0), "{recorded:?}");
    for _ in 0..2 {
        let replayed = sandbox.relive(["replay"]);
        assert_eq!((replayed.status, &*replayed.stderr), (Some(0), ""));
        assert_eq!(replayed.stdout, recorded.stdout);
    }
    recorded
}

/// How many accesses from another build were found in this one, and out of how many.
fn found(run: &Run) -> Option<[usize; 2]> {
    let line = run.stderr.lines().find(|line| line.contains("learned in other builds"))?;
    let mut numbers = line.split(' ').filter_map(|word| word.parse().ok());
    Some([numbers.next()?, numbers.next()?])
}

#[test(full)]
fn ordered_accesses_apply_to_a_later_build() {
    let sandbox = sandbox_after_learn(&[]);
    rebuild(&sandbox);
    let recorded = check(&sandbox, &["--level", "atomics"], &["./stop"]);
    let [there, of] = found(&recorded).unwrap();
    assert!((1..=of).contains(&there), "{recorded:?}");
    // From then on the accesses are stored for the new build.
    assert_eq!(found(&check(&sandbox, &["--level", "atomics"], &["./stop"])), None);
}

#[test(full)]
fn ordered_accesses_apply_when_another_program_starts_the_binary() {
    let sandbox = sandbox_after_learn(&[]);
    let recorded = check(&sandbox, &["--level", "atomics"], &["sh", "-c", "./stop; echo done"]);
    assert!(recorded.stdout.ends_with("done\n"));
    let manifest = fs::read_to_string(sandbox.latest().join("manifest.json")).unwrap();
    assert!(manifest.contains("\"accesses\""));
    // Nothing is ordered in a program that does not load that binary.
    check(&sandbox, &["--level", "atomics"], &["/bin/true"]);
    let manifest = fs::read_to_string(sandbox.latest().join("manifest.json")).unwrap();
    assert!(!manifest.contains("\"accesses\""), "{manifest}");
}

#[test(long)]
fn ordered_accesses_apply_to_a_binary_built_during_the_recording() {
    let sandbox = Sandbox::new();
    sandbox.build("stop", STOP);
    let command = ["sh", "-c", "gcc -g -O1 -pthread -o built stop.c && ./built"];
    let learn_run = sandbox.relive([&["record", "--learn"], &command[..]].concat());
    assert!(learn_run.stderr.contains("; recording again with "), "{learn_run:?}");
    fs::remove_file(sandbox.path("built")).unwrap();
    check(&sandbox, &["--level", "atomics"], &command);
}

#[test(full)]
fn an_access_list_applies_elsewhere_and_only_learn_changes_it() {
    let list = fs::read_to_string(sandbox_after_learn(&["--learnt", LIST]).path(LIST)).unwrap();
    assert!(list.contains("\"function\": \"work\""), "{list}");
    // Another directory, another build and an empty cache.
    let sandbox = Sandbox::new();
    fs::write(sandbox.path(LIST), &list).unwrap();
    rebuild(&sandbox);
    let recorded = check(&sandbox, &["--learnt", LIST], &["./stop"]);
    assert!(found(&recorded).is_some_and(|[found, _]| found > 0), "{recorded:?}");
    assert_eq!(fs::read_to_string(sandbox.path(LIST)).unwrap(), list);
    let learn_run = sandbox.relive(["record", "-q", "--learn", "--learnt", LIST, "./stop"]);
    assert_eq!((learn_run.status, &*learn_run.stderr), (Some(0), ""));
    assert_eq!(found(&check(&sandbox, &["--learnt", LIST], &["./stop"])), None, "--learn must update the list");
}

#[test(full)]
fn an_invalid_access_list_is_refused() {
    let sandbox = Sandbox::new();
    fs::write(sandbox.path(LIST), "[1]").unwrap();
    let run = sandbox.relive(["record", "--learnt", LIST, "/bin/true"]);
    assert_eq!(run.status, Some(125));
    insta::assert_snapshot!(run.stderr, @"relive: read the learned accesses: orders.json is not a list of accesses written by --learn (invalid type: integer `1`, expected struct Module at line 1 column 2); name another file with --learnt");
    assert!(!sandbox.path("traces/latest").exists(), "nothing was recorded");
    // A missing list is not an error, since `--learn` would create it.
    let run = sandbox.relive(["record", "--learnt", "no/such/list", "--", "/bin/true"]);
    assert_eq!(run.status, Some(0));
    assert!(
        run.stderr.starts_with("relive: no/such/list does not exist, so no learned accesses are ordered\n"),
        "{run:?}"
    );
}
