//! The tables of the healthy suites.

use super::head;
use super::suites::{Row, Side};
use crate::bench::statistics::median;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

/// For each label, the ratio and the name of each suite.
type Ratios<'a> = BTreeMap<String, Vec<(f64, &'a str)>>;

pub(super) fn markdown(rows: &[Row], time: Duration) -> String {
    let introduction = format!(
        "\n## Healthy suites\n\nEach suite of `workloads/hunt/suites.toml` runs in a native loop and under \
         `relive hunt --time {}s`, each after one run that fills the caches. CPU time is that of all processes, with the \
         hunt's set-up and analyses. A dropped run costs time and does not count. After a failure, a new hunt gets the \
         rest of the time.\n",
        time.as_secs()
    );
    [introduction, rates(rows), strategies(rows), runners(rows), alarms(rows)].concat()
}

fn sides(rows: &[Row]) -> impl Iterator<Item = (&Row, &Side)> {
    rows.iter().flat_map(|row| row.sides.iter().map(move |side| (row, side)))
}

fn rates(rows: &[Row]) -> String {
    let mut text = head(
        "suite | language | binary | native runs per CPU second | hunted runs per CPU second | ratio | jobs \
         | runs a minute | end after `--time` | dropped | false alarms | native failures",
    );
    let mut ratios = Ratios::new();
    for (Row { suite, native, native_failures, .. }, Side { name, runner, .. }) in sides(rows) {
        let ratio = runner.cost.over(native);
        ratios.entry((*name).to_owned()).or_default().push((ratio, &suite.name));
        let _ = writeln!(
            text,
            "| {} {} | {} | {name} | {:.2} | {:.3} | {ratio:.1} | {} | {:.0} | {:.1} s | {} | {} | {native_failures} |",
            suite.name,
            suite.version,
            suite.language,
            native.rate(),
            runner.cost.rate(),
            runner.jobs,
            runner.cost.runs as f64 * 60.0 / runner.seconds,
            runner.late,
            runner.dropped.map_or("–".to_owned(), |dropped| dropped.to_string()),
            runner.alarms.values().sum::<usize>(),
        );
    }
    text + &summary("binary", &ratios)
}

fn summary(columns: &str, ratios: &Ratios<'_>) -> String {
    let mut text = head(&format!("{columns} | suites | median ratio | worst ratio"));
    for (label, suites) in ratios {
        let values: Vec<f64> = suites.iter().map(|(ratio, _)| *ratio).collect();
        let Some((worst, suite)) = suites.iter().max_by(|a, b| a.0.total_cmp(&b.0)) else { continue };
        let _ = writeln!(text, "| {label} | {} | {:.1} | {worst:.1} ({suite}) |", values.len(), median(&values));
    }
    text
}

fn strategies(rows: &[Row]) -> String {
    let mut ratios = Ratios::new();
    for (row, side) in sides(rows) {
        for (strategy, cost) in side.runner.strategies.iter().filter(|(_, cost)| cost.runs > 0) {
            let label = format!("{strategy} | {}", side.name);
            ratios.entry(label).or_default().push((cost.over(&row.native), &row.suite.name));
        }
    }
    if ratios.is_empty() {
        return String::new();
    }
    format!(
        "\n### Strategies\n\nThe CPU time of a run over that of a native run.\n{}",
        summary("strategy | binary", &ratios)
    )
}

fn runners(rows: &[Row]) -> String {
    let mut lines = String::new();
    for (Row { suite, .. }, Side { name, runner, alone }) in sides(rows) {
        let Some(alone) = alone else { continue };
        let (with, without) = (runner.cost.rate().recip(), alone.cost.rate().recip());
        let _ = writeln!(lines, "| {} | {name} | {with:.3} s | {without:.3} s | {:.1} |", suite.name, with / without);
    }
    if lines.is_empty() {
        return lines;
    }
    let head = head("suite | binary | `go test` | the program from `go test -c` | ratio");
    format!("\n### The cost of `go test`\n\nThe CPU time of a hunted run.\n{head}{lines}")
}

fn alarms(rows: &[Row]) -> String {
    let mut lines = String::new();
    for (row, Side { name, runner, alone }) in sides(rows) {
        let native = format!("{} of {}", row.native_failures, row.native.runs);
        for (hunts, note) in [(Some(runner), ""), (alone.as_ref(), ", without its runner")] {
            for (alarm, count) in hunts.iter().flat_map(|hunts| &hunts.alarms) {
                let alarm = alarm.replace('|', "\\|").replace('\n', " ");
                let _ = writeln!(lines, "| {}{note} | {name} | {alarm} | {count} | {native} |", row.suite.name);
            }
        }
    }
    if lines.is_empty() {
        return "\n### False alarms\n\nNo hunt reported a failure.\n".to_owned();
    }
    let head = head("suite | binary | report | hunts | native failures");
    format!("\n### False alarms\n\nEvery reported failure counts, although it may be a real flake.\n{head}{lines}")
}
