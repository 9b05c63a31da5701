//! Tests `record --keep-last` on several processes.

use super::{await_turnover, built, expect, expect_end, start, stop};
use relive_testing::site::{LIMIT, Site, expect_message};

#[test(full)]
fn a_script_keeps_its_last_commands() {
    let site = built("steps");
    site.write("script", "/bin/echo first; until [ -e stop ]; do date +%N | cat; done; ./steps late || exit 5");
    let recorded = stop(&site, start(&site, "sh script")).expect_code(5);
    expect_end(&site, "t", &recorded);
    assert!(!expect(&site, "relive ps t", &["sh script", "./steps late"]).text().contains("echo first"));
    expect(&site, "relive why t", &["read NULL from late"]);
    expect(&site, "relive replay --process steps t", &["20\n"]).expect_code(139);
}

#[test(full)]
fn the_crash_of_a_worker_is_saved_while_the_others_go_on() {
    let site = built("steps");
    site.write("script", "./steps late; until [ -e end ]; do echo idle; sleep 0.02; done");
    let mut recorder = start(&site, "sh script");
    site.write("stop", "");
    assert!(recorder.wait_until(LIMIT, |_| site.path("t.1/manifest.json").exists()));
    await_turnover(&site, &mut recorder);
    site.write("end", "");
    expect_message(&recorder.wait(LIMIT).expect_code(0), &["crash", "t.1"]);
    expect(&site, "relive why t.1", &["SIGSEGV", "read NULL from late"]);
}

#[test(full)]
fn workers_that_share_memory_replay() {
    let site: Site = built("workers");
    let recorded = stop(&site, start(&site, "./workers")).expect_code(0);
    expect_end(&site, "t", &recorded);
    site.run("relive trim --keep-last 30ms t -o short").expect_code(0);
    expect_end(&site, "short", &recorded);
}
