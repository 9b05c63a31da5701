//! `cargo xtask dist --check`: installs relive in each of the three ways, and uses each installation.
//!
//! The other tests run a build with debug information; this is the test of the stripped one. Everything is installed
//! under a scratch folder, so it needs no privilege and does not change the system's packages.

use super::tree::BINARY;
use super::{Error, Result, files_under, output_of, recreate};
use crate::run;
use std::path::Path;
use std::process::{Command, Output};

/// A larger binary has debug information of its own, or that of the embedded runtimes is not compressed.
const BINARY_BYTES_MAX: u64 = 32 << 20;
/// The exit status of `relive races` and `relive hunt` when they find something.
const FOUND: i32 = 66;
/// The exit status of relive for a divergence or a failure of its own.
const OWN_FAILURE: i32 = 125;

/// Checks both packages and `cargo install --git`, in the scratch folder `folder`.
pub(super) fn run(tarball: &Path, deb: &Path, folder: &Path) -> Result {
    let prefix = folder.join("tarball");
    recreate(&prefix)?;
    run::step(Command::new("tar").arg("-xzf").arg(tarball).arg("--strip-components=1").arg("-C").arg(&prefix))?;
    exercise(&prefix, folder)?;

    let root = folder.join("deb");
    recreate(&root)?;
    output_of(dpkg(&root).arg("--install").arg(deb))?;
    expect(deb, output_of(dpkg(&root).args(["--verify", "relive"]))?.is_empty(), "the checksums are wrong")?;
    exercise(&root.join("usr"), folder)?;
    output_of(dpkg(&root).args(["--purge", "relive"]))?;
    expect(deb, files_under(&root)?.iter().all(|file| file.starts_with("var")), "purging leaves files")?;

    let prefix = folder.join("readme");
    let mut shell = Command::new("sh");
    run::step(
        shell
            .args(["-c", "cargo install --locked --path crates/cli"])
            .env("CARGO_INSTALL_ROOT", &prefix)
            .current_dir(run::root()),
    )?;
    exercise(&prefix, folder)?;

    if !run::root().join(".git").exists() {
        println!("dist: this is not a git checkout, so `cargo install --git` is not checked");
        return Ok(());
    }
    let prefix = folder.join("cargo");
    let head = output_of(Command::new("git").args(["rev-parse", "HEAD"]).current_dir(run::root()))?;
    let mut install = run::cargo(&["install", "--quiet", "--locked", "relive", "--rev", head.trim_end(), "--git"]);
    install.arg(format!("file://{}", run::root().display())).env_remove("RELIVE_COMMIT");
    run::step(install.arg("--root").arg(&prefix))?;
    let version = output_of(Command::new(prefix.join(BINARY)).arg("--version"))?;
    expect(&prefix, head.get(..12).is_some_and(|commit| version.contains(commit)), "--version lacks the commit")?;
    exercise(&prefix, folder)
}

/// dpkg with its files, database and log under `root`. That database is empty, so it has no libc.
fn dpkg(root: &Path) -> Command {
    let mut dpkg = Command::new("dpkg");
    dpkg.arg(format!("--root={}", root.display())).args(["--log=/dev/null", "--force-not-root,bad-path"]);
    // Container images configure dpkg to leave out manuals.
    dpkg.args(["--ignore-depends=libc6,libgcc-s1", "--path-include=*"]);
    dpkg
}

/// Records and replays the demos with the relive under `prefix`, finds the race of `tally.c` and stops gdb at it.
fn exercise(prefix: &Path, folder: &Path) -> Result {
    let (binary, work) = (prefix.join(BINARY), folder.join("work"));
    recreate(&work)?;
    let relive_with = |line: &str, last: &[&str]| -> Result<Output> {
        let mut command = Command::new(&binary);
        command.args(line.split(' ')).args(last).current_dir(&work);
        command.env("XDG_CACHE_HOME", &work).env("XDG_DATA_HOME", &work);
        Ok(run::capture(command.stderr(std::process::Stdio::inherit()))?)
    };
    let relive = |line: &str| relive_with(line, &[]);
    let bytes = binary.metadata().map_err(super::at(&binary))?.len();
    expect(&binary, bytes <= BINARY_BYTES_MAX, &format!("{bytes} bytes, at most {BINARY_BYTES_MAX}"))?;
    for demo in ["race_to_print", "eviction", "tally"] {
        let source = run::root().join(format!("guests/demo/{demo}.c"));
        run::step(Command::new("cc").args(["-g", "-O1", "-pthread", "-o"]).arg(work.join(demo)).arg(source))?;
        // `eviction` sometimes crashes, and its replay must then crash too.
        let recorded = relive(&format!("record -q -o {demo}.trace -- ./{demo}"))?;
        expect(&binary, recorded.status.code() != Some(OWN_FAILURE), &format!("recording {demo} failed"))?;
        // A plain replay of `tally` rightly diverges if its race lost an update. `races` replays it below.
        if demo != "tally" {
            let replayed = relive(&format!("replay {demo}.trace"))?;
            expect(&binary, replayed == recorded, &format!("the replay of {demo} differs from the recording"))?;
        }
    }
    let hunted = relive("hunt --why -o found -- ./eviction")?;
    expect(&binary, hunted.status.code() == Some(FOUND), "the hunt of the README finds nothing")?;
    let names_tally = |output: &Output| String::from_utf8_lossy(&output.stdout).contains("tally.c:");
    let races = relive("races -q tally.trace")?;
    expect(&binary, races.status.code() == Some(FOUND) && names_tally(&races), "no race is found in tally")?;
    let at_race = "replay --gdb --gdb-batch --at-race 1 tally.trace";
    let stopped = relive_with(at_race, &["--gdb-command=bt"])?;
    expect(&binary, names_tally(&stopped), "gdb does not stop at the race of tally")?;
    // The server hides the runtime from gdb. With ptrace, gdb can be asked for one of its source files.
    let debugged = relive_with(at_race, &["--ptrace", "--gdb-command=info sources preload/src/mutex.rs"])?;
    let has_lines = String::from_utf8_lossy(&debugged.stdout).contains("crates/program/fronts/preload/src/mutex.rs");
    expect(&binary, has_lines, "gdb finds no line tables for the runtime's frames")?;
    println!("dist: {} ({} KiB) records, replays and finds races", binary.display(), bytes.div_ceil(1024));
    Ok(())
}

/// Fails with `fault` unless the condition `holds`.
pub(super) fn expect(package: &Path, holds: bool, fault: &str) -> Result {
    if holds { Ok(()) } else { Err(Error::Faulty { package: package.to_owned(), fault: fault.to_owned() }) }
}
