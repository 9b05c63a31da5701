//! `cargo xtask bench --races`: measures the race detector's overhead and findings, together with those of other race
//! detectors on the same programs in the same run.

mod cases;
mod findings;
mod report;
mod times;
mod tools;

use super::Paths;

use super::options::Options;
use std::error::Error;

use std::path::Path;
pub(super) use times::programs;
use tools::{Build, Peer};

/// Measures everything, and returns the report.
pub(super) fn measure(paths: &Paths, options: &Options, about: &str, target: &Path) -> Result<String, Box<dyn Error>> {
    if let Some(why) = Peer::ALL.into_iter().find_map(Peer::missing) {
        return Err(why.into());
    }
    let built = target.join("bench-races");
    let mut kernels = Vec::new();
    for program in programs().filter(|program| options.only.as_deref().is_none_or(|only| only == program.name)) {
        for build in [Build::Plain, Build::TsanClang] {
            program.build(build, &built)?;
        }
        kernels.push(times::measure(times::Bench { paths, options, built: &built, program: &program }));
    }
    let mut text = report::markdown(&kernels, about, options.threads[0]);
    if options.only.is_none() {
        text += &findings::markdown(&findings::measure(paths, (options.runs / 2).max(1), &Peer::ALL, &built)?);
    }
    Ok(text)
}
