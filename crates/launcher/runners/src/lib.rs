//! Reads from a run's output whether its runner ran no test. Most then exit with 0, so a hunt would hide that output.
//!
//! A run is refused only if a runner in its process tree says that it ran nothing, and none says that it ran something.
//! Any other output is taken to come from the program under test.
#![forbid(unsafe_code)]

mod patterns;
mod table;
mod tree;

pub use tree::KnownSigns;

use relive_processes::program_names::Kind;
use relive_trace::manifest::Manifest;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use table::{RUNNERS, Runner};
use tree::{Recorded, Tree};

/// A run with more output than this on one stream has done some work.
const OUTPUT_BYTES_MAX: u64 = 1 << 20;
/// No summary of a runner is longer.
const LINE_BYTES_MAX: usize = 400;

/// A runner's statement that no test ran.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{runner} ran no test{}: {evidence}; {}, or hunt with --allow-no-tests", self.limit(), self.advice())]
pub struct NoTest {
    runner: String,
    evidence: String,
}

impl NoTest {
    /// Which tests the statement is about.
    fn limit(&self) -> &'static str {
        if self.evidence.contains("xfailed") { " that is expected to pass" } else { "" }
    }

    fn advice(&self) -> &'static str {
        match &self.evidence {
            text if text.contains("(cached)") => "add -count=1 to it",
            text if text.contains("xfailed") => "add --runxfail to it",
            text if text.ends_with(" them") || text.ends_with(" runs none") => "give a command that runs them",
            _ => "check its filter and its folder",
        }
    }

    /// Judges a run that has exited with `status` by its processes, for runners that were told to print no summary.
    pub fn in_manifest(manifest: &Manifest, status: u8) -> Option<Self> {
        let program = manifest.program.path.as_path().file_name().unwrap_or_default().to_string_lossy();
        let is_alone = status == 0 && manifest.files.len() == 1 && Kind::TestStarter.includes(&program);
        is_alone.then(|| Self { runner: program.into_owned(), evidence: "it started no process".to_owned() })
    }

    /// Judges a run of `command` that has exited with `status` by the files of its `output`.
    ///
    /// # Errors
    /// If those cannot be read.
    pub fn in_output(
        output: &[PathBuf],
        trace: &Path,
        command: &[OsString],
        status: u8,
        known: &KnownSigns,
    ) -> io::Result<Option<Self>> {
        let mut bytes = Vec::new();
        for path in output {
            if File::open(path)?.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)? as u64 == OUTPUT_BYTES_MAX {
                return Ok(None);
            }
            bytes.push(b'\n');
        }
        let tree = Recorded { trace, known };
        Ok(Run::new(&String::from_utf8_lossy(&bytes), command, status, &tree).judge())
    }
}

/// What a run's output says if it is taken for that of one runner.
#[derive(Debug, PartialEq, Eq)]
enum Said {
    Nothing,
    /// A test has run, or may have.
    Ran,
    /// None has, by this evidence.
    NoTest(String),
}

/// A finished run.
struct Run<'a> {
    lines: Vec<String>,
    command: Vec<String>,
    status: u8,
    tree: &'a dyn Tree,
}

impl<'a> Run<'a> {
    fn new(output: &str, command: &[OsString], status: u8, tree: &'a dyn Tree) -> Self {
        let lines = output.lines().filter(|line| line.len() <= LINE_BYTES_MAX).map(patterns::plain).collect();
        let command = command.iter().map(|word| word.to_string_lossy().into_owned()).collect();
        Self { lines, command, status, tree }
    }

    fn judge(&self) -> Option<NoTest> {
        let mut claims = Vec::new();
        for runner in RUNNERS {
            match self.said_by(runner) {
                Said::Nothing => {}
                Said::Ran => return None,
                Said::NoTest(evidence) => claims.push((runner, evidence)),
            }
        }
        let is_present = |runner: &Runner| runner.signs.iter().any(|&sign| self.tree.has(sign));
        let (runner, evidence) = claims.into_iter().find(|(it, _)| self.has_status_of(it) && is_present(it))?;
        Some(NoTest { runner: runner.name.to_owned(), evidence })
    }

    fn said_by(&self, runner: &Runner) -> Said {
        if let Some(option) = runner.listing.iter().find(|option| self.has_option(option)) {
            return Said::NoTest(format!("{option} only lists them"));
        }
        let counts: Vec<_> = self.lines.iter().filter_map(|line| Some((line, runner.count(line)?))).collect();
        let said = match counts.iter().min_by_key(|(line, count)| (!line.contains("(cached)"), *count)) {
            None => Said::Nothing,
            Some(_) if counts.iter().map(|(_, count)| count).sum::<i64>() > 0 => Said::Ran,
            Some((line, _)) => Said::NoTest(format!("it printed \"{}\"", line.replace(char::is_control, " "))),
        };
        (runner.correct)(self, said)
    }

    /// Any other status is a real failure, such as a crash before the summary.
    fn has_status_of(&self, runner: &Runner) -> bool {
        let is_passed_on = |own: u8| self.has_line(&format!("*make*: * Error {own}"));
        self.status == 0 || runner.statuses.iter().any(|&own| own == self.status || is_passed_on(own))
    }

    fn has_line(&self, pattern: &str) -> bool {
        self.lines.iter().any(|line| patterns::matches(pattern, line))
    }

    fn has_option(&self, name: &str) -> bool {
        self.command.iter().any(|word| word.split('=').next() == Some(name))
    }
}

#[cfg(test)]
mod tests {
    use super::Run;
    use super::tree::{Sign, Tree};

    /// A process tree that has every runner, or none.
    struct HasRunners(bool);

    impl Tree for HasRunners {
        fn has(&self, _: Sign) -> bool {
            self.0
        }

        fn has_test_of_cargo_without(&self, _: &str) -> bool {
            false
        }

        fn has_file(&self, name: &str) -> bool {
            name == "a.test.js"
        }
    }

    const NO_RUST: &str =
        "test result: ok. 0 passed; 0 failed; 1 ignored; 0 measured; 3 filtered out; finished in 0.00s";
    const RUST: &str = "test result: ok. 10 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.00s";
    const CTEST_SKIP: &str = "1/1 Test #1: a ......***Skipped   0.00 sec\n";

    fn runner_with(option: &str, text: &str, status: u8) -> Option<String> {
        let command: Vec<_> = option.split(' ').map(Into::into).collect();
        let judge = |has_runners| Run::new(text, &command, status, &HasRunners(has_runners)).judge();
        assert_eq!(judge(false), None, "{text}");
        judge(true).map(|found| found.runner)
    }

    fn runner(text: &str, status: u8) -> Option<String> {
        runner_with("", text, status)
    }

    #[test]
    fn a_skipped_subtest_does_not_hide_the_others() {
        let text =
            "test_a (m.T.test_a) ... \n  test_a (m.T.test_a) (i=0) ... skipped 'x'\nRan 1 test in 0.1s\nOK (skipped=1)";
        assert_eq!(runner(text, 0), None);
    }

    #[test]
    fn an_option_can_empty_a_summary() {
        const FILTER: &str = "--test-name-pattern=typo";
        for (name, option, text) in [
            ("go test", "-list", "TestA\nok  \ta\t0.002s"),
            ("cargo test", "cargo test --lib -- --list --format terse", "a: test"),
            ("cargo test", "cargo +nightly -q test typo -- --list", ""),
            ("cargo test", "./unit --list -q", "a: test\nb: benchmark"),
            ("cargo test", "cargo test -q --no-run", ""),
            ("cargo nextest", "cargo nextest --color never list", "a a"),
            ("cargo nextest", "cargo nextest archive --archive-file a.tar.zst", ""),
            ("cargo nextest", "cargo nextest r --no-run", ""),
            ("node --test", FILTER, "✔ a.test.js (51.2ms)\nℹ suites 0\nℹ pass 1"),
            ("node --test", FILTER, "ok 1 - a.test.js\n# suites 0\n# pass 1"),
        ] {
            assert_eq!(runner_with(option, text, 0).as_deref(), Some(name), "{text}");
            assert_eq!(runner(text, 0), None, "{text}");
        }
        assert_eq!(runner_with(FILTER, "✔ a.test.js (1ms)\n✔ node.js (1ms)\nℹ suites 0\nℹ pass 2", 0), None);
    }

    #[test]
    fn the_same_words_elsewhere_empty_nothing() {
        for (command, text) in [
            ("cargo run -- test --list --no-run", "a"),
            ("cargo run", "mode: test"),
            ("cargo nextest run list", ""),
            ("cargo test -- --list", RUST),
        ] {
            assert_eq!(runner_with(command, text, 0), None, "{command}");
        }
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
            ("pytest", 0, "sss [ 60%]\nss      [100%]"),
            ("pytest", 0, "x [100%]\n1 xfailed in 0.01s"),
            ("pytest", 0, "1 skipped, 2 xfailed, 1 warning in 0.01s"),
            ("pytest", 0, "xs [100%]"),
            ("cargo nextest", 0, "Stress test [ 0.001s] iteration 1/2: 0 tests run: 0 passed, 1 skipped"),
            ("pytest", 0, "sss [ 3/10]\nsssssss [10/10]"),
            ("unittest", 0, "s\nRan 1 test in 0.000s\n\nOK (skipped=1)"),
            ("node --test", 0, "ok 1 - a.js # SKIP test name does not match pattern\n# pass 0"),
            ("GoogleTest", 0, "[  PASSED  ] 0 tests."),
            ("go test", 0, "--- SKIP: TestA (0.00s)\nPASS\nok  \ta\t0.002s"),
            ("go test", 0, "\ta\t\tcoverage: 0.0% of statements"),
            ("unittest", 0, "test_a (t.T.test_a) ... skipped 'slow'\nRan 1 test in 0.000s\n\nOK (skipped=1)"),
            ("Jest", 0, "Tests:       2 skipped, 1 todo, 3 total"),
            ("RSpec", 0, "12 examples, 0 failures, 12 pending"),
            ("Ruby's test runner", 0, "1 runs, 0 assertions, 0 failures, 0 errors, 1 skips"),
            ("Ruby's test runner", 0, "2 tests, 0 assertions, 0 failures, 0 errors, 1 pendings, 1 omissions, 0 more"),
            ("Maven", 0, "[WARNING] Tests run: 1, Failures: 0, Errors: 0, Skipped: 1"),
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
            (0, "--- SKIP: TestA (0.00s)\n--- PASS: TestB (0.00s)\nPASS\nok  \ta\t0.002s"),
            (0, "\ta\t\tcoverage: 0.0% of statements\nok  \ta/b\t0.100s\tcoverage: 0.0% of statements"),
            (0, "Ran 1 test in 0.000s\n\nOK (skipped=1)"),
            (0, "A text. ... ok\nskipped 'no GPU'\nRan 1 test in 0.000s\n\nOK (skipped=1)"),
            (0, "Tests:       2 skipped, 1 passed, 3 total"),
            (1, "Test Suites: 1 failed, 1 total\nTests:       0 total"),
            (0, "12 examples, 0 failures, 2 pending"),
            (0, "2 runs, 9 assertions, 0 failures, 0 errors, 1 skips"),
            (0, "[WARNING] Tests run: 2, Failures: 0, Errors: 0, Skipped: 1"),
            (0, "ok  \ta\t0.002s [no tests to run]\nok  \ta/b\t0.100s\tcoverage: 1.0% of statements"),
            (0, "1 passed, 2 deselected in 0.01s"),
            (0, "1 passed, 1 xfailed in 0.01s"),
            (0, "1 xfailed, 1 xpassed in 0.01s"),
            (0, "1 failed, 1 xfailed in 0.01s"),
            (0, &format!("{NO_RUST}\nStress test [ 0.009s] iteration 2/2: 1 test run: 1 passed, 0 skipped")),
            (0, "sss [ 60%]\ns.      [100%]"),
            (0, ".ss [ 60%]\nss      [100%]"),
            (0, &format!("{CTEST_SKIP}100% tests passed, 0 tests failed out of 2")),
            (0, "No tests were found!!!\n[  PASSED  ] 1 test."),
            (0, "s.\nRan 1 test in 0.000s\n\nOK (skipped=1)"),
        ] {
            assert_eq!(runner(text, status), None, "{text}");
        }
    }
}
