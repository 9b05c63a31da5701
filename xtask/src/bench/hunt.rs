//! `cargo xtask bench --hunt`: what a hunt costs beside a native loop, how soon it finds a bug, and what its
//! explanation costs.

pub(super) mod flaky;
mod guests;
mod load;
mod looping;
mod report;
mod runner;
mod suites;
mod table;
mod why;

use super::Paths;
use super::machine::Machine;
use super::options::Options;
use runner::Hunter;
use std::error::Error;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const PARTS: [&str; 4] = ["suites", "why", "guests", "prelude"];
/// The Debian packages that build and run the suites and the flaky tests.
pub(super) const PACKAGES: [&str; 17] = [
    "cmake",
    "default-jdk-headless",
    "g++",
    "golang-github-davecgh-go-spew-dev",
    "golang-github-pmezard-go-difflib-dev",
    "golang-github-stretchr-objx-dev",
    "golang-go",
    "golang-golang-x-sys-dev",
    "golang-gopkg-yaml.v3-dev",
    "junit4",
    "junit5",
    "libcommons-lang3-java",
    "libhamcrest-java",
    "make",
    "nodejs",
    "python3-venv",
    "xz-utils",
];

/// The names that `--only` takes: the parts and the suites.
pub(super) fn names() -> Vec<&'static str> {
    PARTS.into_iter().chain(table::SUITES.iter().map(|suite| suite.name.as_str())).collect()
}

/// Measures the chosen parts, and returns the report.
pub(super) fn measure(paths: &Paths, options: &Options, machine: &Machine) -> Result<String> {
    let mut text = title("What a hunt costs and finds", options, machine);
    let mut hunters = vec![Hunter::new("relive", &paths.relive, paths)?];
    if let Some(baseline) = &options.baseline {
        hunters.push(Hunter::new("baseline", baseline, paths)?);
    }
    let wanted = |name: &str| options.only.as_ref().is_none_or(|only| only == name);
    let chosen: Vec<_> = table::SUITES.iter().filter(|suite| wanted("suites") || wanted(&suite.name)).collect();
    let folders = chosen.iter().map(|suite| suite.prepare()).collect::<Result<Vec<_>>>()?;
    let _load = load::BusyLoops::start(options.busy);
    let mut rows = Vec::new();
    for (suite, folder) in chosen.into_iter().zip(folders) {
        rows.push(suites::measure(suite, &folder, &hunters, options.time)?);
    }
    if !rows.is_empty() {
        text += &report::markdown(&rows, options.time);
    }
    if wanted("why") {
        text += &why::answers(paths, &hunters[0])?;
        text += &why::shrinking(paths, &hunters, options)?;
    }
    if wanted("guests") {
        text += &guests::plain(paths, &hunters, options)?;
    }
    if wanted("prelude") {
        text += &guests::with_prelude(paths, &hunters, options)?;
    }
    Ok(text)
}

fn title(title: &str, options: &Options, machine: &Machine) -> String {
    let Machine { processors, processor, kernel, revision, load, .. } = machine;
    format!(
        "# {title}\n\n{processors} × {processor}, Linux {kernel}, revision {revision}, load average before {load}; one \
         run of `cargo xtask bench {}`.\n",
        options.given
    )
}

/// The first two lines of a Markdown table. Bars separate the `columns`.
fn head(columns: &str) -> String {
    format!("\n| {columns} |\n|{}\n", "---|".repeat(columns.split('|').count()))
}
