//! Tests the accesses that the detection pass skips speculatively: quiescent phases, dead stack frames, constants and
//! redundant unlocks.
//!
//! `crates/cli/tests/races/cases.rs` uses the same programs to show that no race is lost. These tests show that accesses are
//! in fact skipped, and that the pass is redone only after a misspeculation.

use relive_testing::sandbox::Sandbox;

const GUESTS: &str = concat!("-I", env!("CARGO_MANIFEST_DIR"), "/../../guests/races");

/// Checks how often the detection pass is redone for each case of the guest `source`.
fn check(source: &str, cases: &[(&str, usize)]) {
    let sandbox = Sandbox::new();
    sandbox.build_with("guest", source, &[GUESTS]);
    for &(case, retries) in cases {
        assert_eq!(sandbox.relive(["record", "-q", "--level=sync", "--", "./guest", case]).status, Some(0));
        let stderr = sandbox.relive(["races", "--verbose"]).stderr;
        assert_eq!(stderr.matches("first replay again").count(), retries, "{case}: {stderr}");
    }
}

#[test(full)]
fn a_dead_frame_is_skipped_until_another_thread_accesses_it() {
    check(include_str!("../../../../guests/races/frames.c"), &[("lent", 0), ("gone_in_order", 1)]);
}

#[test(full)]
fn constants_are_skipped_unless_they_are_made_writable() {
    check(include_str!("../../../../guests/races/constants.c"), &[("kept", 0), ("protected", 1)]);
}

#[test(full)]
fn unlocks_are_skipped_unless_another_thread_needs_them() {
    let right = ["counts", "sleeps", "turns", "forks", "first", "second"].map(|case| (case, 0));
    check(include_str!("../../../../guests/races/stripes.c"), &[&right[..], &[("for_the_other", 1)]].concat());
}

/// The indicator is a call of `mbstowcs`, which the report lists as unobserved only if the accesses around it are
/// checked.
#[test(full)]
fn a_quiescent_phase_is_skipped_in_timestamp_order_and_in_derived_order() {
    let sandbox = Sandbox::new();
    sandbox.build_with("pool", include_str!("../../../../guests/races/pool.c"), &[GUESTS]);
    let record = |level| assert_eq!(sandbox.relive(["record", "-q", level, "--", "./pool", "counted"]).status, Some(0));
    let is_checked = || {
        let found = sandbox.relive(["races", "-q"]);
        let is_listed = found.stdout.contains("mbstowcs");
        assert_eq!(found.status, Some(if is_listed { 125 } else { 0 }), "{found:?}");
        is_listed
    };
    record("--level=atomics");
    assert!(is_checked(), "nothing is skipped at the atomics level");
    record("--level=sync");
    assert!(!is_checked());
    assert_eq!(sandbox.relive(["replay"]).status, Some(0));
    assert!(!is_checked());
}
