//! `relive pack` and `relive unpack`: convert between a trace folder and a single file that also holds the trace's
//! programs.
//!
//! [`find`] resolves the TRACE argument of the other commands, which may name a packed trace.

use crate::mpi::replay::JobReplayOptions;
use crate::mpi::{self, Needs};
use crate::output::{bytes, counted};
use crate::{embedded, message};
use anyhow::{Result, bail};
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use relive_session::replay::Allow;
use relive_session::store::unpack::{PackedTrace, is_packed};
use relive_session::store::{Store, pack};
use relive_trace::packed::EXTENSION;
use std::path::{Path, PathBuf};

/// The subfolder of the cache for unpacked traces.
const UNPACKED: &str = "unpacked";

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
    other_data: mpi::OtherData,
    /// The file to create [default: NAME.relive in the current folder]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Print only errors
    #[arg(short, long)]
    quiet: bool,
}

/// Arguments of `relive unpack`.
#[derive(Debug, Args)]
#[command(after_help = "Other commands accept a packed file directly; they unpack it once into the user's cache.")]
pub(crate) struct UnpackArgs {
    /// The packed trace
    file: PathBuf,
    /// The folder to create [default: the file's name without .relive, in the current folder]
    folder: Option<PathBuf>,
    /// Print only errors
    #[arg(short, long)]
    quiet: bool,
}

/// Packs a trace and reports its size before and after.
pub(crate) fn pack(options: &PackArgs) -> Result<u8> {
    let folder = find(options.trace.as_deref())?;
    let name = folder.file_name().unwrap_or_default().to_string_lossy();
    let rank = options.rank.map(|rank| format!("-rank-{rank}")).unwrap_or_default();
    let to = options.output.clone().unwrap_or_else(|| PathBuf::from(format!("{name}{rank}.{EXTENSION}")));
    if std::fs::symlink_metadata(&to).is_ok() {
        bail!("write {}: it exists already; remove it or name another file with -o", to.display());
    }
    let allow = Allow { other_data: options.other_data.is_allowed, ..Allow::default() };
    let needs = Needs::SelfContained(JobReplayOptions { allow, quiet: options.quiet, verbose: false });
    let folder = mpi::select(folder, options.rank, needs)?;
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
    }
    Ok(0)
}

/// Unpacks a trace and reports the folder.
pub(crate) fn unpack(options: &UnpackArgs) -> Result<u8> {
    let name = || options.file.file_stem().map_or_else(|| PathBuf::from(UNPACKED), PathBuf::from);
    let folder = options.folder.clone().unwrap_or_else(name);
    let packed = PackedTrace::open(&options.file)?;
    let bar = bar("unpacking", options.quiet);
    let done = packed.unpack_to(&folder, &mut |done, all| advance(&bar, done, all));
    bar.finish_and_clear();
    done?;
    if !options.quiet {
        message::say(format_args!("unpacked {} to {}", options.file.display(), folder.display()));
    }
    Ok(0)
}

/// Resolves a TRACE argument to a folder; `None` means the latest trace. A packed trace is unpacked into the cache.
pub(crate) fn find(named: Option<&Path>) -> Result<PathBuf> {
    let store = Store::from_environment();
    if let Some(named) = named {
        let in_store = store.as_ref().ok().map(|store| store.root().join(named));
        if let Some(file) = [Some(named.to_owned()), in_store].into_iter().flatten().find(|path| is_packed(path)) {
            let cache = embedded::cache_folder()?.join(UNPACKED);
            let packed = PackedTrace::open(&file)?;
            let bar = bar("unpacking", false);
            let folder = packed.unpack_once(&cache, &mut |done, all| advance(&bar, done, all));
            bar.finish_and_clear();
            return Ok(folder?);
        }
    }
    Ok(store?.resolve(named)?)
}

/// A progress bar, which is drawn only on a terminal.
fn bar(what: &'static str, quiet: bool) -> ProgressBar {
    let bar = if quiet { ProgressBar::hidden() } else { ProgressBar::new(0) };
    let style = ProgressStyle::with_template("{prefix} {wide_bar} {binary_bytes} of {binary_total_bytes}");
    bar.with_prefix(what).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

fn advance(bar: &ProgressBar, done: u64, all: u64) {
    bar.set_length(all);
    bar.set_position(done);
}
