//! The test runners that a hunt knows: how each is recognised, and how it reports its tests.

use super::patterns::{matches, numbers_in};
use super::tree::Sign::{self, Code, Program};
use super::{Run, Said};
use Line::{Ran, Skipped, Zero};

/// A name that only Rust's standard test harness has.
const LIBTEST: &str = "RUST_TEST_THREADS";

/// What a line says about the number of tests that ran. [`super::patterns`] has the syntax.
#[derive(Clone, Copy, Debug)]
enum Line {
    /// None ran in this part of the run.
    Zero(&'static str),
    /// The first number less all the others, or at least one if there is no number.
    Ran(&'static str),
    /// This many of those that were counted did not run, or one if there is no number.
    Skipped(&'static str),
}

#[derive(Debug)]
pub(super) struct Runner {
    pub(super) name: &'static str,
    /// Any of them shows that it took part in a run.
    pub(super) signs: &'static [Sign],
    /// The exit statuses other than 0 with which it can say that there was no test.
    pub(super) statuses: &'static [u8],
    /// The options with which it only lists its tests.
    pub(super) listing: &'static [&'static str],
    /// The first that matches counts.
    lines: &'static [Line],
    /// Corrects the sum of the lines, where that misleads.
    pub(super) correct: fn(&Run<'_>, Said) -> Said,
}

const PLAIN: Runner = Runner { name: "", signs: &[], statuses: &[], listing: &[], lines: &[], correct: |_, said| said };

#[rustfmt::skip]
pub(super) const RUNNERS: &[Runner] = &[
    Runner { name: "ctest", signs: &[Program("ctest")], statuses: &[8], lines: &[
        Zero("No tests were found!!!"), Zero("No test configuration file found!"), Zero("Total Tests: {}"),
        Ran("*% tests passed* out of {}"), Skipped("*/* Test #*.*Skipped * sec"),
    ], ..PLAIN },
    Runner { name: "go test", signs: &[Code("test.paniconexit0")], listing: &["-list", "-test.list"], lines: &[
        Zero("ok * [no tests to run]"), Zero("ok * (cached)*"), Zero("? * [no test files]"),
        Zero("testing: warning: no tests to run"), Ran("ok * *^.^^^s*"), Ran("Benchmark* ns/op*"),
        Zero("* coverage: 0.0% of statements*"), Skipped("--- SKIP: *"),
    ], correct: of_go, ..PLAIN },
    Runner { name: "cargo nextest", signs: &[Program("cargo-nextest")], statuses: &[4], lines: &[
        Zero("error: no tests to run*"), Ran("Summary [*] {} test* run*"),
        Ran("Stress test [*] iteration *: {} test* run*"),
    ], correct: of_nextest, ..PLAIN },
    Runner { name: "cargo test", signs: &[Program("cargo"), Code(LIBTEST)], lines: &[
        Zero("test result: ok. 0 passed; 0 failed; * 0 measured;*"), Zero("{} test*, {} benchmark*"),
        Zero("Executable * (*)"), Ran("test result: *"),
    ], correct: of_cargo, ..PLAIN },
    Runner { name: "pytest", signs: &[Code("PYTEST_DISABLE_PLUGIN_AUTOLOAD")], statuses: &[4, 5], lines: &[
        Zero("no tests ran in *s*"), Zero("*test* collected*in *s"), Ran("{} *passed* in *s*"), Ran("{} failed* in *s*"),
        Ran("{} *error* in *s*"), Zero("{} skipped* in *s*"), Zero("{} xfailed* in *s*"),
        Zero("{} deselected* in *s*"), Zero("{} warning* in *s"),
    ], correct: of_pytest, ..PLAIN },
    Runner { name: "unittest", signs: &[Code("TextTestRunner")], statuses: &[5], lines: &[
        Ran("Ran {} test* in *s"), Skipped("OK (skipped={})"),
    ], correct: of_unittest, ..PLAIN },
    Runner { name: "GoogleTest", signs: &[Code("GTEST_TOTAL_SHARDS")], listing: &["--gtest_list_tests"], lines: &[
        Ran("[ PASSED ] {} test*"),
    ], ..PLAIN },
    Runner { name: "Catch2", signs: &[Code("Catch::Session")], statuses: &[2, 4], listing: &["--list-tests"], lines: &[
        Zero("No tests ran"), Zero("test cases: {} | {} skipped"), Ran("All tests passed (*"), Ran("test cases: {} *"),
    ], ..PLAIN },
    Runner { name: "doctest", signs: &[Code("doctest version is")], listing: &["--list-test-cases"], lines: &[
        Ran("[doctest] test cases: {} |*"),
    ], ..PLAIN },
    Runner { name: "Boost.Test", signs: &[Code("Boost.Test")], statuses: &[200], listing: &["--list_content"], lines: &[
        Zero("Test setup error: no test cases matching filter*"), Ran("Running {} test case*"),
    ], ..PLAIN },
    Runner { name: "meson test", signs: &[Code("MESON_TESTTHREADS")], lines: &[
        Zero("No *tests defined."), Ran("Ok: {}"), Ran("Expected Fail: {}"),
    ], ..PLAIN },
    Runner { name: "node --test", signs: &[Program("node"), Program("nodejs"), Code("NODE_TEST_CONTEXT")], lines: &[
        Ran("# pass {}"), Ran("ℹ pass {}"),
    ], correct: of_node, ..PLAIN },
    Runner { name: "Jest", signs: &[Code("@jest/core")], statuses: &[1], listing: &["--listTests"], lines: &[
        Zero("No tests found, exiting with code *"), Ran("Tests: * passed*"), Ran("Test*: * failed, * total"),
        Zero("Tests: * total"),
    ], ..PLAIN },
    Runner { name: "Mocha", signs: &[Code("ERR_MOCHA_")], listing: &["--dry-run"], lines: &[Ran("{} passing (*s)")], ..PLAIN },
    Runner { name: "RSpec", signs: &[Code("RSpec::Core")], listing: &["--dry-run"], lines: &[
        Ran("{} example*, ^* failure*, {} pending*"), Ran("{} example*, ^* failure*"),
    ], ..PLAIN },
    Runner { name: "Ruby's test runner", signs: &[Code("module Minitest"), Code("Test::Unit::")], lines: &[
        Ran("{} *s, ^* assertions, *, {} skips"), Ran("{} tests, ^* assertions, *, {} pendings, {} omissions*"),
        Ran("{} *s, ^* assertions, *"),
    ], ..PLAIN },
    Runner { name: "prove", signs: &[Code("package TAP::Harness")], lines: &[Ran("Files=*, Tests={},*")], ..PLAIN },
    Runner { name: "Maven", signs: &[Code("org/apache/maven/cli")], lines: &[
        Zero("[INFO] No tests to run."), Zero("[INFO] Tests are skipped."),
        Ran("*Tests run: {}, Failures: *, Skipped: {}*"), Ran("*Tests run: {}, Failures: *"),
    ], ..PLAIN },
    Runner { name: "JUnit", signs: &[Code("org/junit/")], lines: &[Ran("OK ({} test*)"), Ran("[ {} tests successful ]")], ..PLAIN },
    Runner { name: "Automake", signs: &[Code("am__tty_colors")], lines: &[Ran("# PASS: {}"), Ran("# XFAIL: {}")], ..PLAIN },
];

impl Runner {
    /// What `line` adds to the number of tests that ran, if it is one of this runner's.
    pub(super) fn count(&self, line: &str) -> Option<i64> {
        let net = |pattern| Some(numbers_in(pattern, line)?.into_iter().reduce(|all, some| all - some).unwrap_or(1));
        self.lines.iter().find_map(|known| match *known {
            Zero(pattern) => matches(pattern, line).then_some(0),
            Ran(pattern) => net(pattern),
            Skipped(pattern) => net(pattern).map(|count| -count),
        })
    }
}

/// Go's `ok` stands for a whole package, so skipped tests outweigh it only if nothing else has run.
fn of_go(run: &Run<'_>, said: Said) -> Said {
    if lacks_benchmarks_and_tests(run) {
        return Said::NoTest("no benchmark matches -bench".to_owned());
    }
    let has_passed = run.has_line("*--- PASS: *") || run.has_line("Benchmark* ns/op*");
    // Without the go tool, each test program prints only `PASS`, after a warning if it ran nothing.
    let count = |wanted: &str| run.lines.iter().filter(|line| *line == wanted).count();
    let has_other_program = (1..count("PASS")).contains(&count("testing: warning: no tests to run"));
    let has_run = if run.has_line("--- SKIP: *") { has_passed } else { has_other_program && !run.has_line("ok *") };
    if has_run { Said::Ran } else { said }
}

/// With `-bench`, Go does not warn that nothing has run. Only `-v`, or a filter that no name can match, shows that no test has.
fn lacks_benchmarks_and_tests(run: &Run<'_>) -> bool {
    let has_option = |name: &str| run.has_option(&format!("-{name}")) || run.has_option(&format!("-test.{name}"));
    let is_empty_filter = |word: &String| matches!(word.as_str(), "-run=^$" | "-test.run=^$");
    let has_no_test = run.command.iter().any(is_empty_filter)
        || run.command.windows(2).any(|pair| is_empty_filter(&pair.join("=")))
        || has_option("v") && !run.has_line("RUN *");
    has_option("bench") && has_no_test && run.has_line("PASS") && !run.has_line("*Benchmark*")
}

/// nextest prints no summary if it only builds or lists its tests.
fn of_nextest(run: &Run<'_>, said: Said) -> Said {
    const COMMANDS: [&str; 7] = ["run", "r", "bench", "b", "list", "archive", "show-config"];
    let mut words = run.command.iter().map(String::as_str).skip_while(|word| *word != "nextest");
    match (said, words.find(|word| COMMANDS.contains(word))) {
        (Said::Nothing, Some(name @ ("list" | "archive" | "show-config"))) => {
            Said::NoTest(format!("its command {name} runs none"))
        }
        (Said::Nothing, Some(_)) if run.has_option("--no-run") => Said::NoTest("--no-run only builds them".to_owned()),
        (said, _) => said,
    }
}

/// A terse list, a quiet build and a test with a `main` of its own print no summary.
fn of_cargo(run: &Run<'_>, said: Said) -> Said {
    // A program that `cargo run` starts may have such options too.
    let is_cargo = |word: &String| word.rsplit('/').next() == Some("cargo");
    let mut words = run.command.iter().skip_while(|word| !is_cargo(word)).skip(1);
    let is_test =
        words.find(|word| !word.starts_with(['-', '+'])).is_some_and(|it| ["test", "t", "bench"].contains(&&**it));
    let has_list = run.has_line("*: test") || run.has_line("*: benchmark");
    let said = match said {
        Said::Nothing if run.has_option("--list") && (is_test || has_list) => {
            Said::NoTest("--list only lists them".to_owned())
        }
        Said::Nothing if run.has_option("--no-run") && is_test => Said::NoTest("--no-run only builds them".to_owned()),
        said => said,
    };
    if matches!(said, Said::NoTest(_)) && run.tree.has_test_of_cargo_without(LIBTEST) { Said::Ran } else { said }
}

/// pytest can be told to print no summary. It says `xfailed` whether or not such a test has run, and ignores its failure.
fn of_pytest(run: &Run<'_>, said: Said) -> Said {
    const FOUND_NONE: u8 = 5;
    let is_named = run.command.iter().any(|word| word.rsplit('/').next() == Some("pytest"));
    if said == Said::Nothing && is_named && run.status == FOUND_NONE {
        return Said::NoTest("it exited with 5".to_owned());
    }
    if said == Said::Nothing && has_only_skips_of_pytest(run) {
        let what = if run.has_line("*x* [*]") { "every test was skipped or xfailed" } else { "it skipped every test" };
        return Said::NoTest(what.to_owned());
    }
    said
}

/// `pytest -qq` prints only a letter for each test, in lines that end with its progress, such as `[ 70%]` or `[69/102]`.
fn has_only_skips_of_pytest(run: &Run<'_>) -> bool {
    let is_progress = |line: &&String| matches("* [*^%]", line) || matches("* [*^/*^]", line);
    let mut rows = run.lines.iter().filter(is_progress).peekable();
    rows.peek().is_some()
        && rows.all(|row| row.starts_with(['s', 'x']) && row.trim_start_matches(['s', 'x']).starts_with(" ["))
}

/// unittest counts a skipped class or subtest as skipped, but not as run. So only its letter or line for each test
/// shows that all were skipped, and `-q` has neither.
fn of_unittest(run: &Run<'_>, said: Said) -> Said {
    if said == Said::Nothing || run.has_line("Ran 0 tests in *s") {
        return said;
    }
    let has_letters = run.lines.iter().any(|line| !line.is_empty() && line.bytes().all(|letter| letter == b's'));
    let shows_skips = has_letters || run.has_line("*skipped '*") || run.has_line("*skipped \"*");
    // A test's own output may precede its result, and that of the next test may follow a letter.
    let has_dot = run.lines.iter().any(|line| line.trim_start_matches('s').starts_with('.'));
    // A test with a skipped subtest prints no result of its own.
    let has_subtest = run.has_line("* (*) (*) ... skipped *") || run.has_line("* (*) [*]* ... skipped *");
    if shows_skips && !has_subtest && !has_dot && !run.has_line("*ok") { said } else { Said::Ran }
}

/// Newer versions of node leave out the tests that a filter excludes, and count each empty file as a test that passed.
fn of_node(run: &Run<'_>, said: Said) -> Said {
    const FILTERS: [&str; 3] = ["--test-name-pattern", "--test-skip-pattern", "--test-only"];
    if said != Said::Ran || !FILTERS.iter().any(|filter| run.has_option(filter)) || !run.has_line("* suites 0") {
        return said;
    }
    let passed = run.lines.iter().filter_map(|line| match line.strip_prefix("✔ ") {
        Some(rest) => Some(rest.rsplit_once(" (")?.0),
        None => Some(line.strip_prefix("ok ")?.split_once(" - ")?.1),
    });
    let files = passed.filter(|name| matches("*.*s", name) && run.tree.has_file(name)).count();
    if run.has_line(&format!("* pass {files}")) {
        return Said::NoTest("its filter left only files without tests".to_owned());
    }
    said
}
