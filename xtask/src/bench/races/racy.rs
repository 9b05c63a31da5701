//! `cargo xtask bench --racy`: measures the race detector on race-free, racy and lock-free programs, beside
//! `ThreadSanitizer`.

use super::report::{cell, mean};
use super::times::{self, Bench, Kernel, Mode, PROGRAMS, Program};
use super::tools::{Build, Peer};
use crate::bench::Paths;
use crate::bench::options::Options;
use crate::bench::report::flat;
use crate::bench::statistics::median;
use std::error::Error;
use std::fmt::Write;
use std::path::Path;

const TSAN: Mode = Mode::Peer(Peer::TsanClang);
const MODES: [Mode; 3] = [Mode::Native, Mode::Races, TSAN];

const LOCK_FREE: [Program; 5] = [
    times::program("handover", "-n 4000000", "-n 400000", None),
    times::program("ring", "-n 1000000", "-n 100000", None),
    times::program("stealing", "-n 4000000", "-n 400000", None),
    times::program("channels", "-n 400000", "-n 40000", None),
    times::program("ranges", "-n 20000000", "-n 2000000", None),
];

/// The kernels without and with a race, an OpenMP program, and the lock-free programs.
pub(in crate::bench) fn programs() -> impl Iterator<Item = Program> {
    let racy = PROGRAMS.iter().map(|kernel| Program { flags: &["-DRACY"], races: true, ..*kernel });
    let openmp = Program { flags: &["-fopenmp"], ..times::program("omp_loops", "-s", "-s", None) };
    PROGRAMS.iter().copied().chain(racy).chain([openmp]).chain(LOCK_FREE)
}

/// Measures the programs and returns the report.
pub(in crate::bench) fn measure(
    paths: &Paths,
    options: &Options,
    about: &str,
    target: &Path,
) -> Result<String, Box<dyn Error>> {
    if let Some(why) = Peer::TsanClang.missing() {
        return Err(why.into());
    }
    let (built, peers) = (target.join("bench-racy"), [Peer::TsanClang]);
    let mut kernels = Vec::new();
    for program in programs().filter(|program| options.only.as_deref().is_none_or(|only| only == program.name)) {
        for build in [Build::Plain, Build::TsanClang] {
            program.build(build, &built)?;
        }
        kernels.push(times::measure(Bench { paths, options, peers: &peers, built: &built, program: &program }, &MODES));
    }
    Ok(format!(
        "# The race detector beside ThreadSanitizer\n\n{about}\n\n\
         A racy kernel is built with `-DRACY`, which adds a statistic without a lock to an inner loop (see \
         `workloads/README.md`). Programs run with {} threads; the last five are lock-free. Each figure is the user and system \
         time of all processes of a command, divided by that of the native run in the same round. Cells show the median \
         of {} rounds and its interval. `relive races` includes both replays and the report, but not the recording.\n\n{}",
        options.threads[0],
        options.runs,
        table(&kernels)
    ))
}

fn table(kernels: &[Kernel]) -> String {
    let mut text =
        "| program | native s | `relive races` | TSan, clang | relive / TSan |\n|---|---|---|---|---|\n".to_owned();
    let columns = [(Mode::Races, Mode::Native), (TSAN, Mode::Native), (Mode::Races, TSAN)];
    for kernel in kernels {
        let cells = columns.map(|(mode, base)| cell(&kernel.ratios(mode, base, |run| run.cpu)));
        let native = kernel.figures(Mode::Native, |run| run.cpu);
        let native = if native.is_empty() { "–".to_owned() } else { format!("{:.2}", median(&native)) };
        let _ = writeln!(
            text,
            "| {}{} | {native} | {} |",
            kernel.name,
            if kernel.races { ", racy" } else { "" },
            cells.join(" | ")
        );
    }
    let means = columns.map(|(mode, base)| mean(kernels, mode, base));
    let _ = writeln!(text, "| **geometric mean** | | {} |", means.join(" | "));
    for kernel in kernels {
        for remark in &kernel.remarks {
            let _ = write!(text, "\n- {}: {}\n", kernel.name, flat(remark));
        }
    }
    text
}
