//! Programs that declare their shared objects through `relive.h` or `relive-sync`, at the `sync` and `atomics` levels.
//!
//! The guests are in `guests/bracketed`. `RELIVE_LONG=1` repeats each check with more recordings.

use relive_testing::mpi::Mpi;
use relive_testing::needs;
use relive_testing::sandbox::{Run, Sandbox};
use std::collections::BTreeSet;
use std::process::Command;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const REPLAYS: usize = 5;
const RECORDINGS_MAX: usize = 50;

const SYNC: &[&str] = &["--level=sync"];
const ORDER_ONLY: &[&str] = &["--order-only"];
const ATOMICS: &[&str] = &["--level", "atomics"];

fn succeed(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}\n{}", String::from_utf8_lossy(&output.stderr));
}

/// Builds `guests/bracketed/NAME.c` as `./guest`. `compiler` is a command with its flags.
fn compile(sandbox: &Sandbox, compiler: &str, name: &str) {
    let mut words = compiler.split(' ');
    succeed(
        Command::new(words.next().unwrap())
            .args(words)
            .args(["-g", "-O1", "-pthread", "-Wall", "-Wextra", "-Werror", "-pedantic"])
            .arg(format!("-I{ROOT}/crates/sync/include"))
            .arg(format!("{ROOT}/guests/bracketed/{name}.c"))
            .arg("-o")
            .arg(sandbox.path("guest")),
    );
}

fn sandbox_with(name: &str) -> Sandbox {
    let sandbox = Sandbox::new();
    compile(&sandbox, "gcc -std=c99", name);
    sandbox
}

fn try_record(sandbox: &Sandbox, options: &[&str], arguments: &[&str]) -> Run {
    sandbox.relive([&["record", "-q"], options, &["--", "./guest"], arguments].concat())
}

fn record(sandbox: &Sandbox, options: &[&str], arguments: &[&str]) -> Run {
    let recorded = try_record(sandbox, options, arguments);
    assert_eq!((recorded.status, &*recorded.stderr), (Some(0), ""), "{options:?} {arguments:?}");
    recorded
}

/// Records until two outputs differ, so that equal replays prove something, and replays each new one.
fn check_replays(sandbox: &Sandbox, options: &[&str], arguments: &[&str]) {
    let outputs_wanted = if relive_testing::long() { 20 } else { 2 };
    let mut outputs = BTreeSet::new();
    for _ in 0..RECORDINGS_MAX {
        let recorded = record(sandbox, options, arguments);
        if outputs.insert(recorded.stdout.clone()) {
            (0..REPLAYS).for_each(|_| {
                assert_eq!(sandbox.relive(["replay", "--verbose"]), recorded, "{options:?} {arguments:?}");
            });
        }
        if outputs.len() == outputs_wanted {
            break;
        }
    }
    assert!(outputs.len() > 1, "{options:?} {arguments:?}: all recordings printed the same");
}

fn check_sync_level(sandbox: &Sandbox, arguments: &[&str]) {
    check_replays(sandbox, SYNC, arguments);
    check_replays(sandbox, ORDER_ONLY, arguments);
}

fn check_no_races(sandbox: &Sandbox, options: &[&str], arguments: &[&str]) {
    record(sandbox, options, arguments);
    let races = sandbox.relive(["races"]);
    assert_eq!(races.status, Some(0), "{races:?}");
}

#[test(full)]
fn a_hand_made_spin_lock_replays_and_guards_its_data() {
    let sandbox = sandbox_with("spin_lock");
    check_sync_level(&sandbox, &[]);
    check_replays(&sandbox, ATOMICS, &[]);
    check_no_races(&sandbox, SYNC, &[]);
}

#[test(full)]
fn a_lock_free_queue_replays() {
    check_sync_level(&sandbox_with("queue"), &[]);
}

#[test(full)]
fn polling_readers_replay() {
    check_sync_level(&sandbox_with("polling"), &["read"]);
}

#[test(full)]
fn polling_writers_replay() {
    check_sync_level(&sandbox_with("polling"), &["write"]);
}

#[test(full)]
fn observed_bytes_and_choices_replay() {
    check_sync_level(&sandbox_with("values"), &[]);
}

#[test]
fn observing_another_length_is_a_divergence() {
    let sandbox = sandbox_with("values");
    record(&sandbox, ORDER_ONLY, &[]);
    std::fs::write(sandbox.path("length"), "").unwrap();
    let replayed = sandbox.relive(["replay", "--verbose"]);
    assert_eq!((replayed.status, &*replayed.stdout), (Some(125), ""));
    assert!(replayed.stderr.contains("the recording has a different operation here"), "{replayed:?}");
}

#[test(full)]
fn forked_processes_share_an_object() {
    check_sync_level(&sandbox_with("processes"), &["fork"]);
}

#[test(full)]
fn separately_started_processes_share_an_object() {
    check_sync_level(&sandbox_with("processes"), &["exec"]);
}

#[test(full)]
fn the_header_works_with_gcc() {
    check_header(["gcc -std=c99", "g++ -std=c++11 -x c++"]);
}

#[test(full)]
fn the_header_works_with_clang() {
    needs::program("clang").require();
    check_header(["clang -std=c99", "clang++ -std=c++11 -x c++"]);
}

/// Checks `relive.h` in C and C++, with and without relive.
fn check_header(compilers: [&str; 2]) {
    let sandbox = Sandbox::new();
    for compiler in compilers {
        for linking in ["-fpie -pie", "-fno-pie -no-pie"] {
            compile(&sandbox, &format!("{compiler} {linking}"), "polling");
            succeed(&mut Command::new(sandbox.path("guest")));
            let recorded = record(&sandbox, ORDER_ONLY, &[]);
            assert_eq!(sandbox.relive(["replay", "--verbose"]), recorded, "{compiler} {linking}");
        }
    }
}

#[test(full)]
fn data_inside_brackets_does_not_race() {
    let sandbox = sandbox_with("races");
    check_no_races(&sandbox, SYNC, &[]);
    check_no_races(&sandbox, ATOMICS, &[]);
}

#[test(full)]
fn writes_without_the_right_bracket_race() {
    let sandbox = sandbox_with("races");
    for (mistake, variable) in
        [("reader", "written_by_readers"), ("outside", "written_outside"), ("two_objects", "written_under_two_objects")]
    {
        record(&sandbox, SYNC, &[mistake]);
        let races = sandbox.relive(["races"]);
        assert_eq!(races.status, Some(66), "{races:?}");
        assert!(races.stdout.contains(variable) && !races.stdout.contains("guarded"), "{races:?}");
    }
}

#[test(full)]
fn gdb_stops_in_a_replay_and_continues_to_the_recorded_output() {
    needs::GDB.require();
    let sandbox = sandbox_with("spin_lock");
    let recorded = record(&sandbox, SYNC, &[]);
    let commands = ["break unlock", "run", "next", "backtrace", "delete", "continue"];
    let options = commands.into_iter().flat_map(|command| ["--gdb-command", command]);
    let debugged = sandbox.relive(["replay", "--gdb", "--gdb-batch"].into_iter().chain(options));
    for expected in ["Breakpoint 1", "worker (", recorded.stdout.trim_end(), "exited normally"] {
        assert!(debugged.stdout.contains(expected), "{expected}: {debugged:?}");
    }
}

#[test(full)]
fn another_interface_version_is_one_error() {
    let sandbox = Sandbox::new();
    compile(&sandbox, "gcc -DRELIVE_INTERFACE_VERSION=99", "spin_lock");
    let stderr = "relive: the program's relive library needs interface version 99, but this relive has version 1; use a \
                  relive and a library of the same release";
    for options in [SYNC, ORDER_ONLY, ATOMICS] {
        let expected = Run { status: Some(125), stdout: String::new(), stderr: stderr.to_owned() };
        assert_eq!(try_record(&sandbox, options, &[]), expected, "{options:?}");
    }
    succeed(&mut Command::new(sandbox.path("guest")));
}

#[test]
fn entering_an_object_twice_is_one_error() {
    let recorded = try_record(&sandbox_with("races"), SYNC, &["reenter"]);
    assert_eq!((recorded.status, recorded.stderr.lines().count()), (Some(125), 1), "{recorded:?}");
    assert!(recorded.stderr.ends_with("exit the object before entering it again"), "{recorded:?}");
}

#[test(full)]
fn a_rust_program_with_relive_sync_replays() {
    let sandbox = Sandbox::new();
    for (source, flags) in [
        ("crates/interface/src/lib.rs", r#"--crate-type=lib --crate-name=relive_interface --cfg feature="client""#),
        ("crates/sync/src/lib.rs", "--crate-type=lib --crate-name=relive_sync --extern relive_interface"),
        ("guests/bracketed/objects.rs", "--crate-name=guest --extern relive_sync"),
    ] {
        succeed(
            Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()))
                .args(["--edition=2024", "-Dwarnings", "-L", ".", &format!("{ROOT}/{source}")])
                .args(flags.split(' '))
                .current_dir(sandbox.path("")),
        );
    }
    check_sync_level(&sandbox, &[]);
}

#[test(full)]
fn a_single_replayed_mpi_rank_sees_the_observed_values_of_its_job() {
    let site = Mpi::Mpich.site();
    site.run(&format!("$MPICC -pthread -I'{ROOT}/crates/sync/include' -o guest \"$GUESTS\"/bracketed/rank.c"))
        .expect_code(0);
    for (trace, argument) in [("one_thread", ""), ("threads", "threads")] {
        let recorded =
            site.run(&format!("relive record -o {trace} -- $MPIRUN -n 1 ./guest {argument}")).expect_code(0).text();
        assert_eq!(site.run(&format!("relive replay --rank 0 {trace}")).expect_code(0).text(), recorded, "{trace}");
    }
}
