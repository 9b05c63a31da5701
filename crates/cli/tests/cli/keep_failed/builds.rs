//! Crosses the common ways to build a test with the ways to start it. Under `--keep-failed` each has its native verdict.

use super::KEEP;
use relive_testing::needs::{self, Need};
use relive_testing::runner::{Test, Tier};
use relive_testing::site::{Site, messages};

/// What relive does with a test that it starts directly.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Treated {
    Recorded,
    Refused,
}

use Treated::{Recorded, Refused};

/// A name, the compiler, its options, and what becomes of the program.
type Build = (&'static str, &'static str, &'static str, Treated);

const BUILDS: &[Build] = &[
    ("plain", "gcc", "", Recorded),
    ("static", "gcc", "-static", Recorded),
    ("lto", "gcc", "-O2 -flto", Recorded),
    ("split_dwarf", "gcc", "-gsplit-dwarf", Recorded),
    ("coverage", "gcc", "--coverage", Recorded),
    ("address", "gcc", "-fsanitize=address -DLEAKS", Recorded),
    ("address_static", "gcc", "-fsanitize=address -static-libasan -s -DLEAKS", Recorded),
    ("address_without_leaks", "gcc", "-fsanitize=address -DOVERFLOWS", Recorded),
    ("leak", "gcc", "-fsanitize=leak -DLEAKS", Recorded),
    ("thread", "gcc", "-fsanitize=thread -DRACES", Refused),
    ("thread_static", "gcc", "-fsanitize=thread -static-libtsan -DRACES", Refused),
    ("undefined", "gcc", "-fsanitize=undefined -fno-sanitize-recover -DUNDEFINED", Recorded),
    ("coverage", "clang", "-fprofile-instr-generate -fcoverage-mapping", Recorded),
    ("address", "clang", "-fsanitize=address -DLEAKS", Recorded),
    ("address_without_leaks", "clang", "-fsanitize=address -DOVERFLOWS", Recorded),
    ("leak", "clang", "-fsanitize=leak -DLEAKS", Recorded),
    ("thread", "clang", "-fsanitize=thread -DRACES", Refused),
    ("memory", "clang", "-fsanitize=memory -DUNINITIALISED", Refused),
    ("undefined", "clang", "-fsanitize=undefined -fno-sanitize-recover -DUNDEFINED", Recorded),
    ("dataflow", "clang", "-fsanitize=dataflow", Refused),
    ("safe_stack", "clang", "-fsanitize=safe-stack", Recorded),
    ("race", "go", "-race", Recorded),
    ("race_with_c", "go", "-race -tags withc", Recorded),
    ("cover", "go", "-cover", Recorded),
    ("cgo", "go", "-tags withc", Recorded),
    ("coverage", "rustc", "-C instrument-coverage", Recorded),
];

/// `WRAPPER` stands for relive or for nothing. The first is the direct start.
const STARTS: &[&str] = &[
    "WRAPPER ./test $CASE",
    "WRAPPER sh -c './test $CASE; exit $?'",
    "WRAPPER ./script",
    "ulimit -v 2000000; WRAPPER ./test $CASE",
    "WRAPPER sh -c 'ulimit -v 2000000; ./test $CASE; exit $?'",
    "ulimit -n 12; WRAPPER ./test $CASE",
    "ulimit -n 64; WRAPPER ./test $CASE",
    "WRAPPER sh -c 'ulimit -n 12; ./test $CASE; exit $?'",
    "ulimit -f 200; WRAPPER ./test $CASE",
    "WRAPPER sh -c 'ulimit -f 200; ./test $CASE; exit $?'",
];

/// Older sanitizers fail now and then on a kernel that randomises many bits of an address.
const FIXED_ADDRESSES: &str = "$(setarch -R true 2>/dev/null && echo setarch -R)";

pub(crate) fn tests() -> Vec<Test> {
    let test = |&build: &Build| {
        let tier = if build.1 == "gcc" { Tier::Quick } else { Tier::Full };
        Test::new(format!("keep_failed::builds::{}_{}", build.1, build.0), tier, move || {
            check(build);
            Ok(())
        })
    };
    BUILDS.iter().map(test).collect()
}

fn need_of((_, compiler, options, _): Build) -> Need<'static> {
    match compiler {
        "clang" => needs::CLANG_SANITIZERS,
        "gcc" if options.contains("-fsanitize") => needs::SANITIZERS,
        "gcc" if options.contains("-static") => needs::STATIC_LIBC,
        other => needs::program(other),
    }
}

fn built(build @ (name, compiler, options, _): Build) -> Site {
    need_of(build).require();
    let leaks = if name.ends_with("without_leaks") { "detect_leaks=0" } else { "" };
    let site = Site::new().with_variable("ASAN_OPTIONS", leaks);
    site.write("go.mod", "module sum\ngo 1.19\n");
    site.write("script", "./test $CASE\n");
    let command = match compiler {
        "go" => {
            format!("GOCACHE=\"$REPOSITORY\"/target/tmp/go-cache TMPDIR=$PWD/.. go test -vet=off -c {options} -o test")
        }
        "rustc" => format!("rustc {options} test.rs"),
        _ => format!("{compiler} -g -pthread {options} -o test test.c"),
    };
    let sources = if compiler == "go" { "*.go" } else { "test.*" };
    site.run(&format!("chmod +x script && cp \"$GUESTS\"/verdicts/builds/{sources} . && {command}")).expect_code(0);
    site
}

fn check(build @ (_, _, options, treated): Build) {
    let site = built(build);
    let failing = if options.contains("-race") { "race" } else { "fail" };
    for (index, start) in STARTS.iter().enumerate() {
        for case in ["pass", failing] {
            let run = |wrapper: &str| {
                site.write("start", &format!("ulimit -c 0; {}; exit $?", start.replace("WRAPPER", wrapper)));
                site.run(&format!("CASE={case} {FIXED_ADDRESSES} sh start"))
            };
            let (native, wrapped) = (run(""), run(KEEP));
            assert_eq!(wrapped.code, native.code, "{case}: {start}\n{}\nnative: {}", wrapped.stderr, native.stderr);
            if index == 0 {
                assert_eq!(native.code == 0, case == "pass", "{}", native.stderr);
                check_direct_start(&site, treated, native.code, &messages(&wrapped));
            }
        }
    }
    let status = |refused| if treated == Refused { refused } else { 0 };
    site.run("relive doctor ./test").expect_code(status(1));
    for command in ["./test pass", "sh -c './test pass; exit $?'"] {
        site.run(&format!("{FIXED_ADDRESSES} relive hunt -n 2 -- {command}")).expect_code(status(125));
    }
    let hunted = site.run(&format!("{FIXED_ADDRESSES} relive hunt -n 2 -- sh -c './test {failing}; exit $?'"));
    hunted.expect_code(if treated == Recorded { 66 } else { 125 });
}

/// A recorded test says nothing unless it fails, and then its trace replays. Any other has one line.
fn check_direct_start(site: &Site, treated: Treated, status: i32, said: &[&str]) {
    match (treated, said) {
        (Recorded, []) if status == 0 => {}
        (Recorded, [line]) if status != 0 && line.starts_with("kept the trace") => {
            site.run("relive replay").expect_code(status);
        }
        (Refused, [line]) if line.starts_with("the test runs unrecorded: ") => {}
        _ => panic!("a test with the status {status} has the lines {said:?}"),
    }
}
