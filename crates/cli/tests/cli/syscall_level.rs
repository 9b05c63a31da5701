//! Tests the syscall level: static, musl and Go programs, and programs that go below the pthread interface.

mod commands;
mod go;
mod kernel_interface;
mod kernel_rules;

use relive_testing::site::Site;
use relive_testing::timed::Ended;
use relive_testing::{long, needs};
use relive_trace::manifest::{Manifest, SyscallLevel};

/// A site in which `compiler` has built `guest` as `./p`.
fn built(compiler: &str, guest: &str) -> Site {
    needs::STATIC_LIBC.require();
    let site = Site::new();
    site.run(&format!("{compiler} -w -g -pthread -o p \"$GUESTS\"/{guest}")).expect_code(0);
    site
}

/// Runs `relive record` with `words`, checks that the replay repeats the run, and returns the recording.
#[track_caller]
fn replays(site: &Site, words: &str) -> Ended {
    let recorded = site.run(&format!("rm -rf t; relive record -q -o t {words}"));
    let replayed = site.run("relive replay t");
    assert_eq!((replayed.code, replayed.text()), (recorded.code, recorded.text()), "{words}: {}", replayed.stderr);
    assert!(!replayed.stderr.contains("ends here"), "{words}: {}", replayed.stderr);
    recorded
}

/// Checks that default flags choose the syscall level for `command`, and that each trace and its pack replay.
fn always_replays(site: &Site, command: &str) {
    for _ in 0..if long() { 20 } else { 1 } {
        let recorded = replays(site, &format!("-- {command}")).expect_code(0);
        assert!(!recorded.stdout.is_empty() && !recorded.stderr.contains("relive: "), "{}", recorded.stderr);
        expect(site, "relive ps t", 0, &["syscall level"]);
        let packed =
            "relive pack $KEEP t -o pack >&2 && rm -r t && relive unpack pack t >&2 && rm pack && relive replay t";
        assert_eq!(site.run(packed).expect_code(0).text(), recorded.text());
    }
}

/// Checks the exit status of `command`, and that it prints all `parts`.
#[track_caller]
fn expect(site: &Site, command: &str, code: i32, parts: &[&str]) {
    let ended = site.run(command);
    let said = ended.text() + &ended.stderr;
    assert!(ended.code == code && parts.iter().all(|part| said.contains(part)), "{command}: {}\n{said}", ended.code);
}

/// The command that debugs `t` with `commands`, and then runs backwards.
fn back_after(commands: &[&str]) -> String {
    needs::GDB.require();
    let options: Vec<_> = commands.iter().map(|command| format!("--gdb-command \"{command}\"")).collect();
    format!("relive replay t --gdb --gdb-batch {} --gdb-command reverse-continue", options.join(" "))
}

/// The changed manifest stands for a release whose rules chose this level for these programs.
#[test]
fn a_replay_takes_the_level_from_the_trace() {
    let site = Site::new();
    let recorded = site.run("relive record --level syscall -o t sh -c 'date +%N; echo $$'").expect_code(0);
    let mut manifest = Manifest::read(&site.path("t")).unwrap();
    manifest.syscall_level = SyscallLevel::IfNeeded;
    manifest.write(&site.path("t")).unwrap();
    assert_eq!(site.run("relive replay t").expect_code(0).text(), recorded.text());
}

#[test(full)]
fn a_racy_static_program_replays() {
    for compiler in ["gcc -static", "gcc -static-pie"] {
        always_replays(&built(compiler, "serial/racy.c"), "./p");
    }
}

#[test(full)]
fn a_racy_musl_program_replays() {
    needs::program("musl-gcc").require();
    for compiler in ["musl-gcc -static", "musl-gcc"] {
        always_replays(&built(compiler, "serial/racy.c"), "./p");
    }
}

#[test(full)]
fn a_busybox_pipeline_replays() {
    needs::program("busybox").require();
    always_replays(&Site::new(), "busybox sh -c 'head -c 99999 /dev/urandom | od | sort | gzip | md5sum; echo $$'");
}

#[test(full)]
fn one_tree_mixes_levels() {
    needs::program("busybox").require();
    always_replays(&built("gcc -static", "serial/racy.c"), "sh -c './p | cat; busybox env /bin/date +%N; exec ./p'");
}

#[test(full)]
fn a_googletest_program_keeps_its_race_detection() {
    needs::GOOGLETEST.require();
    let site = built("g++", "any_binary/googletest.cpp -lgtest_main -lgtest");
    for flags in ["--order-only", "--level sync", ""] {
        replays(&site, &format!("{flags} -- ./p --gtest_print_time=0")).expect_code(0);
    }
    expect(&site, "relive races t", 66, &["unguarded"]);
}

#[test(full)]
fn a_program_under_valgrind_replays() {
    needs::program("valgrind").require();
    let recorded = replays(&Site::new(), "-- valgrind -q --tool=none date +%N").expect_code(0);
    assert_eq!((recorded.stdout.len(), &*recorded.stderr), (10, ""));
}
