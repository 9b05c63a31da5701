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

/// What is measured, the commands that prepare for it, the command itself, and what gdb must print for it.
type Move = (&'static str, &'static [&'static str], &'static str, &'static str);

const MOVES: &[Move] = &[
    ("`continue` to the crash", &["break main", "run", "delete"], "continue", "SIGSEGV"),
    ("`reverse-step` from the crash", &[], "reverse-step", "sum"),
    ("`reverse-step` again", &[], "reverse-step", "sum"),
    ("`reverse-continue` to a recent write", &["watch -l finished"], "reverse-continue", "Old value"),
    (
        "`reverse-continue` to a write at the start",
        &["delete", "goto end", "watch -l rounds"],
        "reverse-continue",
        "Old value",
    ),
    ("`continue` with a watchpoint", &["delete", "watch -l never_written"], "continue", "SIGSEGV"),
];

const MOVES_IN_LOOPS: &[Move] = &[
    ("`reverse-next` over a one-line loop of 100,000 rounds", &["tbreak 16", "run"], "reverse-next", "total += 2"),
    ("a false condition, 5,000 hits backwards", &["break add if id == 195000"], "reverse-continue", "id=195000"),
];

/// Records `guests/debugger/NAME.c`.
fn record(paths: &Paths, name: &str, rounds: u32) -> Result<(), Box<dyn Error>> {
    let source = crate::run::root().join(format!("guests/debugger/{name}.c"));
    let program = paths.scratch.join(name);
    run(Command::new("cc").args(["-g", "-gno-column-info", "-pthread", "-o"]).arg(&program).arg(source))?;
    let _ = std::fs::remove_dir_all(paths.trace());
    // The program crashes, so the exit status says nothing.
    paths
        .relive(&["record", "--level", "serial", "-o"])
        .arg(paths.trace())
        .arg(&program)
        .arg(rounds.to_string())
        .output()?;
    Ok(())
}

fn add_rows(report: &mut String, moves: &[Move], sessions: &[(Vec<f64>, String)]) -> std::fmt::Result {
    for (index, (name, ..)) in moves.iter().enumerate() {
        let times: Vec<f64> = sessions.iter().map(|(times, _)| times[index]).collect();
        writeln!(report, "| {name} | {:.2} s |", median(&times))?;
    }
    Ok(())
}

/// Runs `moves` in one gdb. Returns their times in seconds, and gdb's line about the checkpoints.
fn session(paths: &Paths, moves: &[Move]) -> Result<(Vec<f64>, String), Box<dyn Error>> {
    let mut command = paths.replay();
    command.args(["--gdb", "--gdb-batch"]);
    for (_, before, measured, _) in moves {
        let timed = format!(
            "python import time; t = time.time(); gdb.execute('{measured}'); print('timed seconds=%f' % (time.time() - t))"
        );
        command.args(before.iter().copied().chain([&*timed]).flat_map(|line| ["--gdb-command", line]));
    }
    let (text, _) = run(command.args(["--gdb-command", "pipe checkpoint | cat"]))?;
    let lines = text.lines().filter(|line| line.starts_with("timed "));
    let times = lines.map(|line| field(line, "seconds")).collect::<Result<Vec<_>, _>>()?;
    let has_arrived = text.split("timed ").zip(moves).all(|(said, (.., wanted))| said.contains(wanted));
    if times.len() != moves.len() || !has_arrived {
        return Err(format!("gdb did not make all moves:\n{text}").into());
    }
    Ok((times, text.lines().rfind(|line| line.contains("checkpoints")).unwrap_or_default().to_owned()))
}

/// Returns the report. `about` describes the machine and the command.
pub(super) fn measure(paths: &Paths, options: &Options, about: &str) -> Result<String, Box<dyn Error>> {
    let rounds = if options.small { ROUNDS / 10 } else { ROUNDS };
    record(paths, "long_run", rounds)?;
    let (mut replays, mut sessions) = (Vec::new(), Vec::new());
    for _ in 0..options.runs {
        let start = Instant::now();
        paths.replay().output()?;
        replays.push(start.elapsed().as_secs_f64());
        sessions.push(session(paths, MOVES)?);
    }
    let mut report = format!(
        "# How fast the debugger moves\n\n{about}\n\nMedian wall times for `guests/debugger/long_run.c`, in which two threads \
         write the watched counter {} times.\n\n| command | time |\n|---|---|\n| `relive replay` | {:.2} s |\n",
        2 * rounds,
        median(&replays)
    );
    add_rows(&mut report, MOVES, &sessions)?;
    writeln!(report, "\nAt the end, {}.", sessions.last().map_or("", |(_, line)| line))?;
    record(paths, "rounds", 0)?;
    let sessions = (0..options.runs).map(|_| session(paths, MOVES_IN_LOOPS)).collect::<Result<Vec<_>, _>>()?;
    report += "\nFor `guests/debugger/rounds.c`:\n\n| command | time |\n|---|---|\n";
    add_rows(&mut report, MOVES_IN_LOOPS, &sessions)?;
    Ok(report)
}
