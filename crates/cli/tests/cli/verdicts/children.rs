//! Tests that no child process is lost silently, and that none runs for real in a replay.

use super::{relive, sandbox_with};
use relive_testing::needs;
use relive_testing::sandbox::{Run, Sandbox};
use relive_testing::timed;
use relive_trace::manifest::Manifest;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

/// Records while the first process's child waits for the end of its input, which comes only after the recorder has
/// exited.
fn record_cut_off(sandbox: &Sandbox, arguments: &str) -> Run {
    let mut recorder = sandbox.start(arguments.split_whitespace(), Stdio::piped());
    let input = recorder.stdin.take();
    recorder.wait().unwrap();
    drop(input);
    sandbox.finish(recorder)
}

#[test(full)]
fn recording_and_replay_name_the_processes_that_were_cut_off() {
    let sandbox = sandbox_with("children");
    for (options, case, name) in
        [("", "late", "children"), ("", "busy", "children"), ("", "spawn", "sh"), ("--order-only", "spawn", "sh")]
    {
        let recorded = record_cut_off(&sandbox, &format!("record -q {options} ./children {case}"));
        let pid = Manifest::read(&sandbox.latest()).unwrap().cut_off[0].pid;
        let warning = format!(
            "relive: cut off when the first process ended: {name} (pid {pid}); `relive record --wait` records until all have ended"
        );
        assert_eq!((recorded.status, recorded.stdout.as_str()), (Some(0), "parent\nlate child\n"), "{case}");
        assert_eq!(recorded.stderr, warning, "{case}");
        let replayed = relive(&sandbox, "replay");
        assert_eq!(replayed.status, Some(0), "{case}: {}", replayed.stderr);
        assert_eq!(replayed.stderr.lines().last(), Some(warning.as_str()), "{case}");
        // A child whose inputs are not recorded reads the end of its input again.
        assert!(replayed.stdout == "parent\n" || !options.is_empty() && replayed.stdout.contains("parent\n"), "{case}");
    }
}

/// Starts `record --wait`, and returns when the first process has printed its line.
fn start_waiting(sandbox: &Sandbox, case: &str) -> std::process::Child {
    let mut recorder = sandbox.start(["record", "-q", "--wait", "./children", case], Stdio::piped());
    let mut line = String::new();
    BufReader::new(recorder.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "parent\n");
    // Sleep longer than a recorder without `--wait` waits for a child.
    std::thread::sleep(std::time::Duration::from_millis(400));
    recorder
}

#[test(full)]
fn wait_records_the_whole_tree() {
    let sandbox = sandbox_with("children");
    for case in ["late", "spawn"] {
        let recorded = sandbox.finish(start_waiting(&sandbox, case));
        assert_eq!(
            (recorded.status, recorded.stdout.as_str(), recorded.stderr.as_str()),
            (Some(0), "late child\n", "")
        );
        let Run { status, stdout, stderr } = relive(&sandbox, "replay");
        assert_eq!((status, stdout.as_str(), stderr.as_str()), (Some(0), "parent\nlate child\n", ""), "{case}");
    }
}

#[test(full)]
fn a_signal_ends_the_wait() {
    let sandbox = sandbox_with("children");
    let mut recorder = start_waiting(&sandbox, "late");
    let input = recorder.stdin.take();
    // The recorder would pass the signal on to a first process that has not exited yet.
    while !relive_processes::procfs::descendants(recorder.id(), &[]).is_empty() {
        std::thread::sleep(std::time::Duration::from_millis(2));
    }
    timed::signal("TERM", recorder.id());
    assert_eq!(recorder.wait().unwrap().code(), Some(0));
    drop(input);
    assert!(sandbox.finish(recorder).stderr.starts_with("relive: cut off when the recording was ended: children"));
    assert_eq!(relive(&sandbox, "replay").stdout, "parent\n");
}

/// Checks that a case prints `expected` natively, in a recording and in its replay.
fn check(sandbox: &Sandbox, case: &str, expected: &str) {
    let native = sandbox.shell(&format!("./children {case}"));
    assert!(native.stdout.ends_with(expected), "{native:?}");
    for options in ["--order-only", ""] {
        assert_eq!(sandbox.shell(&format!("\"$RELIVE\" record -q {options} ./children {case}")), native, "{options}");
        assert_eq!(sandbox.shell("\"$RELIVE\" replay"), native, "{options}");
    }
}

#[test(full)]
fn a_process_without_free_descriptors_forks_and_executes() {
    let expected = " more descriptors\nchild read 4096\nfork: exit 0\nprogram\nexec: exit 0\n";
    check(&sandbox_with("children"), "descriptors", expected);
}

#[test]
fn a_spawn_that_fails_replays_with_a_handler_of_sigchld() {
    check(&sandbox_with("children"), "failed_spawn", "error 2\n");
}

#[test]
fn the_stores_of_a_vfork_child_reach_its_parent() {
    let sandbox = sandbox_with("children");
    check(&sandbox, "stores", &"2 2 2 2, same id 1, allocated by the child\nstores: exit 127\n".repeat(2));
    assert_eq!(relive(&sandbox, "races -q").stdout, "no data races\n");
}

#[test]
fn a_vfork_child_has_its_own_descriptors_and_signal_actions() {
    check(&sandbox_with("children"), "private", "shown\nredirected: exit 0\nspawned: exit 0\nparent's handler of 11\n");
}

#[test]
fn a_vfork_child_may_end_in_any_way() {
    let expected =
        "killed: signal 15\ncrashed: signal 11\ngrandchild: exit 3\nexecuted\nforked: exit 0\nexit: exit 4\n";
    check(&sandbox_with("children"), "endings", expected);
}

#[test]
fn a_program_executed_by_a_vfork_child_replays_as_a_single_process() {
    let sandbox = Sandbox::new();
    // dash starts simple commands with vfork.
    sandbox.relive([
        "record",
        "-q",
        "dash",
        "-c",
        "/bin/echo first; ./missing; /bin/echo second; /bin/echo third; exit 3",
    ]);
    let replayed = relive(&sandbox, "replay --process 2");
    assert_eq!((replayed.status, replayed.stdout.as_str(), replayed.stderr.as_str()), (Some(0), "second\n", ""));
}

#[test]
fn a_child_that_libc_spawns_is_recorded_and_writes_nothing_in_a_replay() {
    let sandbox = sandbox_with("children");
    let recorded = relive(&sandbox, "record -q ./children wordexp");
    assert_eq!(recorded.stdout, std::fs::read_to_string(sandbox.path("made")).unwrap());
    std::fs::remove_file(sandbox.path("made")).unwrap();
    assert_eq!(relive(&sandbox, "replay"), recorded);
    assert!(!sandbox.path("made").exists());
    assert!(relive(&sandbox, "stats").stdout.contains("/tee\n"));
}

#[test]
fn order_only_reports_a_libc_spawned_child_as_unrecorded() {
    let sandbox = sandbox_with("children");
    let warning = "of the program's processes, which could not be recorded";
    let recorded = relive(&sandbox, "record -q --order-only ./children wordexp");
    assert!(recorded.status == Some(0) && recorded.stderr.ends_with(warning), "{recorded:?}");
    // The child prints a random number.
    let replayed = relive(&sandbox, "replay --allow-other-data");
    assert!(replayed.status == Some(125) && replayed.stderr.ends_with(warning), "{replayed:?}");
}

#[test]
fn a_redirected_stderr_does_not_hide_an_unrecorded_program() {
    needs::STATIC_LIBC.require();
    let sandbox = Sandbox::new();
    sandbox.build_with("static", "int main(void) { return 0; }", &["-static"]);
    let recorded = sandbox.relive(["record", "-q", "--level=sync", "sh", "-c", "./static 2> /dev/null; exit 0"]);
    assert!(recorded.stderr.contains("./static is not recorded: it is statically linked"), "{recorded:?}");
}
