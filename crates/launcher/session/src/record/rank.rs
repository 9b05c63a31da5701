//! What the recording of an MPI rank adds to that of a program.

use super::RecordOptions;
use relive_binaries::ordered_accesses::Declared;
use relive_control_block::control_block::ControlBlock;
use relive_mpi::{self as mpi, Keeper, Member, files};
use relive_processes::binary_id;
use relive_trace::control::rank::{Rank, option};
use relive_trace::manifest::{self, Level, Manifest};
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// What the trace of a rank holds, if it has the rank's inputs.
#[derive(Clone, Copy, Debug, Default)]
pub struct RankTrace {
    /// How many bytes of large messages it stores; `None` for all.
    pub budget: Option<u64>,
    /// It also has what an order trace has.
    pub holds_order: bool,
}

/// A rank that is to be recorded.
#[derive(Clone, Copy, Debug)]
pub(super) struct RankRecording<'a> {
    pub(super) member: &'a Member,
    pub(super) trace: RankTrace,
}

/// What a rank reaches through its launcher while it runs.
pub(super) struct Running {
    printed: Option<Keeper>,
    _files: Vec<File>,
}

impl RankRecording<'_> {
    /// Whether the job can be run again from the trace, on the real library.
    fn has_order(&self, options: &RecordOptions<'_>) -> bool {
        !options.environment || self.trace.holds_order
    }

    pub(super) fn described(&self, options: &RecordOptions<'_>) -> manifest::Rank {
        let Member { rank, size, job } = self.member.clone();
        let holds_order = options.environment && self.trace.holds_order;
        let processors = if self.has_order(options) { mpi::processors::present() } else { None };
        manifest::Rank { rank, size, job, derived: false, terminated: false, holds_order, processors }
    }

    /// Prepares the control block for the rank that `manifest` describes.
    pub(super) fn start(
        &self,
        options: &RecordOptions<'_>,
        shared: &Arc<ControlBlock>,
        manifest: &Manifest,
        declared: Option<&Declared>,
    ) -> io::Result<Running> {
        let rank = &shared.control().rank;
        rank.number.store(self.member.rank, Relaxed);
        rank.size.store(self.member.size, Relaxed);
        rank.options.fetch_or(options_of_order(manifest), Relaxed);
        if let Some(budget) = self.trace.budget {
            rank.budget.store(budget, Relaxed);
            rank.options.fetch_or(option::HAS_BUDGET, Relaxed);
        }
        if self.trace.holds_order && options.environment && !options.quiet {
            set_text(rank, &doubt_about_openmp(options, manifest, declared));
        }
        let mut open = Vec::new();
        // A path may hold a redacted value.
        if self.has_order(options) && options.redacted.is_empty() {
            open.push(files::start_list(options.folder, &rank.used_files)?);
        }
        if let Some(folder) = options.chaos.and_then(|chaos| chaos.plan.choices.as_ref()) {
            let choices = File::open(Path::new(folder).join(self.member.rank.to_string()));
            open.extend(choices.inspect(|file| files::share(file, &rank.choices)));
        }
        let printed = if self.has_order(options) { Keeper::start(shared, options.folder)? } else { None };
        Ok(Running { printed, _files: open })
    }
}

impl Running {
    /// Completes the trace, after the rank has ended.
    pub(super) fn finish(self) -> io::Result<()> {
        self.printed.map_or(Ok(()), Keeper::finish)
    }
}

/// The bits of [`option`] that say how a trace with inputs holds the order.
pub(crate) fn options_of_order(manifest: &Manifest) -> u32 {
    match manifest.level {
        _ if !manifest.holds_order() => 0,
        // Marks would take the millions of atomic events off their fast path.
        Level::Atomics => option::HOLDS_ORDER | option::LACKS_THREAD_ORDER,
        Level::Sync | Level::Serial => option::HOLDS_ORDER,
    }
}

fn set_text(rank: &Rank, text: &str) {
    rank.text.iter().zip(text.bytes()).for_each(|(to, byte)| to.store(byte, Relaxed));
    rank.text_len.store(text.len().min(rank.text.len()) as u32, Relaxed);
}

/// The warning for when the rank's first OpenMP team runs. It is empty if all atomic accesses are ordered.
fn doubt_about_openmp(options: &RecordOptions<'_>, manifest: &Manifest, declared: Option<&Declared>) -> String {
    const CONSEQUENCE: &str = "the OpenMP threads run in parallel, so their replay may diverge";
    const PROMISE: &str = "by default they take turns, and always replay";
    if options.level == Level::Serial {
        return String::new();
    }
    let Some(declared) = declared else {
        return format!("{CONSEQUENCE}: this level does not order their atomic accesses; {PROMISE}");
    };
    let of_library = files_of_mpi(&options.program.loader, manifest);
    let is_of_program = |path: &Path| !of_library.contains(&path.canonicalize().unwrap_or_else(|_| path.to_owned()));
    let Some(first) = declared.incomplete().into_iter().find(|file| is_of_program(&file.path)) else {
        return String::new();
    };
    format!("{CONSEQUENCE}: {first}; {PROMISE}").replace(char::is_control, " ")
}

/// The MPI library and what it needs. Their atomic instructions are no events.
fn files_of_mpi(loader: &Path, manifest: &Manifest) -> BTreeSet<PathBuf> {
    let paths = manifest.libraries.iter().map(|library| library.path.as_path());
    let is_mpi = |path: &&Path| path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"libmpi"));
    let with_needed = |path: &Path| binary_id::library_paths(loader, path).into_iter().chain([path.to_owned()]);
    paths.filter(is_mpi).flat_map(with_needed).filter_map(|path| path.canonicalize().ok()).collect()
}
