//! What a thread does while its pool waits is not looked at.
//!
//! Apart from `races.rs`, where the same program shows that no race is lost by that: here the sign is a call
//! of `mbstowcs`, which a report names as not observed only where accesses are looked at.

#[path = "launching/desk.rs"]
mod desk;

use desk::Desk;

#[test]
fn a_lull_is_passed_over_by_timestamps_and_by_the_learnt_order() {
    let desk = Desk::new();
    let guests = concat!("-I", env!("CARGO_MANIFEST_DIR"), "/../../guests/races");
    desk.build_with("pool", include_str!("../../../guests/races/pool.c"), &[guests]);
    desk.relive(["record", "-q", "--", "./pool", "quiet"]);
    let is_looked_at = |options: &[&str]| {
        let found = desk.relive([&["races", "-q"], options].concat());
        assert_eq!(found.status, Some(0), "{found:?}");
        found.stdout.contains("mbstowcs")
    };
    assert!(is_looked_at(&["--segments"]), "who counts segments looks at all of them");
    assert!(!is_looked_at(&[]));
    assert_eq!(desk.relive(["replay"]).status, Some(0));
    assert!(!is_looked_at(&[]));
}
