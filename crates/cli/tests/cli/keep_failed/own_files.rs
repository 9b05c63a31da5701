//! relive removes only the files that it has made.

use super::{KEEP, stdout};
use relive_testing::site::{Site, expect_message};

#[test]
fn a_passing_test_keeps_its_files_in_the_output_folder() {
    let site = Site::new();
    let test = "sh -c 'cd $0 && mkdir files timeline && touch junit.xml races.json files/a timeline/b'";
    site.run(&format!("mkdir old empty; for to in old new; do {KEEP} -o $to -- {test} $to || exit; done"))
        .expect_code(0);
    site.run(&format!("{KEEP} -o empty true && {KEEP} -o unused true && ! test -e unused")).expect_code(0);
    let left = "./files/a\n./junit.xml\n./races.json\n./timeline/b\n";
    assert_eq!(
        stdout(&site, "for to in old new empty; do (cd $to && find . -type f | sort) || exit; done", 0),
        left.repeat(2)
    );
}

#[test]
fn a_recording_that_cannot_start_leaves_the_users_folder() {
    let site = Site::new();
    site.run("gcc -o p -x c -Wl,--dynamic-linker=/missing \"$GUESTS\"/demo/race_to_print.c && mkdir old")
        .expect_code(0);
    for folder in ["old", "new"] {
        site.run(&format!("relive record -o {folder} ./p")).expect_code(126);
    }
    site.run("rmdir old && ! test -e new").expect_code(0);
}

#[test]
fn rm_removes_all_that_commands_have_added_and_nothing_else() {
    let site = Site::new();
    site.run("gcc -g -pthread -o p \"$GUESTS\"/demo/race_to_print.c && relive record -o T ./p").expect_code(0);
    site.run("relive replay T && relive races T && relive locks T && relive pack T -o T.relive").expect_code(0);
    site.run("relive unpack T.relive U && relive rm U && ! test -e U").expect_code(0);
    expect_message(&site.run("echo mine >T/notes.txt && relive rm T").expect_code(0), &["T stays"]);
    assert_eq!(stdout(&site, "ls -A T", 0), "notes.txt\n");
}

#[test]
fn a_file_with_the_name_of_the_link_to_the_latest_trace_stays() {
    let site = Site::new();
    let script =
        "mkdir store && echo mine >store/latest && relive record -q echo out && relive replay && cat store/latest";
    assert_eq!(stdout(&site, script, 0), "out\nout\nmine\n");
}
