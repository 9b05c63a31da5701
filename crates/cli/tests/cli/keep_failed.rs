//! `relive record --keep-failed`, alone and under test runners.

pub(crate) mod builds;
mod disk;
mod interference;
mod own_files;

use relive_testing::site::Site;
use relive_testing::{REPOSITORY, needs};

const KEEP: &str = "relive record --keep-failed";

fn stdout(site: &Site, script: &str, status: i32) -> String {
    String::from_utf8_lossy(&site.run(script).expect_code(status).stdout).into_owned()
}

/// The name and the status of each trace.
fn kept(site: &Site) -> Vec<String> {
    let listing = site.json("relive ls --json");
    let traces = listing["traces"].as_array().unwrap().iter();
    let mut all: Vec<String> = traces.map(|it| format!("{}: {}", it["name"], it["status"]).replace('"', "")).collect();
    all.sort();
    all
}

fn replays_from_a_pack(site: &Site, name: &str, status: i32, text: &str) {
    let output = stdout(
        site,
        &format!("relive pack {name} -o p.relive && relive rm {name} && relive replay p.relive 2>&1"),
        status,
    );
    assert!(output.contains(text), "{output}");
}

#[test]
fn only_a_failing_run_leaves_a_trace_and_a_line() {
    let site = Site::new();
    let failed = stdout(&site, &format!("echo in | {KEEP} grep -c out 2>&1"), 1);
    let replay = failed.strip_prefix("0\nrelive: kept the trace of this run: ").unwrap();
    assert_eq!(stdout(&site, replay, 1), "0\n");
    let many = format!("for n in 1 2 3 4 5 6; do echo out | {KEEP} grep -c out 2>&1 & done; wait");
    assert_eq!(stdout(&site, &many, 0), "1\n".repeat(6));
    assert_eq!(kept(&site), ["grep-out-1: exited 1"]);
    assert_eq!(stdout(&site, "relive replay", 1), "0\n", "the failure stays the latest trace");
}

#[test]
fn a_test_that_cannot_be_recorded_runs_once() {
    let site = Site::new();
    for setting in
        ["RELIVE_TRACE_DIR=/dev/null/traces", "prlimit --nofile=5", "OMPI_COMM_WORLD_RANK=0 OMPI_COMM_WORLD_SIZE=2"]
    {
        let output = stdout(&site, &format!("{setting} {KEEP} sh -c 'echo ran; exit 3' 2>&1"), 3);
        let lines: Vec<&str> = output.lines().collect();
        assert!(
            lines[0].starts_with("relive: the test runs unrecorded: ") && lines[1..] == ["ran"],
            "{setting}: {output}"
        );
    }
    site.run(&format!("{KEEP} ./missing")).expect_code(127);
    assert_eq!(stdout(&site, &format!("{KEEP} {KEEP} echo nested 2>&1"), 0), "nested\n");
    assert_eq!(kept(&site), [""; 0]);
}

#[test]
fn a_test_that_its_runner_ends_dies_and_keeps_its_trace() {
    let site = Site::new();
    site.write("test.sh", "trap 'exit 0' TERM; echo up; while :; do sleep 0.05; done");
    for signal in ["KILL", "TERM"] {
        // `cat` ends only once the test has.
        let script = format!(
            "mkfifo {signal}; {KEEP} sh test.sh {signal} >{signal} & {{ read up; kill -{signal} $!; cat; }} <{signal}; wait"
        );
        site.run(&script).expect_code(0);
    }
    assert_eq!(kept(&site), ["sh-test.sh-KILL-1: unfinished", "sh-test.sh-TERM-1: exited 0"]);
}

#[test]
fn a_binary_is_copied_once_for_all_passing_tests() {
    let site = Site::new();
    site.run("cp /bin/sh own").expect_code(0);
    // In the cache that all tests share, another test's recording would remove the unused copy.
    let own_cache = r#"export XDG_CACHE_HOME="$PWD/cache""#;
    let script = format!("{own_cache}; {KEEP} -o T ./own -c 'stat -c \"%i %w\" T/*own*'; {KEEP} false; ! test -e T");
    let first = stdout(&site, &script, 0);
    assert_eq!(first.lines().count(), 1, "{first}");
    assert_eq!(stdout(&site, &script, 0), first);
}

const RUST_SUITE: &str = r#"
#[test] fn passes() {}
#[test] #[should_panic] fn panics() { panic!() }
mod bank { #[test] fn aborts() { println!("about to abort"); std::process::abort() } }
"#;

#[test(full)]
fn cargo_and_nextest_list_the_tests_and_see_the_signal() {
    needs::NEXTEST.require();
    let site = Site::new()
        .with_variable("CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER", KEEP)
        .with_variable("CARGO_TARGET_DIR", "target");
    site.write("Cargo.toml", "[workspace]\n[package]\nname = 'suite'\nedition = '2024'\n[lib]\npath = 'lib.rs'\n");
    site.write("lib.rs", RUST_SUITE);
    assert!(stdout(&site, "cargo test --offline --lib pa", 0).contains("2 passed"));
    let output = stdout(&site, "cargo nextest run --offline --no-fail-fast 2>&1", 100);
    assert!(output.contains("2 passed, 1 failed") && output.contains("SIGABRT"), "{output}");
    assert_eq!(kept(&site), ["suite-bank.aborts-1: killed by SIGABRT"]);
    replays_from_a_pack(&site, "suite-bank.aborts-1", 134, "about to abort");
}

#[test(full)]
fn ctest_kills_a_test_for_its_time() {
    needs::program("ctest").require();
    let site = Site::new();
    site.write("hangs.c", "int main() { write(1, \"waits\\n\", 6); pause(); }");
    let tests =
        format!("add_test(a {KEEP} true)\nadd_test(b {KEEP} ./hangs)\nset_tests_properties(b PROPERTIES TIMEOUT 8)\n");
    site.write("CTestTestfile.cmake", &tests);
    assert!(stdout(&site, "gcc -include unistd.h -o hangs hangs.c && ctest -j2", 8).contains("b (Timeout)"));
    assert_eq!(kept(&site), ["hangs-1: unfinished"]);
    assert!(stdout(&site, "relive why --short", 66).contains("system call pause"));
    replays_from_a_pack(&site, "hangs-1", 125, "waits\nrelive: the recording ends here");
}

#[test(full)]
fn the_trace_of_go_test_outlives_its_binary() {
    needs::program("go").require();
    let site = Site::new();
    site.write("go.mod", "module bank\n");
    site.write("a_test.go", "package bank\nimport \"testing\"\nfunc TestA(t *testing.T) {}\nfunc TestB(t *testing.T) { t.Fatal(\"lost\") }\n");
    let test = format!("mkdir -p tmp && TMPDIR=$PWD/tmp GOCACHE=$PWD/go go test -vet=off -exec '{KEEP}' -run");
    site.run(&format!("{test} TestA && {test} TestB")).expect_code(1);
    assert_eq!(kept(&site), ["bank.test-TestB-1: exited 1"]);
    replays_from_a_pack(&site, "bank.test-TestB-1", 1, "lost");
}

#[test(full)]
fn the_action_packs_and_explains_each_failure() {
    let site = Site::new();
    site.run("gcc -w -g -pthread -o '<b>' \"$GUESTS\"/why/crashes.c").expect_code(0);
    let act = |command: &str| {
        format!(
            "RELIVE_HUNT_COMMAND='{command}' RELIVE_HUNT_OPTIONS= RELIVE_HUNT_CPU=x86-64-v2 \
             A_TOKEN=swordfish RUNNER_TEMP=$PWD GITHUB_OUTPUT=outputs GITHUB_STEP_SUMMARY=summary \
             bash '{REPOSITORY}/.github/actions/hunt/keep-failed.sh'"
        )
    };
    site.run(&format!("{} && ! test -e outputs", act("$RELIVE_WRAPPER true"))).expect_code(0);
    site.run(&act("$RELIVE_WRAPPER ./?b? thread || exit 7")).expect_code(7);
    let summary = stdout(&site, "cat summary", 0);
    assert!(summary.contains("    SIGSEGV: ") && summary.contains("crashes.c:"), "{summary}");
    assert!(summary.lines().skip(3).all(|line| line.starts_with("    ")), "{summary}");
    let in_results = ". ./outputs && cd $folder && relive unpack b-thread-1.relive && ! grep -r swordfish .";
    site.run(&format!("{in_results} && relive replay b-thread-1.relive")).expect_code(139);
}

#[test(full)]
fn the_action_works_in_a_folder_with_a_blank_and_packs_after_a_cancellation() {
    let site = Site::new().with_variable("ACTION", &format!("{REPOSITORY}/.github/actions/hunt"));
    let setting = "export RELIVE_HUNT_OPTIONS= RELIVE_HUNT_CPU= RUNNER_TEMP=\"$PWD/my runner\" \
                   GITHUB_OUTPUT=$PWD/outputs GITHUB_STEP_SUMMARY=$PWD/summary CARGO_TARGET_DIR=target";
    site.write("Cargo.toml", "[workspace]\n[package]\nname = 'suite'\nedition = '2024'\n[lib]\npath = 'lib.rs'\n");
    site.write("lib.rs", "#[test] fn passes() {}");
    site.write("hangs.sh", "echo $PPID >pipe; exec sleep 600");
    let act = "bash \"$ACTION\"/keep-failed.sh";
    site.run(&format!("{setting}; mkdir 'my runner'; RELIVE_HUNT_COMMAND='cargo test --offline --lib' {act}"))
        .expect_code(0);
    let cancel =
        format!("RELIVE_HUNT_COMMAND='$RELIVE_WRAPPER sh hangs.sh' {act} & read recorder <pipe; kill -9 $! $recorder");
    let pack = "bash \"$ACTION\"/pack.sh \"$(readlink \"$RUNNER_TEMP\"/relive-unpacked)\"";
    let listed =
        stdout(&site, &format!("{setting}; mkfifo pipe; {cancel}; wait; {pack} && ls \"$RUNNER_TEMP\"/*.*/results"), 0);
    assert!(listed.contains("sh-hangs.sh-1.relive"), "{listed}");
}
