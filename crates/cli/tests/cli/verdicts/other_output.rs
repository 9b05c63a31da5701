//! Tests that a replay which runs the program for real does not succeed with other output.

use relive_testing::site::{Site, expect_message};
use relive_testing::timed::TOOL_FAILED;

const BUILD: &str = "gcc -I \"$REPOSITORY\"/crates/sync/include -o guest \"$GUESTS\"/verdicts/echoes.c";

fn other_output_is_a_divergence(option: &str) {
    let site = Site::new();
    site.run(BUILD).expect_code(0);
    for way in ["stdio", "stderr", "writev", "child", "ids"] {
        site.run(&format!("echo first >input; relive record {option} -o {way} ./guest {way} >/dev/null"))
            .expect_code(0);
        for flags in ["", "-q"] {
            site.run(&format!("relive replay {flags} {way}")).expect_code(0);
        }
        let other = site.run(&format!("echo second >input; relive replay -q {way}")).expect_code(TOOL_FAILED);
        expect_message(&other, &["line 1 of its standard", "differs from the recording", "second"]);
        let advice = other.stderr.lines().find_map(|line| line.split_once("without this check: ")).expect("advice").1;
        site.run(advice).expect_code(0);
    }
    site.run("echo first >input; relive replay --repeat 2 stdio").expect_code(0);
    let shorter = site.run(": >input; relive replay stdio").expect_code(TOOL_FAILED);
    expect_message(&shorter, &["line 1 of its standard output is missing"]);
    site.run(&format!("echo second >input; {BUILD} -O2")).expect_code(0);
    assert_eq!(site.run("relive replay --allow-rebuilt stdio").expect_code(0).text(), "second\n");
}

#[test]
fn with_only_the_order() {
    other_output_is_a_divergence("--order-only");
}

#[test]
fn at_the_library_level() {
    other_output_is_a_divergence("--level library");
}
