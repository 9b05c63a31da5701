//! Reads from a run's output whether its test runner has run no test. Most runners then exit with 0, and a hunt hides
//! the output of such runs.
//!
//! A run is refused only if some runner says that it ran nothing and none says that it ran something. Any other output
//! is taken to come from the program under test.

use relive_host::program_names::Kind;
use relive_trace::manifest::Manifest;
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;

/// A run with more output than this on one stream has done some work.
const OUTPUT_BYTES_MAX: u64 = 1 << 20;
/// No summary of a runner is longer.
const LINE_BYTES_MAX: usize = 400;

/// What a line says about the number of tests that ran. In its pattern `*` stands for any text, `^` for a digit,
/// and `{}` for a number.
#[derive(Clone, Copy, Debug)]
enum Line {
    /// None ran in this part of the run.
    Zero(&'static str),
    /// As many as the number says, or at least one if there is no number.
    Ran(&'static str),
    /// This many of those that were counted did not run.
    Skipped(&'static str),
}
use Line::{Ran, Skipped, Zero};

#[derive(Debug)]
struct Runner {
    name: &'static str,
    /// The exit statuses other than 0 with which it can say that there was no test.
    statuses: &'static [u8],
    /// The first that matches counts.
    lines: &'static [Line],
}

#[rustfmt::skip]
const RUNNERS: &[Runner] = &[
    Runner { name: "ctest", statuses: &[8], lines: &[
        Zero("No tests were found!!!"), Zero("No test configuration file found!"), Zero("Total Tests: {}"),
        Ran("*% tests passed* out of {}"), Skipped("*/* Test #*.*Skipped * sec"),
    ] },
    Runner { name: "go test", statuses: &[], lines: &[
        Zero("ok * [no tests to run]"), Zero("ok * (cached)*"), Zero("? * [no test files]"),
        Zero("testing: warning: no tests to run"), Ran("ok * *^.^^^s*"), Ran("Benchmark* ns/op*"),
    ] },
    Runner { name: "cargo nextest", statuses: &[4], lines: &[Zero("error: no tests to run*"), Ran("Summary [*] {} test* run*")] },
    Runner { name: "cargo test", statuses: &[], lines: &[
        Zero("test result: ok. 0 passed; 0 failed; * 0 measured;*"), Zero("{} test*, {} benchmark*"),
        Zero("Executable * (*)"), Ran("test result: *"),
    ] },
    Runner { name: "pytest", statuses: &[4, 5], lines: &[
        Zero("no tests ran in *s*"), Zero("*test* collected*in *s"), Ran("{} *passed* in *s*"), Ran("{} *failed* in *s*"),
        Ran("{} *error* in *s*"), Zero("{} skipped* in *s*"), Zero("{} deselected* in *s*"), Zero("{} warning* in *s"),
    ] },
    Runner { name: "unittest", statuses: &[5], lines: &[Ran("Ran {} test* in *s"), Skipped("OK (skipped={})"), Ran("*) ... ok")] },
    Runner { name: "GoogleTest", statuses: &[], lines: &[Ran("[ PASSED ] {} test*")] },
    Runner { name: "Catch2", statuses: &[2, 4], lines: &[
        Zero("No tests ran"), Zero("test cases: {} | {} skipped"), Ran("All tests passed (*"), Ran("test cases: {} *"),
    ] },
    Runner { name: "doctest", statuses: &[], lines: &[Ran("[doctest] test cases: {} |*")] },
    Runner { name: "Boost.Test", statuses: &[200], lines: &[
        Zero("Test setup error: no test cases matching filter*"), Ran("Running {} test case*"),
    ] },
    Runner { name: "meson test", statuses: &[], lines: &[Zero("No *tests defined."), Ran("Ok: {}"), Ran("Expected Fail: {}")] },
    Runner { name: "node --test", statuses: &[], lines: &[Ran("# pass {}"), Ran("ℹ pass {}")] },
    Runner { name: "Jest", statuses: &[1], lines: &[
        Zero("No tests found, exiting with code *"), Zero("Tests: {} skipped, {} total"), Ran("Tests: * total"),
    ] },
    Runner { name: "Mocha", statuses: &[], lines: &[Ran("{} passing (*s)")] },
    Runner { name: "RSpec", statuses: &[], lines: &[Ran("{} example*, {} failure*")] },
    Runner { name: "Ruby's test runner", statuses: &[], lines: &[Ran("{} runs, {} assertions, *"), Ran("{} tests, {} assertions, *")] },
    Runner { name: "prove", statuses: &[], lines: &[Ran("Files=*, Tests={},*")] },
    Runner { name: "Maven", statuses: &[], lines: &[
        Zero("[INFO] No tests to run."), Zero("[INFO] Tests are skipped."), Ran("*Tests run: {}, Failures: *"),
    ] },
    Runner { name: "JUnit", statuses: &[], lines: &[Ran("OK ({} test*)"), Ran("[ {} tests successful ]")] },
    Runner { name: "Automake", statuses: &[], lines: &[Ran("# PASS: {}"), Ran("# XFAIL: {}")] },
];

/// A runner's statement that no test ran.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{runner} ran no test: {evidence}; {advice}")]
pub struct NoTest {
    runner: String,
    evidence: String,
    advice: &'static str,
}

impl NoTest {
    const SELECT: &'static str = "run the command without relive, and check its filter and its folder";

    fn quoting(runner: &'static str, line: &str) -> Self {
        let advice = if line.contains("(cached)") { "add -count=1 to it" } else { Self::SELECT };
        Self {
            runner: runner.to_owned(),
            evidence: format!("it printed \"{}\"", line.replace(char::is_control, " ")),
            advice,
        }
    }

    /// Judges a run that has exited with `status` by its command, for runners that print no summary or were told not to.
    pub(super) fn in_manifest(manifest: &Manifest, status: u8) -> Option<Self> {
        const PYTEST_FOUND_NONE: u8 = 5;
        let has_word = |word| manifest.command.iter().any(|it| it.as_path().ends_with(word));
        let program = manifest.program.path.as_path().file_name().unwrap_or_default().to_string_lossy();
        let (runner, evidence) = match status {
            0 if manifest.files.len() == 1 && Kind::TestStarter.includes(&program) => {
                (&*program, "it started no process")
            }
            0 if has_word("--gtest_list_tests") => ("GoogleTest", "it only listed them"),
            PYTEST_FOUND_NONE if has_word("pytest") => ("pytest", "it exited with 5"),
            _ => return None,
        };
        Some(Self { runner: runner.to_owned(), evidence: evidence.to_owned(), advice: Self::SELECT })
    }

    /// Judges a run that has exited with `status` by the files with its `output`.
    pub(super) fn in_output(output: &[PathBuf], status: u8) -> std::io::Result<Option<Self>> {
        let mut bytes = Vec::new();
        for path in output {
            if File::open(path)?.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)? as u64 == OUTPUT_BYTES_MAX {
                return Ok(None);
            }
            bytes.push(b'\n');
        }
        Ok(Self::in_text(&String::from_utf8_lossy(&bytes), status))
    }

    fn in_text(text: &str, status: u8) -> Option<Self> {
        let lines: Vec<String> = text.lines().filter(|line| line.len() <= LINE_BYTES_MAX).map(plain).collect();
        let mut found = None;
        for runner in RUNNERS {
            let counts = lines.iter().filter_map(|line| Some((line, runner.count(line)?)));
            let mut counts: Vec<(&String, i64)> = counts.collect();
            let has_progress =
                runner.name == "unittest" && !counts.is_empty() && lines.iter().any(|it| is_progress(it));
            if counts.iter().map(|(_, count)| count).sum::<i64>() > 0 || has_progress {
                return None;
            }
            counts.sort_by_key(|(line, count)| (*count, !line.contains("(cached)")));
            if found.is_none() && runner.may_end_with(status, &lines) {
                found = counts.first().map(|(line, _)| Self::quoting(runner.name, line));
            }
        }
        found
    }
}

impl Runner {
    fn count(&self, line: &str) -> Option<i64> {
        self.lines.iter().find_map(|known| match *known {
            Zero(pattern) => number_in(pattern, line).and(Some(0)),
            Ran(pattern) => number_in(pattern, line),
            Skipped(pattern) => number_in(pattern, line).map(|count| -count),
        })
    }

    /// Any other status is a real failure, such as a crash before the summary.
    fn may_end_with(&self, status: u8, lines: &[String]) -> bool {
        let is_passed_on = |own: u8| lines.iter().any(|line| number_in("*make*: * Error {}", line) == Some(own.into()));
        status == 0 || self.statuses.iter().any(|&own| own == status || is_passed_on(own))
    }
}

/// Whether this is unittest's line with a letter for each test, and one has passed. Its summary counts a skipped class
/// or subtest as skipped, but not as run.
fn is_progress(line: &str) -> bool {
    line.contains('.') && line.bytes().all(|letter| b".sx".contains(&letter))
}

/// `line` without colours, rules and padding. Of a line of `go test -json`, only the text is left.
fn plain(line: &str) -> String {
    let event = line.starts_with("{\"Time\":").then(|| serde_json::from_str::<serde_json::Value>(line).ok()).flatten();
    let line = event.as_ref().and_then(|event| event["Output"].as_str()).unwrap_or(line);
    let mut parts = line.split('\x1b');
    let mut text = parts.next().unwrap_or_default().to_owned();
    text.extend(parts.map(|part| part.split_once('m').map_or("", |(_, rest)| rest)));
    text.trim_matches('=').split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The first number in `text` for which `pattern` has a place, or else 1. `None` if the text does not match.
fn number_in(pattern: &str, text: &str) -> Option<i64> {
    if let Some(rest) = pattern.strip_prefix("{}") {
        let (digits, after) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
        let number = digits.parse::<u32>().ok()?;
        return number_in(rest, after).and(Some(number.into()));
    }
    if let Some(rest) = pattern.strip_prefix('*') {
        return (0..=text.len()).find_map(|at| number_in(rest, text.get(at..)?));
    }
    match pattern.chars().next() {
        Some('^') => number_in(&pattern[1..], text.strip_prefix(|letter: char| letter.is_ascii_digit())?),
        Some(letter) => number_in(&pattern[letter.len_utf8()..], text.strip_prefix(letter)?),
        None => text.is_empty().then_some(1),
    }
}

#[cfg(test)]
mod tests {
    use super::NoTest;

    const NO_RUST: &str =
        "test result: ok. 0 passed; 0 failed; 1 ignored; 0 measured; 3 filtered out; finished in 0.00s";
    const RUST: &str = "test result: ok. 10 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.00s";
    const CTEST_SKIP: &str = "1/1 Test #1: a ......***Skipped   0.00 sec\n";

    fn runner(text: &str, status: u8) -> Option<String> {
        NoTest::in_text(text, status).map(|found| found.runner)
    }

    #[test]
    fn a_runner_that_ran_nothing_is_named() {
        for (name, status, text) in [
            ("ctest", 0, "Test project /b\nNo tests were found!!!"),
            ("ctest", 0, &format!("{CTEST_SKIP}100% tests passed, 0 tests failed out of 1")),
            ("go test", 0, "?   \ta/b\t[no test files]\nok  \ta\t0.002s [no tests to run]"),
            ("go test", 0, "=== RUN   TestA\n--- PASS: TestA (0.00s)\nPASS\nok  \ta\t(cached)"),
            ("go test", 0, r#"{"Time":"1","Action":"output","Output":"ok  \ta\t0.1s [no tests to run]\n"}"#),
            ("cargo test", 0, NO_RUST),
            ("cargo nextest", 4, "     Summary [   0.000s] 0 tests run: 0 passed, 2 skipped"),
            ("pytest", 5, "\x1b[33m==== \x1b[1m2 deselected\x1b[0m, 1 warning in 0.01s ====\x1b[0m"),
            ("pytest", 2, "no tests ran in 0.00s\nmake: *** [Makefile:2: check] Error 5"),
            ("unittest", 0, "s\nRan 1 test in 0.000s\n\nOK (skipped=1)"),
            ("node --test", 0, "ok 1 - a.js # SKIP test name does not match pattern\n# pass 0"),
            ("GoogleTest", 0, "[  PASSED  ] 0 tests."),
        ] {
            assert_eq!(runner(text, status).as_deref(), Some(name), "{text}");
        }
    }

    #[test]
    fn one_test_is_enough_and_a_failure_stays_one() {
        for (status, text) in [
            (0, "0 tests\nhello"),
            (0, &format!("{NO_RUST}\n{RUST}\n{NO_RUST}")),
            (101, NO_RUST),
            (0, "ok  \ta\t0.002s [no tests to run]\nok  \ta/b\t0.100s\tcoverage: 1.0% of statements"),
            (0, "1 passed, 2 deselected in 0.01s"),
            (0, &format!("{CTEST_SKIP}100% tests passed, 0 tests failed out of 2")),
            (0, "No tests were found!!!\n[  PASSED  ] 1 test."),
            (0, "s.\nRan 1 test in 0.000s\n\nOK (skipped=1)"),
        ] {
            assert_eq!(runner(text, status), None, "{text}");
        }
    }
}
