//! Tests that `--level atomics` orders the instructions with which processes access shared memory.
//!
//! Each way of sharing memory has its own pitfalls: the address of the mapping, the file or segment and the offset in
//! it, and processes that are killed meanwhile.

use relive_testing::repetitions;
use relive_testing::sandbox::Sandbox;
use std::collections::BTreeSet;

const TICKETS: &str = include_str!("shared_memory/tickets.c");
const TOGETHER: &str = include_str!("shared_memory/together.c");
const FLAGS: &str = include_str!("shared_memory/flags.c");

/// Records `command` at `--level atomics` and replays each recording. If `varies` is set, repeats until two recordings
/// differ.
fn check(sandbox: &Sandbox, varies: bool, command: &[&str]) {
    const RECORDINGS_MAX: usize = 20;
    let mut printed = BTreeSet::new();
    for _ in 0..RECORDINGS_MAX {
        let options = ["record", "-q", "--level", "atomics", "--"];
        let recorded = sandbox.relive([&options, command].concat());
        assert_eq!((recorded.status, &*recorded.stderr), (Some(0), ""), "{command:?}");
        for _ in 0..repetitions(2, 3) {
            let replayed = sandbox.relive(["replay", "--verbose"]);
            assert_eq!((replayed.status, &*replayed.stderr), (Some(0), ""), "{command:?}");
            assert_eq!(replayed.stdout, recorded.stdout, "{command:?}");
        }
        printed.insert(recorded.stdout);
        if printed.len() > 1 || !varies {
            return;
        }
    }
    panic!("{command:?}: all recordings printed the same");
}

fn check_tickets(how: &str) {
    let sandbox = Sandbox::new();
    sandbox.build("tickets", TICKETS);
    check(&sandbox, how != "killed", &["./tickets", how]);
}

#[test(full)]
fn atomics_are_ordered_in_inherited_memory() {
    check_tickets("inherited");
}

#[test(full)]
fn atomics_are_ordered_in_a_file_mapped_at_different_offsets() {
    check_tickets("mapped");
}

#[test(full)]
fn atomics_are_ordered_in_files_mapped_concurrently() {
    let sandbox = Sandbox::new();
    sandbox.build("together", TOGETHER);
    // Repeated because the bug, two locations for one file, showed in only one replay out of five.
    for _ in 0..repetitions(3, 5) {
        check(&sandbox, false, &["./together"]);
    }
}

#[test(full)]
fn atomics_are_ordered_in_sysv_shared_memory() {
    check_tickets("attached");
}

#[test(full)]
fn a_process_killed_during_an_atomic_instruction_blocks_no_other() {
    check_tickets("killed");
}

/// Its processes spin, and take many times longer if they share the cores with other tests.
#[test(full, alone)]
fn learn_orders_plain_flags_in_shared_memory() {
    let sandbox = Sandbox::new();
    sandbox.build("flags", FLAGS);
    let learn_run = sandbox.relive(["record", "--learn", "./flags"]);
    assert!(learn_run.status == Some(0) && learn_run.stderr.contains("; recording again with "), "{learn_run:?}");
    check(&sandbox, true, &["./flags"]);
}

/// Maps the file `db` twenty times, and changes it through the mapping and beside it.
const REMAPS: &str = r#"#include <fcntl.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>
int main(void) {
    int file = open("db", O_RDWR);
    off_t bytes = lseek(file, 0, SEEK_END);
    for (int round = 0; round < 20; round++) {
        unsigned char *all = mmap(0, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
        printf("%d %d %d\n", all[round * 4096], all[1]++, all[2]);
        munmap(all, bytes);
        if (pwrite(file, &round, 1, 2) != 1) return 1;
    }
}
"#;

#[test(full)]
fn a_file_that_is_mapped_again_is_not_stored_again() {
    const FILE_BYTES: u64 = 1 << 20;
    let sandbox = Sandbox::new();
    sandbox.build("remaps", REMAPS);
    sandbox.shell(&format!("head -c {FILE_BYTES} /dev/urandom > db"));
    check(&sandbox, false, &["./remaps"]);
    let stored = std::fs::metadata(sandbox.latest().join("p00000.inputs")).unwrap().len();
    assert!((FILE_BYTES..2 * FILE_BYTES).contains(&stored), "{stored}");
}
