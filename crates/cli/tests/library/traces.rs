//! Tests relive's commands on library-level traces, and on bad input.

use crate::site::{Recorder, expect_error, with_c};
use relive_testing::REPOSITORY;
use relive_testing::site::expect_message;

#[test]
fn the_store_lists_replays_and_removes_a_trace() {
    let site = with_c("");
    let recorded = site.run("relive record --level library ./objects poll").expect_code(0).text();
    let listed = &site.json("relive ls --json")["traces"][0];
    assert_eq!([&listed["name"], &listed["status"], &listed["command"]], ["objects-1", "exited 0", "./objects poll"]);
    let repeated = site.run("relive replay --repeat 3").expect_code(0);
    assert_eq!(repeated.text(), recorded);
    expect_message(&repeated, &["3 replays, same output"]);
    let quiet = site.run("relive replay -q").expect_code(0);
    assert_eq!((quiet.text(), quiet.stderr.lines().count()), (String::new(), 1));
    expect_message(&quiet, &["files, sockets", "are real"]);
    assert!(site.run("relive stats").expect_code(0).text().contains("\n13 accesses to shared objects"));
    let dumped = site.json("relive dump --json --thread 0 --from 1");
    assert_eq!(dumped["tapes"][0]["records"], serde_json::json!([{"index": 1, "record": "read", "version": 4}]));
    assert_eq!(site.run("relive rm objects-1 && ls store").expect_code(0).text(), "");
}

#[test]
fn redacted_variables_come_from_the_replay() {
    let site = with_c("");
    site.run("TOKEN=hunter2 KEPT=1 $RECORD T --redact-env TOKEN -- sh -c 'echo $TOKEN $KEPT; ./objects readers'")
        .expect_code(0);
    site.run("grep -r hunter2 T").expect_code(1);
    site.run("TOKEN=hunter2 relive replay T").expect_code(0);
    assert!(site.run("TOKEN=other relive replay T").expect_code(125).text().starts_with("other 1\n"));
}

#[test]
fn what_the_level_cannot_do_is_refused() {
    let site = with_c("");
    expect_error(site.record("true"), &["no process used relive-sync, relive.h or relive-rpc"]);
    assert!(!site.path("T").exists());
    expect_error(site.run("$RECORD T --duration 1s -- true"), &["--duration does not work"]);
    expect_error(site.run("relive record -o T --part a -- true"), &["add --level library"]);
    let odd_cache = "export TMPDIR=$PWD XDG_CACHE_HOME=\"$PWD/a b:c\"";
    site.run(&format!("{odd_cache}; $RECORD odd -- ./objects readers && relive replay odd")).expect_code(0);
    site.run("$RECORD T -- ./missing").expect_code(127);
    site.record("./objects readers").expect_code(0);
    expect_error(site.run("$RECORD T -- ./objects readers"), &["holds a trace", "--part"]);
    for command in ["races T", "pack T", "stats T --rank 0"] {
        expect_error(site.run(&format!("relive {command}")), &["recorded with --level library"]);
    }
    expect_error(site.run("relive replay T --process 0"), &["--process without --gdb"]);
    expect_error(site.run("relive dump T --thread 7"), &["no such thread or processor"]);
}

#[test]
fn a_damaged_trace_is_refused() {
    let site = with_c("");
    site.record("./objects threads").expect_code(0);
    for (damage, message) in [
        ("rm $tape", "the tape is missing"),
        ("truncate -s -1 $tape", "cut short"),
        ("printf '\\377\\377\\377\\1' | dd of=$tape bs=1 seek=300 conv=notrunc status=none", "has been changed"),
        ("truncate -s 100 U/main.part.json", "main.part.json"),
        ("sed -i 's/\"format\": [0-9]*/\"format\": 9999/' U/main.part.json", "9999"),
    ] {
        expect_error(
            site.run(&format!("rm -rf U; cp -r T U; tape=$(ls -S U/*.tape | head -1); {damage}; relive replay U")),
            &[message],
        );
    }
}

/// The golden trace was recorded in format 16 by `record_library.sh`. Every later version must read and replay it.
#[test]
fn the_golden_trace_replays() {
    let site = with_c("");
    let golden = format!("{REPOSITORY}/crates/shared/trace/tests/golden/library16");
    let read = |extension| std::fs::read_to_string(format!("{golden}.{extension}")).unwrap();
    site.run(&format!("cp -r '{golden}' T && cp '{golden}.sh' run.sh")).expect_code(0);
    assert_eq!(site.run("relive dump T").expect_code(0).text(), read("txt"));
    assert_eq!(site.run("relive replay T").expect_code(0).text(), read("stdout"));
}
