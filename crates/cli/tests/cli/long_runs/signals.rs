//! Tests that signals for the recorder reach the program, and that a replay ends with the recorded status.

use super::{await_output, await_turnover, built, expect, start, stop};
use relive_testing::site::{LIMIT, Site};
use relive_testing::timed;

#[test(full)]
fn the_signals_of_a_service_manager_reach_a_server_and_a_daemon() {
    let site = built("signalled");
    for (argument, status) in [("", 3), ("daemon", 0)] {
        let mut recorder =
            site.start(&format!("exec relive record --wait --keep-last 100ms -o t ./signalled {argument}"));
        await_output(&mut recorder, "ready");
        await_turnover(&site, &mut recorder);
        for number in ["1", "3", "6", "12", "14", "28", "37", "15"] {
            timed::signal(number, recorder.pid());
            await_output(&mut recorder, &format!("\n{number}\n"));
        }
        let recorded = recorder.wait(LIMIT).expect_code(status);
        assert_eq!(recorded.text(), "ready\n1\n3\n6\n12\n14\n28\n37\n15\n");
        site.run("relive replay t").expect_code(status);
        site.run("rm -r t");
    }
}

#[test]
fn the_recorder_survives_a_signal_that_the_program_sends_its_group() {
    // Each command of a site has a process group of its own.
    let site = Site::new();
    site.run("ulimit -c 0; exec relive record -o t sh -c 'kill -ABRT 0'").expect_code(134);
    expect(&site, "relive replay t", &["killed by SIGABRT, as recorded"]).expect_code(134);
    let handled = site.run("exec relive record -o once sh -c 'trap \"echo got\" 37; kill -37 0; sleep 0.1'");
    assert_eq!(handled.expect_code(0).text(), "got\n");
}

#[test(full)]
fn the_status_of_an_idle_first_process_is_kept() {
    let site = built("steps");
    site.write("script", "(./steps exit; kill -9 $$); exit 1");
    stop(&site, start(&site, "sh script")).expect_code(137);
    site.run("relive trim --keep-last 30ms t -o short").expect_code(0);
    for trace in ["t", "short"] {
        site.run(&format!("relive replay {trace}")).expect_code(137);
        expect(&site, &format!("relive ps --no-replay {trace}"), &["first process (killed by SIGKILL)"]);
    }
}
