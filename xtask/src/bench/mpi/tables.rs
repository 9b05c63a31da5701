//! Formats the results of the MPI benchmark as Markdown tables.

use super::job::RANKS;
use super::{Results, Row, calls, memory, workloads};
use crate::bench::machine::Machine;
use crate::bench::options::Options;
use crate::bench::report::flat;
use crate::bench::statistics::{binomial, estimate, ratios};
use std::fmt::Write;

/// The whole report.
pub(super) fn markdown(results: &Results, machine: &Machine, options: &Options) -> String {
    let mut text = heading(machine, options);
    text += &table(
        "Workloads",
        "Times are those of the whole command, as ratios to the native run of the same round. \
         Sizes are those of all ranks together.",
        &[
            "workload",
            "native s",
            "order recording",
            "its replay",
            "default recording",
            "default trace MB",
            "MPI log bytes",
        ],
        &results.workloads,
        workload_cells,
    );
    text += &table(
        "Receives",
        "Each rank receives messages from itself; the figures are for one rank. The added time includes the \
         `MPI_Isend` and `MPI_Wait` of each message.",
        &["receive", "count", "added ns", "log bytes", "bytes per receive"],
        &results.receives,
        receive_cells,
    );
    text += &table(
        "Failed tests",
        "Consecutive failed tests are one record, so the log is only a few bytes longer than with a single failed test.",
        &["failed tests", "log bytes", "log bytes with one failed test"],
        &results.polls,
        poll_cells,
    );
    text += &table(
        "Peak resident memory",
        "The largest rank and the largest recorder, as the run gets longer and as the job grows.",
        &["ranks", "wildcard receives", "rank KiB", "recorder KiB"],
        &results.memory,
        memory_cells,
    );
    for failure in &results.failures {
        let _ = writeln!(text, "\nFAILED: {}", flat(failure));
    }
    text
}

fn heading(machine: &Machine, options: &Options) -> String {
    let Machine { date, processor, processors, kernel, tools, revision, load } = machine;
    let warning = "**Not a result**: too few rounds, small sizes, only a part, or another binary.\n\n";
    format!(
        "# The cost of recording MPI jobs\n\nMeasured on {date}.\n\n{}\
         - machine: {processors} × {processor}, Linux {kernel}\n- tools: {tools}\n\
         - revision {revision}, load average before: {load}\n- command: `cargo xtask bench {}`\n\
         - {RANKS} ranks, {} interleaved rounds; a time is the median and, in brackets, its {:.1} % interval\n",
        if options.is_full_run() { "" } else { warning },
        options.given,
        options.runs,
        100.0 * binomial(options.runs).1,
    )
}

/// A section whose first column is the implementation; empty if there are no rows.
fn table<T>(title: &str, about: &str, columns: &[&str], rows: &[Row<T>], cells: fn(&Row<T>) -> Vec<String>) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let rule = "---|".repeat(columns.len() + 1);
    let mut text = format!("\n## {title}\n\n{about}\n\n| MPI | {} |\n|{rule}\n", columns.join(" | "));
    for row in rows {
        let _ = writeln!(text, "| {} | {} |", row.implementation, cells(row).join(" | "));
    }
    text
}

fn workload_cells(row: &Row<workloads::Rounds>) -> Vec<String> {
    let rounds = &row.figures;
    let ratio = |seconds| with_interval(&ratios(seconds, &rounds.native_seconds), 3);
    let median = |values| estimate(values).map(|estimate| estimate.median);
    vec![
        row.case.to_owned(),
        with_interval(&rounds.native_seconds, 2),
        ratio(&rounds.record_seconds),
        ratio(&rounds.replay_seconds),
        ratio(&rounds.default_seconds),
        median(&rounds.default_bytes).map_or("–".to_owned(), |bytes| format!("{:.1}", bytes / 1e6)),
        median(&rounds.log_bytes).map_or("–".to_owned(), |bytes| format!("{bytes:.0}")),
    ]
}

fn receive_cells(row: &Row<calls::Receives>) -> Vec<String> {
    let calls::Receives { count, added_ns, log_bytes } = &row.figures;
    let bytes_each = format!("{:.3}", *log_bytes as f64 / *count as f64);
    vec![row.case.to_owned(), count.to_string(), with_interval(added_ns, 0), log_bytes.to_string(), bytes_each]
}

fn poll_cells(row: &Row<calls::Polls>) -> Vec<String> {
    let calls::Polls { failed_tests, log_bytes, baseline_bytes } = row.figures;
    [failed_tests, log_bytes, baseline_bytes].map(|number| number.to_string()).into()
}

fn memory_cells(row: &Row<memory::Growth>) -> Vec<String> {
    let memory::Growth { short, long } = &row.figures;
    [
        (short.ranks, long.ranks),
        (short.receives, long.receives),
        (short.rank_kib, long.rank_kib),
        (short.recorder_kib, long.recorder_kib),
    ]
    .map(|(short, long)| format!("{short} → {long}"))
    .into()
}

fn with_interval(values: &[f64], digits: usize) -> String {
    estimate(values)
        .map_or("–".to_owned(), |e| format!("{:.digits$} [{:.digits$}, {:.digits$}]", e.median, e.low, e.high))
}

#[cfg(test)]
mod tests {
    use super::{Row, workload_cells, workloads::Rounds};

    #[test]
    fn ratios_are_paired_and_a_failed_mode_has_no_figure() {
        let figures = Rounds {
            native_seconds: vec![1.0, 2.0, 4.0],
            record_seconds: vec![1.5, 2.0, 8.0],
            replay_seconds: vec![3.0],
            log_bytes: vec![10.0, 30.0, 20.0],
            ..Rounds::default()
        };
        assert_eq!(
            workload_cells(&Row { implementation: "MPICH", case: "halo", figures }),
            ["halo", "2.00 [1.00, 4.00]", "1.500 [1.000, 2.000]", "3.000 [3.000, 3.000]", "–", "–", "20"]
        );
    }
}
