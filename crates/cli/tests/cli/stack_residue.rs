//! Tests that relive's code leaves the same bytes below the program's stack pointer in a recording and in its replays.
//!
//! These programs read unused stack memory, as a conservative garbage collector does.

use relive_testing::needs;
use relive_testing::replay_check::{check, guest_with, words};
use relive_testing::site::Site;

#[test(full)]
fn each_operation_leaves_the_same_stack_residue_in_replay() {
    let printed = check(true, guest_with("leftovers", &[]));
    // The guest counts XSAVE headers on the stack. What the processor omits from an XSAVE area depends on the kernel's
    // context switches.
    assert!(printed.ends_with("headers 0\n"), "{printed}");
}

/// Ruby's garbage collector keeps every object that a stack seems to point to, and the script prints the counts.
#[test(full)]
fn a_conservative_garbage_collector_replays() {
    const TEXT: &str = "class A; def initialize(x) @x = x end end; a = (1..3000).map { |i| A.new(i.to_s * 7) }\n\
        3.times { GC.start; a = a.select.with_index { |_, i| i % 3 > 0 } }; p ObjectSpace.count_objects, a.size\n\
        p Time.now.to_f";
    check(true, words(&["ruby", "-e", TEXT]));
}

#[test(full)]
fn the_same_words_of_a_whole_stack_are_zero_in_every_replay() {
    let site = Site::new();
    site.run("gcc -O1 -Wall -D_GNU_SOURCE -pthread -o scan \"$GUESTS\"/environment/scanned_stack.c").expect_code(0);
    for level in ["sync", "serial"] {
        let recorded = site.run(&format!("relive record --level {level} -o {level} ./scan")).expect_code(0);
        // The first replay derives the order, and the second follows it.
        for _ in 0..2 {
            let replayed = site.run(&format!("relive replay --verbose {level}")).expect_code(0);
            assert_eq!((replayed.text(), &*replayed.stderr), (recorded.text(), ""));
        }
        assert_eq!(site.run(&format!("relive races -q {level}")).expect_code(0).text(), "no data races\n");
    }
}

#[test(long)]
fn node_replays_with_a_worker_that_collects_garbage() {
    needs::program("node").require();
    let site = Site::new();
    let recorded = site.run("relive record -o T node \"$GUESTS\"/environment/busy_worker.cjs").expect_code(0);
    for _ in 0..2 {
        assert_eq!(site.run("relive replay T").expect_code(0).text(), recorded.text());
    }
}
