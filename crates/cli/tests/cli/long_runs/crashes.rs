//! Tests that `record --keep-last` saves each crash of a child.

use super::{await_output, await_turnover, built, expect, stop};
use relive_testing::needs;
use relive_testing::site::{LIMIT, Site, messages};

#[test(full)]
fn a_crash_is_saved_however_its_handler_ends_the_process() {
    let site = built("crash_handlers");
    site.write("script", "./crash_handlers $1; until [ -e $1.1/manifest.json ]; do sleep 0.1; done");
    let ways = ["kill", "sigkill", "exit", "slow", "exec", "jump"];
    let record = |way| site.start(&format!("ulimit -c 0; relive record --keep-last 100ms -o {way} sh script {way}"));
    for (way, recorder) in ways.into_iter().zip(ways.map(record)) {
        let said = recorder.wait(LIMIT).expect_code(0).stderr;
        let what = if way == "jump" { "handled a crash signal; saved" } else { "a process crashed; saved" };
        assert_eq!(said.matches(what).count(), 1, "{way}: {said}");
        expect(&site, &format!("relive replay {way}.1"), &[&format!("crash and {way}")]).expect_code(0);
        let finding = if way == "kill" { "SIGSEGV" } else { "got a crash signal, and handled it" };
        expect(&site, &format!("relive why {way}.1"), &[finding]).expect_code(66);
    }
}

#[test(full)]
fn a_fault_from_which_the_process_recovers_is_no_crash() {
    let site = built("crash_handlers");
    let recorded = site.run("relive record -q --keep-last 1h -o t sh -c './crash_handlers recover; sleep 1.5'");
    assert!(messages(&recorded).is_empty() && !site.path("t.1").exists(), "{recorded:?}");
}

#[test(full)]
fn three_crashes_of_redis_under_a_restart_loop_replay() {
    needs::program("redis-server").require();
    let site = Site::new();
    site.write(
        "script",
        "for run in 1 2 3; do redis-server --port 0 --unixsocket socket$run --save '' --enable-debug-command yes \
         --crash-memcheck-enabled no
         echo run $run ended with $?; done; until [ -e stop ]; do sleep 0.1; done",
    );
    let mut recorder = site.start("ulimit -c 0; exec relive record --keep-last 300ms -o t sh script 2>&1");
    for run in 1..=3 {
        assert!(recorder.wait_until(LIMIT, |_| site.run(&format!("redis-cli -s socket{run} ping")).text() == "PONG\n"));
        await_turnover(&site, &mut recorder);
        site.run(&format!("redis-cli -s socket{run} debug segfault"));
        await_output(&mut recorder, &format!("t.{run}, and the recording goes on"));
    }
    stop(&site, recorder).expect_code(0);
    for run in 1..=3 {
        let ending = format!("run {run} ended with 139");
        expect(&site, &format!("relive replay t.{run}"), &["first snapshot", "crashed by signal: 11", &ending])
            .expect_code(0);
        expect(&site, &format!("relive replay --process 1 t.{run}"), &["SIGSEGV, as recorded"]).expect_code(139);
    }
}

#[test(full)]
fn a_crash_just_before_a_clean_end_is_reported() {
    let site = built("crash_handlers");
    let record = "ulimit -c 0; relive record --keep-last 1h -o t sh -c './crash_handlers kill; true'";
    expect(&site, record, &["a process crashed"]).expect_code(0);
    expect(&site, "relive why t", &["crashed. To explain that: relive why --process"]);
}
