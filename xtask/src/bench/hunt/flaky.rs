//! `cargo xtask bench --flaky`: which real flaky tests a loop catches, which a hunt catches, and what the hunt says.

use super::looping::{Failure, TestProgram};
use super::runner::{Hunt, Hunter};
use super::{Machine, Options, Paths, Result, head, table, title};
use regex_lite::Regex;
use serde::Deserialize;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

const TABLE: &str = include_str!("../../../../workloads/hunt/flaky.toml");
/// The name with which `--only` selects the cases that relive was tuned on. They are left out otherwise.
const TUNED: &str = "tuned";
/// What each loop and each hunt gets.
const TIME: Duration = Duration::from_secs(20);
const TIME_SMALL: Duration = Duration::from_secs(3);
const SAMPLES: usize = 3;
/// The most lines that are shown of a hunt's report.
const LINES_MAX: usize = 24;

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
    failure: String,
    #[serde(default)]
    untouched: bool,
    prepare: String,
    command: String,
}

impl Case {
    fn folder(&self, version: &str) -> Result<PathBuf> {
        table::prepare(&format!("{}-{}", self.name, version.replace('/', "-")), &self.package, version, &self.prepare)
    }
}

/// A loop or a hunt, up to its first failure.
struct Sample {
    runs: u64,
    failure: Option<Failure>,
    /// Only the native runs of a hunt have failed.
    is_native: bool,
}

impl Sample {
    fn of_hunt(hunt: &Hunt) -> Self {
        let Hunt { result, printed, .. } = hunt;
        let failure = &result["failure"];
        let is_hang = failure["kind"] == "deadlock" || failure["kind"] == "timeout";
        let ending = if is_hang { "hang" } else { failure["description"].as_str().unwrap_or("") };
        let seconds = result["seconds"].as_f64().filter(|_| !failure.is_null());
        Self {
            runs: result["passed"].as_u64().unwrap_or(0),
            failure: seconds.map(|seconds| Failure { seconds, text: format!("{printed}\n{ending}") }),
            is_native: failure.is_null() && result["native"]["failed"].as_u64() > Some(0),
        }
    }

    fn of_loop(program: &TestProgram, jobs: u64, time: Duration) -> Result<Self> {
        let (runs, failure) = program.in_loops(jobs, time)?;
        Ok(Self { runs, failure, is_native: false })
    }

    fn is_reported(&self, reported: &Regex) -> bool {
        self.failure.as_ref().is_some_and(|failure| reported.is_match(&failure.text))
    }

    fn cell(&self, reported: &Regex) -> String {
        match &self.failure {
            Some(failure) if self.is_reported(reported) => format!("**{:.1} s**", failure.seconds),
            Some(_) => "other".to_owned(),
            None if self.is_native => "native".to_owned(),
            None => format!("({})", self.runs),
        }
    }
}

/// The samples of the loop, or of the hunt.
struct Side {
    samples: Vec<Sample>,
    /// One more on the fixed version, if one of them had the reported failure.
    after_fix: Option<Sample>,
}

impl Side {
    fn has_caught(&self) -> bool {
        self.after_fix.as_ref().is_some_and(|it| it.failure.is_none() && !it.is_native && it.runs > 0)
    }

    fn cells(&self, reported: &Regex) -> String {
        let samples: Vec<String> = self.samples.iter().map(|sample| sample.cell(reported)).collect();
        let after_fix = self.after_fix.as_ref().map_or("", |_| if self.has_caught() { "passes" } else { "fails" });
        format!("{} | {after_fix}", samples.join(", "))
    }
}

struct Row {
    case: &'static Case,
    reported: Regex,
    jobs: u64,
    looped: Side,
    hunted: Side,
    /// The first hunt that has had the reported failure, or else the first that has had any result.
    shown: Option<Hunt>,
}

fn verdict(hunt: &Hunt) -> String {
    let why = &hunt.result["failure"]["why"];
    let verdict = why["verdict"].as_str().unwrap_or("");
    let has_cause = verdict.starts_with("depends-on") || verdict == "missing-fence";
    if has_cause && why["confirmed"] != true { format!("{verdict}, unconfirmed") } else { verdict.to_owned() }
}

impl Row {
    fn measure(case: &'static Case, hunter: &Hunter<'_>, time: Duration, notes: &Path) -> Result<Self> {
        let (folder, reported) = (case.folder(&case.version)?, Regex::new(&case.failure)?);
        let program = TestProgram::of(&case.command, &folder, notes)?;
        // This run fills the caches.
        program.run()?;
        let words = format!("--why -- {}", case.command);
        let hunts = (0..SAMPLES).map(|_| hunter.hunt(&folder, time, &words)).collect::<Result<Vec<_>>>()?;
        let jobs = hunts.iter().filter_map(|hunt| hunt.result["jobs"].as_u64()).max().unwrap_or(1);
        let samples = (0..SAMPLES).map(|_| Sample::of_loop(&program, jobs, time)).collect::<Result<_>>()?;
        let mut looped = Side { samples, after_fix: None };
        let mut hunted = Side { samples: hunts.iter().map(Sample::of_hunt).collect(), after_fix: None };
        let is_checked =
            |side: &Side| case.fixed.as_ref().filter(|_| side.samples.iter().any(|it| it.is_reported(&reported)));
        if let Some(fixed) = is_checked(&looped) {
            let program = TestProgram::of(&case.command, &case.folder(fixed)?, notes)?;
            looped.after_fix = Some(Sample::of_loop(&program, jobs, time)?);
        }
        if let Some(fixed) = is_checked(&hunted) {
            let hunt = hunter.hunt(&case.folder(fixed)?, time, &format!("-- {}", case.command))?;
            hunted.after_fix = Some(Sample::of_hunt(&hunt));
        }
        let with_results = hunts.into_iter().filter(|hunt| hunt.error.is_some() || !hunt.result["failure"].is_null());
        let shown = with_results.min_by_key(|hunt| !Sample::of_hunt(hunt).is_reported(&reported));
        Ok(Self { case, reported, jobs, looped, hunted, shown })
    }

    fn is_explained(&self) -> bool {
        self.hunted.has_caught()
            && self.shown.as_ref().is_some_and(|it| it.result["failure"]["why"]["confirmed"] == true)
    }

    fn line(&self) -> String {
        let Case { name, report, language, .. } = self.case;
        let [looped, hunted] = [&self.looped, &self.hunted].map(|side| side.cells(&self.reported));
        let verdict = self.shown.as_ref().map_or_default(verdict);
        format!("| [{name}]({report}) | {language} | {} | {looped} | {hunted} | {verdict} |\n", self.jobs)
    }

    fn report(&self, scratch: &Path) -> String {
        let mut text = format!("\n### {}\n\n{}\n", self.case.name, self.case.cause);
        let Some(hunt) = &self.shown else { return text };
        let lines = hunt.said.iter().filter(|line| !line.contains(&*scratch.to_string_lossy()));
        text.push('\n');
        for line in lines.skip_while(|line| hunt.error.is_none() && !line.contains(" failed: ")).take(LINES_MAX) {
            let _ = writeln!(text, "    {}", without_folders(line.trim_end()));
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
    CASES.iter().map(|case| case.name.as_str()).chain([TUNED]).collect()
}

pub(in crate::bench) fn measure(paths: &Paths, options: &Options, machine: &Machine) -> Result<String> {
    let hunter = Hunter::new("relive", &paths.relive, paths)?;
    let time = if options.small { TIME_SMALL } else { TIME };
    let is_chosen = |case: &&Case| match options.only.as_deref() {
        None => case.untouched,
        Some(TUNED) => !case.untouched,
        Some(name) => name == case.name,
    };
    let mut rows = Vec::new();
    for case in CASES.iter().filter(is_chosen) {
        let row = Row::measure(case, &hunter, time, &paths.scratch.join("notes"))?;
        eprint!("{}{}", row.line(), row.report(&paths.scratch));
        rows.push(row);
    }
    let count = |holds: fn(&Row) -> bool| rows.iter().filter(|row| holds(row)).count();
    let mut text = title("A hunt and a loop on real flaky tests", options, machine);
    write!(
        text,
        "\nEach test of [flaky.toml](../workloads/hunt/flaky.toml) gets {SAMPLES} hunts with `relive hunt --why --time {0}s` \
         and random seeds, and {SAMPLES} native loops of {0} s. A loop starts the built test program, as the hunt does, and \
         has as many jobs as the hunt had at most. Unless `--only` names others, these are the tests that relive had never \
         run when they were chosen.\n\n\
         A sample shows the time until the reported failure, or \"other\" for another failure, or \"native\" if only a \
         hunt's native runs failed, or the number of runs that passed in brackets. A test counts as *caught* if a sample had \
         the reported failure, and one more sample, after the published fix, had no failure of any kind.\n\n\
         Of {1} tests, the loop caught {2} and the hunt {3}. The hunt confirmed a cause for {4} of those. Without regard to \
         the fix, the loop had the reported failure of {5} tests, and the hunt of {6}.\n",
        time.as_secs(),
        rows.len(),
        count(|row| row.looped.has_caught()),
        count(|row| row.hunted.has_caught()),
        count(Row::is_explained),
        count(|row| row.looped.after_fix.is_some()),
        count(|row| row.hunted.after_fix.is_some()),
    )?;
    text += &head("test | language | jobs | loop | after the fix | hunt | after the fix | verdict");
    text.extend(rows.iter().map(Row::line));
    text += "\n## Causes and reports\n\nThe causes, and the patterns of the reported failures, are model-labelled, from the \
             fixes and the reports. Each cause is followed by the start of a hunt's report.\n";
    text.extend(rows.iter().map(|row| row.report(&paths.scratch)));
    Ok(text)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn each_case_has_its_own_name_and_a_valid_pattern() {
        for case in super::CASES.iter() {
            assert!(
                super::Regex::new(&case.failure).is_ok() && (case.fixed.is_some() || !case.untouched),
                "{}",
                case.name
            );
        }
        let names = super::names();
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
    }

    #[test]
    fn only_absolute_paths_lose_their_folders() {
        assert_eq!(super::without_folders("a/b.c:1  x / y // in (/d/e/f.js:2)"), "a/b.c:1  x / y // in (f.js:2)");
    }
}
