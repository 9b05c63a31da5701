//! Resolves the TRACE argument and `--rank` to the folder of a trace.
//!
//! That may take a while: a packed trace is unpacked, and the self-contained trace of a rank is derived by a replay.

use crate::embedded;
use crate::exit::{self, ExitWith};
use crate::mpi::replay;
use crate::progress::{advance, bar};
use anyhow::{Context, Result, bail};
use relive_mpi::JobTrace;
use relive_session::replay::{Allow, Replayer};
use relive_store::Store;
use relive_store::ring::Ring;
use relive_store::unpack::{PackedTrace, UNPACKED, is_packed};
use relive_trace::job;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Resolves a TRACE argument to a folder; `None` means the latest trace. A packed trace is unpacked into the cache.
pub(crate) fn find(named: Option<&Path>) -> Result<PathBuf> {
    let store = Store::from_environment();
    if let Some(named) = named {
        let in_store = store.as_ref().ok().map(|store| store.root().join(named));
        if let Some(file) = [Some(named.to_owned()), in_store].into_iter().flatten().find(|path| is_packed(path)) {
            let cache = embedded::cache_folder()?.join(UNPACKED);
            log::debug!("{} is packed, so its copy in {} is used", file.display(), cache.display());
            let packed = PackedTrace::open(&file)?;
            let bar = bar("unpacking", false);
            let folder = packed.unpack_once(&cache, &mut |done, all| advance(&bar, done, all));
            bar.finish_and_clear();
            return Ok(folder?);
        }
    }
    recovered(store?.resolve(named)?)
}

/// Completes a trace whose recorder was killed under `--keep-last`.
fn recovered(folder: PathBuf) -> Result<PathBuf> {
    let ring = Ring::of(&folder);
    if ring.has_recorder() {
        bail!(
            "open trace {0}: it is being recorded with --keep-last; `relive save {0}` makes a trace of it",
            folder.display()
        );
    }
    if ring.exists() {
        crate::message::say("the recorder did not finish this trace; completing it from its last segments");
        ring.close(None).with_context(|| format!("complete trace {}", folder.display()))?;
    }
    Ok(folder)
}

/// Like [`find`], but a folder gets its canonical path, because the replayed program runs in another directory.
pub(crate) fn find_to_replay(named: Option<&Path>) -> Result<PathBuf> {
    match named {
        Some(folder) if folder.is_dir() => recovered(std::fs::canonicalize(folder)?),
        named => find(named),
    }
}

/// Which trace of a rank a command needs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Needs {
    /// The trace as it was recorded.
    Recorded,
    /// A self-contained trace, which is derived if there is none.
    SelfContained(replay::JobReplayOptions),
}

/// The trace of one program: `folder` itself, or that of `rank` if `folder` holds an MPI job.
pub(crate) fn select(folder: PathBuf, rank: Option<u32>, needs: Needs) -> Result<PathBuf> {
    if relive_trace::library::is_library(&folder) {
        let folder = folder.display();
        bail!(
            "open trace {folder}: it was recorded with --level library, so it has no inputs and no ranks; record without that"
        );
    }
    match (job::is_job(&folder), rank) {
        (false, None) => Ok(folder),
        (false, Some(_)) => {
            bail!("open trace {}: it is not the trace of an MPI job; leave out --rank", folder.display())
        }
        (true, None) => {
            bail!("open trace {}: it is the trace of an MPI job; name a rank with --rank N", folder.display())
        }
        (true, Some(rank)) => match needs {
            Needs::Recorded => Ok(JobTrace::open(&folder)?.rank_folder(rank)?),
            Needs::SelfContained(how) => replay::JobReplay::open(&folder, how)?.self_contained(rank),
        },
    }
}

/// Opens the trace in `folder` for a command that cannot start its replay again after a divergence. For a trace of an old
/// format, this may take a silent replay or two, once.
pub(crate) fn replayer(folder: &Path, allow: Allow) -> Result<Replayer> {
    let replayer = Replayer::open(folder, &embedded::runtime()?, allow)?;
    probe(&replayer)?;
    Ok(replayer)
}

/// Like [`replayer`], for a race analysis. With a `time`, it makes no silent replay, which could take longer than that.
pub(crate) fn replayer_within(folder: &Path, allow: Allow, time: Option<Duration>) -> Result<Replayer> {
    match time {
        Some(time) => Ok(Replayer::open(folder, &embedded::runtime()?, allow)?.within(time)),
        None => replayer(folder, allow),
    }
}

/// Makes those silent replays, if the trace needs them. An interruption ends the command.
pub(crate) fn probe(replayer: &Replayer) -> Result<()> {
    match replayer.probe_failed_lookup()? {
        Some(signal) => Err(ExitWith { code: exit::of_signal(signal), message: String::new() }.into()),
        None => Ok(()),
    }
}
