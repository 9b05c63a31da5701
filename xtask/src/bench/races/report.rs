//! Formats the race detector's benchmark results as Markdown, together with their targets.

use super::times::{HELGRIND_NEAR, Kernel, LIMIT, Mode, PROGRAMS, Run, VALGRIND_ROUNDS};
use super::tools::Peer;
use super::{Measured, findings};
use crate::bench::report::flat;
use crate::bench::statistics::{Estimate, estimate, geometric, median};
use std::fmt::Write;

/// The project's performance targets.
const GEOMETRIC_MAX: f64 = 5.0;
const OVER_HELGRIND_MIN: f64 = 10.0;
const EMPTY_MAX: f64 = 1.2;
const CPYTHON_MAX: f64 = 3.0;
const WORKING_SETS_MAX: f64 = 4.0;
const THREAD_BYTES_MAX: f64 = (64 << 20) as f64;
/// A higher load average means that other processes are using the machine.
const LOAD_MAX: f64 = 1.0;
const MIB: f64 = (1 << 20) as f64;

/// The whole report.
pub(super) fn markdown(measured: &Measured) -> String {
    let mut text = heading(measured);
    text += &targets(measured);
    text += &times(measured);
    text += &beside_valgrind(measured);
    text += &memory(measured);
    text += &remarks(measured);
    text += &findings::markdown(&measured.findings);
    text
}

fn heading(measured: &Measured) -> String {
    let m = &measured.machine;
    let threads = measured.threads;
    let mut doubts = String::new();
    if measured.preliminary {
        doubts += "**Preliminary, not a result**: too few runs, small sizes or only some programs.\n\n";
    }
    let load: Option<f64> = m.load.split(' ').next().and_then(|first| first.parse().ok());
    if load.is_some_and(|load| load > LOAD_MAX) {
        doubts += "**The machine was busy with other work**: CPU times are only approximate.\n\n";
    }
    format!(
        "# What the race detector costs and finds, {} on {}\n\n\
         {doubts}`{}`, {:.0} minutes. Rounds: {}, with Helgrind and DRD: {}. Helgrind runs in all rounds if it took \
         less than {HELGRIND_NEAR} times as long as `relive races` in the first ones.\n\n\
         - machine: {} × {}, Linux {}\n- tools: {}; {}\n\
         - revision {}, load average before {}, after {}\n\n\
         Each figure is the user and system time of all processes of a command, divided by that of the native run in \
         the same round. Compared runs are interleaved. Cells show the median and, in brackets, its interval (with few \
         rounds: minimum to maximum). {threads} threads. A run is killed after {} s of wall time, and its time so far \
         is shown as a lower bound (`>`).\n",
        m.date,
        m.host,
        measured.command,
        measured.minutes,
        measured.rounds,
        measured.rounds.min(VALGRIND_ROUNDS),
        m.processors,
        m.processor,
        m.kernel,
        m.tools,
        measured.versions,
        m.revision,
        m.load,
        measured.load_after,
        LIMIT.as_secs(),
    )
}

/// One row of the table of targets.
struct Line {
    what: String,
    target: String,
    reached: Option<f64>,
    shown: String,
    is_met: bool,
}

impl Line {
    fn at_most(what: impl Into<String>, reached: Option<f64>, bar: f64) -> Self {
        let shown = reached.map_or("–".to_owned(), |r| format!("{r:.3}"));
        Self {
            what: what.into(),
            target: format!("≤ {bar}"),
            reached,
            shown,
            is_met: reached.is_some_and(|r| r <= bar),
        }
    }
}

fn targets(measured: &Measured) -> String {
    let cpu = |run: &Run| run.cpu;
    let races = |k: &Kernel| k.ratios(Mode::Races, Mode::Native, cpu).0;
    let empty = |k: &Kernel| k.ratios(Mode::Empty, Mode::Native, cpu).0;
    let of_all = |of: &dyn Fn(&Kernel) -> Vec<f64>| {
        // A mean over only some of the kernels would not be comparable with the target.
        let series: Vec<Vec<f64>> = measured.kernels.iter().map(of).collect();
        if !is_whole(measured) || series.iter().any(Vec::is_empty) {
            None
        } else {
            geometric(&series).map(|e| e.median)
        }
    };
    let mut lines: Vec<Line> = measured
        .kernels
        .iter()
        .filter_map(|k| Some(Line::at_most(format!("`relive races`, {}", k.name), middle(&races(k)), k.target?)))
        .collect();
    lines.push(Line::at_most("`relive races`, geometric mean of all kernels", of_all(&races), GEOMETRIC_MAX));
    lines.push(least_over_helgrind(measured));
    lines.push(Line::at_most("empty tool, geometric mean of all kernels", of_all(&empty), EMPTY_MAX));
    let cpython = measured.interpreter.as_ref().ok().map(|pairs| interpreter_ratios(pairs));
    lines.push(Line::at_most("empty tool, CPython", cpython.and_then(|r| middle(&r)), CPYTHON_MAX));
    lines.push(most_memory(measured));
    let mut text = "\n## Targets and results\n\n| | target | result | |\n|---|---|---|---|\n".to_owned();
    for line in lines {
        let verdict = match line.reached {
            None => "not measured",
            Some(_) if line.is_met => "met",
            Some(_) => "**missed**",
        };
        let _ = writeln!(text, "| {} | {} | {} | {verdict} |", line.what, line.target, line.shown);
    }
    text
}

fn interpreter_ratios(pairs: &[(f64, f64)]) -> Vec<f64> {
    pairs.iter().map(|(native, empty)| empty / native).collect()
}

fn middle(values: &[f64]) -> Option<f64> {
    (!values.is_empty()).then(|| median(values))
}

/// Whether all kernels were measured. Targets for all kernels are judged only then.
fn is_whole(measured: &Measured) -> bool {
    measured.kernels.len() == PROGRAMS.len()
}

/// The row for the kernel with the smallest speed-up over Helgrind at the same size.
fn least_over_helgrind(measured: &Measured) -> Line {
    let faster = |k: &Kernel| {
        let (ratios, cut) = k.ratios(Mode::SmallPeer(Peer::Helgrind), Mode::SmallRaces, |run| run.cpu);
        Some((middle(&ratios)?, cut, k.name))
    };
    let all: Vec<_> = measured.kernels.iter().map(faster).collect();
    let known = is_whole(measured) && all.iter().all(Option::is_some);
    let least = all.iter().flatten().min_by(|a, b| a.0.total_cmp(&b.0)).filter(|_| known);
    Line {
        what: "Helgrind / `relive races`, minimum of all kernels".to_owned(),
        target: format!("≥ {OVER_HELGRIND_MIN}"),
        reached: least.map(|l| l.0),
        shown: least.map_or("–".to_owned(), |(r, cut, name)| format!("{}{r:.1} ({name})", more(*cut))),
        is_met: least.is_some_and(|l| l.0 >= OVER_HELGRIND_MIN),
    }
}

/// Returns a kernel's memory budget and its actual peak memory under `relive races`.
fn memory_of(kernel: &Kernel, threads: usize) -> Option<(f64, f64)> {
    let peak = |run: &Run| run.peak_bytes as f64;
    let native = middle(&kernel.figures(Mode::Native, peak))?;
    let races = middle(&kernel.figures(Mode::Races, peak))?;
    Some((WORKING_SETS_MAX * native + THREAD_BYTES_MAX * threads as f64, races))
}

fn most_memory(measured: &Measured) -> Line {
    let share = |k: &Kernel| memory_of(k, measured.threads).map(|(may, is)| (is / may, is, may, k.name));
    let all: Vec<_> = measured.kernels.iter().map(share).collect();
    let known = is_whole(measured) && all.iter().all(Option::is_some);
    let most = all.iter().flatten().max_by(|a, b| a.0.total_cmp(&b.0)).filter(|_| known);
    let show = |(_, is, may, name): &(f64, f64, f64, &str)| format!("{:.0} MiB of {:.0} ({name})", is / MIB, may / MIB);
    Line {
        what: "memory of `relive races`, worst kernel".to_owned(),
        target: "≤ 4 × the program's + 64 MiB per thread".to_owned(),
        reached: most.map(|m| m.0),
        shown: most.map_or("–".to_owned(), show),
        is_met: most.is_some_and(|m| m.0 <= 1.0),
    }
}

const fn more(cut: bool) -> &'static str {
    if cut { "> " } else { "" }
}

/// A median with its interval.
pub(super) fn cell((ratios, cut): &(Vec<f64>, bool)) -> String {
    let show = |e: Estimate| format!("{}{:.2} [{:.2}, {:.2}]", more(*cut), e.median, e.low, e.high);
    estimate(ratios).map_or("–".to_owned(), show)
}

/// Formats the geometric mean of the kernels that have results, and adds their number if some are missing.
pub(super) fn mean(kernels: &[Kernel], mode: Mode, base: Mode) -> String {
    let all: Vec<_> = kernels.iter().map(|k| k.ratios(mode, base, |run| run.cpu)).collect();
    let (series, cut): (Vec<Vec<f64>>, Vec<bool>) = all.into_iter().filter(|(s, _)| !s.is_empty()).unzip();
    let partly =
        if series.len() < kernels.len() { format!(" ({} of {})", series.len(), kernels.len()) } else { String::new() };
    geometric(&series).map_or("–".to_owned(), |e| format!("{}{:.2}{partly}", more(cut.contains(&true)), e.median))
}

fn times(measured: &Measured) -> String {
    const MODES: [Mode; 6] = [
        Mode::Empty,
        Mode::Races,
        Mode::RacesDerived,
        Mode::Live,
        Mode::Peer(Peer::TsanGcc),
        Mode::Peer(Peer::TsanClang),
    ];
    let mut text = "\n## CPU time relative to native\n\n\
        `relive races` is the whole command on a fresh recording: one replay with the detector, because the kernels have \
        no race (a second replay is needed only where there is one). *Derived*: the same with a derived order from \
        an earlier replay, so that threads wait less. *Live*: `relive races --live`, which records and detects races. \
        TSan's programs are instrumented and otherwise compiled with the same options.\n\n\
        | kernel | native s | empty tool | races | races, derived | live | TSan, gcc | TSan, clang |\n\
        |---|---|---|---|---|---|---|---|\n"
        .to_owned();
    for kernel in &measured.kernels {
        let native = middle(&kernel.figures(Mode::Native, |run| run.cpu));
        let _ = write!(text, "| {} | {} |", kernel.name, native.map_or("–".to_owned(), |n| format!("{n:.2}")));
        for mode in MODES {
            let _ = write!(text, " {} |", cell(&kernel.ratios(mode, Mode::Native, |run| run.cpu)));
        }
        text.push('\n');
    }
    text += "| **geometric mean** | |";
    for mode in MODES {
        let _ = write!(text, " {} |", mean(&measured.kernels, mode, Mode::Native));
    }
    match &measured.interpreter {
        Ok(pairs) => {
            let native = median(&pairs.iter().map(|pair| pair.0).collect::<Vec<_>>());
            let _ = write!(text, "\n| CPython | {native:.2} | {} |", cell(&(interpreter_ratios(pairs), false)));
            text += " | | | | |\n";
        }
        Err(why) => {
            let _ = writeln!(text, "\n\nCPython: {}", flat(why));
        }
    }
    text
}

fn beside_valgrind(measured: &Measured) -> String {
    const MODES: [Mode; 3] = [Mode::SmallRaces, Mode::SmallPeer(Peer::Helgrind), Mode::SmallPeer(Peer::Drd)];
    let mut text = "\n## Comparison with Helgrind and DRD\n\n\
        These tools are so slow that the kernels run at smaller sizes. All figures in this table use those sizes, \
        including the native ones and relive's, so each tool's start-up time weighs more.\n\n\
        | kernel | native s | races | Helgrind | DRD | Helgrind / races |\n|---|---|---|---|---|---|\n"
        .to_owned();
    for kernel in &measured.kernels {
        let native = middle(&kernel.figures(Mode::SmallNative, |run| run.cpu));
        let _ = write!(text, "| {} | {} |", kernel.name, native.map_or("–".to_owned(), |n| format!("{n:.3}")));
        for mode in MODES {
            let _ = write!(text, " {} |", cell(&kernel.ratios(mode, Mode::SmallNative, |run| run.cpu)));
        }
        let over = kernel.ratios(Mode::SmallPeer(Peer::Helgrind), Mode::SmallRaces, |run| run.cpu);
        let _ = writeln!(text, " {} |", cell(&over));
    }
    text += "| **geometric mean** | |";
    for mode in MODES {
        let _ = write!(text, " {} |", mean(&measured.kernels, mode, Mode::SmallNative));
    }
    let _ = writeln!(text, " {} |", mean(&measured.kernels, Mode::SmallPeer(Peer::Helgrind), Mode::SmallRaces));
    text
}

fn memory(measured: &Measured) -> String {
    const MODES: [Mode; 5] =
        [Mode::Native, Mode::Empty, Mode::Races, Mode::Peer(Peer::TsanGcc), Mode::Peer(Peer::TsanClang)];
    let mut text = "\n## Memory\n\n\
        Peak resident memory of a command's largest process in MiB, shadow memory included, at the sizes of the first table.\n\n\
        | kernel | native | empty tool | races | TSan, gcc | TSan, clang | budget for races |\n|---|---|---|---|---|---|---|\n"
        .to_owned();
    for kernel in &measured.kernels {
        let _ = write!(text, "| {} |", kernel.name);
        for mode in MODES {
            let peak = middle(&kernel.figures(mode, |run| run.peak_bytes as f64));
            let _ = write!(text, " {} |", peak.map_or("–".to_owned(), |p| format!("{:.0}", p / MIB)));
        }
        let may = memory_of(kernel, measured.threads);
        let _ = writeln!(text, " {} |", may.map_or("–".to_owned(), |(may, _)| format!("{:.0}", may / MIB)));
    }
    text
}

fn remarks(measured: &Measured) -> String {
    let of_kernels = measured.kernels.iter().flat_map(|k| k.remarks.iter().map(|r| format!("{}: {}", k.name, flat(r))));
    let all: Vec<String> = measured.missing.iter().cloned().chain(of_kernels).collect();
    if all.is_empty() {
        return String::new();
    }
    format!("\nFailures and false positives:\n\n- {}\n", all.join("\n- "))
}
