//! `relive replay --search`: shows the progress of the search, and reports its result.

use super::args::ReplayArgs;
use super::divergence::{details, record_command, replay_command};
use crate::message;
use anyhow::{Context, Result, bail};
use indicatif::{ProgressBar, ProgressStyle};
use relive_search::{Searched, Status, Verdict, search};
use relive_timeline::printable;
use relive_trace::job::is_job;
use relive_trace::library::is_library;
use std::path::Path;
use std::time::{Duration, Instant};

/// The limit on the search without `--time`. Its expiry is reported.
const DEFAULT_TIME: Duration = Duration::from_mins(1);

/// Searches the trace in `folder`. Returns whether it is solved now.
pub(super) fn solves(folder: &Path, options: &ReplayArgs) -> Result<bool> {
    if is_job(folder) || is_library(folder) {
        bail!(
            "search {}: MPI jobs and library-level traces can't be searched; record with --level serial",
            folder.display()
        );
    }
    let replayer = crate::open::replayer(folder, options.allow())?;
    let bar = if options.quiet { ProgressBar::hidden() } else { ProgressBar::new(100) };
    bar.set_style(ProgressStyle::with_template("searching {wide_bar} {pos} % verified, attempt {msg}")?);
    let start = Instant::now();
    let searched = search(
        &replayer,
        start.checked_add(options.time.unwrap_or(DEFAULT_TIME)),
        options.checkpoint_memory,
        &mut |status| {
            bar.set_position(percent(status));
            bar.set_message(status.attempts.to_string());
        },
    );
    bar.finish_and_clear();
    let searched = searched.with_context(|| format!("search {}", folder.display()))?;
    let effort = format!("at attempt {}, after {:.1} s", searched.status.attempts, start.elapsed().as_secs_f64());
    let why = match &searched.verdict {
        Verdict::Solved => {
            report_solution(&searched, &effort, options);
            return Ok(true);
        }
        Verdict::Stopped => "the search was stopped".to_owned(),
        Verdict::Dense => "its races are too dense for a search".to_owned(),
        Verdict::Exhausted => "no order of the known races is left to try".to_owned(),
        Verdict::Unconfirmed(headline) => format!("the final replay diverged: {headline}"),
    };
    let status = &searched.status;
    message::say(format_args!("{} is not solved {effort}: {why}", folder.display()));
    message::say(format_args!(
        "the best attempt verified {} of {} events ({} %)",
        status.verified(),
        status.events,
        percent(status)
    ));
    list("the known races", &[searched.reordered, searched.others].concat(), options);
    if searched.verdict == Verdict::Stopped {
        message::say(format_args!(
            "to go on from there: {}",
            replay_command(folder, &["--search", "--time", "10m"], options)
        ));
    }
    let command = record_command(&replayer.recording().manifest, &["--level", "serial"]);
    message::say(format_args!("to record every context switch: {command}"));
    Ok(false)
}

/// The verified share of an unsolved trace, which may have failed after its last event.
fn percent(status: &Status) -> u64 {
    (status.verified() * 100 / status.events.max(1)).min(99)
}

fn report_solution(searched: &Searched, effort: &str, options: &ReplayArgs) {
    if options.quiet {
        return;
    }
    message::say(format_args!("solved {effort}; all commands now use this solution"));
    list("the order of these races mattered", &searched.reordered, options);
    if searched.reordered.is_empty() {
        message::say("it was enough to run one thread at a time; `relive races` lists the races");
    }
    message::say("this run agrees with everything recorded; values that nothing recorded may differ");
    if !searched.other_registers.is_empty() {
        let names = searched.other_registers.join(", ");
        message::say(format_args!("the crash has the recorded instruction and address, but other values in {names}"));
    }
}

fn list(title: &str, races: &[[String; 2]], options: &ReplayArgs) {
    let line = |[first, second]: &[String; 2]| {
        printable(if first == second { first.clone() } else { format!("{first} and {second}") })
    };
    if !races.is_empty() {
        message::say(format_args!("{title}:"));
        details(&races.iter().map(line).collect::<Vec<_>>(), options);
    }
}
