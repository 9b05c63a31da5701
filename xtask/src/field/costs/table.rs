//! Turns the times of `cargo xtask field --costs` into ratios and medians, and writes them as Markdown.

use super::{Row, Series};
use crate::bench::machine::Machine;
use crate::field::checks::Replayed;
use crate::field::report::as_code;
use crate::field::step::Times;
use crate::field::workload::Size;

/// A column's name, and its value in one run.
type Ratio = (&'static str, fn(&Times, &Replayed) -> f64);

const RATIOS: [Ratio; 6] = [
    ("record, CPU", |native, run| run.record.cpu / native.cpu),
    ("record, wall", |native, run| run.record.wall / native.wall),
    ("replay, CPU", |native, run| run.replay.cpu / native.cpu),
    ("replay, wall", |native, run| run.replay.wall / native.wall),
    ("replay over record, CPU", |_, run| run.replay.cpu / run.record.cpu),
    ("replay over record, wall", |_, run| run.replay.wall / run.record.wall),
];

/// The whole report.
pub(super) fn page(machine: &Machine, runs: u32, rows: &[Row]) -> String {
    let Machine { processors, processor, kernel, tools, revision, load, .. } = machine;
    let tables = Size::ALL.map(|size| {
        let lines: Vec<String> = rows.iter().filter(|row| row.size == size).map(line).collect();
        format!("{}\n{}", heading(size), lines.join("\n"))
    });
    let tables = tables.join("\n\n");
    let medians = medians(rows);
    let failures = failures(rows);
    let short_limit = Size::Short.limit();
    let long_limit = Size::Long.limit();
    format!(
        "# What recording and replaying real software cost

{processors} × {processor}, Linux {kernel}, revision {revision}, load average before {load}; \
`cargo xtask field --costs --runs {runs}`.
{tools}.

A figure without a unit is a time over that of the native run, unless its column names another base.

{medians}

{tables}

## Method

Each [workload](../workloads/field/workloads.toml) has two sizes. The short one is that of [the field test](field.md),
where the start of the program and of relive counts most. The long one gives the same programs work for at least 3 s of
native CPU time, and shows the steady state.

A native run of the short size first fills the page cache. One run then consists of a native run, a recording with
default flags and an empty cache, and the first replay of that recording. All run as an ordinary user whose network has
only loopback. Each ratio is taken within one run, and a cell has the median of the runs.

CPU time is the user and system time of all processes, relive's own included. The serial and syscall levels run one
thread at a time, so there the ratio of wall times grows with the number of processors that the native run uses.

A row has figures only if the recorded run has the exit status and the result of the native one, and its replay reaches
the end with the same standard output. Each gets {short_limit:?} in the short size, and {long_limit:?} in the long one.

{failures}
"
    )
}

/// The title and the head of the table of one size.
pub(super) fn heading(size: Size) -> String {
    format!("## The {} size\n\n{}", size.name(), head(&["workload", "level", "native, CPU", "native, wall"]))
}

fn head(first: &[&str]) -> String {
    let names = [first, &RATIOS.map(|(name, _)| name)].concat();
    format!("| {} |\n|{}", names.join(" | "), "---|".repeat(names.len()))
}

/// One row of such a table.
pub(super) fn line(row: &Row) -> String {
    let mut levels: Vec<String> = row.series.iter().map(level).collect();
    levels.dedup();
    let mut cells = vec![row.name.clone(), side_by_side(&levels)];
    let cpu = median(row.native.iter().map(|times| times.cpu));
    let wall = median(row.native.iter().map(|times| times.wall));
    cells.extend([cpu, wall].map(|seconds| seconds.map_or_else(|| number(None), |seconds| format!("{seconds:.2} s"))));
    for ratio in RATIOS {
        let figures: Vec<String> = row.series.iter().map(|series| number(figure(row, series, ratio))).collect();
        cells.push(side_by_side(&figures));
    }
    format!("| {} |", cells.join(" | "))
}

/// The medians of each size. With a baseline, both binaries' medians are over the same workloads.
pub(super) fn medians(rows: &[Row]) -> String {
    let mut lines = vec![format!("## Medians of the serial and syscall levels\n\n{}", head(&["size", "workloads"]))];
    for size in Size::ALL {
        let rows: Vec<&Row> = rows.iter().filter(|row| row.size == size && row.series.iter().all(is_serial)).collect();
        let Some(first) = rows.first() else { continue };
        let mut cells = vec![size.name().to_owned(), rows.len().to_string()];
        for ratio in RATIOS {
            let of_binary =
                |index| number(median(rows.iter().filter_map(|row| figure(row, &row.series[index], ratio))));
            cells.push(side_by_side(&(0..first.series.len()).map(of_binary).collect::<Vec<_>>()));
        }
        lines.push(format!("| {} |", cells.join(" | ")));
    }
    lines.join("\n")
}

/// The section that says why rows have no figures.
pub(super) fn failures(rows: &[Row]) -> String {
    let mut lines = Vec::new();
    for row in rows {
        for (series, binary) in row.series.iter().zip(["", ", baseline"]) {
            if let Err(fault) = series {
                lines.push(format!("- {}, {}{binary}: {}", row.name, row.size.name(), as_code(&fault.detail)));
            }
        }
    }
    format!("## Failures\n\n{}", if lines.is_empty() { "None.".to_owned() } else { lines.join("\n") })
}

fn level(series: &Series) -> String {
    match series {
        Ok(runs) => runs.first().map_or_default(|run| run.level.clone()),
        Err(fault) => format!("**{}**", fault.kind),
    }
}

/// Whether one thread ran at a time.
fn is_serial(series: &Series) -> bool {
    let level = level(series);
    level.starts_with("serial") || level == "syscall"
}

fn figure(row: &Row, series: &Series, (_, ratio): Ratio) -> Option<f64> {
    median(row.native.iter().zip(series.as_ref().ok()?).map(|(native, run)| ratio(native, run)))
}

fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let values: Vec<f64> = values.collect();
    if values.is_empty() { None } else { Some(crate::bench::statistics::median(&values)) }
}

fn number(value: Option<f64>) -> String {
    value.map_or_else(|| "–".to_owned(), |value| format!("{value:.2}"))
}

/// A cell with the baseline's text in brackets.
fn side_by_side(texts: &[String]) -> String {
    match texts {
        [relive, baseline] => format!("{relive} ({baseline})"),
        _ => texts.concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::{Replayed, Row, Series, Size, Times, failures, line, medians};
    use crate::field::checks::Fault;

    const NATIVE: Times = Times { cpu: 2.0, wall: 1.0 };

    /// Each replay takes 4 s of CPU time.
    fn runs(level: &str, record_seconds: &[f64]) -> Vec<Replayed> {
        let replay = Times { cpu: 4.0, wall: 3.0 };
        let run = |&cpu: &f64| Replayed { level: level.to_owned(), record: Times { cpu, wall: 6.0 }, replay };
        record_seconds.iter().map(run).collect()
    }

    fn row(series: Vec<Series>) -> Row {
        Row { name: "a".to_owned(), size: Size::Long, native: vec![NATIVE; 3], series }
    }

    #[test]
    fn a_row_has_the_medians_of_its_runs() {
        let row = row(vec![Ok(runs("serial", &[40.0, 5.0, 8.0]))]);
        assert_eq!(line(&row), "| a | serial | 2.00 s | 1.00 s | 4.00 | 6.00 | 2.00 | 3.00 | 0.50 | 0.50 |");
    }

    #[test]
    fn medians_leave_out_parallel_levels_and_failures_of_either_binary() {
        let timeout = Fault { kind: "timeout", detail: "no answer".to_owned() };
        let rows = [
            row(vec![Ok(runs("serial", &[4.0])), Ok(runs("serial", &[8.0]))]),
            row(vec![Ok(runs("syscall", &[6.0])), Ok(runs("syscall", &[12.0]))]),
            row(vec![Ok(runs("sync", &[2.0])), Ok(runs("sync", &[2.0]))]),
            row(vec![Ok(runs("serial", &[90.0])), Err(timeout)]),
        ];
        assert!(medians(&rows).contains("\n| long | 2 | 2.50 (5.00) | 6.00 (6.00) |"), "{}", medians(&rows));
        assert!(line(&rows[3]).starts_with("| a | serial (**timeout**) | 2.00 s | 1.00 s | 45.00 (–) |"));
        assert_eq!(failures(&rows), "## Failures\n\n- a, long, baseline: `no answer`");
    }
}
