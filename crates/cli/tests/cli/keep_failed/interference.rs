//! Failures that relive has caused, or may have: `--keep-failed` says so, and `hunt` does not blame the program.

use super::{KEEP, stdout};
use relive_testing::needs;
use relive_testing::site::{LIMIT, Site, expect_message, messages};

fn with_refused_calls() -> Site {
    let site = Site::new();
    site.run("gcc -o calls \"$GUESTS\"/verdicts/refused_calls.c").expect_code(0);
    site
}

#[test]
fn a_failure_after_a_refused_call_names_that_call() {
    let site = with_refused_calls();
    let words = "refused a call of ptrace";
    site.run("./calls trace").expect_code(0);
    let kept = site.run(&format!("{KEEP} ./calls trace")).expect_code(1);
    assert!(kept.stderr.lines().last().unwrap().contains(words), "{}", kept.stderr);
    expect_message(&site.run("relive hunt -n 9 ./calls trace").expect_code(125), &["passes without relive", words]);
}

#[test]
fn a_program_that_needs_io_uring_is_told_however_it_ends() {
    let site = with_refused_calls();
    for level in ["serial", "sync"] {
        for (end, status) in [("exit", 1), ("complain", 1), ("crash", 128 + 11)] {
            let kept = site.run(&format!("{KEEP} --level {level} ./calls ring {end}; exit $?")).expect_code(status);
            expect_message(&kept, &["its call of io_uring_setup can't be recorded"]);
            expect_message(&kept, &["may have caused this failure", "refused a call of io_uring_setup"]);
        }
    }
}

/// Requires that relive says nothing about a test that passes, and only names the trace of one that fails.
fn expect_no_blame(site: &Site, options: &str, passes: &str, fails: &str) {
    assert_eq!(site.run(&format!("{KEEP} {options} {passes}")).expect_code(0).stderr, "");
    let failed = site.run(&format!("{KEEP} {options} {fails}")).expect_code(1);
    assert!(matches!(messages(&failed)[..], [line] if line.starts_with("kept the trace")), "{}", failed.stderr);
}

#[test]
fn a_probe_gets_neither_a_line_nor_the_blame() {
    let site = with_refused_calls();
    for level in ["serial", "sync", "preloaded"] {
        expect_no_blame(&site, &format!("--level {level}"), "./calls probe pass", "./calls probe fail");
    }
}

#[test(full)]
fn node_gets_neither_for_the_probes_of_libuv() {
    needs::program("node").require();
    let test = "node \"$GUESTS\"/verdicts/may_throw.js";
    expect_no_blame(&Site::new(), "", test, &format!("{test} fail"));
}

#[test]
fn a_failure_under_a_limit_that_the_test_has_set_is_not_blamed_on_it() {
    let site = Site::new();
    site.write("limit.c", "#include <stdlib.h>\n#include <sys/resource.h>\nint main(void) { setrlimit(RLIMIT_AS, &(struct rlimit){40 << 20, 40 << 20}); return !malloc(30 << 20); }\n");
    site.run("gcc -o limit limit.c && ./limit").expect_code(0);
    let kept = site.run(&format!("{KEEP} ./limit")).expect_code(1);
    assert!(kept.stderr.lines().last().unwrap().contains("has lowered a limit"), "{}", kept.stderr);
    expect_message(&site.run("relive hunt -n 9 ./limit").expect_code(125), &["passes without relive", "ulimit -v"]);
}

#[test]
fn a_test_that_forbids_itself_to_write_files_is_not_killed_for_its_trace() {
    let site = Site::new();
    site.run("gcc -o no_files \"$GUESTS\"/verdicts/no_files.c").expect_code(0);
    for level in ["serial", "sync"] {
        let ended = site.run(&format!("{KEEP} --level {level} ./no_files </dev/zero")).expect_code(0);
        expect_message(&ended, &["ulimit -f"]);
    }
}

#[test]
fn a_test_keeps_a_file_with_the_name_of_the_manifest() {
    let site = Site::new();
    site.run(&format!("{KEEP} -o out sh -c 'echo mine > out/manifest.json; exit 3'")).expect_code(3);
    assert_eq!(site.run("cat out/manifest.json.of-test").text(), "mine\n");
    site.run("relive replay out").expect_code(3);
}

#[test]
fn a_program_that_does_without_a_refused_call_has_its_own_failures() {
    with_refused_calls().run("relive hunt -n 1 ./calls flaky").expect_code(66);
}

#[test]
fn a_test_sees_neither_the_descriptors_of_its_trace_nor_a_warning() {
    let site = with_refused_calls();
    for level in ["serial", "sync", "preloaded"] {
        site.run(&format!("{KEEP} --level {level} ./calls descriptors")).expect_code(0);
    }
    let ended = site.run(&format!("{KEEP} sh -c 'test -z \"$(./calls ring exit 2>&1)\"'")).expect_code(0);
    expect_message(&ended, &["io_uring_setup"]);
}

#[test]
fn a_child_with_a_preloaded_sanitizer_has_its_leak_check() {
    needs::SANITIZERS.require();
    let site = Site::new();
    site.run("gcc -pthread -DLEAKS -o leaks \"$GUESTS\"/verdicts/builds/test.c").expect_code(0);
    let test = "env LD_PRELOAD=$(gcc -print-file-name=liblsan.so) ./leaks fail";
    expect_message(&site.run(&format!("{KEEP} {test}")).expect_code(23), &["kept the trace"]);
    let replayed = site.run("relive replay").expect_code(23);
    assert!(replayed.stderr.contains("LeakSanitizer: detected memory leaks"), "{}", replayed.stderr);
    let parallel = site.run(&format!("{KEEP} --level sync {test}")).expect_code(23);
    expect_message(&parallel, &["leaks is not recorded", "leak check"]);
}

#[test]
fn a_full_disk_is_no_finding_of_a_hunt() {
    needs::NAMESPACES.require();
    let site = Site::new();
    // The first fills the disk with its inputs, and the second with its output.
    for test in ["head -c 40M /dev/urandom >/dev/null; echo done", "yes | head -c 40M"] {
        site.write("test.sh", test);
        let hunt = "mount -t tmpfs -o size=16m tmpfs small && relive hunt -n 3 -o small/found sh test.sh";
        let ended = site.run(&format!("mkdir -p small && unshare --map-root-user --mount sh -c '{hunt}'"));
        let ended = ended.expect_code(125);
        assert!(messages(&ended).last().unwrap().contains("space"), "{}", ended.stderr);
    }
}

#[test]
fn a_run_that_fails_its_check_natively_is_not_dropped() {
    let site = Site::new();
    // It uses a fixed amount of CPU time, which only slower clocks make look short.
    site.write(
        "late.c",
        "#include <stdio.h>\n#include <time.h>\n\
         static double now(void) { struct timespec t; clock_gettime(CLOCK_MONOTONIC, &t); return t.tv_sec + t.tv_nsec / 1e9; }\n\
         int main(void) { double start = now(); volatile long x = 1;\n\
         for (long i = 0; i < 400000000; i++) x = x * 3 + 1;\n\
         puts(now() - start < 0.05 ? \"in time\" : \"late\"); }",
    );
    site.run("gcc -O1 -fwrapv -o late late.c && relive hunt -n 4 --check 'grep -q \"in time\"' ./late").expect_code(66);
}

#[test]
fn a_killed_hunt_ends_its_run_and_leaves_its_folder_usable() {
    let site = Site::new();
    site.write("test.sh", "trap '' TERM; exec 9>pipe; sleep 600 & echo up >&9; wait");
    // `cat` ends only once the test and its child have.
    let script = "mkfifo pipe; relive hunt -o found sh test.sh & { read up; kill -KILL $!; cat; } <pipe; wait";
    site.start(script).wait(LIMIT).expect_code(0);
    // The recorder may still be closing its trace.
    site.run("while grep -qs \"$PWD\" $(grep -ls for-hun[t] /proc/[0-9]*/cmdline | sed s/cmdline/environ/) </dev/null; do sleep 0.1; done");
    site.run("relive hunt -n 1 -o found false").expect_code(66);
}

#[test]
fn a_time_that_nobody_means_is_refused() {
    let site = Site::new();
    for (option, words) in
        [("--timeout 0s", "more than zero"), ("--timeout 0", "more than zero"), ("--time 10M", "use m")]
    {
        let ended = site.run(&format!("relive hunt -n 1 {option} true"));
        assert!(![0, 66].contains(&ended.code) && ended.stderr.contains(words), "{option}: {}", ended.stderr);
    }
}

fn with_go_packages(test: &str) -> Site {
    needs::program("go").require();
    let site = Site::new().with_variable("GOCACHE", concat!(env!("CARGO_TARGET_TMPDIR"), "/go-cache"));
    site.write("go.mod", "module m\n");
    site.run("mkdir a b tmp").expect_code(0);
    // Go ignores a module in the folder for temporary files.
    let temporary = site.path("tmp");
    let site = site.with_variable("TMPDIR", temporary.to_str().unwrap());
    for name in ["a", "b"] {
        let head = format!("package {name}\nimport (\"os\"; \"testing\")\nfunc BenchmarkA(*testing.B) {{}}\n");
        site.write(&format!("{name}/a_test.go"), &format!("{head}func TestA(t *testing.T) {{ {test} }}\n"));
    }
    site
}

#[test(full)]
fn several_test_programs_get_every_variable_and_leak_no_secret() {
    let site = with_go_packages(r#"if len(os.Getenv("app.token")) != 9 || os.Getenv("FAIL") != "" { t.Fail() }"#);
    let hunt = "app.token=swordfish relive hunt -n 2 --redact-env '*token' -o found -- go test ./...";
    site.run(&format!("env {hunt}")).expect_code(0);
    site.run(&format!("env FAIL=1 {hunt}")).expect_code(66);
    assert_eq!(stdout(&site, "grep -rl swordfish found", 1), "");
    let replayed = site.run("relive replay found").expect_code(1);
    assert!(replayed.text().contains("--- FAIL: TestA"), "{}", replayed.stderr);
}

#[test(full)]
fn the_hunts_own_copy_of_a_go_test_is_not_called_changed() {
    let site = with_go_packages("os.Exit(3)");
    site.run("relive hunt -o found -- go test ./a").expect_code(66);
    assert_eq!(messages(&site.run("relive replay found").expect_code(3)), [""; 0]);
}

#[test(full)]
fn go_benchmarks_that_do_not_run_are_no_test() {
    let site = with_go_packages("os.Getpid()");
    let hunt = "relive hunt -n 1 -- go test -run '^$' -benchtime 1x ./a -bench";
    expect_message(&site.run(&format!("{hunt} Typo")).expect_code(125), &["no benchmark matches"]);
    site.run(&format!("{hunt} A")).expect_code(0);
}
