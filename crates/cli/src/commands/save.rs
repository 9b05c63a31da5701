//! `relive save`: makes a trace of what a running `record --keep-last` has.

use crate::recorder::create_named;
use crate::{embedded, message, missing, output};
use anyhow::{Context, Result, bail};
use clap::Args;
use relive_dump::describe;
use relive_processes::draft::DeferredSignals;
use relive_session::record::flight::create_beside;
use relive_session::record::folder_bytes;
use relive_store::Store;
use relive_store::file_store::FileStore;
use relive_store::removal::TraceFolder;
use relive_store::ring::Ring;
use relive_trace::manifest::SavedFor;
use std::path::{Path, PathBuf};

/// Arguments of `relive save`.
#[derive(Debug, Args)]
#[command(after_help = "The path of the new trace is printed on standard output.")]
pub(crate) struct SaveArgs {
    /// The trace that is being recorded: a folder, or a name in the trace folder [default: the only such trace there]
    trace: Option<PathBuf>,
    /// Folder to create for the new trace [default: TRACE.N]
    #[arg(short, long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Print only the path and errors
    #[arg(short, long)]
    quiet: bool,
}

fn find(named: Option<&Path>) -> Result<PathBuf> {
    let store = Store::from_environment()?;
    if named.is_some() {
        return Ok(store.resolve(named)?);
    }
    let mut running = store.list()?;
    running.retain(|entry| Ring::of(&entry.path).has_recorder());
    let names: Vec<&str> = running.iter().map(|entry| &*entry.name).collect();
    match &running[..] {
        [] => bail!(
            "save: no trace in {} is being recorded with --keep-last; name the trace's folder",
            store.root().display()
        ),
        [only] => Ok(only.path.clone()),
        _ => bail!("save: several traces are being recorded; name one of {}", names.join(", ")),
    }
}

/// Saves the ring and returns the exit status.
pub(super) fn run(options: &SaveArgs) -> Result<u8> {
    let trace = find(options.trace.as_deref())?;
    let fail = || format!("save {}", trace.display());
    let ring = Ring::of(&trace);
    if !ring.has_recorder() {
        bail!("{}: it is not being recorded with --keep-last; use the trace as it is", fail());
    }
    // A save takes a few seconds at most, and a part of one is of no use.
    let signals = DeferredSignals::new()?;
    let created = match &options.output {
        Some(folder) => create_named(folder)?,
        None => TraceFolder::created(create_beside(&trace).with_context(fail)?),
    };
    let target = created.path.clone();
    let stale =
        ring.save(&target, u64::MAX, SavedFor::Request).inspect_err(|_| created.discard()).with_context(fail)?;
    FileStore::of(&target, &embedded::cache_folder()?).take_in(&target).iter().for_each(message::say);
    drop(signals);
    let size = output::bytes(folder_bytes(&target));
    match stale {
        Some(stale) => message::say(format_args!("saved {size}, but {}", describe::staleness(stale))),
        None if options.quiet => {}
        None => message::say(format_args!("saved {size}, up to now; the recording goes on")),
    }
    if !options.quiet {
        missing::report_dropped(&target, "was not kept");
    }
    output::print(|out| writeln!(out, "{}", target.display()))?;
    Ok(0)
}
