//! Measures the CPU time that a hunt needs for the known bugs in `guests/hunt`.

use super::runner::Hunter;
use super::{Result, head};
use crate::bench::Paths;
use crate::bench::measure::run;
use crate::bench::options::Options;
use crate::run::root;
use std::fmt::Write as _;
use std::process::Command;
use std::time::Duration;

pub(super) const SEEDS: [u64; 3] = [1, 1001, 2001];
/// One program for each compiler.
const SMALL: [&str; 3] = ["lock_table.rs", "pure_virtual.cpp", "transfer.c"];

/// The file name and the kind of bug of each program.
pub(super) fn list(options: &Options) -> Result<Vec<(String, String)>> {
    let table = std::fs::read_to_string(root().join("guests/hunt/guests.tsv"))?;
    let rows = table.lines().skip(1).map(|line| line.split('\t').collect::<Vec<_>>());
    let chosen = rows.filter(|row| !options.small || SMALL.contains(&row[0]));
    Ok(chosen.map(|row| (row[0].to_owned(), row[1].to_owned())).collect())
}

/// Runs a script in the scratch folder, with the repository as `$0`.
fn shell(paths: &Paths, script: &str) -> Result<()> {
    run(Command::new("sh").args(["-c", script]).arg(root()).current_dir(&paths.scratch))?;
    Ok(())
}

/// Builds `a.out` in the scratch folder, and links `object` into it.
pub(super) fn build(paths: &Paths, guest: &str, level: u32, object: Option<&str>) -> Result<()> {
    let (compiler, link) = match guest.rsplit('.').next() {
        Some("rs") => ("rustc --edition 2021 -Copt-level=", "-Clink-arg="),
        Some("cpp") => ("c++ -pthread -O", ""),
        _ => ("cc -pthread -O", ""),
    };
    let object = object.map_or_default(|object| format!("{link}{object}"));
    shell(paths, &format!(r#"{compiler}{level} -g -o a.out "$0"/guests/{guest} {object}"#))
}

pub(super) fn plain(paths: &Paths, hunters: &[Hunter<'_>], options: &Options) -> Result<String> {
    Ok(format!("\n## The programs in `guests/hunt`\n\n{}", measure(paths, hunters, options, None)?))
}

pub(super) fn with_prelude(paths: &Paths, hunters: &[Hunter<'_>], options: &Options) -> Result<String> {
    shell(paths, r#"cc -O1 -g -fPIC -c "$0"/workloads/hunt/prelude.c"#)?;
    let table = measure(paths, hunters, options, Some("prelude.o"))?;
    Ok(format!("\n## After a hot prelude\n\nTwo threads make ten million atomic additions before `main`. {table}"))
}

fn measure(paths: &Paths, hunters: &[Hunter<'_>], options: &Options, object: Option<&str>) -> Result<String> {
    let mut text = format!(
        "Each program is built with `-O1`, and hunted with `relive hunt --time {}s --seed S` for S in {SEEDS:?}. CPU time \
         is the total of these hunts. A dash means no failure, and the time is then a lower bound.\n",
        options.time.as_secs()
    );
    let columns: Vec<_> =
        hunters.iter().map(|hunter| format!("{0}: runs to the failure | {0}: CPU time", hunter.name)).collect();
    text += &head(&format!("program | kind of bug | {}", columns.join(" | ")));
    let guests = list(options)?;
    let mut totals = vec![(0, 0.0); hunters.len()];
    for (guest, kind) in &guests {
        build(paths, &format!("hunt/{guest}"), 1, object)?;
        let mut line = format!("| `{guest}` | {kind} |");
        for (hunter, (found, total)) in hunters.iter().zip(&mut totals) {
            let (runs, cpu) = until_failure(paths, hunter, options.time)?;
            *found += runs.iter().flatten().count();
            *total += cpu;
            let runs: Vec<_> = runs.iter().map(|run| run.map_or("–".to_owned(), |run| run.to_string())).collect();
            let _ = write!(line, " {} | {cpu:.2} s |", runs.join(", "));
        }
        eprintln!("{line}");
        let _ = writeln!(text, "{line}");
    }
    text += "| total | |";
    for (found, total) in totals {
        let _ = write!(text, " {found} of {} found | {total:.1} s |", guests.len() * SEEDS.len());
    }
    Ok(text + "\n")
}

/// Returns the number of the failed run for each seed, and the CPU seconds of all hunts.
fn until_failure(paths: &Paths, hunter: &Hunter<'_>, time: Duration) -> Result<(Vec<Option<u64>>, f64)> {
    // The program itself might hang.
    hunter.warm_up(&paths.scratch, "true")?;
    let (mut runs, mut cpu) = (Vec::new(), 0.0);
    for seed in SEEDS {
        let hunt = hunter.hunt(&paths.scratch, time, &format!("--seed {seed} ./a.out"))?;
        if let Some(error) = &hunt.error {
            eprintln!("  {}: seed {seed}: {error}", hunter.name);
        }
        // No bug here ends in a timeout, so that would be relive's own slowness.
        let failure = &hunt.result["failure"];
        runs.push(if failure["kind"] == "timeout" { None } else { failure["run"].as_u64() });
        cpu += hunt.times.cpu;
    }
    Ok((runs, cpu))
}
