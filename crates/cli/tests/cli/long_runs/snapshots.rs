//! Tests `relive trim`, and the commands that read a trace with snapshots.

use super::{built, expect, expect_end, gdb, start, stop};
use relive_processes::procfs;
use relive_store::ring::Ring;
use relive_testing::site::{LIMIT, Site};
use relive_testing::timed::TOOL_FAILED;

#[test(full)]
fn each_command_says_when_its_answer_precedes_the_first_snapshot() {
    let site = built("steps");
    let recorded = stop(&site, start(&site, "./steps early")).expect_code(139);
    expect(&site, "relive pack t -o pack && rm -r t steps", &["first snapshot"]).expect_code(0);
    expect_end(&site, "pack", &recorded);
    expect(&site, "relive why pack", &["read NULL from early", "before the first snapshot"]);
    expect(&site, "relive ps pack", &["./steps early", "SIGSEGV", "first snapshot"]).expect_code(0);
    expect(&site, "relive core pack --at 1:1000", &["first snapshot"]).expect_code(TOOL_FAILED);
    let commands = ["run", "watch early", "reverse-continue", "info threads", "continue", "print step"];
    let last = format!("$1 = {}", recorded.text().lines().count());
    expect(&site, &gdb("pack", &commands), &["first snapshot", "No more reverse-execution history", &last]);
}

#[test(full)]
fn gdb_begins_at_the_last_snapshot_and_goes_back_beyond_it() {
    let site = built("steps");
    let mut recorder = start(&site, "./steps late");
    // A program that ends just after a cut leaves only one snapshot, unless the ring is held. The thread that removes old
    // snapshots outlives the program for a moment.
    let remover = procfs::threads(recorder.pid()).unwrap().find(|&tid| procfs::name(tid) == "relive-marks").unwrap();
    let held = Ring::of(&site.path("t")).hold().unwrap();
    site.run("relive save t && touch stop").expect_code(0);
    assert!(recorder.wait_until(LIMIT, |recorder| procfs::thread_state(recorder.pid(), remover).is_none()));
    drop(held);
    let recorded = recorder.wait(LIMIT);
    let manifest = site.json("cat t/manifest.json");
    assert!(manifest["snapshots"].as_array().unwrap().len() > 1, "{manifest}");
    let first = site.run("relive replay t").text().lines().nth(1).unwrap().to_owned();
    let breakpoint = format!("break 19 if step == {first}");
    let commands =
        ["starti", "goto end", "print step", &breakpoint, "reverse-continue", "print step", "continue", "print step"];
    let last = recorded.text().lines().count();
    let answers = [format!("$1 = {last}\n"), format!("$2 = {first}\n"), format!("$3 = {last}\n")];
    let debug = format!("RELIVE_LOG=debug {}", gdb("t", &commands));
    expect(&site, &debug, &[&answers[0], &answers[1], &answers[2], "starting at the snapshot"]);
}

#[test(full)]
fn races_are_found_after_a_snapshot_and_none_is_invented() {
    for (argument, code, words) in [("ordered", 0, "no data races"), ("racy", 66, "1 data race")] {
        let site = built("waiting");
        stop(&site, start(&site, &format!("./waiting {argument}"))).expect_code(0);
        let found = site.run("relive races t").expect_code(code).text();
        assert!(found.starts_with(words) && found.contains("counter") == (code == 66), "{found}");
        assert!(!found.contains("thread created by thread 0 at"), "{found}");
    }
}

#[test]
fn trim_makes_a_short_trace_and_leaves_the_original_alone() {
    let site = built("steps");
    let mut recorder = site.start("relive record --level syscall -o t ./steps late");
    assert!(recorder.wait_until(LIMIT, |recorder| recorder.stdout_so_far().len() > 1000));
    let recorded = stop(&site, recorder);
    let before = site.run("cksum t/*").text();
    site.run("relive trim --keep-last 200ms t -o short && relive trim --keep-last 50ms short -o shorter")
        .expect_code(0);
    expect(&site, "relive trim --keep-last 1s short -o t", &["t"]).expect_code(TOOL_FAILED);
    site.run("relive trim --keep-last 1h t -o all").expect_code(0);
    assert_eq!(site.run("cksum t/*; rm -r t").text(), before);
    assert_eq!(site.run("relive replay all").text(), recorded.text());
    expect_end(&site, "short", &recorded);
    expect_end(&site, "shorter", &recorded);

    site.run("printf changed | dd of=short/p00000.inputs bs=1 seek=20000 conv=notrunc").expect_code(0);
    assert_eq!(expect(&site, "relive replay short", &["p00000.inputs"]).expect_code(TOOL_FAILED).text(), "");
}

#[test]
fn trim_refuses_another_level() {
    let site = Site::new();
    let command = "relive record --level sync -o t true && relive trim --keep-last 1s t -o new";
    expect(&site, command, &["--level syscall"]).expect_code(TOOL_FAILED);
    assert!(!site.path("new").exists());
}

#[test(full)]
fn protection_keys_and_the_rights_of_each_thread_are_restored() {
    let site = built("keys");
    let recorded = stop(&site, start(&site, "./keys")).expect_code(0);
    site.run("relive trim --keep-last 30ms t -o short").expect_code(0);
    expect_end(&site, "t", &recorded);
    expect_end(&site, "short", &recorded);
}

#[test]
fn each_kind_of_mapping_is_restored() {
    let site = built("mappings");
    let recorded = stop(&site, start(&site, "./mappings")).expect_code(0);
    let expected = "segment 7\nsecret 7\nswapped 7\nregrown 7\nafter a guard 7\nafter a hole 7\n";
    let replayed = expect(&site, "relive replay t", &[expected]).expect_code(0);
    assert_eq!(format!("ready\n{}", replayed.text()), recorded.text());
}

#[test]
fn advice_ends_at_a_locked_page_in_a_replay_too() {
    let site = built("locked");
    for command in [
        "./locked",
        "relive record ./locked",
        "relive replay",
        "relive record --level syscall ./locked",
        "relive replay",
    ] {
        assert_eq!(site.run(command).expect_code(0).text(), "-1: 7 7 7\n-1: 0 7 7\n", "{command}");
    }
}

#[test(full)]
fn the_snapshots_of_a_killed_recorder_are_verified() {
    let site = built("steps");
    let recorder = start(&site, "./steps balance=1000");
    recorder.kill_group();
    recorder.wait(LIMIT);
    for damage in ["LC_ALL=C sed -i s/balance=1000/balance=9000/", "truncate -s -1"] {
        site.run(&format!("rm -rf copy; cp -a t copy; {damage} copy/ring/*.snapshot")).expect_code(0);
        expect(&site, "relive replay copy", &[".snapshot", "corrupt"]).expect_code(TOOL_FAILED);
    }
    site.run("relive replay t").expect_code(0);
}

#[test(full)]
fn a_process_with_shared_memory_wakes_up_after_its_recorder_was_killed() {
    let site = built("idle_master");
    let recorder = start(&site, "./idle_master");
    relive_testing::timed::signal("KILL", recorder.pid());
    site.run("touch stop; until [ -e stopped ]; do sleep 0.1; done").expect_code(0);
    recorder.wait(LIMIT);
    expect(&site, "relive replay t", &["step "]).expect_code(0);
    assert!(!site.run("relive ps t").expect_code(0).text().contains("(failed)"));
}
