//! `cargo xtask bench --debugger`: measures gdb's commands on a serial recording that replays for about five seconds.

use super::Paths;
use super::measure::{field, run};
use super::options::Options;
use super::statistics::median;
use std::error::Error;
use std::fmt::Write as _;
use std::process::Command;
use std::time::Instant;

/// The argument of the program.
const ROUNDS: u32 = 15_000;

/// What is measured, the commands that prepare for it, the command itself, and the project's target.
const MOVES: &[(&str, &[&str], &str, &str)] = &[
    ("`continue` to the crash", &["break main", "run", "delete"], "continue", "one replay"),
    ("`reverse-step` from the crash", &[], "reverse-step", "0.2 s"),
    ("`reverse-step` again", &[], "reverse-step", "0.2 s"),
    ("`reverse-continue` to a recent write", &["watch -l finished"], "reverse-continue", "1 s"),
    (
        "`reverse-continue` to a write at the start",
        &["delete", "goto end", "watch -l rounds"],
        "reverse-continue",
        "one replay",
    ),
    ("`continue` with a watchpoint", &["delete", "watch -l never_written"], "continue", "three replays"),
];

/// Runs all moves in one gdb. Returns their times in seconds, and gdb's line about the checkpoints.
fn session(paths: &Paths) -> Result<(Vec<f64>, String), Box<dyn Error>> {
    let mut command = paths.replay();
    command.args(["--gdb", "--gdb-batch"]);
    for (_, before, measured, _) in MOVES {
        let timed = format!(
            "python import time; t = time.time(); gdb.execute('{measured}'); print('timed seconds=%f' % (time.time() - t))"
        );
        command.args(before.iter().copied().chain([&*timed]).flat_map(|line| ["--gdb-command", line]));
    }
    let (text, _) = run(command.args(["--gdb-command", "pipe checkpoint | cat"]))?;
    let lines = text.lines().filter(|line| line.starts_with("timed "));
    let times = lines.map(|line| field(line, "seconds")).collect::<Result<Vec<_>, _>>()?;
    if times.len() != MOVES.len() || text.matches("Old value").count() != 2 {
        return Err(format!("gdb did not make all moves:\n{text}").into());
    }
    Ok((times, text.lines().rfind(|line| line.contains("checkpoints")).unwrap_or_default().to_owned()))
}

/// Returns the report. `about` describes the machine and the command.
pub(super) fn measure(paths: &Paths, options: &Options, about: &str) -> Result<String, Box<dyn Error>> {
    let (source, program) = (crate::run::root().join("guests/debugger/long_run.c"), paths.scratch.join("long_run"));
    run(Command::new("cc").args(["-g", "-pthread", "-o"]).arg(&program).arg(source))?;
    let rounds = if options.small { ROUNDS / 10 } else { ROUNDS };
    // The program crashes, so the exit status of these commands says nothing.
    paths
        .relive(&["record", "--level", "serial", "-o"])
        .arg(paths.trace())
        .arg(&program)
        .arg(rounds.to_string())
        .output()?;
    let (mut replays, mut sessions) = (Vec::new(), Vec::new());
    for _ in 0..options.runs {
        let start = Instant::now();
        paths.replay().output()?;
        replays.push(start.elapsed().as_secs_f64());
        sessions.push(session(paths)?);
    }
    let mut report = format!(
        "# How fast the debugger moves\n\n{about}\n\nMedian wall times for `guests/debugger/long_run.c`, in which two threads \
         write the watched counter {} times.\n\n| command | time | target |\n|---|---|---|\n| `relive replay` | {:.2} s | |\n",
        2 * rounds,
        median(&replays)
    );
    for (index, (name, .., target)) in MOVES.iter().enumerate() {
        let times: Vec<f64> = sessions.iter().map(|(times, _)| times[index]).collect();
        writeln!(report, "| {name} | {:.2} s | {target} |", median(&times))?;
    }
    writeln!(report, "\nAt the end, {}.", sessions.last().map_or("", |(_, line)| line))?;
    Ok(report)
}
