//! `cargo xtask field --summary`: what recording and `races` cost on the same real programs, as a table and a chart.

use super::checks;
use super::options::Options;
use super::step::{Steps, Times};
use super::workload::{Size, Workload};
use crate::bench::machine::Machine;
use crate::bench::statistics::{geometric, median};
use crate::run::{Failure, Outcome, at, root};
use std::fmt::Write;
use std::path::Path;

/// Programs in C++, Rust and OpenMP that can be recorded both ways.
pub(super) const WORKLOADS: [&str; 5] = ["asio", "tbb", "tokio-release", "rayon-release", "eigen"];

/// Each use, and its arguments. A single run says little about a hunt, which `cargo xtask bench --hunt` measures.
const USES: [(&str, &str); 3] = [
    ("default recording", "record"),
    ("parallel recording", "record --level atomics"),
    ("races, with its recording", "races --live"),
];

/// For each use and round, the times over those of the native run.
type Ratios = [Vec<Times>; USES.len()];
const CLOCKS: [fn(&Times) -> f64; 2] = [|times| times.cpu, |times| times.wall];

fn measure(entry: &Workload, runs: u32, relive: &Path, folder: &Path) -> Outcome<Ratios> {
    let workload = entry.in_size(Size::Long);
    let failed = |what: &str| Failure::Other(format!("field: {}: {what}", workload.name));
    let steps = Steps::new(&folder.join(&workload.name), relive)?;
    let mut ratios = Ratios::default();
    for _ in 0..runs {
        let (native, _) = checks::run_natively_once(&workload, &steps)?.map_err(|fault| failed(&fault.detail))?;
        for ((_, words), ratios) in USES.iter().zip(&mut ratios) {
            let line = format!("RELIVE_TRACE_DIR=\"$RUN\"/trace exec \"$RELIVE\" {words} -- {}", workload.command);
            let ended = steps.run("use", &line, Size::Long.limit())?;
            if ended.status != Some(0) {
                return Err(failed(&format!("{words} ended with {:?}: {}", ended.status, ended.stderr)));
            }
            ratios.push(Times { cpu: ended.times.cpu / native.cpu, wall: ended.times.wall / native.wall });
            steps.remove_only_trace()?;
        }
    }
    Ok(ratios)
}

/// A paragraph on how much the processors slow each other, as two threads of one physical core do.
fn interference(steps: &Steps, processors: usize) -> Outcome<String> {
    const ROUNDS: usize = 9;
    let cpu_of_each = |copies: u32| {
        let line = format!("seq {copies} | xargs -P {copies} -I _ gzip -c \"$RELIVE\" >/dev/null");
        let ended = steps.run("gzip", &line, Size::Long.limit())?;
        match ended.status {
            Some(0) => Ok(ended.times.cpu / f64::from(copies)),
            _ => Err(Failure::Other(format!("field: gzip failed: {}", ended.stderr))),
        }
    };
    let mut ratios = Vec::new();
    for _ in 0..ROUNDS {
        ratios.push(cpu_of_each(processors as u32)? / cpu_of_each(1)?);
    }
    ratios.sort_by(f64::total_cmp);
    Ok(format!(
        "\n## Whether the processors slow each other\n\nWith a copy of `gzip` on each processor, a copy takes {:.2} times the \
         CPU time that it takes alone (the median of {ROUNDS} rounds, which range from {:.2} to {:.2}). A factor above 1 raises \
         the CPU time of a native run, but not of a run with one thread at a time, whose ratio is then too low by that factor.\n",
        median(&ratios),
        ratios[0],
        ratios[ROUNDS - 1]
    ))
}

/// Two bars for each use, on one linear scale.
fn chart(means: [[f64; 2]; USES.len()]) -> String {
    const LEFT: f64 = 190.0;
    let unit = 400.0 / means.as_flattened().iter().copied().fold(1.0, f64::max);
    let native = LEFT + unit;
    let mut svg = format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="720" height="190" font-family="sans-serif" font-size="14">
<title>The time of each use of relive, over that of a native run</title>
<rect width="720" height="190" fill="white"/>
<text x="{native:.0}" y="180" text-anchor="middle">native</text>
"#
    );
    for ((top, (name, _)), pair) in (12..).step_by(50).zip(USES).zip(means) {
        let _ = writeln!(svg, r#"<text x="180" y="{}" text-anchor="end">{name}</text>"#, top + 24);
        for (ratio, (y, colour, clock)) in
            pair.into_iter().zip([(top, "#2166ac", "CPU"), (top + 20, "#92c5de", "wall")])
        {
            let width = ratio * unit;
            let _ = writeln!(svg, r#"<rect x="{LEFT}" y="{y}" width="{width:.0}" height="18" fill="{colour}"/>"#);
            let _ =
                writeln!(svg, r#"<text x="{:.0}" y="{}">{ratio:.1} × {clock} time</text>"#, LEFT + width + 6.0, y + 14);
        }
    }
    let _ = writeln!(svg, r#"<path d="M{native:.0} 6V164" stroke="black" stroke-dasharray="3"/></svg>"#);
    svg
}

fn line(name: &str, pairs: [[f64; 2]; USES.len()]) -> String {
    format!("| {name} | {} |\n", pairs.map(|[cpu, wall]| format!("{cpu:.2} ({wall:.2})")).join(" | "))
}

/// Measures the workloads, prints the report, and stores it after a whole run.
pub(super) fn run(workloads: &[Workload], options: &Options, relive: &Path, folder: &Path) -> Outcome {
    let Machine { processors, processor, kernel, revision, load, .. } = Machine::describe();
    let runs = options.runs.unwrap_or(5);
    let mut text = format!(
        "# What the main uses cost\n\n{processors} × {processor}, Linux {kernel}, revision {revision}, load average before \
         {load}; `cargo xtask field --summary --runs {runs}`.\n\n![The geometric means](summary.svg)\n\n\
         Each [workload](../workloads/field/workloads.toml) runs in its long size, as an ordinary user, and its first round \
         has an empty cache. A cell has the CPU time of all processes over that of the native run in the same round, and in \
         brackets the same for the wall time. Both are medians of the rounds. No program here has a race.\n\n\
         | workload | {} |\n|---|---|---|---|\n",
        USES.map(|(name, words)| format!("{name}: `{words}`")).join(" | ")
    );
    let mut rows = Vec::new();
    for workload in workloads {
        let ratios = measure(workload, runs, relive, folder)?;
        let medians = ratios.map(|rounds| CLOCKS.map(|clock| median(&rounds.iter().map(clock).collect::<Vec<_>>())));
        print!("{}", line(&workload.name, medians));
        text += &line(&workload.name, medians);
        rows.push(medians);
    }
    let mean = |column: usize, clock: usize| {
        geometric(&rows.iter().map(|row| vec![row[column][clock]]).collect::<Vec<_>>())
            .expect("there is a workload")
            .median
    };
    let means = std::array::from_fn(|column| [mean(column, 0), mean(column, 1)]);
    text += &line("**geometric mean**", means);
    text += &interference(&Steps::new(&folder.join(&workloads[0].name), relive)?, processors)?;
    print!("\n{text}");
    if options.is_whole_run() {
        for (name, contents) in [("bench/summary.md", text), ("bench/summary.svg", chart(means))] {
            let path = root().join(name);
            std::fs::write(&path, contents).map_err(at(&path))?;
        }
    }
    Ok(())
}
