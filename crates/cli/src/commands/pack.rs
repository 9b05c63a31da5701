//! `relive pack`: writes a trace and its programs into a single file.

use crate::flags::Permissions;
use crate::message;
use crate::mpi::replay::JobReplayOptions;
use crate::open::{self, Needs};
use crate::output::{bytes, counted};
use crate::progress::{advance, bar};
use anyhow::{Result, bail};
use clap::Args;
use relive_store::file_store::copies;
use relive_store::pack;
use relive_trace::manifest::Manifest;
use relive_trace::packed::EXTENSION;
use std::path::PathBuf;

/// Arguments of `relive pack`.
#[derive(Debug, Args)]
#[command(after_help = "The file contains everything that a replay opens: the trace, the programs and their \
libraries. Like the trace, it holds the data that the program read and its environment variables, so only its owner \
can read it. Replaying it runs the programs in it: accept packed traces only from people whose programs you \
would run.")]
pub(crate) struct PackArgs {
    /// The trace: a folder, or a name in the trace folder [default: the latest]
    trace: Option<PathBuf>,
    /// For an MPI job, pack this rank so that it can be replayed on its own
    #[arg(long, value_name = "N")]
    rank: Option<u32>,
    #[command(flatten)]
    permissions: Permissions,
    /// The file to create [default: NAME.relive in the current folder]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Print only errors
    #[arg(short, long)]
    quiet: bool,
}

/// Packs a trace and reports its size before and after.
pub(super) fn run(options: &PackArgs) -> Result<u8> {
    let folder = open::find(options.trace.as_deref())?;
    let name = folder.file_name().unwrap_or_default().to_string_lossy();
    let rank = options.rank.map_or_default(|rank| format!("-rank-{rank}"));
    let to = options.output.clone().unwrap_or_else(|| PathBuf::from(format!("{name}{rank}.{EXTENSION}")));
    if std::fs::symlink_metadata(&to).is_ok() {
        bail!("write {}: it exists already; remove it or name another file with -o", to.display());
    }
    let allow = options.permissions.allow(false);
    let needs = Needs::SelfContained(JobReplayOptions { allow, quiet: options.quiet, verbose: false });
    let folder = open::select(folder, options.rank, needs)?;
    copies::verify(&folder, &Manifest::read(&folder)?, &crate::embedded::cache_folder()?, false)?;
    let bar = bar("packing", options.quiet);
    let done = pack::pack(&folder, &to, &mut |done, all| advance(&bar, done, all));
    bar.finish_and_clear();
    let done = done?;
    if done.unrecorded > 0 && !options.quiet {
        let times = counted(done.unrecorded, "time");
        message::say(format_args!(
            "programs that can't be recorded were started {times} and started others; they must be installed \
             where the trace is replayed"
        ));
    }
    if !options.quiet {
        let (before, after, files) = (bytes(done.before), bytes(done.after), counted(done.files as u64, "file"));
        message::say(format_args!("packed {}: {before} down to {after}, with {files} from this machine", to.display()));
        crate::missing::report_dropped(&folder, "is not in the file");
    }
    Ok(0)
}
