//! Shared objects at the library level, in C and in Rust.

use crate::site::{Recorder, expect_error, with_c, with_rust};
use relive_testing::needs;
use relive_testing::site::{LIMIT, expect_message};

#[test(full)]
fn threads_take_their_recorded_turns() {
    let site = with_c("-O1");
    site.expect_varied_and_replayed("./objects threads");
    let stats = site.json("relive stats --json T");
    assert_eq!(stats["accesses"], 8 * 400 + 1);
    assert!(stats["bytes_per_access"].as_f64().unwrap() <= 4.0, "{stats}");
    let names: Vec<_> = stats["threads"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["0", "0.1", "0.1.1", "0.2", "0.2.1", "0.3", "0.3.1", "0.4", "0.4.1"]);
    // This run needs tapes of several pages.
    let recorded = site.record("./objects threads 5000").expect_code(0);
    expect_message(&site.expect_replays(&recorded, 1), &["library level", "are real"]);
}

#[test]
fn readers_of_one_version_stay_concurrent() {
    let site = with_c("");
    let recorded = site.record("./objects readers").expect_code(0);
    site.expect_replays(&recorded, 2);
    assert!(site.run("relive dump T").text().contains(" write version=0 readers=4\n"));
}

#[test]
fn only_the_successful_poll_is_recorded() {
    let site = with_c("");
    site.expect_varied_and_replayed("./objects poll");
    let collector = &site.json("relive stats --json T")["threads"][1];
    assert_eq!([&collector["polls"], &collector["writes"], &collector["reads"]], [4, 8, 0]);
}

#[test]
fn forked_processes_share_an_object() {
    let site = with_c("");
    site.expect_varied_and_replayed("./objects fork");
    assert_eq!(site.json("relive stats --json T")["processes"].as_array().unwrap().len(), 5);
}

#[test(full)]
fn programs_of_a_script_share_an_object() {
    let site = with_c("");
    // The script starts a different number of commands in each run, and the workers differ only in their environment.
    let script = "rm -f board; for n in $(seq $(($$ % 5))); do /bin/true; done
        for n in 1 2 3; do WORKER=$n ./objects join & done; wait; ./objects show";
    site.write("run.sh", script);
    site.expect_varied_and_replayed("sh run.sh");
    // Now the workers differ in one argument, and have a second one that changes from run to run. The replay starts
    // them in reverse order.
    site.write("other.sh", "rm -f board; for n in $(cat order); do WORKER=$n PARENT=$$ ./objects join $$ $n & sleep 0.01; done; wait; ./objects show");
    site.write("order", "1 2 3");
    let recorded = site.run("$RECORD U -- sh other.sh").expect_code(0).text();
    site.write("order", "3 2 1");
    assert_eq!(site.run("relive replay U").expect_code(0).text(), recorded);
    site.write("run.sh", &script.replace("1 2 3", "1 2"));
    let replayed = site.run("relive replay T --idle-timeout 1s").expect_code(125);
    expect_message(&replayed, &["has replayed 0 of its 400 events"]);
}

#[test(full)]
fn a_process_ends_as_recorded() {
    let site = with_c("");
    for (ending, code, message) in [
        ("segv", 139, "killed by SIGSEGV, as recorded"),
        ("abort", 134, "killed by SIGABRT, as recorded"),
        ("exit", 7, "library level"),
        ("kill", 137, "the recording ends here: it was ended by SIGKILL"),
    ] {
        let recorded = site.record(&format!("./objects end {ending}")).expect_code(code);
        expect_message(&site.expect_replays(&recorded, 2), &[message]);
    }
}

#[test]
fn a_crash_that_does_not_recur_is_a_divergence() {
    let site = with_c("");
    site.record("sh -c './objects end segv; true'").expect_code(0);
    site.write("variant", "1");
    let replayed = site.run("relive replay T --idle-timeout 1s").expect_code(125);
    expect_message(&replayed, &["process 0: exits with 0, but crashed with signal 11 in the recording"]);
}

#[test]
fn sigkill_loses_nothing() {
    let site = with_c("");
    let mut recording = site.start("exec $RECORD T -- ./objects end never");
    assert!(recording.wait_until(LIMIT, |it| it.stdout_so_far().ends_with(b"\n")));
    recording.kill_group();
    let printed = recording.wait(LIMIT).text();
    let replayed = site.run("relive replay T").expect_code(0);
    assert_eq!(replayed.text(), printed);
    expect_message(&replayed, &["the recording ends here: it was not finished"]);
}

#[test(full)]
fn a_divergence_is_named() {
    let site = with_c("");
    site.record("./objects diverge").expect_code(0);
    let cases: [(&str, &[&str]); 6] = [
        (
            "1",
            &["thread 0 of process 0: event 1, a read of version 401, waits for its turn: the object is at version 1"],
        ),
        ("2", &["thread 0 of process 0: event 1 was a read of version 401 in the recording, but is a write now"]),
        ("3", &["of process 0: ends after 398 of its 400 recorded events"]),
        ("4", &["of process 0: goes on after its 400 recorded events"]),
        ("5", &["thread 0.2 of process 0 has replayed 0 of its 400 events"]),
        ("6", &["process 0: exits with 1, but exited with 0 in the recording"]),
    ];
    for (variant, parts) in cases {
        site.write("variant", variant);
        expect_message(&site.run("relive replay T --idle-timeout 700ms").expect_code(125), parts);
    }
}

#[test]
fn a_full_tape_stops_the_recording_and_not_the_program() {
    let site = with_c("");
    let recorded = site.record("sh -c 'ulimit -f 16; exec ./objects threads 5000'");
    assert!(recorded.text().starts_with("40000 turns"), "{}", recorded.text());
    expect_error(recorded, &["limit on the size of files", "valid up to there"]);
    expect_message(&site.run("relive replay T").expect_code(125), &["the recording ends here", "limit"]);
}

#[test]
fn a_panic_in_a_guard_replays() {
    let site = with_rust("panics");
    site.expect_varied_and_replayed("./program");
    let replayed = site.run("relive replay T");
    assert!(
        replayed.stderr.contains("in a guard") && replayed.stderr.contains("in a predicate"),
        "{}",
        replayed.stderr
    );
}

#[test]
fn an_incompatible_library_is_refused() {
    let site = with_c("-DRELIVE_INTERFACE_VERSION=99");
    expect_error(site.record("sh -c './objects threads; echo went on'"), &["interface version 99", "same release"]);
    assert!(!site.path("T").exists());
}

#[test(full)]
fn gdb_runs_a_replay_twice_and_stops_at_a_divergence() {
    needs::GDB.require();
    let site = with_c("");
    let hash = site.record("./objects diverge").expect_code(0).text().rsplit(' ').next().unwrap().to_owned();
    let commands = ["break print_board", "run", "print/x board->hash", "run", "print/x board->hash", "continue"];
    let commands = commands.map(|command| format!("--gdb-command '{command}'")).join(" ");
    let shown = site.run(&format!("relive replay T --gdb --gdb-batch {commands}")).expect_code(0).text();
    assert!(shown.matches(&format!(" = 0x{hash}")).count() == 2 && shown.contains("exited normally"), "{shown}");
    site.write("variant", "2");
    let stopped = site.run("relive replay T --gdb --gdb-batch --gdb-command run --gdb-command backtrace");
    expect_message(&stopped, &["diverged", "is a write now"]);
    assert!(stopped.text().contains("SIGTRAP") && stopped.text().contains("in diverge ()"), "{}", stopped.text());
}

#[test(full)]
fn gdb_attaches_to_one_process() {
    needs::GDB.require();
    let site = with_c("");
    site.record("./objects fork").expect_code(0);
    let commands = "--gdb-command 'tbreak turn' --gdb-command continue --gdb-command continue";
    let shown = site.run(&format!("relive replay T --process 2 --gdb --gdb-batch {commands}")).expect_code(0).text();
    assert!(shown.contains("Temporary breakpoint 1, turn") && shown.contains("exited normally"), "{shown}");
    expect_error(site.run("relive replay T --process 9 --gdb"), &["process 9 is not in this replay"]);
}
