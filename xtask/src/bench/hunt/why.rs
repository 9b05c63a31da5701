//! Measures the explanations of a failure: `relive why` and `relive hunt --why`.

use super::guests::{SEEDS, build, list};
use super::runner::{GRACE, Hunter, ending, timed};
use super::{Result, head};
use crate::bench::Paths;
use crate::bench::options::Options;
use crate::bench::statistics::median;
use serde_json::Value;
use std::fmt::Write as _;

/// The seconds of `relive VERB trace`, which must exit with one of `statuses`.
fn seconds(paths: &Paths, verb: &str, statuses: &[i32]) -> Result<f64> {
    let (output, times) = timed(paths.relive(&[verb, "trace"]).current_dir(&paths.scratch), GRACE)?;
    if !output.status.code().is_some_and(|code| statuses.contains(&code)) {
        return Err(format!("relive {verb}: {}", ending(&output)).into());
    }
    Ok(times.wall)
}

fn hunt(paths: &Paths, hunter: &Hunter<'_>, words: &str) -> Result<Value> {
    let hunt = hunter.hunt(&paths.scratch, GRACE, &format!("-n 1000 {words} ./a.out"))?;
    match hunt.error {
        Some(error) => Err(format!("relive hunt {words}: {error}").into()),
        None => Ok(hunt.result),
    }
}

pub(super) fn answers(paths: &Paths, hunter: &Hunter<'_>) -> Result<String> {
    let mut text = "\n## `relive why`\n\nMedians of five alternating runs on the trace of a hunt.\n".to_owned();
    text += &head("program | replay | `why`");
    for guest in ["demo/eviction.c", "hunt/expired_observer.cpp"] {
        build(paths, guest, 2, None)?;
        if hunt(paths, hunter, "--seed 1")?["failure"].is_null() {
            return Err(format!("the hunt found no failure in {guest}").into());
        }
        let mut replays = Vec::new();
        let mut answers = Vec::new();
        for _ in 0..5 {
            replays.push(seconds(paths, "replay", &[139])?);
            answers.push(seconds(paths, "why", &[0, 66])?);
        }
        let _ = writeln!(text, "| `{guest}` | {:.2} s | {:.2} s |", median(&replays), median(&answers));
    }
    Ok(text)
}

pub(super) fn shrinking(paths: &Paths, hunter: &Hunter<'_>, options: &Options) -> Result<String> {
    let mut text = format!(
        "\n## `relive hunt --why`\n\nEach program in `guests/hunt` is built with `-O1`, and hunted with \
         `relive hunt --why -j 2 --seed S` for S in {SEEDS:?}. A dash means no failure in 1,000 runs, or no shrunk schedule.\n"
    );
    text += &head("program | runs to shrink the failure | preemptions left");
    for (guest, _) in list(options)? {
        eprintln!("{guest}");
        build(paths, &format!("hunt/{guest}"), 1, None)?;
        let results = SEEDS.iter().map(|seed| hunt(paths, hunter, &format!("--why -j2 --seed {seed}")));
        let results = results.collect::<Result<Vec<_>>>()?;
        let cell = |pointer| {
            let numbers = results.iter().map(|result| result.pointer(pointer).map_or("–".to_owned(), Value::to_string));
            numbers.collect::<Vec<_>>().join(", ")
        };
        let cells = ["/failure/why/runs", "/failure/why/schedule/preemptions"].map(cell);
        let _ = writeln!(text, "| `{guest}` | {} |", cells.join(" | "));
    }
    Ok(text)
}
