//! Adds up what the test binaries report, and lists the failed and the skipped tests by name.

use crate::run::{self, Failure, Outcome};
use std::collections::BTreeMap;
use std::fmt;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

/// The results so far.
#[derive(Debug, Default)]
pub(super) struct Tally {
    passed: usize,
    failed: usize,
    skipped: usize,
    failed_names: Vec<String>,
    /// What the failed tests printed. The summary repeats it, because thousands of lines may follow.
    failed_output: String,
    is_in_failures: bool,
    /// The names of the skipped tests, for each reason.
    skipped_names: BTreeMap<String, Vec<String>>,
    /// What the binaries say of the rotating tests that they left out, and the other checks that did not run.
    left_out: Vec<String>,
    seed: Option<String>,
    /// The first command that failed. It decides the verdict, because a binary that crashes reports no count.
    failure: Option<Failure>,
}

impl Tally {
    /// Runs a `cargo test` command, and counts its tests while it shows the output.
    pub(super) fn run(&mut self, command: &mut Command) -> Outcome {
        command.args(["--", "--color=never"]).stdin(Stdio::null()).stdout(Stdio::piped());
        let line = run::line_of(command);
        let failed = |cause| Failure::Start { line: line.clone(), cause };
        let mut child = command.spawn().map_err(failed)?;
        for bytes in BufReader::new(child.stdout.take().expect("a pipe")).split(b'\n') {
            let bytes = bytes.map_err(failed)?;
            let text = String::from_utf8_lossy(&bytes);
            println!("{text}");
            self.read(&text);
        }
        let status = child.wait().map_err(failed)?;
        if !status.success() {
            self.failure.get_or_insert(Failure::Step { line, status });
        }
        Ok(())
    }

    /// Counts a check that is not a test as skipped.
    pub(super) fn skip(&mut self, name: &str, reason: &str) {
        self.skipped += 1;
        self.skipped_names.entry(reason.to_owned()).or_default().push(name.to_owned());
    }

    /// Notes for the summary that this run does not include `what`.
    pub(super) fn leave_out(&mut self, what: &str) {
        self.left_out.push(what.to_owned());
    }

    /// Notes for the summary which seed has chosen the rotating tests.
    pub(super) fn set_seed(&mut self, seed: String) {
        self.seed = Some(seed);
    }

    /// Whether every command succeeded.
    pub(super) fn verdict(self) -> Outcome {
        self.failure.map_or(Ok(()), Err)
    }

    fn read(&mut self, line: &str) {
        // A test binary prints this line before the output of its failed tests, and again after it.
        if line == "failures:" {
            self.is_in_failures = !self.is_in_failures;
        } else if self.is_in_failures {
            self.failed_output.extend([line, "\n"]);
        } else if let Some(what) = line.strip_prefix("left out: ") {
            self.leave_out(what);
        }
        if let Some(summary) = line.strip_prefix("test result: ") {
            let mut counts = summary.split(' ').filter_map(|word| word.parse::<usize>().ok());
            for total in [&mut self.passed, &mut self.failed, &mut self.skipped] {
                *total += counts.next().unwrap_or_default();
            }
            return;
        }
        let Some((name, result)) = line.strip_prefix("test ").and_then(|rest| rest.split_once(" ... ")) else { return };
        let name = name.trim_end().to_owned();
        if result == "FAILED" {
            self.failed_names.push(name);
        } else if let Some(reason) = result.strip_prefix("ignored (").and_then(|rest| rest.strip_suffix(')')) {
            self.skipped_names.entry(reason.to_owned()).or_default().push(name);
        }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (reason, names) in &self.skipped_names {
            writeln!(out, "skipped, {reason}")?;
            for name in names {
                writeln!(out, "    {name}")?;
            }
        }
        for what in &self.left_out {
            writeln!(out, "left out: {what}")?;
        }
        if let Some(seed) = &self.seed {
            writeln!(out, "RELIVE_TEST_SEED={seed} chooses the same rotating tests again")?;
        }
        out.write_str(&self.failed_output)?;
        for name in &self.failed_names {
            writeln!(out, "failed: {name}")?;
        }
        writeln!(out, "{} passed, {} failed, {} skipped", self.passed, self.failed, self.skipped)
    }
}

#[cfg(test)]
mod tests {
    use super::Tally;
    use std::process::Command;

    #[test]
    fn the_summary_adds_up_binaries_and_names_what_did_not_pass() {
        let output = "\
left out: 5 tests
test a::one   ... ok
test a::two   ... ignored (needs gdb: install gdb)
test a::three ... FAILED
failures:
left is not right
failures:
    a::three
test result: FAILED. 1 passed; 1 failed; 1 ignored; 0 measured; 7 filtered out; finished in 0.10s
test four ... ignored (needs gdb: install gdb)
test result: ok. 20 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 3s";
        let mut tally = Tally::default();
        output.lines().for_each(|line| tally.read(line));
        let expected = "\
skipped, needs gdb: install gdb
    a::two
    four
left out: 5 tests
left is not right
failed: a::three
21 passed, 1 failed, 2 skipped
";
        assert_eq!(tally.to_string(), expected);
    }

    #[test]
    fn a_command_that_fails_without_a_count_fails_the_run() {
        let mut tally = Tally::default();
        for program in ["false", "true"] {
            tally.run(&mut Command::new(program)).expect("it starts");
        }
        assert!(tally.verdict().is_err());
    }
}
