//! `cargo xtask bench --flaky`: which real flaky tests a loop catches, which a hunt catches, and what the hunt says.

use super::load::BusyLoops;
use super::runner::{GRACE, Hunt, Hunter, timed};
use super::{Machine, Options, Paths, Result, head, table, title};
use serde::Deserialize;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

const TABLE: &str = include_str!("../../../../workloads/hunt/flaky.toml");
/// What each loop and each hunt gets.
const TIME: Duration = Duration::from_mins(1);
const TIME_SMALL: Duration = Duration::from_secs(3);
/// The most lines that are shown of a hunt's report.
const LINES_MAX: usize = 10;

static CASES: LazyLock<Vec<Case>> =
    LazyLock::new(|| toml::from_str::<Table>(TABLE).expect("a test parses the table").case);

#[derive(Deserialize)]
struct Table {
    case: Vec<Case>,
}

/// An entry of the table, whose first lines explain the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    name: String,
    language: String,
    package: String,
    version: String,
    fixed: Option<String>,
    report: String,
    cause: String,
    prepare: String,
    command: String,
}

impl Case {
    fn folder(&self, version: &str) -> Result<PathBuf> {
        table::prepare(&format!("{}-{}", self.name, version.replace('/', "-")), &self.package, version, &self.prepare)
    }
}

/// A loop or a hunt, up to its first failure.
struct Attempt {
    runs: u64,
    /// The seconds until that failure.
    failed_after: Option<f64>,
}

impl Attempt {
    fn of_loop(folder: &Path, line: &str, time: Duration, busy_loops: usize) -> Result<Self> {
        let words: Vec<&str> = line.split(' ').collect();
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).current_dir(folder);
        // This run fills the runner's caches.
        timed(&mut command, GRACE)?;
        let _load = BusyLoops::start(busy_loops);
        let start = Instant::now();
        let mut attempt = Self { runs: 0, failed_after: None };
        while attempt.failed_after.is_none() && start.elapsed() < time {
            attempt.runs += 1;
            if !timed(&mut command, TIME)?.0.status.success() {
                attempt.failed_after = Some(start.elapsed().as_secs_f64());
            }
        }
        Ok(attempt)
    }

    fn of_hunt(hunt: &Hunt) -> Self {
        match hunt.result["failure"]["run"].as_u64() {
            Some(runs) => Self { runs, failed_after: hunt.result["seconds"].as_f64() },
            None => Self { runs: hunt.result["passed"].as_u64().unwrap_or(0), failed_after: None },
        }
    }

    fn cell(&self) -> String {
        match self.failed_after {
            Some(seconds) => format!("**run {}, {seconds:.0} s**", self.runs),
            None => format!("none in {}", self.runs),
        }
    }
}

struct Row {
    case: &'static Case,
    /// The loop, the loop beside busy loops, and the hunt.
    attempts: [Attempt; 3],
    hunt: Hunt,
    after_fix: Option<Hunt>,
}

fn verdict(hunt: &Hunt) -> &str {
    if hunt.error.is_some() { "error" } else { hunt.result["failure"]["why"]["verdict"].as_str().unwrap_or("") }
}

impl Row {
    fn measure(case: &'static Case, hunter: &Hunter<'_>, time: Duration) -> Result<Self> {
        let folder = case.folder(&case.version)?;
        let idle = Attempt::of_loop(&folder, &case.command, time, 0)?;
        let busy = Attempt::of_loop(&folder, &case.command, time, std::thread::available_parallelism()?.get())?;
        let words = format!("--why -- {}", case.command);
        let hunt = hunter.hunt(&folder, time, &words)?;
        let hunted = Attempt::of_hunt(&hunt);
        let after_fix = match &case.fixed {
            Some(fixed) if hunted.failed_after.is_some() => Some(hunter.hunt(&case.folder(fixed)?, time, &words)?),
            _ => None,
        };
        Ok(Self { case, attempts: [idle, busy, hunted], hunt, after_fix })
    }

    fn line(&self) -> String {
        let Case { name, report, language, .. } = self.case;
        let attempts = self.attempts.each_ref().map(Attempt::cell).join(" | ");
        let after_fix = self.after_fix.as_ref().map(|it| format!("{} {}", Attempt::of_hunt(it).cell(), verdict(it)));
        let after_fix = after_fix.unwrap_or_default();
        format!(
            "| [{name}]({report}) | {language} | {attempts} | {} | {} |\n",
            verdict(&self.hunt),
            after_fix.trim_end()
        )
    }

    fn reports(&self, scratch: &Path) -> String {
        let mut text = format!("\n### {}\n\n{}\n", self.case.name, self.case.cause);
        for (version, hunt) in [("before", Some(&self.hunt)), ("after", self.after_fix.as_ref())] {
            let Some(hunt) = hunt.filter(|hunt| !verdict(hunt).is_empty()) else { continue };
            let _ = writeln!(text, "\nThe hunt {version} the fix:\n");
            let lines = hunt.said.iter().filter(|line| !line.contains(&*scratch.to_string_lossy()));
            let from_verdict = lines.skip_while(|line| hunt.error.is_none() && !line.contains(" failed: "));
            for line in from_verdict.take(LINES_MAX) {
                let _ = writeln!(text, "    {}", without_folders(line.trim_end()));
            }
        }
        text
    }
}

/// Shortens absolute paths, which mean nothing on another machine, to their last parts.
fn without_folders(line: &str) -> String {
    let shorten = |word: &str| match word.split_once('/').zip(word.rsplit_once('/')) {
        Some(((before, _), (_, name))) if !name.is_empty() && !before.ends_with(char::is_alphanumeric) => {
            format!("{before}{name}")
        }
        _ => word.to_owned(),
    };
    line.split(' ').map(shorten).collect::<Vec<_>>().join(" ")
}

pub(in crate::bench) fn names() -> Vec<&'static str> {
    CASES.iter().map(|case| case.name.as_str()).collect()
}

pub(in crate::bench) fn measure(paths: &Paths, options: &Options, machine: &Machine) -> Result<String> {
    let hunter = Hunter::new("relive", &paths.relive, paths)?;
    let time = if options.small { TIME_SMALL } else { TIME };
    let mut rows = Vec::new();
    for case in CASES.iter().filter(|case| options.only.as_ref().is_none_or(|only| *only == case.name)) {
        let row = Row::measure(case, &hunter, time)?;
        eprint!("{}{}", row.line(), row.reports(&paths.scratch));
        rows.push(row);
    }
    let [idle, busy, hunted] =
        std::array::from_fn(|index| rows.iter().filter(|row| row.attempts[index].failed_after.is_some()).count());
    let mut text = title("A hunt and a loop on real flaky tests", options, machine);
    write!(
        text,
        "\nEach test of [flaky.toml](../workloads/hunt/flaky.toml) runs for up to {} s in a loop, in a loop beside one busy \
         loop for each processor, and under `relive hunt --why` with a random seed. A cell has the first failure, or the \
         number of runs that passed. A test that the hunt has caught is hunted again after its fix, if a registry has that \
         version. Each cell is one sample, so a rare failure may come in one run of the benchmark and not in the next.\n\n\
         Of {} tests, the loop made {idle} fail, the loop beside busy loops {busy}, and the hunt {hunted}.\n",
        time.as_secs(),
        rows.len()
    )?;
    text += &head("test | language | loop | busy loop | hunt | verdict | hunt after the fix");
    text.extend(rows.iter().map(Row::line));
    text += "\n## Causes and reports\n\nThe causes are model-labelled, from the fixes. A loop or a hunt may have found \
             another fault of the same test.\n";
    text.extend(rows.iter().map(|row| row.reports(&paths.scratch)));
    Ok(text)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn each_case_has_its_own_name() {
        let names = super::names();
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
    }

    #[test]
    fn only_absolute_paths_lose_their_folders() {
        assert_eq!(super::without_folders("a/b.c:1  x / y // in (/d/e/f.js:2)"), "a/b.c:1  x / y // in (f.js:2)");
    }
}
