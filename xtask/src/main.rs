//! Developer commands, which `cargo xtask` lists.
//!
//! Nothing here ships, and nothing that ships depends on it. Each command is a module; this file only chooses one.
#![forbid(unsafe_code)]
// A developer's command talks to its developer.
#![allow(clippy::print_stdout, clippy::print_stderr)]

#[cfg(test)]
#[macro_use]
extern crate relive_testing;

mod bench;
mod demo;
mod dist;
mod distros;
mod field;
mod picture;
mod prerequisites;
mod released;
mod run;
mod setup;
mod site;
mod soak;
mod stress;
mod test;
mod tidy;

use std::error::Error;
use std::process::ExitCode;

const USAGE: &str = "\
usage: cargo xtask COMMAND

  demo     build relive, and let it hunt, explain and replay a crash
  test     run the quick tests, and install nothing; test --full runs every check; test --help says more
  setup    only install what the tests need (Debian packages of xtask/packages.txt, and ruff); under
           RELIVE_LONG=1 also real MPI programs (xtask/packages_long.txt), MPICH 5, Open MPI 5 and code-server;
           setup --bench also what benchmarks compare with (xtask/packages_bench.txt)
  tidy     only check the project's own rules
  site     build the manual as a site in target/site/book, and check its links
  picture  run the demo's hunt, and draw its report in docs/hunt.svg
  dist     build a .deb, a tarball and a .vsix under target/dist; dist --tarball builds only the tarball;
           dist --check also checks all three, and `cargo install`; --oldest-glibc builds against glibc 2.34
  distros  run the tests on glibc 2.34, Debian 13 and Debian unstable; distros --help says more
  released replay traces and packs that the earlier releases record; run it before a change of the trace format
  field    try relive on real software, and write bench/field.md; field --costs measures what
           recording and replaying it cost; field --help says more
  bench    measure what recording and replaying cost; bench --help says more
  soak     record memcached under load for ten minutes: memory stays flat, the trace is valid
  stress   record and replay the guests under load, with random stops; stress --help says more
";

#[cfg(test)]
main!();

#[cfg(not(test))]
fn main() -> ExitCode {
    run_command_line()
}

#[cfg_attr(test, expect(dead_code, reason = "the tests have their own `main`"))]
fn run_command_line() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match command(&args) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => {
            eprint!("{USAGE}");
            ExitCode::from(2)
        }
        Err(failure) => {
            eprintln!("xtask: {failure}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the command that `args` name; whether there is one.
fn command(args: &[String]) -> Result<bool, Box<dyn Error>> {
    let Some((name, rest)) = args.split_first() else { return Ok(false) };
    match name.as_str() {
        "demo" => demo::run()?,
        "test" => test::command(rest)?,
        "released" => released::command(rest)?,
        "field" => field::command(rest)?,
        "setup" => setup::command(rest)?,
        "tidy" => tidy::run()?,
        "site" => site::build()?,
        "picture" => picture::run()?,
        "dist" => dist::command(rest)?,
        "distros" => distros::command(rest)?,
        "bench" => bench::run(rest)?,
        "soak" => soak::run(rest)?,
        "stress" => stress::command(rest)?,
        _ => return Ok(false),
    }
    Ok(true)
}
