//! Formats the results of the library benchmark as one Markdown table.

use super::recorded::Program;
use crate::bench::machine::Machine;
use crate::bench::options::Options;
use crate::bench::report::flat;
use crate::bench::statistics::{Estimate, estimate, median, ratios};
use std::fmt::Write;

/// One figure, with its value in each round.
#[derive(serde::Serialize)]
pub(super) struct Row {
    program: String,
    figure: String,
    values: Vec<f64>,
    /// For a ratio of times: the denominators.
    plain_seconds: Vec<f64>,
}

impl Row {
    /// Each of `seconds` divided by the plain time of the same round.
    pub(super) fn ratio(program: &Program, figure: &str, seconds: &[f64], plain: &[f64]) -> Self {
        Self { plain_seconds: plain.to_vec(), ..Self::size(program, figure, ratios(seconds, plain)) }
    }

    pub(super) fn size(program: &Program, figure: &str, values: Vec<f64>) -> Self {
        Self { program: program.line(), figure: figure.to_owned(), values, plain_seconds: Vec::new() }
    }

    fn line(&self) -> Option<String> {
        let Self { program, figure, values, plain_seconds } = self;
        let Estimate { median: value, low, high } = estimate(values)?;
        let plain = match median(plain_seconds) {
            _ if plain_seconds.is_empty() => String::new(),
            seconds if seconds < 1e-6 => format!("{:.1} ns", seconds * 1e9),
            seconds if seconds < 1e-3 => format!("{:.1} µs", seconds * 1e6),
            seconds => format!("{seconds:.2} s"),
        };
        let rounds = values.len();
        Some(format!("| `{program}` | {figure} | {rounds} | {plain} | {value:.3} [{low:.3}, {high:.3}] |\n"))
    }
}

/// The whole report.
pub(super) fn markdown(rows: &[Row], failures: &[String], machine: &Machine, options: &Options) -> String {
    let Machine { date, processor, processors, kernel, tools, revision, load } = machine;
    let warning = "**Not a result**: too few rounds, small sizes, only a part, or another binary.\n\n";
    let mut text = format!(
        "# The cost of the library level\n\nMeasured on {date}.\n\n{}\
         - machine: {processors} × {processor}, Linux {kernel}\n- tools: {tools}\n\
         - revision {revision}, load average before: {load}\n- command: `cargo xtask bench {}`\n\n\
         The programs are examples of relive-sync and relive-rpc. `lock_cost` and `layer_cost` are not recorded, and \
         time one access or call. The other times are those of the whole command. A ratio compares the runs of one \
         round. A value is the median of the rounds and, in brackets, its interval, which has at least 95 % from six \
         rounds on.\n\n\
         | program | figure | rounds | plain | value |\n|---|---|---|---|---|\n",
        if options.is_full_run() { "" } else { warning },
        options.given,
    );
    text.extend(rows.iter().filter_map(Row::line));
    for failure in failures {
        let _ = writeln!(text, "\nFAILED: {}", flat(failure));
    }
    text
}
