//! Tests that race-free programs replay from `--level atomics` without learning, and that relive says so beforehand.

mod checked_values;
mod generated;
mod libc_calls;
mod random;

use relive_testing::needs;
use relive_testing::repetitions;
use relive_testing::sandbox::{Run, Sandbox};
use std::path::Path;

const COMPLETE: &str = "relive: all atomic accesses are known";

/// Runs `script` in the sandbox, and checks that it succeeds. The script finds the guests' folder as `$GUESTS`.
fn succeeds(sandbox: &Sandbox, script: &str) -> Run {
    let guests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../guests");
    let run = sandbox.shell(&format!("set -e; GUESTS='{}'\n{script}", guests.display()));
    assert_eq!(run.status, Some(0), "{script}\n{}{}", run.stdout, run.stderr);
    run
}

/// What `doctor` says is missing for `program`, as `FILE LACKS`.
fn incomplete(sandbox: &Sandbox, program: &str) -> Vec<String> {
    let report = succeeds(sandbox, &format!("$RELIVE doctor --json ./{program}")).stdout;
    let report = &serde_json::from_str::<serde_json::Value>(&report).unwrap()["program"];
    let files = report["incomplete"].as_array().unwrap();
    assert_eq!(report["atomics_complete"], files.is_empty());
    let name = |file: &serde_json::Value| file["path"].as_str().unwrap().rsplit('/').next().unwrap().to_owned();
    files.iter().map(|file| format!("{} {}", name(file), file["lacks"].as_str().unwrap())).collect()
}

/// Records `command` into `trace`. Two replays must match it without a retry.
fn records_and_replays(sandbox: &Sandbox, command: &str) -> Run {
    let recorded = succeeds(sandbox, &format!("rm -rf trace; $RELIVE record --level atomics -o trace -- {command}"));
    assert!(recorded.stderr.contains(COMPLETE), "{command}: {}", recorded.stderr);
    assert!(!recorded.stderr.contains("cannot be patched"), "{command}: {}", recorded.stderr);
    for _ in 0..2 {
        let replayed = sandbox.relive(["replay", "--verbose", "trace"]);
        let has_failed = ["diverged", "was not saved"].iter().any(|words| replayed.stderr.contains(words));
        assert!(!has_failed, "{command}: {}", replayed.stderr);
        assert_eq!((replayed.status, &replayed.stdout), (Some(0), &recorded.stdout), "{command}: {}", replayed.stderr);
    }
    recorded
}

/// Builds `./program`, and records and replays it until two recordings have differed.
fn replays_whatever_happened(build: &str, arguments: &str) -> Sandbox {
    const TRIES: usize = 30;
    let sandbox = Sandbox::new();
    succeeds(&sandbox, &format!("{build} -o program"));
    let command = format!("./program {arguments}");
    let first = records_and_replays(&sandbox, &command).stdout;
    let mut has_varied = false;
    for number in 1..TRIES {
        has_varied |= records_and_replays(&sandbox, &command).stdout != first;
        if has_varied && number >= repetitions(1, 20) {
            return sandbox;
        }
    }
    panic!("{TRIES} recordings printed the same, so replay is not tested");
}

#[test(full)]
fn openmp_with_libgomp() {
    replays_whatever_happened("gcc -g -O2 -fopenmp $GUESTS/parallel/openmp.c", "2");
}

#[test(full)]
fn openmp_with_libomp() {
    needs::program("clang").require();
    replays_whatever_happened("clang -g -O2 -fopenmp $GUESTS/parallel/openmp.c", "2");
}

#[test(full)]
fn openmp_in_fortran() {
    needs::program("gfortran").require();
    replays_whatever_happened("gfortran -g -O2 -fopenmp $GUESTS/parallel/openmp.f90", "");
}

#[test(full)]
fn waits_futures_and_shared_pointers_of_cpp() {
    replays_whatever_happened("g++ -std=c++20 -g -O2 -pthread $GUESTS/parallel/waits.cpp", "");
}

#[test(full)]
fn a_write_follows_the_concurrent_reads_of_its_line() {
    replays_whatever_happened("gcc -g -O2 -pthread $GUESTS/parallel/readers.c", "");
}

#[test(full)]
fn a_bias_is_revoked_and_every_path_leaves_the_same_stack() {
    let sandbox = replays_whatever_happened("gcc -g -O2 -pthread -Wl,-z,now $GUESTS/parallel/biased.c", "");
    // The replay of `log` has no fast paths.
    let returned = succeeds(&sandbox, "$RELIVE log --calls work trace | sed -n 's/.*result = //p' | sort").stdout;
    assert_eq!(returned.lines().count(), 3);
    assert_eq!(returned, succeeds(&sandbox, "$RELIVE replay trace | sort").stdout);
}

#[test(full)]
fn gdb_races_and_why_work_on_such_a_trace() {
    needs::GDB.require();
    let sandbox = Sandbox::new();
    succeeds(&sandbox, "gcc -g -O2 -pthread $GUESTS/parallel/readers.c -o program");
    let recorded = sandbox.relive(["record", "--level", "atomics", "-o", "trace", "./program", "abort"]);
    assert_eq!(recorded.status, Some(134), "{}", recorded.stderr);
    assert!(succeeds(&sandbox, "$RELIVE races trace 2>&1").stdout.contains("no data races"));
    let why = sandbox.relive(["why", "trace"]);
    assert!(why.stdout.contains("readers.c:"), "{why:?}");
    // The patch window of the load covers the first instruction of the next line.
    let commands = "-ex run -ex 'break readers.c:22' -ex reverse-continue -ex 'print setting' -ex delete \
                    -ex 'watch setting' -ex reverse-continue -ex delete -ex continue";
    let shown = sandbox.shell(&format!("$RELIVE replay --gdb trace -- -q -batch {commands} 2>&1")).stdout;
    for wanted in ["hit Breakpoint 1", "$1 = 40", "Old value = 40\nNew value = 39"] {
        assert!(shown.contains(wanted), "{wanted}: {shown}");
    }
    assert_eq!(shown.matches("received signal SIGABRT").count(), 2, "{shown}");
}

#[test(full)]
fn doctor_and_record_name_the_file_and_what_it_lacks() {
    let sandbox = Sandbox::new();
    let gaps_after = |script: &str| {
        succeeds(&sandbox, script);
        incomplete(&sandbox, "program")
    };
    let build = "cp $GUESTS/parallel/readers.c .; gcc -O2 -pthread readers.c -o program";
    assert_eq!(gaps_after(build), ["program debug-information"]);
    let recorded = succeeds(&sandbox, "$RELIVE record --level atomics sh -c ./program").stderr;
    assert!(recorded.contains("may be unknown: program has no debug information; build it with -g"), "{recorded}");
    assert_eq!(gaps_after(&format!("{build} -gdwarf-4")), ["program types"]);
    assert!(gaps_after(&format!("{build} -g")).is_empty());
    assert!(succeeds(&sandbox, "$RELIVE record --parallel ./program").stderr.contains(COMPLETE));
    let separate = "objcopy --only-keep-debug program debug; strip program; objcopy --add-gnu-debuglink=debug program";
    assert!(gaps_after(separate).is_empty());
    assert_eq!(gaps_after("touch -d tomorrow readers.c"), ["program rebuild"]);
    assert_eq!(gaps_after("rm readers.c"), ["program source"]);
}

#[test(full)]
fn a_header_with_only_macros_is_read_or_else_is_a_gap() {
    let sandbox = Sandbox::new();
    let build = "gcc -O2 -pthread -Iinclude -Iother/place src/poll.c -o program";
    succeeds(&sandbox, &format!("cp -r $GUESTS/parallel/macros/* .; {build} -g"));
    records_and_replays(&sandbox, "./program");
    succeeds(&sandbox, &format!("mkdir other; mv include other/place; {build} -g"));
    assert_eq!(incomplete(&sandbox, "program"), ["program header"]);
    succeeds(&sandbox, &format!("{build} -g3"));
    records_and_replays(&sandbox, "./program");
    succeeds(&sandbox, "touch -d tomorrow other/place/shared.h");
    assert_eq!(incomplete(&sandbox, "program"), ["program rebuild"]);
}

#[test(full)]
fn doctor_advises_one_level() {
    let sandbox = Sandbox::new();
    for (flags, advised, other) in [("-g", "--level atomics", "serial"), ("", "--level serial", "--level atomics")] {
        let script =
            format!("gcc {flags} -O2 -pthread $GUESTS/parallel/readers.c -o program; $RELIVE doctor ./program");
        let report = succeeds(&sandbox, &script).stdout;
        let (_, verdicts) = report.split_once("MODULE").unwrap();
        assert!(verdicts.contains(advised) && !verdicts.contains(other), "{verdicts}");
    }
}

#[test(full)]
fn a_library_without_debug_information_is_a_gap_even_if_it_is_linked_statically() {
    let sandbox = Sandbox::new();
    let library = "for n in $(seq 201); do echo \"int get$n(_Atomic int *it) { return it[$n]; }\"; done > get.c";
    let build = "gcc -g -O2 -pthread $GUESTS/parallel/readers.c -o program";
    succeeds(&sandbox, &format!("{library}; gcc -c -O2 -fPIC get.c; {build} get.o"));
    assert_eq!(incomplete(&sandbox, "program"), ["program lines"]);
    succeeds(&sandbox, &format!("gcc -shared get.o -o libget.so; {build} -Wl,--no-as-needed $PWD/libget.so"));
    assert_eq!(incomplete(&sandbox, "program"), ["libget.so debug-information"]);
}

#[test(full)]
fn debuginfod_supplies_a_debug_file_and_its_supplement() {
    needs::program("dwz").require();
    needs::program("debuginfod-find").require();
    let sandbox = Sandbox::new();
    let publish = |file: &str| {
        let folder = format!("server/buildid/$(readelf -n {file} | sed -n 's/.*Build ID: //p')");
        succeeds(&sandbox, &format!("folder={folder}; mkdir -p $folder; mv {file} $folder/debuginfo"));
    };
    let build = "gcc -g -O2 -pthread $GUESTS/parallel/readers.c -o program; cp program twin; dwz -m common program twin
        objcopy --only-keep-debug program debug; strip program";
    succeeds(&sandbox, build);
    publish("debug");
    assert_eq!(incomplete(&sandbox, "program"), ["program debug-information"]);
    let variables = "DEBUGINFOD_URLS=file://$PWD/server DEBUGINFOD_CACHE_PATH=$PWD/fetched";
    let report = succeeds(&sandbox, &format!("{variables} $RELIVE doctor ./program; rm -r fetched")).stdout;
    assert!(report.contains("program has no debug information"), "{report}");
    publish("common");
    let recorded = succeeds(&sandbox, &format!("{variables} $RELIVE record --level atomics -o trace ./program"));
    assert!(recorded.stderr.contains(COMPLETE), "{}", recorded.stderr);
    assert_eq!(succeeds(&sandbox, "$RELIVE replay trace").stdout, recorded.stdout);
}

#[test(full)]
fn a_program_that_replays_at_the_sync_level_does_so_with_partly_known_atomics() {
    const TRIES: usize = 20;
    let sandbox = Sandbox::new();
    succeeds(&sandbox, "gcc -O2 -pthread $GUESTS/parallel/partly_known.c -o program");
    for _ in 0..TRIES {
        let recorded = succeeds(&sandbox, "rm -rf trace; $RELIVE record --level atomics -o trace ./program");
        let replayed = succeeds(&sandbox, "$RELIVE replay --verbose trace");
        assert_eq!(replayed.stdout, recorded.stdout);
        if replayed.stderr.contains("as at the sync level") {
            let again = succeeds(&sandbox, "$RELIVE replay --verbose trace");
            assert_eq!((again.stdout, again.stderr.contains("diverged")), (recorded.stdout, false));
            return;
        }
    }
    panic!("{TRIES} recordings replayed with their atomic events, so the retry is not tested");
}

#[test]
fn a_loop_that_counts_until_a_timer_is_recorded_serially() {
    let sandbox = Sandbox::new();
    let recorded =
        succeeds(&sandbox, "gcc -g -O2 $GUESTS/parallel/count_until_alarm.c; $RELIVE record -o trace ./a.out");
    assert!(succeeds(&sandbox, "$RELIVE dump trace").stdout.contains("call name=translation"));
    assert_eq!(succeeds(&sandbox, "$RELIVE replay trace").stdout, recorded.stdout);
}

#[test(full)]
fn a_header_under_a_false_condition_is_not_missing() {
    let sandbox = Sandbox::new();
    let source = "#ifdef COUNTERS\n#include \"absent.h\"\n#endif\n_Atomic int n; int main(void) { return n++; }";
    succeeds(&sandbox, &format!("echo '{source}' > main.c; cc -g -O2 -o program main.c"));
    assert_eq!(incomplete(&sandbox, "program"), [""; 0]);
}
