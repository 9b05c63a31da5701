//! The command line of `cargo xtask field`.

use super::workload::Size;
use std::path::PathBuf;

pub(super) const USAGE: &str = "\
usage: cargo xtask field [OPTION…] [--recordings N | --parallel | --update] [NAME…]
       cargo xtask field [OPTION…] --costs [--baseline FILE] [--runs N] [--size short|long] [NAME…]
       cargo xtask field [OPTION…] --summary [--runs N] [NAME…]

Runs the workloads of workloads/field/workloads.toml, or the named ones, and installs their Debian packages. A run of
all workloads writes bench/field.md. Each step's output and the trace stay in target/field/NAME/run.

  --relive FILE    try this binary instead of a release build
  --reuse          do not build a workload again, unless its build commands have changed
  --commands       only print the folder and the command of each workload
  --recordings N   only record and replay, N times, each time with an empty cache
  --parallel       only try recordings with --level atomics
  --update         replace the rows of the named workloads in bench/field.md, which then says so

With --costs, it measures the CPU and wall time of recording and replay, in a short and a long size, and writes
target/field/costs.md. Each step's output stays in target/field/NAME/SIZE-relive, and so does a trace that fails.

  --baseline FILE  also measure this binary, and show its figures in brackets
  --runs N         report the medians of N runs; the default is one run, and five with --summary
  --size SIZE      measure only this size

With --summary, it measures both ways to record and `races` on a few workloads, and writes bench/summary.md with the README's chart.
";
/// The option with which the command starts itself in the namespace.
pub(super) const INSIDE: &str = "--inside-namespace";

/// What is done with each workload.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Task {
    #[default]
    Test,
    Recordings(u32),
    Parallel,
    Update,
    Costs,
    Summary,
}

#[derive(Default)]
pub(super) struct Options {
    pub(super) task: Task,
    pub(super) relive: Option<PathBuf>,
    pub(super) baseline: Option<PathBuf>,
    pub(super) runs: Option<u32>,
    size: Option<Size>,
    pub(super) names: Vec<String>,
    pub(super) reuses_builds: bool,
    pub(super) prints_commands: bool,
    pub(super) is_inside: bool,
}

impl Options {
    /// Returns `None` for arguments that are unknown, or do not go together.
    pub(super) fn parse(args: &[String]) -> Option<Self> {
        let mut options = Self::default();
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            match arg.as_str() {
                "--recordings" if options.task == Task::Test => {
                    options.task = Task::Recordings(args.next()?.parse().ok()?);
                }
                "--parallel" if options.task == Task::Test => options.task = Task::Parallel,
                "--update" if options.task == Task::Test => options.task = Task::Update,
                "--costs" if options.task == Task::Test => options.task = Task::Costs,
                "--summary" if options.task == Task::Test => options.task = Task::Summary,
                "--relive" => options.relive = Some(args.next()?.into()),
                "--baseline" => options.baseline = Some(args.next()?.into()),
                "--runs" => options.runs = Some(args.next()?.parse().ok()?),
                "--size" => {
                    let name = args.next()?;
                    options.size = Some(Size::ALL.into_iter().find(|size| size.name() == name)?);
                }
                "--reuse" => options.reuses_builds = true,
                "--commands" => options.prints_commands = true,
                INSIDE => options.is_inside = true,
                _ if arg.starts_with('-') => return None,
                _ => options.names.push(arg.clone()),
            }
        }
        let needs_costs = options.baseline.is_some()
            || options.runs.is_some() && options.task != Task::Summary
            || options.size.is_some();
        if needs_costs && options.task != Task::Costs || options.runs == Some(0) {
            return None;
        }
        if options.task == Task::Update && (options.names.is_empty() || options.relive.is_some()) {
            return None;
        }
        Some(options)
    }

    /// The sizes to run.
    pub(super) fn sizes(&self) -> Vec<Size> {
        match (self.task, self.size) {
            (Task::Costs, Some(size)) => vec![size],
            (Task::Costs, None) => Size::ALL.to_vec(),
            (Task::Summary, _) => vec![Size::Long],
            _ => vec![Size::Short],
        }
    }

    /// Whether the run covers everything, and only this revision, so that it may replace the stored report.
    pub(super) fn is_whole_run(&self) -> bool {
        self.names.is_empty() && self.size.is_none() && self.relive.is_none() && self.baseline.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::Options;

    fn parse(line: &str) -> Option<Options> {
        Options::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn only_a_whole_run_replaces_a_report() {
        for line in ["", "--costs", "--costs --runs 3 --reuse"] {
            assert!(parse(line).unwrap().is_whole_run(), "{line}");
        }
        for line in ["java", "--relive a", "--costs --size long", "--costs --baseline a"] {
            assert!(!parse(line).unwrap().is_whole_run(), "{line}");
        }
    }

    #[test]
    fn wrong_arguments_are_refused() {
        for line in ["--size long", "--costs --size huge", "--costs --runs 0", "--costs --recordings 2", "--relive"] {
            assert!(parse(line).is_none(), "{line}");
        }
    }
}
