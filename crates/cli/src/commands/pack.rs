//! `relive pack`: writes a trace and its programs into a single file, without the secrets that its replay does not need.

use crate::flags::{Permissions, Released};
use crate::mpi::replay::JobReplayOptions;
use crate::open::{self, Needs};
use crate::output::{bytes, counted};
use crate::progress::{self, advance, bar};
use crate::{embedded, exit, message};
use anyhow::{Result, bail};
use clap::Args;
use relive_scrub::{Replays, Watch};
use relive_session::replay::Allow;
use relive_store::file_store::copies;
use relive_store::{pack, packed};
use relive_trace::manifest::Manifest;
use relive_trace::packed::EXTENSION;
use std::path::PathBuf;

/// Arguments of `relive pack`.
#[derive(Debug, Args)]
#[command(after_help = "The file contains everything that a replay opens: the trace, the programs and their \
libraries. It has letters x in place of credentials, of the values of environment variables, and of the contents of files \
that only their owner may read. relive replays the result, and keeps those variables and files that the replay needs. \
If it needs a credential, no file is written. All else that the program has read stays, such as data from the network.")]
pub(crate) struct PackArgs {
    /// The trace: a folder, or a name in the trace folder [default: the latest]
    trace: Option<PathBuf>,
    /// For an MPI job, pack this rank so that it can be replayed on its own
    #[arg(long, value_name = "N")]
    rank: Option<u32>,
    #[command(flatten)]
    released: Released,
    /// Blank nothing and replay nothing: pack the trace with all its secrets
    #[arg(long, conflicts_with = "keep")]
    keep_all: bool,
    #[command(flatten)]
    permissions: Permissions,
    /// The file to create [default: NAME.relive in the current folder]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Print only errors
    #[arg(short, long)]
    quiet: bool,
}

/// Packs a trace and reports what the file holds.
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
    copies::verify(&folder, &Manifest::read(&folder)?, &embedded::cache_folder()?, false)?;
    let bar = bar("packing", options.quiet);
    let progress = &mut |done, all| advance(&bar, done, all);
    let done = if options.keep_all {
        pack::pack(&folder, &to, progress)
            .map(|stats| (stats, vec!["it has all the secrets of the trace".into()]))
            .map_err(Into::into)
    } else {
        let watch: Watch<'_> = if options.quiet { &|_, _| Box::new(()) } else { &progress::watch_replays };
        // The trials run on an unpacked copy, which is as trustworthy as the trace.
        let (runtime, unconfined) = (embedded::runtime()?, allow.unconfined || !packed::is_unpacked(&folder));
        let replays = Replays::new(&runtime, Allow { unconfined, ..allow }, watch);
        let scrubbed = relive_scrub::pack(&folder, &to, &options.released.keep, &replays, progress);
        scrubbed.map(|scrubbed| (scrubbed.stats, scrubbed.lines()))
    };
    bar.finish_and_clear();
    let (done, lines) = done.map_err(exit::of_scrubbing)?;
    if options.quiet {
        return Ok(0);
    }
    if done.unrecorded > 0 {
        let times = counted(done.unrecorded, "time");
        message::say(format_args!(
            "programs that can't be recorded were started {times} and started others; they must be installed \
             where the trace is replayed"
        ));
    }
    let (before, after, files) = (bytes(done.before), bytes(done.after), counted(done.files as u64, "file"));
    message::say(format_args!("packed {}: {before} down to {after}, with {files} from this machine", to.display()));
    crate::missing::report_dropped(&folder, "is not in the file");
    lines.iter().for_each(message::say);
    Ok(0)
}
