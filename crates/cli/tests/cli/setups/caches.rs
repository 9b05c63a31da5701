//! Tests cache directories from which the loader cannot preload, and programs in which the runtime does not start.

use super::{expect, sandbox_with};
use relive_testing::needs;
use relive_testing::sandbox::Sandbox;
use std::fs;

/// A script that uses every command that starts a program. A child process counts as recorded if its clock read
/// replays.
const EVERYTHING: &str = r"
set -e
$RELIVE doctor > doctor
grep -q 'fine  *runtime' doctor
$RELIVE record -q -o tree sh -c 'date +%N; true' > recorded
$RELIVE replay tree | cmp - recorded
$RELIVE record -q --order-only -o order sh -c './breaks_off no nothing; true'
$RELIVE replay order
$RELIVE record -q -o racy ./breaks_off race nothing
$RELIVE replay racy --gdb --gdb-batch --gdb-command run
$RELIVE races -q racy
";

/// Runs [`EVERYTHING`] through `launcher`, after the commands of `setup`.
fn everything_works(launcher: &str, setup: &str) {
    needs::GDB.require();
    let sandbox = sandbox_with("breaks_off");
    fs::create_dir(sandbox.path("tmp")).unwrap();
    fs::write(sandbox.path("script"), format!("set -e; export TMPDIR=$PWD/tmp; {setup}\n{EVERYTHING}")).unwrap();
    let run = sandbox.shell(&format!("{launcher} sh script"));
    expect(&run, 66, &["done done done", "exited normally", "1 data race", "work() breaks_off.c"]);
    assert!(!run.stderr.contains("ld.so") && !run.stderr.contains("relive:"), "{}", run.stderr);
    let order = relive_trace::recording::Recording::open(&sandbox.path("order")).unwrap();
    assert!(order.threads().count() >= 4, "the child of the shell and its threads are recorded");
}

#[test(full)]
fn a_cache_with_a_blank_and_a_colon_works() {
    let packed = "$RELIVE record -q -o t ./breaks_off no nothing > said; $RELIVE pack t 2> packing
                  test \"$($RELIVE races -q t.relive)\" = 'no data races'";
    everything_works("", &format!("export XDG_CACHE_HOME=\"$PWD/a b:c\"; {packed}"));
}

#[test]
fn each_path_that_the_loader_would_misread_is_avoided() {
    let sandbox = Sandbox::new();
    for name in ["a b", "a:b", "$LIB", "a\nb", &"long".repeat(60)] {
        let run = sandbox.shell(&format!(
            "export TMPDIR=$PWD XDG_CACHE_HOME=$PWD/'{name}'; $RELIVE record -q date +%N; $RELIVE replay"
        ));
        let lines: Vec<_> = run.stdout.lines().collect();
        assert_eq!((run.status, run.stderr.as_str(), lines.len()), (Some(0), "", 2), "{name}");
        assert_eq!(lines[0], lines[1], "{name}");
    }
}

const NOEXEC_CACHE: &str = "mkdir cache; mount -t tmpfs -o noexec none cache";

#[test(full)]
fn a_noexec_cache_works() {
    needs::NAMESPACES.require();
    let packed =
        "$RELIVE record -q -o t date +%N > said; $RELIVE pack t 2> packing; $RELIVE replay t.relive | cmp - said";
    everything_works("unshare -rm", &format!("{NOEXEC_CACHE}; {packed}"));
}

#[test(full)]
fn it_works_where_every_temporary_folder_is_noexec_too() {
    needs::NAMESPACES.require();
    // The sandbox and relive itself may be under `/tmp`, so they get their own mounts first.
    let setup = format!(
        "for keep in $PWD $(dirname $RELIVE); do mount --bind $keep $keep; done
         for folder in /tmp /var/tmp /dev/shm $TMPDIR; do mount --rbind $folder $folder; mount -o remount,bind,noexec $folder; done
         cd $PWD; {NOEXEC_CACHE}
         trap 'find cache -type l | sed \"s/^/relive: left /\" >&2' EXIT"
    );
    everything_works("unshare -rm", &setup);
}

#[test]
fn a_damaged_runtime_is_unpacked_again() {
    let run = Sandbox::new().shell(
        "$RELIVE record -q true; file=$(find cache -type f -name 'preload-*'); touch -r $file time
         echo damage | dd of=$file conv=notrunc status=none; touch -r time $file; $RELIVE record -q true && $RELIVE replay",
    );
    assert_eq!((run.status, run.stderr.as_str()), (Some(0), ""));
}

#[test]
fn a_program_in_which_the_runtime_does_not_start_is_an_error() {
    let sandbox = Sandbox::new();
    // The loader calls the resolver while it relocates, before any constructor.
    let source = r#"
        static void *resolve(void) { __asm__ volatile("syscall" : : "a"(231), "D"(0)); return 0; }
        static void chosen(void) __attribute__((ifunc("resolve")));
        void (*pointer)(void) = chosen;"#;
    sandbox.build_with("libearly.so", source, &["-shared", "-fPIC"]);
    let flags =
        ["-L", &sandbox.path("").to_string_lossy(), "-Wl,--no-as-needed,-rpath,$ORIGIN", "-learly"].map(String::from);
    sandbox.build_with("program", "int main(void) { return 0; }", &flags.each_ref().map(String::as_str));
    for command in ["record --parallel", "record --order-only"] {
        let run = sandbox.shell(&format!("$RELIVE {command} ./program"));
        expect(&run, 125, &["record ./program: nothing was recorded", "the program exited with 0 first"]);
    }
    fs::remove_file(sandbox.path("libearly.so")).unwrap();
    for level in ["sync", "library"] {
        let run = sandbox.relive(["record", "--level", level, "./program"]);
        expect(
            &run,
            125,
            &["runtime did not start: SANDBOX/program: error while loading shared libraries: libearly.so"],
        );
    }
}

#[test]
fn doctor_does_not_approve_a_runtime_that_cannot_be_unpacked() {
    let sandbox = Sandbox::new();
    fs::write(sandbox.path("cache"), "not a folder").unwrap();
    expect(&sandbox.relive(["doctor"]), 1, &["broken runtime: set XDG_CACHE_HOME", "cannot be recorded"]);
}

#[test]
fn the_sync_level_refuses_a_program_for_musl() {
    let sandbox = Sandbox::new();
    sandbox.build_with("alpine", "int main(void) { return 0; }", &["-Wl,--dynamic-linker=/lib/ld-musl-x86_64.so.1"]);
    expect(&sandbox.relive(["record", "--level=sync", "./alpine"]), 125, &["it uses musl"]);
}
