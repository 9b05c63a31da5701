//! `relive record --level library`.

use crate::exit::{OWN_FAILURE, with_exit_code};
use crate::recorder::args::RecordArgs;
use crate::recorder::create_named;
use crate::{embedded, message, missing, output};
use anyhow::{Context, Result, bail};
use relive_library_session::{RecordOptions, record};
use relive_processes::private_folder;
use relive_processes::program::Program;
use relive_store::Store;
use relive_store::removal::TraceFolder;
use std::fs;

/// The name of the part of a trace that has only one.
const ONLY_PART: &str = "main";

/// Records the program and returns its exit status.
pub(super) fn run(options: &RecordArgs) -> Result<u8> {
    check(options)?;
    Program::find(&options.program).map_err(with_exit_code)?;
    let runtime = embedded::library_level_runtime()?;
    let created = create_folder(options)?;
    let folder = &created.path;
    let recorded = record(&RecordOptions {
        command: &options.program,
        runtime: &runtime,
        folder,
        part: options.part.as_deref().unwrap_or(ONLY_PART),
        version: env!("CARGO_PKG_VERSION"),
        redacted: &options.redact_env,
    })
    .inspect_err(|_| created.remove_if_unused())?;
    missing::warn_of_unrecorded(recorded.unrecorded);
    if let Some(why) = recorded.stopped {
        message::say(format_args!("record {}: {why}; the trace is valid up to there", folder.display()));
        return Ok(OWN_FAILURE);
    }
    if !options.quiet {
        let processes =
            if recorded.processes > 1 { format!("{} processes, ", recorded.processes) } else { String::new() };
        let rest = if recorded.unfinished > 0 {
            format!("; {} killed or still running", recorded.unfinished)
        } else {
            String::new()
        };
        message::say(format_args!(
            "recorded to {} ({processes}{}{rest})",
            folder.display(),
            output::bytes(recorded.bytes)
        ));
    }
    Ok(recorded.outcome.exit_status())
}

fn check(options: &RecordArgs) -> Result<()> {
    let flags = [
        (options.require_inputs, "--require-inputs"),
        (options.messages, "--messages"),
        (options.cpu.is_some(), "--cpu"),
        (options.learn, "--learn"),
        (options.learnt.is_some(), "--learnt"),
        (options.then.is_some(), "--then"),
        (options.wait, "--wait"),
        (options.duration.is_some(), "--duration"),
        (options.max_size.is_some(), "--max-size"),
    ];
    match flags.into_iter().find(|(is_given, _)| *is_given) {
        Some((_, flag)) => bail!("record at the library level: {flag} does not work there; leave it out"),
        None => Ok(()),
    }
}

fn create_folder(options: &RecordArgs) -> Result<TraceFolder> {
    match &options.output {
        None => Ok(TraceFolder::created(std::path::absolute(Store::from_environment()?.create(&options.program[0])?)?)),
        Some(folder) if options.part.is_some() => {
            let is_new = !folder.exists();
            let created = private_folder::create_all(folder).and_then(|()| fs::canonicalize(folder));
            let path = created.with_context(|| format!("create trace folder {}", folder.display()))?;
            Ok(TraceFolder { path, is_new })
        }
        Some(folder) if relive_trace::library::is_library(folder) => bail!(
            "create trace folder {}: it holds a trace; name a new folder, or add to this trace with --part NAME",
            folder.display()
        ),
        Some(folder) => create_named(folder),
    }
}
