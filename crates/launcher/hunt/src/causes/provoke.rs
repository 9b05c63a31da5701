//! Looks for a stall that brings about a failure which came without one.

use super::Decided;
use super::changes::explain;
use super::confirm::{confirm, trial};
use crate::own_cost::end_of;
use crate::recorder::{Inputs, Logged, Recorder};
use crate::stalls::{Log, Made, Stalls};
use crate::trials::{Files, Stop, Verdict};
use relive_trace::script::source;
use relive_trace::stalls::Action;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// New plans are drawn for this many trials, and for more as long as that takes little time.
const TRIALS: Range<u64> = 40..200;
const LITTLE_TIME: Duration = Duration::from_secs(10);
const PLAIN_RUNS_MAX: u32 = 12;
/// The most plans that go on to an explanation.
const ATTEMPTS: u32 = 3;
const TRIES_PER_VISIT: u64 = 2;
/// Under clocks that are this much slower, relive's cost uses up hardly any of the program's time.
const CLOCK_DIVISOR: u32 = 16;

/// The source lines that a text names, in forms such as `a_test.go:61` and `"a.py", line 61`.
fn named_lines(text: &str) -> Vec<String> {
    let text = text.replace("\", line ", ":");
    let words = text.split(|letter: char| !letter.is_alphanumeric() && !"_-.:".contains(letter));
    let line_in = |word: &str| {
        let mut parts = word.split(':');
        let file = parts.next()?;
        let line: u32 = parts.next()?.parse().ok()?;
        file.rsplit_once('.')?.1.starts_with(char::is_alphabetic).then(|| format!("{file}:{line}"))
    };
    words.filter_map(line_in).collect()
}

fn lines_in(output: &[PathBuf; 2]) -> io::Result<Vec<String>> {
    let bytes = [end_of(&output[0])?, end_of(&output[1])?].join(&b'\n');
    Ok(named_lines(&String::from_utf8_lossy(&bytes)))
}

/// Tries stalls in a program that passes in one of a few plain runs.
pub(super) fn by_stalls(recorder: &mut Recorder<'_>) -> Result<Option<Box<Decided>>, Stop> {
    let inputs = recorder.inputs_from(&[source::RANDOM]);
    for _ in 0..PLAIN_RUNS_MAX {
        let plain = trial(recorder, &inputs, &[])?;
        if plain.verdict == Verdict::Passes {
            return search(recorder, &inputs, plain);
        }
    }
    Ok(None)
}

/// Whether a plain run fails if its clocks show what they showed in the failed run. No schedule would pass then.
pub(super) fn fails_by_times(recorder: &mut Recorder<'_>) -> Result<bool, Stop> {
    let inputs = recorder.inputs_from(&(0..source::COUNT).collect::<Vec<_>>());
    let mut readings = inputs.given.iter().flat_map(|given| &given.readings);
    Ok(readings.any(|reading| reading.source == source::MONOTONIC)
        && trial(recorder, &inputs, &[])?.verdict == Verdict::Fails)
}

/// Tries stalls in a program with a limit so tight that no recording keeps it, unless its clocks are slowed.
pub(super) fn under_slow_clocks(recorder: &mut Recorder<'_>) -> Result<Option<Box<Decided>>, Stop> {
    let inputs = recorder.inputs_from(&[source::RANDOM]);
    if trial(recorder, &inputs, &[])?.verdict != Verdict::Fails {
        return Ok(None);
    }
    let usual = recorder.plan.clock_divisor.replace(CLOCK_DIVISOR);
    let decided = trial(recorder, &inputs, &[]).and_then(|plain| match plain.verdict {
        Verdict::Passes => search(recorder, &inputs, plain),
        Verdict::Fails | Verdict::FailsDifferently => Ok(None),
    });
    recorder.plan.clock_divisor = usual;
    decided
}

fn search(recorder: &mut Recorder<'_>, inputs: &Inputs, plain: Logged) -> Result<Option<Box<Decided>>, Stop> {
    // A runner has one exit status for all failures, and a stall may break another assertion.
    let usual = lines_in(&plain.files.paths().output())?;
    let mut of_failure = lines_in(&recorder.found.output)?;
    of_failure.retain(|line| !usual.contains(line));
    let is_same = |files: &Files| -> io::Result<bool> {
        let mut lines = lines_in(&files.paths().output())?;
        lines.retain(|line| !usual.contains(line));
        Ok(lines.is_empty() == of_failure.is_empty() && lines.iter().all(|line| of_failure.contains(line)))
    };
    let mut stalls = Stalls::new(recorder.options.seed, Log::new(plain.visits, &plain.files.paths().trace()));
    let mut attempts_left = ATTEMPTS;
    // Nothing has held up the failed run for longer than it took.
    let max_stall =
        (recorder.options.max_stall / recorder.plan.clock_divisor.unwrap_or(1)).min(recorder.found.elapsed * 2);
    let longest = Action::Stall(max_stall.as_nanos() as u64);
    let at_old_place = recorder.found.made.first().filter(|made| made.stall().is_some());
    let mut first = at_old_place.map(|made| vec![made.visit.with(longest)]);
    let start = Instant::now();
    let trials_before = recorder.trials;
    for _ in 0..TRIALS.end {
        if recorder.trials - trials_before >= if start.elapsed() < LITTLE_TIME { TRIALS.end } else { TRIALS.start } {
            break;
        }
        let drawn = || Some(stalls.next(max_stall, &[], TRIES_PER_VISIT)?.changes);
        let Some(changes) = first.take().or_else(drawn) else { continue };
        let logged = trial(recorder, inputs, &changes)?;
        stalls.log.compare_with(&logged.visits);
        if logged.verdict != Verdict::Fails || !is_same(&logged.files)? {
            continue;
        }
        // Among so many plans, one confirmation could be luck.
        if confirm(recorder, inputs, &changes)?.is_some() {
            if let Some(decided) = explain(recorder, &Made::among(&logged.visits, &changes))?
                && is_same(&decided.failing)?
            {
                return Ok(Some(decided));
            }
            attempts_left -= 1;
            if attempts_left == 0 {
                break;
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    #[test]
    fn source_lines_are_told_from_times_and_addresses() {
        let text = "12:30:01 127.0.0.1:80 a_test.go:61: at x (/b/c.js:7:19) File \"/d/e.py\", line 9, in f(G.java:3)";
        assert_eq!(super::named_lines(text), ["a_test.go:61", "c.js:7", "e.py:9", "G.java:3"]);
    }
}
