//! `cargo xtask bench --log`: measures `relive log` with many rows, and with none.

use super::Paths;
use super::measure::{megabytes, run};
use super::options::Options;
use super::statistics::median;
use std::error::Error;
use std::fmt::Write as _;
use std::process::Command;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const GUEST: &str = "guests/log/cases.c";

/// Records the guest, which calls one function `calls` times.
fn record(paths: &Paths, level: &str, calls: u64) -> Result<()> {
    let _ = std::fs::remove_dir_all(paths.trace());
    let mut command = paths.relive(&["record", "-q", "--level", level, "-o"]);
    run(command.arg(paths.trace()).arg(paths.scratch.join("cases")).args(["threaded", &calls.to_string()]))?;
    Ok(())
}

/// The option for the guest's line that ends with this comment.
fn at_line(comment: &str) -> Result<String> {
    let source = std::fs::read_to_string(crate::run::root().join(GUEST))?;
    let index = source.lines().position(|line| line.ends_with(comment)).ok_or("the guest lacks a marked line")?;
    Ok(format!("--line=cases.c:{}", index + 1))
}

/// The cells for `relive log` with `option`. Each round has a replay too.
#[expect(clippy::cast_precision_loss, reason = "the rate is rounded anyway")]
fn cells(paths: &Paths, options: &Options, option: &str) -> Result<String> {
    let mut command = paths.relive(&["log", option]);
    command.arg(paths.trace());
    let mut rows = 0;
    let mut logs = Vec::new();
    let mut replays = Vec::new();
    for _ in 0..options.runs {
        let (printed, sample) = run(&mut command)?;
        rows = printed.lines().count();
        logs.push(sample.wall);
        replays.push(run(&mut paths.replay())?.1.wall);
    }
    let seconds = median(&logs);
    let rate = rows as f64 / seconds;
    let memory = megabytes(&command)?;
    Ok(format!("`{option}` | {rows} | {seconds:.2} s | {rate:.0} | {memory:.0} MB | {:.2} s", median(&replays)))
}

/// Returns the report. `about` describes the machine and the command.
pub(super) fn measure(paths: &Paths, options: &Options, about: &str) -> Result<String> {
    let source = crate::run::root().join(GUEST);
    run(Command::new("cc").args(["-g", "-pthread", "-o"]).arg(paths.scratch.join("cases")).arg(source))?;
    let mut report = format!(
        "# How fast `relive log` is\n\n{about}\n\nMedian wall times and peak memory for `{GUEST}`, which calls a function \
         of one line in a loop.\nThe times include the start. `log` always runs translated code, which a replay of the sync \
         level does not.\n\n| level | calls | option | rows | time | rows a second | memory | `relive replay` |\n\
         |---|---|---|---|---|---|---|---|\n"
    );
    let hit = at_line("// visited")? + ",number";
    let missed = at_line("// counted")?;
    for (level, calls, option) in [
        ("sync", 10_000, hit.as_str()),
        ("sync", 100_000, &hit),
        ("serial", 100_000, &hit),
        ("serial", 50_000, "--calls=visit"),
        ("serial", 100_000, "--writes=sink"),
        ("sync", 200_000_000, &missed),
        ("serial", 200_000_000, &missed),
    ] {
        let calls = if options.small { calls / 100 } else { calls };
        record(paths, level, calls)?;
        writeln!(report, "| {level} | {calls} | {} |", cells(paths, options, option)?)?;
    }
    Ok(report)
}
