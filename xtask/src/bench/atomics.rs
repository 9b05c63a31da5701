//! `cargo xtask bench --atomics`: whether the atomics level makes unrelated threads wait for each other.

use super::measure::{self, field};
use super::options::Options;
use super::{Paths, report, statistics};
use std::fmt::Write;
use std::process::Command;

const OPERATIONS: usize = 10_000_000;
/// The modes of `atomicmicro`, and what its threads do in each.
const MODES: [(&str, &str); 3] =
    [("own", "add to their own counters"), ("read", "load one flag"), ("shared", "add to one counter")];

/// The figures of one run.
struct Round {
    native: f64,
    recorded: f64,
    kilobytes: f64,
}

fn round(paths: &Paths, args: &[String]) -> Result<Round, String> {
    let program = paths.programs.join("atomicmicro");
    let native = field(&measure::run(Command::new(&program).args(args))?.0, "ns_per_op")?;
    paths.remove_trace();
    let mut record = paths.relive(&["record", "-q", "--level", "atomics", "-o"]);
    let recorded = field(&measure::run(record.arg(paths.trace()).arg("--").arg(&program).args(args))?.0, "ns_per_op")?;
    let stream = std::fs::metadata(paths.trace().join("p00000.trace")).map_err(|error| error.to_string())?;
    Ok(Round { native, recorded, kilobytes: stream.len() as f64 / 1000.0 })
}

/// Returns the report.
pub(super) fn measure(paths: &Paths, options: &Options, about: &str) -> Result<String, String> {
    let operations = if options.small { OPERATIONS / 100 } else { OPERATIONS };
    let mut table = String::new();
    for (mode, what) in MODES {
        for threads in std::iter::once(1).chain(options.threads.iter().copied()) {
            let args = [mode.to_owned(), threads.to_string(), operations.to_string()];
            let rounds: Vec<Round> = (0..options.runs).map(|_| round(paths, &args)).collect::<Result<_, _>>()?;
            let all = |figure: fn(&Round) -> f64| rounds.iter().map(figure).collect::<Vec<_>>();
            let time = |figure| report::ns(statistics::estimate(&all(figure)));
            let size = format!("{:.0}", statistics::median(&all(|it| it.kilobytes)));
            let cells = [time(|it| it.native), time(|it| it.recorded), size];
            let _ = writeln!(table, "| {what} | {threads} | {} |", cells.join(" | "));
        }
    }
    Ok(format!(
        "# Atomic operations at the atomics level

{about}

Each thread makes {operations} operations. The times are nanoseconds of processor time for one of them, as medians with
their intervals.
If relive made the threads share a lock or write to a common cache line, the recorded time would
grow with the second thread, as both times do for the common counter. The trace would also grow faster than the
number of threads, because it would have to order them.

| the threads | threads | native ns | recorded ns | trace, kB |
|---|---|---|---|---|
{table}"
    ))
}
