//! `relive rm`: removes traces.

use crate::{embedded, exit, message};
use anyhow::Result;
use clap::Args;
use relive_store::Store;
use relive_store::file_store::FileStore;
use std::path::PathBuf;

/// Arguments of `relive rm`.
#[derive(Debug, Args)]
#[command(after_help = "The exit status is 125 if a trace couldn't be removed; the others are still removed.")]
pub(crate) struct RmArgs {
    /// The traces: folders, or names in the trace folder
    #[arg(required_unless_present = "all", value_name = "TRACE")]
    traces: Vec<PathBuf>,
    /// Remove every trace in the trace folder
    #[arg(long, conflicts_with = "traces")]
    all: bool,
}

/// Removes the traces. A failure is reported and sets the exit status, but the other traces are still removed.
pub(super) fn run(options: &RmArgs) -> Result<u8> {
    let store = Store::from_environment()?;
    let mut status = 0;
    let resolved: Vec<_> = if options.all {
        store.removable()?.into_iter().map(Ok).collect()
    } else {
        // Resolved before anything is removed: `latest` named twice means one trace, not two.
        options.traces.iter().map(|named| store.resolve(Some(named))).collect()
    };
    let runtime = embedded::runtime();
    let mut removed = Vec::new();
    for path in resolved {
        let outcome = path.and_then(|path| {
            if removed.contains(&path) {
                return Ok(());
            }
            let files = runtime.as_ref().map(|runtime| FileStore::of(&path, runtime.cache()));
            store.remove(&path)?;
            if let Ok(files) = files {
                files.remove_unused();
            }
            if path.exists() {
                message::say(format_args!("{} stays, with the files that are not part of the trace", path.display()));
            }
            removed.push(path);
            Ok(())
        });
        if let Err(error) = outcome {
            message::say(error);
            status = exit::OWN_FAILURE;
        }
    }
    Ok(status)
}
