//! Tests that a full disk or a stopped recorder costs `record --keep-last` only history.

use super::{await_output, await_turnover, built, expect, expect_end, start, stop};
use relive_testing::needs;
use relive_testing::site::{LIMIT, expect_message};
use relive_testing::timed::{self, Running};

#[test(full)]
fn the_recording_resumes_after_a_full_disk() {
    fill_disk_under("./requests");
}

#[test(full)]
fn a_script_whose_commands_have_got_no_data_files_resumes() {
    fill_disk_under("sh -c 'echo 1; read full; until [ -e stop ]; do sleep 0.05; done; exec ./requests'");
}

/// The standard input of `command` ends when the disk is full.
fn fill_disk_under(command: &str) {
    needs::NAMESPACES.require();
    let site = built("requests");
    site.write(
        "script",
        "ulimit -c 0; mkdir disk; mount -t tmpfs -o size=60m none disk || exit
         until [ -e full ]; do sleep 0.05; done | relive record --keep-last 1h -o disk/t \"$@\" >out 2>said &
         until [ -s out ]; do sleep 0.05; done
         until grep -q 'interrupted: the disk was full' said; do cat /dev/zero >>disk/filler 2>/dev/null; touch full; done
         relive save -q disk/t -o saved
         rm disk/filler
         until grep -q resumed said; do sleep 0.05; done
         touch stop; wait; cp -a disk/t t",
    );
    expect(&site, &format!("unshare -rm sh script {command}"), &["s old, because the disk was full"]).expect_code(0);
    expect(&site, "relive replay saved", &["1\n", "the recording ends here: the disk was full"]).expect_code(125);
    expect(&site, "relive replay t", &["first snapshot", "SIGSEGV, as recorded"]).expect_code(139);
}

#[test(full)]
fn a_stopped_recorder_does_not_stall_the_program() {
    let site = built("requests");
    let mut recorder = start(&site, "./requests");
    timed::signal("STOP", recorder.pid());
    let steps = |recorder: &Running| String::from_utf8_lossy(&recorder.stdout_so_far()).lines().count();
    // That is twice as much as a process has reserved.
    let wanted = steps(&recorder) + 20;
    assert!(recorder.wait_until(LIMIT, |recorder| steps(recorder) > wanted));
    timed::signal("CONT", recorder.pid());
    await_turnover(&site, &mut recorder);
    let recorded = stop(&site, recorder).expect_code(139);
    expect_message(&recorded, &["interrupted: the recorder was stopped"]);
    expect(&site, "relive replay t", &["first snapshot", "SIGSEGV, as recorded"]).expect_code(139);
}

#[test(full)]
fn a_process_that_starts_in_a_gap_is_recorded_after_it() {
    let site = built("steps");
    site.write("script", "echo first; until [ -e go ]; do sleep 0.02; done; ./steps late || exit 5");
    let mut recorder = start(&site, "sh script");
    timed::signal("STOP", recorder.pid());
    site.write("go", "");
    await_output(&mut recorder, "\n2\n");
    timed::signal("CONT", recorder.pid());
    await_turnover(&site, &mut recorder);
    expect_end(&site, "t", &stop(&site, recorder).expect_code(5));
    expect(&site, "relive replay --process steps t", &["SIGSEGV, as recorded"]).expect_code(139);
}
