//! Tests that a program cannot tell from its own actions that its hot generated code is write-protected.

use super::{succeeds, with_guest};

const PROTECTED_EACH_TIME: &str = "r-xp\nr-xp\nr-xp";
const PROTECTED_ONCE: &str = "r-xp\nrwxp\nrwxp";

/// Checks each way of changing the code. `rights` has those of the page before each change.
fn check(level: &str, ways: &[&str], rights: &str) {
    let sandbox = with_guest("serial/hot_code.c");
    for way in ways {
        let native = succeeds(&sandbox, &format!("./program {way}"));
        assert!(native.stdout.ends_with("now 3\n"), "{way}: {}", native.stdout);
        let recorded = succeeds(&sandbox, &format!("$RELIVE record -q --level {level} -o {way} ./program {way}"));
        assert_eq!((&*recorded.stdout, &*recorded.stderr), (&*native.stdout, rights), "{way}");
        assert_eq!(succeeds(&sandbox, &format!("$RELIVE replay {way}")).stdout, native.stdout, "{way}");
    }
}

#[test(full)]
fn a_page_is_protected_again_after_each_change() {
    for level in ["serial", "preloaded"] {
        check(level, &["store", "itself", "thread", "child", "moving", "stack", "faults"], PROTECTED_EACH_TIME);
    }
    check("serial", &["handler", "altstack"], PROTECTED_EACH_TIME);
}

#[test(full)]
fn a_page_stays_writable_where_a_fault_could_not_be_hidden() {
    check("serial", &["read", "message"], PROTECTED_ONCE);
    check("preloaded", &["read", "message", "handler", "altstack"], PROTECTED_ONCE);
}
