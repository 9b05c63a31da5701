//! `relive record`: runs a program, an MPI job or a part of the library level, and writes its trace.

mod hunted;
mod keep_failed;
mod library;

use crate::detector::{self, RacesFormat, Settings};
use crate::recorder::args::{Level, RecordArgs, Then};
use crate::recorder::{job, record_to_folder, script};
use anyhow::{Result, bail};
use std::io::{self, IsTerminal, Write};
use std::path::Path;

/// Records the program and returns its exit status, or that of the `--then` analysis if the program succeeded.
pub(super) fn run(options: &RecordArgs) -> Result<u8> {
    if options.program.first().and_then(|word| word.to_str()).is_some_and(asks_to_attach) {
        bail!(
            "record a running process: relive cannot attach, because it must load the program itself; start the program \
             again with `relive record -- PROGRAM`, and add `--keep-last 60s` if it runs for long"
        );
    }
    match (options.keep_last, options.level) {
        (None, _) | (_, Level::Syscall) => {}
        (Some(_), Level::Serial) => return run(&RecordArgs { level: Level::Syscall, ..options.clone() }),
        (Some(_), _) => bail!("record: --keep-last needs the syscall level; leave out --level"),
    }
    if let Some(trace) = &options.job_of {
        return script::record_job(options, trace);
    }
    if options.chaos.is_for_hunt {
        return hunted::run(options);
    }
    if options.keep_failed {
        return keep_failed::run(options);
    }
    if options.level == Level::Library && !options.chaos.is_on {
        return library::run(options);
    }
    if options.part.is_some() {
        bail!("record a part: --part works only at the library level; add --level library");
    }
    if let Some(status) = job::run(options)? {
        return Ok(status);
    }
    let (folder, status) = record_to_folder(options)?;
    match options.then {
        None => Ok(status),
        Some(Then::Races) => {
            let found = report_races(&folder, options)?;
            Ok(if status == 0 { found } else { status })
        }
    }
}

/// Whether `word` is an option with which gdb, strace or perf attach to a process.
fn asks_to_attach(word: &str) -> bool {
    matches!(word.trim_end_matches(|it: char| it.is_ascii_digit() || it == '='), "-p" | "--pid" | "--attach")
}

/// Looks for races in the new recording. The report goes to stderr, because stdout belongs to the program.
fn report_races(folder: &Path, options: &RecordArgs) -> Result<u8> {
    let settings = Settings { learnt: options.learnt.as_deref(), quiet: options.quiet, ..Settings::default() };
    let report = match detector::analyse(folder, &settings)? {
        Ok((report, _)) => report,
        Err(status) => return Ok(status),
    };
    let text = detector::format_report(&report, RacesFormat::Text, io::stderr().is_terminal())?;
    // Ignore write errors, as for all messages on stderr.
    let _ = io::stderr().write_all(text.as_bytes());
    Ok(detector::status(&report))
}
