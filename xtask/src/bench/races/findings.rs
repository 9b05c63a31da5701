//! Measures which races each tool finds and misses in programs whose races are known.

use super::cases::{self, Case};
use super::tools::{Build, Peer, RACES};
use crate::bench::Paths;
use crate::bench::isolated::{self, RunResult};
use crate::run::Outcome;
use std::fmt::Write;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// A run that takes longer is considered hung and is killed.
const LIMIT: Duration = Duration::from_mins(1);
/// Maximum number of runs per case. Most cases give the same result every time.
const RUNS_MAX: usize = 3;

/// A race detector. `None` is relive.
pub(super) type Tool = Option<Peer>;

/// The outcome of one run of a case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Nothing was reported.
    Quiet,
    /// A report names one of the racing lines, or something was reported in a case without a race.
    Reported,
    /// There are reports, but none names a racing line.
    Elsewhere,
    /// The tool or the program under it failed.
    Failed,
}

impl Verdict {
    fn failed(why: &str) -> Self {
        eprintln!("  {why}");
        Self::Failed
    }
}

/// The results of one case under one tool.
#[derive(Debug)]
pub(super) struct Finding {
    /// The tool.
    pub(super) tool: Tool,
    /// The name of the case.
    pub(super) case: String,
    /// Whether the case has a race.
    pub(super) races: bool,
    /// The outcome of each run.
    pub(super) runs: Vec<Verdict>,
}

impl Finding {
    /// The number of runs whose outcome satisfies `is`.
    fn count(&self, is: fn(&Verdict) -> bool) -> usize {
        self.runs.iter().filter(|run| is(run)).count()
    }
}

/// Runs every chosen case under every tool.
pub(super) fn measure(paths: &Paths, runs: usize, peers: &[Peer], built: &Path) -> Outcome<Vec<Finding>> {
    let tools: Vec<Tool> = std::iter::once(None).chain(peers.iter().copied().map(Some)).collect();
    let mut findings = Vec::new();
    for case in &cases::chosen()? {
        eprintln!("{}", case.name());
        let used = Build::ALL.into_iter().filter(|build| tools.iter().any(|tool| build_of(*tool) == *build));
        let ready: Vec<(Build, Outcome)> = used.map(|build| (build, case.build(build, built))).collect();
        for &tool in &tools {
            let failed = ready.iter().find(|(build, _)| *build == build_of(tool)).and_then(|r| r.1.as_ref().err());
            let runs = match failed {
                None => (0..runs.min(RUNS_MAX)).map(|_| outcome(paths, case, tool, built)).collect(),
                Some(why) => vec![Verdict::failed(&why.to_string())],
            };
            findings.push(Finding { tool, case: case.name(), races: case.races(), runs });
        }
    }
    Ok(findings)
}

fn build_of(tool: Tool) -> Build {
    tool.map_or(Build::Plain, Peer::build)
}

fn outcome(paths: &Paths, case: &Case, tool: Tool, built: &Path) -> Verdict {
    let ended = match tool {
        None => relive(paths, case, built),
        Some(peer) => {
            let mut command = peer.command(&case.program(peer.build(), built));
            isolated::run(command.args(case.arguments.split(' ')), LIMIT)
        }
    };
    paths.remove_trace();
    match ended {
        Ok(ended) => judge(case, tool, &ended),
        Err(why) => Verdict::failed(&why),
    }
}

fn relive(paths: &Paths, case: &Case, built: &Path) -> Result<RunResult, String> {
    let mut record = paths.relive(&["record", "-q", "--require-inputs", "-o"]);
    record.arg(paths.trace()).arg("--").arg(case.program(Build::Plain, built)).args(case.arguments.split(' '));
    let recorded = isolated::run(&record, LIMIT)?;
    if recorded.status != Some(case.status) {
        return Err(format!("record: {}", recorded.summary()));
    }
    let mut races: Command = paths.relive(&["races", "-q"]);
    isolated::run(races.arg(paths.trace()), LIMIT)
}

fn judge(case: &Case, tool: Tool, ended: &RunResult) -> Verdict {
    let reported = tool.map_or(ended.status == Some(RACES), |peer| peer.reported(ended));
    let text = ended.text();
    if reported && (!case.races() || case.lines.iter().any(|line| names(&text, line))) {
        Verdict::Reported
    } else if reported {
        Verdict::Elsewhere
    } else if ended.status.is_some_and(|status| [0, RACES, case.status].contains(&status)) {
        Verdict::Quiet
    } else {
        Verdict::failed(&ended.summary())
    }
}

/// Whether `text` contains `FILE:LINE` with no further digit after it.
fn names(text: &str, line: &str) -> bool {
    text.match_indices(line).any(|(at, _)| !text[at + line.len()..].starts_with(|next: char| next.is_ascii_digit()))
}

/// Formats the findings as a Markdown table.
pub(super) fn markdown(findings: &[Finding]) -> String {
    if findings.is_empty() {
        return String::new();
    }
    let of = |races| {
        let names = findings.iter().filter(|f| f.tool.is_none() && f.races == races);
        names.count()
    };
    let mut text = format!(
        "\n## What each tool finds\n\n\
         For each program in `guests/races`, the first case with a race and the first without one in `expected.toml` \
         are used, except for debatable cases: {} with a race, {} without. relive's tests use the same programs, so \
         relive was built to pass them and the other tools were not. Runs per case: {}. A race counts as found \
         if a report names one of its source lines. The other tools run the program \
         directly and analyse the order that occurs; relive replays a recording that it made before. The \
         programs are written so that the same pairs race in every order that they can take. The table names a case by \
         its source file and its arguments. A tool has failed if it gave no answer. \
         `untranslated.c gs` uses the `gs` register, so relive can record it only with `--level sync`.\n\n\
         | tool | races found | missed | false positives | failed |\n|---|---|---|---|---|\n",
        of(true),
        of(false),
        findings.iter().map(|f| f.runs.len()).max().unwrap_or_default(),
    );
    let tools = std::iter::once(None).chain(Peer::ALL.map(Some));
    for tool in tools.filter(|tool| findings.iter().any(|f| f.tool == *tool)) {
        let _ = writeln!(text, "{}", finding_row(findings, tool));
    }
    text
}

fn tool_name(tool: Tool) -> &'static str {
    tool.map_or("**relive**", Peer::name)
}

fn finding_row(findings: &[Finding], tool: Tool) -> String {
    let (racing, silent): (Vec<&Finding>, Vec<&Finding>) =
        findings.iter().filter(|f| f.tool == tool).partition(|f| f.races);
    let reported = |f: &Finding| f.count(|v| *v == Verdict::Reported);
    let failed = |f: &Finding| f.count(|v| matches!(v, Verdict::Failed));
    let missed = |f: &Finding| f.runs.len() - reported(f) - failed(f);
    let found = racing.iter().filter(|f| reported(f) == f.runs.len()).count();
    let wrong = silent.iter().filter(|f| reported(f) > 0).count();
    let of_all: Vec<&Finding> = racing.iter().chain(&silent).copied().collect();
    format!(
        "| {} | {found} of {} | {} | {wrong} of {}{} | {} |",
        tool_name(tool),
        racing.len(),
        named(&racing, missed),
        silent.len(),
        Some(named(&silent, reported)).filter(|names| names != "–").map_or(String::new(), |names| format!(": {names}")),
        named(&of_all, failed),
    )
}

/// Lists the cases with a nonzero `count`, and adds the count unless it covers all runs.
fn named(findings: &[&Finding], count: impl Fn(&Finding) -> usize) -> String {
    let name = |f: &&Finding| {
        let (some, all) = (count(f), f.runs.len());
        match some {
            0 => None,
            _ if some == all => Some(format!("`{}`", f.case)),
            _ => Some(format!("`{}` ({some} of {all})", f.case)),
        }
    };
    let names: Vec<String> = findings.iter().filter_map(name).collect();
    if names.is_empty() { "–".to_owned() } else { names.join("; ") }
}

#[cfg(test)]
mod tests {
    use super::{Build, Command, LIMIT, Peer, cases, names};
    use crate::bench::measure;
    use std::path::{Path, PathBuf};

    fn build_for_tsan(name: &str, folder: &Path) -> PathBuf {
        let case = cases::chosen().unwrap().into_iter().find(|case| case.name() == name).unwrap();
        case.build(Build::TsanGcc, folder).unwrap();
        case.program(Build::TsanGcc, folder)
    }

    #[test]
    fn the_programs_allow_for_the_thread_and_the_annotations_of_tsan() {
        let folder = tempfile::tempdir().unwrap();
        let program = build_for_tsan("annotated.c function same", folder.path());
        for (object, status) in [("same", 0), ("other", 66)] {
            // Older versions of TSan cannot start on a kernel that randomises many address bits.
            let mut command = Command::new("setarch");
            command.arg("-R").arg(&program).args(["function", object]);
            let (output, _) = measure::run_for(&mut command, LIMIT).unwrap();
            assert_eq!(output.status.code(), Some(status), "{output:?}");
        }
    }

    #[test]
    fn tsan_ignores_libraries_only_in_openmp_programs() {
        let folder = tempfile::tempdir().unwrap();
        for (name, ignores) in [("openmp.c parallel right", true), ("spin.c held", false)] {
            let command = Peer::TsanGcc.command(&build_for_tsan(name, folder.path()));
            assert_eq!(command.get_envs().any(|(variable, _)| variable == "TSAN_OPTIONS"), ignores, "{name}");
        }
    }

    #[test]
    fn a_line_number_does_not_match_a_longer_number() {
        assert!(names("one() mutex.c:38 writes", "mutex.c:38"));
        assert!(names("mutex.c:380 then (mutex.c:38)", "mutex.c:38"));
        assert!(!names("mutex.c:380", "mutex.c:38"));
    }
}
