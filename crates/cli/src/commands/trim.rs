//! `relive trim`: makes a short trace from the end of a long one.

use crate::flags::{Trust, positive_time};
use crate::open::{self, Needs};
use crate::recorder::create_named;
use crate::{embedded, exit, message, missing, output};
use anyhow::{Context, Result};
use clap::Args;
use relive_processes::draft::DeferredSignals;
use relive_session::record::folder_bytes;
use relive_session::replay::trimming::TrimError;
use relive_session::replay::{Allow, Replayer};
use relive_store::removal::clear_trace;
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `relive trim`.
#[derive(Debug, Args)]
#[command(
    after_help = "The trace must be of the syscall level, and stays as it is. relive replays it once to take the \
snapshots, and then replays the new trace to check it."
)]
pub(crate) struct TrimArgs {
    /// The trace: a folder, a packed trace, or a name in the trace folder [default: the latest]
    trace: Option<PathBuf>,
    /// Keep at least this much of the end, such as 10s
    #[arg(long, value_name = "TIME", value_parser = positive_time)]
    keep_last: Duration,
    /// Folder to create for the new trace
    #[arg(short, long, value_name = "DIR")]
    output: PathBuf,
    /// Replay even if this CPU lacks features of the CPU that made the recording
    #[arg(long)]
    allow_processor: bool,
    #[command(flatten)]
    trust: Trust,
    /// Print only errors
    #[arg(short, long)]
    quiet: bool,
}

/// Writes the new trace and returns the exit status.
pub(super) fn run(options: &TrimArgs) -> Result<u8> {
    let folder = open::select(open::find_to_replay(options.trace.as_deref())?, None, Needs::Recorded)?;
    let allow = Allow { processor: options.allow_processor, unconfined: options.trust.unconfined, ..Allow::default() };
    let replayer = Replayer::open(&folder, &embedded::runtime()?, allow)?;
    let replayer = if options.quiet { replayer } else { replayer.showing_progress(message::status) };
    let signals = DeferredSignals::new()?;
    let created = create_named(&options.output)?;
    let target = created.path.clone();
    let trimmed = replayer.trim(options.keep_last, &target);
    if trimmed.is_err() {
        let _ = clear_trace(&target);
        created.remove_if_unused();
    }
    drop(signals);
    match trimmed {
        Err(TrimError::Interrupted(signal)) => return Ok(exit::of_signal(signal)),
        trimmed => trimmed.with_context(|| format!("trim {}", folder.display()))?,
    }
    if !options.quiet {
        let [before, after] = [&folder, &target].map(|trace| output::bytes(folder_bytes(trace)));
        message::say(format_args!("trimmed to {} ({after}; the original has {before})", target.display()));
        missing::report_dropped(&target, "was not kept");
    }
    Ok(0)
}
