//! Measures the explanations of a failure: `relive why` and `relive hunt --why`.

use super::guests::{SEEDS, build, list};
use super::runner::{GRACE, Hunt, Hunter, ending, timed};
use super::{Result, head};
use crate::bench::Paths;
use crate::bench::options::Options;
use crate::bench::statistics::median;
use serde_json::Value;
use std::fmt::Write as _;

/// The tests in `guests/hunt/timing/waits.c` whose trials mostly sleep.
const SLEEPING: [&str; 4] = ["sleep", "limit", "server", "file"];

/// The seconds of `relive VERB trace`, which must exit with one of `statuses`.
fn seconds(paths: &Paths, verb: &str, statuses: &[i32]) -> Result<f64> {
    let (output, times) = timed(paths.relive(&[verb, "trace"]).current_dir(&paths.scratch), GRACE)?;
    if !output.status.code().is_some_and(|code| statuses.contains(&code)) {
        return Err(format!("relive {verb}: {}", ending(&output)).into());
    }
    Ok(times.wall)
}

fn hunt(paths: &Paths, hunter: &Hunter<'_>, words: &str) -> Result<Hunt> {
    let hunt = hunter.hunt(&paths.scratch, GRACE, &format!("-n 1000 {words}"))?;
    match &hunt.error {
        Some(error) => Err(format!("relive hunt {words}: {error}").into()),
        None => Ok(hunt),
    }
}

pub(super) fn answers(paths: &Paths, hunter: &Hunter<'_>) -> Result<String> {
    let mut text = "\n## `relive why`\n\nMedians of five alternating runs on the trace of a hunt.\n".to_owned();
    text += &head("program | replay | `why`");
    for guest in ["demo/eviction.c", "hunt/expired_observer.cpp"] {
        build(paths, guest, 2, None)?;
        if hunt(paths, hunter, "--seed 1 ./a.out")?.result["failure"].is_null() {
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

pub(super) fn shrinking(paths: &Paths, hunters: &[Hunter<'_>], options: &Options) -> Result<String> {
    let mut text = format!(
        "\n## `relive hunt --why`\n\nEach program in `guests/hunt` is built with `-O1`, and hunted with \
         `relive hunt --why --seed S` for S in {SEEDS:?}. The time is the median wall time from the failure to the end of the \
         report. A dash means no failure in 1,000 runs, or no shrunk schedule.\n"
    );
    let columns = hunters.iter().map(|it| format!("{0}: further runs | {0}: preemptions left | {0}: time", it.name));
    text += &head(&format!("program | {}", columns.collect::<Vec<_>>().join(" | ")));
    let sleeping = SLEEPING.map(|test| ("timing/waits.c".to_owned(), format!(" {test}")));
    let mut medians = vec![Vec::new(); hunters.len()];
    for (guest, argument) in list(options)?.into_iter().map(|(guest, _)| (guest, String::new())).chain(sleeping) {
        build(paths, &format!("hunt/{guest}"), 1, None)?;
        let mut line = format!("| `{guest}{argument}` |");
        for (hunter, medians) in hunters.iter().zip(&mut medians) {
            let hunts = SEEDS.iter().map(|seed| hunt(paths, hunter, &format!("--why --seed {seed} ./a.out{argument}")));
            let hunts = hunts.collect::<Result<Vec<_>>>()?;
            for pointer in ["/failure/why/runs", "/failure/why/schedule/preemptions"] {
                let numbers =
                    hunts.iter().map(|it| it.result.pointer(pointer).map_or("–".to_owned(), Value::to_string));
                let _ = write!(line, " {} |", numbers.collect::<Vec<_>>().join(", "));
            }
            let failed = hunts.iter().filter(|it| !it.result["failure"].is_null());
            let times: Vec<f64> =
                failed.filter_map(|it| Some(it.times.wall - it.result["seconds"].as_f64()?)).collect();
            let time = (!times.is_empty()).then(|| median(&times));
            line += &time.map_or(" – |".to_owned(), |time| format!(" {time:.2} s |"));
            medians.extend(time);
        }
        eprintln!("{line}");
        let _ = writeln!(text, "{line}");
    }
    text += "| median |";
    text.extend(medians.iter().map(|times| format!(" | | {:.2} s |", median(times))));
    Ok(text + "\n")
}
