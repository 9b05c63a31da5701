//! `cargo xtask bench --search`: how many diverging recordings `relive replay --search` solves, and how fast.

use super::measure::{run, run_for};
use super::options::Options;
use super::statistics::median;
use super::{Paths, environment};
use std::error::Error;
use std::process::{Command, Output};
use std::time::Duration;

/// The names that `--only` takes.
pub(super) const PARTS: &[&str] = &["guests", "length", "real"];
const GUESTS: [&str; 9] = [
    "stop_flag",
    "cleared_pointer",
    "print_once",
    "double_checked",
    "queue_length",
    "last_owner",
    "setting",
    "setting_behind_rwlock",
    "use_after_free",
];
/// A program is recorded at most this many times for each diverging recording that is wanted.
const RECORDINGS_PER_RUN: usize = 6;
const DIVERGED: Option<i32> = Some(125);
const HEAD: &str = "Each program is recorded with `--level sync` until enough replays have diverged. Each of those traces gets one \
search with the default 60 s. It counts as solved if a further replay succeeds. Times are medians of wall time over the \
solved traces, and the search includes the replay that it shows. The last column is for one serial recording.\n\n\
| program | recorded | diverged | solved | search | replay of the solution | search, in such replays | serial replay |\n\
|---|---|---|---|---|---|---|---|\n";

type Outcome<T> = Result<T, Box<dyn Error>>;

/// Runs a command that may fail, and returns its output and its seconds.
fn timed(command: &mut Command) -> Outcome<(Output, f64)> {
    let (output, sample) = run_for(command, Duration::from_mins(3))?;
    Ok((output, sample.wall))
}

/// Measures the chosen parts, and returns the report. `about` describes the machine and the command.
pub(super) fn measure(paths: &Paths, options: &Options, about: &str) -> Outcome<String> {
    let is_chosen = |part: &str| options.only.as_ref().is_none_or(|only| only == part);
    let mut report = format!("# What the search solves\n\n{about}\n\n{HEAD}");
    if is_chosen("guests") {
        for guest in GUESTS {
            report += &guest_row(paths, guest, "", options.runs)?;
        }
    }
    if is_chosen("length") {
        for scale in ["1", "10"] {
            report += &guest_row(paths, "setting", scale, options.runs)?;
        }
    }
    if is_chosen("real") {
        run(Command::new("sh").args(["-c", "seq 300000 | rev > numbers"]).current_dir(&paths.scratch))?;
        let words = ["--parallel=4", "-S128M", "numbers"].map(str::to_owned);
        let sort =
            || timed(paths.record("sort".as_ref(), &words).env("LC_ALL", "C").current_dir(&paths.scratch)).map(drop);
        report += &(row(paths, "`sort --parallel=4`, 300,000 lines", options.runs, &sort)? + " |\n");
        for server in ["memcached", "redis-server"] {
            let record = || Ok(environment::record_server(paths, server)?);
            report += &(row(paths, &format!("{server}, 100,000 requests"), options.runs, &record)? + " |\n");
        }
    }
    Ok(report)
}

fn guest_row(paths: &Paths, guest: &str, argument: &str, runs: usize) -> Outcome<String> {
    let program = paths.scratch.join(guest);
    let source = crate::run::root().join(format!("guests/search/{guest}.c"));
    run(Command::new("gcc").args(["-g", "-O1", "-pthread", "-o"]).arg(&program).arg(source))?;
    let words: Vec<_> = argument.split_whitespace().map(str::to_owned).collect();
    let cells = row(paths, format!("{guest} {argument}").trim(), runs, &|| {
        timed(&mut paths.record(&program, &words)).map(drop)
    })?;
    paths.remove_trace();
    timed(paths.relive(&["record", "--level", "serial", "-o"]).arg(paths.trace()).arg(&program).args(&words))?;
    Ok(format!("{cells} {:.2} s |\n", timed(&mut paths.replay())?.1))
}

/// All cells of a row but the last.
fn row(paths: &Paths, name: &str, runs: usize, record: &dyn Fn() -> Outcome<()>) -> Outcome<String> {
    let mut recorded = 0;
    let mut diverged = 0;
    let mut searches = Vec::new();
    let mut replays = Vec::new();
    while diverged < runs && recorded < runs * RECORDINGS_PER_RUN {
        paths.remove_trace();
        record()?;
        recorded += 1;
        if timed(&mut paths.replay())?.0.status.code() != DIVERGED {
            continue;
        }
        diverged += 1;
        let (searched, search) = timed(paths.replay().arg("--search"))?;
        let said = String::from_utf8_lossy(&searched.stderr);
        eprintln!("{name}: {}", said.lines().next().unwrap_or_default());
        if said.starts_with("relive: solved") {
            let (replayed, replay) = timed(&mut paths.replay())?;
            if replayed.status.code() == DIVERGED || replayed.stdout != searched.stdout {
                return Err(format!("a solved trace of {name} does not replay").into());
            }
            searches.push(search);
            replays.push(replay);
        }
    }
    let counts = format!("| {name} | {recorded} | {diverged} | {} |", searches.len());
    if searches.is_empty() {
        return Ok(counts + " | | |");
    }
    let [search, replay] = [searches, replays].map(|times| median(&times));
    Ok(format!("{counts} {search:.2} s | {replay:.2} s | {:.0} |", search / replay))
}
