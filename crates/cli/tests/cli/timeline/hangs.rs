//! Hangs that the recorder has ended: `locks` and `why` give its verdict, and stacks reach the user's code.

use super::{expect_parts, json};
use relive_testing::site::{Site, line_of};

fn at(source: &str, comment: &str) -> String {
    format!("{source}:{}", line_of(&format!("why/{source}"), &format!("// {comment}")))
}

/// Builds a file of `guests/why`, and hunts with `arguments` until it has the trace `T`.
fn hunted(compiler: &str, source: &str, arguments: &str) -> Site {
    let site = Site::new();
    site.run(&format!("{compiler} -g -o guest \"$GUESTS\"/why/{source}")).expect_code(0);
    site.run(&format!("relive hunt --seed 1 -j1 -o T {arguments}")).expect_code(66);
    site
}

fn expect_deadlock(site: &Site, parts: &[&str]) {
    for command in ["relive locks T", "relive why T"] {
        let text = site.run(command).expect_code(66).text();
        expect_parts(&text, &[&["Deadlock: "], parts].concat());
        assert!(!text.contains("not deadlocked"), "{text}");
    }
}

#[test]
fn stacks_reach_through_a_lock_library() {
    let site = hunted("cc -pthread", "hangs.c", "./guest deep");
    expect_deadlock(&site, &[&at("hangs.c", "second"), "holds it", &at("hangs.c", "first")]);
}

#[test(full)]
fn a_fork_child_waits_for_an_inherited_mutex() {
    let site = hunted("cc -pthread", "hangs.c", "./guest mutex");
    expect_deadlock(&site, &[&at("hangs.c", "child"), "fork child", "held it at the fork", &at("hangs.c", "held")]);
    let answer = json(&site, "relive why --json T", 66);
    assert!(answer["process"]["number"] == 1 && answer["failure"]["kind"] == "deadlock", "{answer}");
}

#[test(full)]
fn a_fork_child_waits_for_a_lock_of_libc() {
    expect_deadlock(&hunted("cc -pthread", "hangs.c", "./guest zone"), &["stamp()", "fork child"]);
}

#[test(full)]
fn a_timeout_lists_every_thread() {
    let site = hunted("cc -pthread", "hangs.c", "--timeout 2s ./guest spin");
    let parts = ["not deadlocked", &at("hangs.c", "joining"), "Running", &at("hangs.c", "spinning")];
    expect_parts(&site.run("relive locks T").expect_code(0).text(), &parts);
    expect_parts(&site.run("relive why T").expect_code(66).text(), &parts);
}

#[test(full)]
fn stacks_reach_through_the_standard_libraries() {
    let site = hunted("rustc --edition 2024 --test", "suite.rs", "-- ./guest --test-threads 1 hangs");
    expect_deadlock(&site, &[&at("suite.rs", "awaited")]);
    if relive_testing::long() {
        let lines = ["awaited", "wanted", "held"].map(|comment| at("hangs.cpp", comment));
        expect_deadlock(&hunted("c++ -pthread", "hangs.cpp", "./guest"), &lines.each_ref().map(String::as_str));
    }
}
