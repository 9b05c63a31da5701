//! `cargo xtask setup`: installs the packages that the tests need and, with `--bench`, those that the benchmarks need.

pub(crate) mod conda;
pub(crate) mod pypi;
pub(crate) mod web;

use crate::run::{self, Failure, Outcome};
use crate::test::stage;
use std::path::Path;
use std::process::Command;

/// The list of packages for the tests.
const TESTS: &str = "xtask/packages.txt";
/// The list of additional packages for the tests under `RELIVE_LONG=1`.
const LONG: &str = "xtask/packages_long.txt";
/// The list of additional packages for the benchmarks.
const BENCH: &str = "xtask/packages_bench.txt";

/// Runs `cargo xtask setup` with these arguments.
pub(crate) fn command(args: &[String]) -> Outcome {
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => stage("packages", run),
        ["--bench"] => bench(),
        _ => Err(Failure::Other("setup: the only argument is --bench".to_owned())),
    }
}

/// Whether `RELIVE_LONG` asks for the exhaustive run.
pub(crate) fn is_long() -> bool {
    std::env::var_os("RELIVE_LONG").is_some_and(|value| value != "0")
}

/// Installs what the tests need.
pub(crate) fn run() -> Outcome {
    install(TESTS)?;
    pypi::install_ruff()?;
    pypi::install_packages()?;
    web::install()?;
    conda::install_tools()?;
    if is_long() {
        install(LONG)?;
        pypi::install_mpi()?;
        pypi::install_old_dateutil()?;
        web::install_vsce()?;
    }
    Ok(())
}

/// Installs what the tests and the benchmarks need.
pub(crate) fn bench() -> Outcome {
    run()?;
    install(BENCH)
}

/// Installs the missing packages of the list in the file `list`.
fn install(list: &str) -> Outcome {
    let listed = run::read(&run::root().join(list))?;
    install_packages(&packages(&listed))
}

/// Installs those of the Debian packages that are missing.
///
/// Other distributions name their packages differently. There it only prints the list, and whatever needs a missing one
/// fails later with its name.
pub(crate) fn install_packages(wanted: &[&str]) -> Outcome {
    if !Path::new("/usr/bin/apt-get").exists() {
        println!("setup: there is no apt-get; install the equivalents of Debian's {}", wanted.join(" "));
        return Ok(());
    }
    let missing: Vec<&str> = wanted.iter().copied().filter(|package| !installed(package)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    println!("setup: installing {}", missing.join(" "));
    run::step(as_root("apt-get").args(["update", "-qq"]))?;
    let mut install = as_root("apt-get");
    install.args(["install", "-y", "-qq", "--no-install-recommends"]);
    if std::env::var_os("CI").is_some() {
        // A machine that is thrown away needs no `fsync` after each unpacked file.
        install.args(["-o", "DPkg::Options::=--force-unsafe-io"]);
    }
    run::step(install.args(missing))
}

fn packages(listed: &str) -> Vec<&str> {
    listed.lines().map(|line| line.split('#').next().unwrap_or_default().trim()).filter(|p| !p.is_empty()).collect()
}

fn installed(package: &str) -> bool {
    let mut query = Command::new("dpkg-query");
    query.args(["-W", "-f", "${Status}", package]);
    run::capture(&mut query).is_ok_and(|o| o.stdout.ends_with(b"ok installed"))
}

/// Builds a command that runs `program` as root, through `sudo` if necessary.
fn as_root(program: &str) -> Command {
    let mut command = if run::is_root() {
        Command::new(program)
    } else {
        let mut sudo = Command::new("sudo");
        sudo.arg("--preserve-env=DEBIAN_FRONTEND").arg(program);
        sudo
    };
    command.env("DEBIAN_FRONTEND", "noninteractive");
    command
}

#[cfg(test)]
mod tests {
    use super::packages;

    #[test]
    fn comments_and_blank_lines_are_no_packages() {
        assert_eq!(packages("# all\n\ngcc\n gdb # debugger\n"), ["gcc", "gdb"]);
    }
}
