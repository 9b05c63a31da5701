//! Measures a healthy test suite in a native loop and under hunts.

use super::Result;
use super::runner::{GRACE, Hunt, Hunter, ending, timed};
use super::table::Suite;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

const FEWEST_NATIVE_RUNS: u64 = 3;

/// Some runs, and the CPU seconds of them all.
#[derive(Default)]
pub(super) struct Cost {
    pub(super) runs: u64,
    pub(super) cpu: f64,
}

impl Cost {
    fn add(&mut self, runs: u64, cpu: f64) {
        self.runs += runs;
        self.cpu += cpu;
    }

    /// Runs per CPU second.
    pub(super) fn rate(&self) -> f64 {
        self.runs as f64 / self.cpu
    }

    /// The CPU time of a run over that of a run of `base`. Without any run it is infinite, and so counts as the worst.
    pub(super) fn over(&self, base: &Self) -> f64 {
        base.rate() / self.rate()
    }
}

/// The totals of one binary's hunts of one command.
#[derive(Default)]
pub(super) struct Hunts {
    pub(super) cost: Cost,
    /// The wall time of all hunts, and the most runs that one has made at a time.
    pub(super) seconds: f64,
    pub(super) jobs: u64,
    /// Seconds from `--time` to the end.
    pub(super) late: f64,
    /// Older binaries report neither this nor the strategies.
    pub(super) dropped: Option<u64>,
    pub(super) strategies: BTreeMap<String, Cost>,
    /// How often each failure or error was reported.
    pub(super) alarms: BTreeMap<String, usize>,
}

impl Hunts {
    fn add(&mut self, hunt: &Hunt, time: Duration) {
        let failure = hunt.result["failure"]["description"].as_str();
        self.cost.add(hunt.result["passed"].as_u64().unwrap_or(0) + u64::from(failure.is_some()), hunt.times.cpu);
        self.seconds += hunt.result["seconds"].as_f64().unwrap_or(hunt.times.wall);
        self.jobs = self.jobs.max(hunt.result["jobs"].as_u64().unwrap_or(1));
        self.late = self.late.max(hunt.times.wall - time.as_secs_f64());
        if let Some(dropped) = hunt.result["dropped"].as_u64() {
            *self.dropped.get_or_insert(0) += dropped;
        }
        for strategy in hunt.result["strategies"].as_array().into_iter().flatten() {
            let cost = self.strategies.entry(strategy["name"].as_str().unwrap_or("?").to_owned()).or_default();
            cost.add(strategy["runs"].as_u64().unwrap_or(0), strategy["cpu_seconds"].as_f64().unwrap_or(0.0));
        }
        let error = hunt.error.as_ref().map(|error| format!("no verdict: {error}"));
        // A stall breaks the tight limits of a healthy suite too.
        let stall = if hunt.result["failure"]["changes"][0].is_null() { "" } else { ", after a stall" };
        if let Some(alarm) = error.or(failure.map(|failure| format!("{failure}{stall}"))) {
            *self.alarms.entry(alarm).or_default() += 1;
        }
    }
}

/// What one binary of relive made of a suite.
pub(super) struct Side {
    pub(super) name: &'static str,
    pub(super) runner: Hunts,
    /// The test program without its runner.
    pub(super) alone: Option<Hunts>,
}

/// The measurements of a suite.
pub(super) struct Row {
    pub(super) suite: &'static Suite,
    pub(super) native: Cost,
    pub(super) native_failures: u64,
    pub(super) sides: Vec<Side>,
}

pub(super) fn measure(suite: &'static Suite, folder: &Path, hunters: &[Hunter<'_>], time: Duration) -> Result<Row> {
    eprintln!("{}", suite.name);
    let (native, native_failures) = native_loop(folder, &suite.command, time / 6)?;
    let mut sides = Vec::new();
    for hunter in hunters {
        let runner = hunt_for(hunter, folder, &suite.command, time)?;
        eprintln!("  {}: {} runs, {:.1} times native", hunter.name, runner.cost.runs, runner.cost.over(&native));
        let alone = suite.binary.as_ref().map(|binary| hunt_for(hunter, folder, binary, time)).transpose()?;
        sides.push(Side { name: hunter.name, runner, alone });
    }
    Ok(Row { suite, native, native_failures, sides })
}

/// Returns the cost of the loop, and how many of its runs failed.
fn native_loop(folder: &Path, line: &str, time: Duration) -> Result<(Cost, u64)> {
    let words: Vec<_> = line.split(' ').collect();
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).current_dir(folder);
    // The first run fills the runner's caches.
    timed(&mut command, GRACE)?;
    let (mut cost, mut failures) = (Cost::default(), 0);
    let start = Instant::now();
    while cost.runs < FEWEST_NATIVE_RUNS || start.elapsed() < time {
        let (output, times) = timed(&mut command, GRACE)?;
        cost.add(1, times.cpu);
        if !output.status.success() {
            eprintln!("  native: {}", ending(&output));
            failures += 1;
        }
    }
    Ok((cost, failures))
}

/// A failure ends a hunt, so another one gets the rest of the time. Otherwise a figure could rest on a single run.
fn hunt_for(hunter: &Hunter<'_>, folder: &Path, command: &str, time: Duration) -> Result<Hunts> {
    hunter.warm_up(folder, command)?;
    let mut totals = Hunts::default();
    let (start, mut left, mut seed) = (Instant::now(), time, 1);
    while !left.is_zero() {
        let hunt = hunter.hunt(folder, left, &format!("--seed {seed} -- {command}"))?;
        totals.add(&hunt, left);
        let failure = &hunt.result["failure"];
        if failure.is_null() {
            break;
        }
        eprintln!("  {}: seed {}, {}: {}", hunter.name, failure["seed"], failure["strategy"], failure["description"]);
        seed += failure["run"].as_u64().unwrap_or(1);
        left = Duration::from_secs(time.saturating_sub(start.elapsed()).as_secs());
    }
    Ok(totals)
}
