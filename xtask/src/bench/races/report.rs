//! Formats the race detector's times and memory as Markdown.

use super::times::{Kernel, LIMIT, Mode};
use super::tools::{self, Peer};
use crate::bench::statistics::{Estimate, estimate, geometric, median};
use std::fmt::Write;

const TSAN: Mode = Mode::Peer(Peer::TsanClang);
const MIB: f64 = (1 << 20) as f64;

/// The report without its findings.
pub(super) fn markdown(kernels: &[Kernel], about: &str, threads: usize) -> String {
    let valgrind = [Mode::SmallRaces, Mode::SmallPeer(Peer::Helgrind), Mode::SmallPeer(Peer::Drd)];
    let mut text = format!(
        "# What the race detector costs and finds\n\n{about}\n{}.\n\n\
         Each figure is the user and system time of all processes of a command, divided by that of the native run in the \
         same round. A cell has the median and a confidence interval, which up to eight rounds is their minimum and \
         maximum. A run is killed after {} s, and its time is then a lower bound \
         (`>`). The last column has the peak resident memory of the largest process, for each of the others.\n\n\
         ## Beside ThreadSanitizer\n\n\
         Programs run with {threads} threads. A racy kernel is built with `-DRACY`, which adds a statistic without a lock \
         to an inner loop; `races` then needs both of its replays. The last five programs are lock-free.\n\n{}\n\
         ## Beside Helgrind and DRD\n\n\
         These tools are so slow that they get one round of a few kernels at smaller sizes, where each start weighs more.\n\n{}",
        tools::versions(),
        LIMIT.as_secs(),
        table(kernels, Mode::Native, [Mode::Races, Mode::Both, TSAN]),
        table(kernels, Mode::SmallNative, valgrind)
    );
    for kernel in kernels {
        for remark in &kernel.remarks {
            let _ = write!(text, "\n- {}: {remark}.\n", name(kernel));
        }
    }
    text
}

fn name(kernel: &Kernel) -> String {
    format!("{}{}", kernel.name, if kernel.races { ", racy" } else { "" })
}

fn table(kernels: &[Kernel], base: Mode, modes: [Mode; 3]) -> String {
    let kernels: Vec<&Kernel> =
        kernels.iter().filter(|kernel| !kernel.figures(base, |run| run.cpu).is_empty()).collect();
    let mut text =
        format!("| program | native s | {} | MiB |\n|---|---|---|---|---|---|\n", modes.map(Mode::name).join(" | "));
    for kernel in &kernels {
        let native = median(&kernel.figures(base, |run| run.cpu));
        let cells = modes.map(|mode| cell(&kernel.ratios(mode, base, |run| run.cpu)));
        let peak = |mode| {
            estimate(&kernel.figures(mode, |run| run.peak_bytes as f64 / MIB))
                .map_or("–".to_owned(), |it| format!("{:.0}", it.median))
        };
        let _ = writeln!(
            text,
            "| {} | {native:.2} | {} | {}, {} |",
            name(kernel),
            cells.join(" | "),
            peak(base),
            modes.map(peak).join(", ")
        );
    }
    let _ = writeln!(text, "| **geometric mean** | | {} | |", modes.map(|mode| mean(&kernels, mode, base)).join(" | "));
    text
}

const fn more(cut: bool) -> &'static str {
    if cut { "> " } else { "" }
}

/// A median with its interval.
fn cell((ratios, cut): &(Vec<f64>, bool)) -> String {
    let show = |e: Estimate| format!("{}{:.2} [{:.2}, {:.2}]", more(*cut), e.median, e.low, e.high);
    estimate(ratios).map_or("–".to_owned(), show)
}

/// Formats the geometric mean of the kernels that have results, and adds their number if some are missing.
fn mean(kernels: &[&Kernel], mode: Mode, base: Mode) -> String {
    let all: Vec<_> = kernels.iter().map(|k| k.ratios(mode, base, |run| run.cpu)).collect();
    let (series, cut): (Vec<Vec<f64>>, Vec<bool>) = all.into_iter().filter(|(s, _)| !s.is_empty()).unzip();
    let partly =
        if series.len() < kernels.len() { format!(" ({} of {})", series.len(), kernels.len()) } else { String::new() };
    geometric(&series).map_or("–".to_owned(), |e| format!("{}{:.2}{partly}", more(cut.contains(&true)), e.median))
}
