//! Tests that relive's code leaves the same bytes below the program's stack pointer in a recording and in its replays.
//!
//! These programs read unused stack memory, as a conservative garbage collector does.

use relive_testing::replay_check::{check, guest_with, words};

#[test(full)]
fn each_operation_leaves_the_same_stack_residue_in_replay() {
    let printed = check(true, guest_with("leftovers", &[]));
    // The guest counts XSAVE headers on the stack. What the processor omits from an XSAVE area depends on the kernel's
    // context switches.
    assert!(printed.ends_with("headers 0\n"), "{printed}");
}

/// Ruby's garbage collector keeps every object that a stack seems to point to, and the script prints the counts.
#[test]
fn a_conservative_garbage_collector_replays() {
    const TEXT: &str = "class A; def initialize(x) @x = x end end; a = (1..3000).map { |i| A.new(i.to_s * 7) }\n\
        3.times { GC.start; a = a.select.with_index { |_, i| i % 3 > 0 } }; p ObjectSpace.count_objects, a.size\n\
        p Time.now.to_f";
    check(true, words(&["ruby", "-e", TEXT]));
}
