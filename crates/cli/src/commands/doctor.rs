//! `relive doctor`: prints whether recording works on this machine and, if one is named, for a program.
//!
//! The checks are in [`relive_binaries::doctor`].

use crate::embedded;
use crate::output::{self, Align, BAD, GOOD, HEAD, WARNING};
use anstyle::Style;
use anyhow::Result;
use clap::Args;
use relive_binaries::doctor::{
    Check, Level, Module, ProgramReport, Role, State, check_host, check_program, check_runtime,
};
use relive_json::doctor::Report;
use relive_store::Store;
use relive_timeline::printable;
use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;

/// The exit status if the machine or the program fails a check.
const NOT_RECORDABLE: u8 = 1;

/// Arguments of `relive doctor`.
#[derive(Debug, Args)]
#[command(after_help = "The exit status is 1 if the machine or the program can't be recorded. The program is not \
started; instructions are counted by a linear scan of its code, so the figures are estimates.")]
pub(crate) struct DoctorArgs {
    /// The program to check, together with its libraries
    program: Option<OsString>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// Runs the checks, prints the report and returns the exit status.
pub(super) fn run(options: &DoctorArgs) -> Result<u8> {
    let store = Store::from_environment().ok();
    let mut host = check_host(store.as_ref().map(Store::root));
    host.push(check_runtime(embedded::runtime().map_err(|error| format!("{error:#}"))));
    let program = options.program.as_ref().map(check_program).transpose()?;
    let fatal = |report: &ProgramReport| report.verdicts.iter().any(|verdict| verdict.level == Level::Fatal);
    let recordable = host.iter().all(|check| check.state != State::Broken) && !program.as_ref().is_some_and(fatal);
    let report = Report { recordable, host, program };
    if options.json {
        output::json(&report)?;
    } else {
        output::print(|out| print(out, &report))?;
    }
    Ok(if recordable { 0 } else { NOT_RECORDABLE })
}

fn print(out: &mut dyn Write, report: &Report) -> io::Result<()> {
    writeln!(out, "{HEAD}this machine{HEAD:#}")?;
    for check in &report.host {
        let (style, word) = match check.state {
            State::Fine => (GOOD, "fine"),
            State::Lacking => (WARNING, "lacking"),
            State::Broken => (BAD, "broken"),
        };
        line(out, style, word, &format!("{}: {}", check.name, check.found))?;
    }
    if let Some(program) = &report.program {
        writeln!(out, "\n{HEAD}{}{HEAD:#}", printable(program.program.clone()))?;
        modules(out, &program.modules)?;
        writeln!(out)?;
        for verdict in &program.verdicts {
            let (style, word) = match verdict.level {
                Level::Fine => (GOOD, "fine"),
                Level::Note => (WARNING, "note"),
                Level::Warning => (WARNING, "warning"),
                Level::Fatal => (BAD, "fatal"),
            };
            line(out, style, word, &verdict.text)?;
        }
    }
    let (style, text) = conclusion(report);
    writeln!(out, "\n{style}{text}{style:#}")
}

fn line(out: &mut dyn Write, style: Style, word: &str, text: &str) -> io::Result<()> {
    writeln!(out, "  {style}{word:<8}{style:#} {}", printable(text.to_owned()))
}

fn modules(out: &mut dyn Write, modules: &[Module]) -> io::Result<()> {
    let head = [
        ("MODULE", Align::Left),
        ("ORDERED", Align::Right),
        ("PASSED", Align::Right),
        ("REFUSED", Align::Right),
        ("UNORDERED", Align::Right),
        ("LOCK", Align::Right),
        ("XCHG", Align::Right),
        ("SYSCALL", Align::Right),
        ("FUTEX", Align::Right),
    ];
    let rows: Vec<_> = modules.iter().filter(|module| module.role != Role::Glibc).map(row).collect();
    output::columns(out, head, &rows)?;
    writeln!(out, "ORDERED to UNORDERED count the imported functions, by how a recording treats their calls.")?;
    writeln!(out, "LOCK to FUTEX count the atomic instructions and the direct system calls in the code.")
}

fn row(module: &Module) -> [String; 9] {
    use relive_libc_table::Treatment::{Counted, Ordered, PassThrough, Refused, Seen, Unordered};
    let imports = |treatments: &[_]| {
        module.imports.iter().filter(|symbol| treatments.contains(&symbol.treatment)).count().to_string()
    };
    let name = Path::new(&module.path).file_name().unwrap_or_default().to_string_lossy().into_owned();
    let code = &module.code;
    [
        name,
        imports(&[Ordered]),
        imports(&[PassThrough, Counted, Seen]),
        imports(&[Refused]),
        imports(&[Unordered]),
        code.locked.to_string(),
        code.exchanges.to_string(),
        code.syscalls.to_string(),
        code.futexes.to_string(),
    ]
}

fn conclusion(report: &Report) -> (Style, &'static str) {
    if !report.recordable {
        // Order traces need none of these.
        let is_partial = |check: &Check| ["dispatch", "patching", "translator"].contains(&check.name);
        let mut broken = report.host.iter().filter(|check| check.state == State::Broken);
        if report.program.is_none() && broken.all(is_partial) {
            return (BAD, "recording is restricted here, and `relive hunt` does not work, for the reasons above");
        }
        return (BAD, "cannot be recorded");
    }
    let warned = |program: &ProgramReport| program.verdicts.iter().any(|verdict| verdict.level == Level::Warning);
    match &report.program {
        None => (GOOD, "programs can be recorded here"),
        Some(program) if warned(program) => {
            (WARNING, "can be recorded; a replay may end in a divergence report, for the reasons above")
        }
        Some(_) => (GOOD, "can be recorded"),
    }
}
