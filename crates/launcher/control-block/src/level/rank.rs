//! The level of an MPI rank. The MPI library is full of atomics, so only the names of the rank's files choose it.

use super::{Choice, Reason, name, reason_by_name};
use relive_processes::maps;
use relive_processes::program_names::Kind;
use relive_trace::control::rank::Rank;
use rustix::thread::sched_getaffinity;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Acquire;

fn has(files: &[PathBuf], kind: Kind) -> bool {
    files.iter().any(|file| kind.includes(name(file)))
}

fn collector(files: &[PathBuf]) -> Option<Reason> {
    has(files, Kind::CollectorLibrary).then_some(Reason::Collector)
}

/// With `--messages` a rank chooses before `MPI_Init`, whether it will have threads or not.
pub(super) fn choose_before_init(files: &[PathBuf]) -> Option<Choice> {
    let program = files.first()?.clone();
    let openblas = || has(files, Kind::OpenBlasLibrary).then_some(Reason::OpenBlas);
    let reason = match reason_by_name(&program, files).or_else(openblas).or_else(|| collector(files))? {
        Reason::Python => Reason::PythonRank,
        reason => reason,
    };
    Some(Choice::new(program, Some(reason)))
}

/// By default a rank becomes serial only if its threads belong to an interpreter or a collector. Threads that compute
/// stay parallel.
pub(super) fn choose_at_first_thread(files: &[PathBuf], rank: &Rank) -> Option<Choice> {
    if rank.starts_pool.load(Acquire) != 0 || has_openmp_teams(files) {
        return None;
    }
    let program = files.first()?.clone();
    let others: Vec<PathBuf> = files.iter().filter(|file| !Kind::OpenMpLibrary.includes(name(file))).cloned().collect();
    let reason = reason_by_name(&program, &others).or_else(|| collector(files))?;
    Some(Choice::new(program, Some(reason)))
}

/// The executable, and the library that creates the rank's first thread. Empty if that thread belongs to a pool, which
/// has its own warning, or if this is no default recording.
pub(super) fn files_of_own_threads(files: &[PathBuf], rank: &Rank, pid: u32) -> Vec<PathBuf> {
    let creator = rank.thread_creator.load(Acquire);
    if creator == 0 || rank.starts_pool.load(Acquire) != 0 {
        return Vec::new();
    }
    let mapping = maps::of(pid).unwrap_or_default().into_iter().find(|mapping| mapping.range.contains(&creator));
    files.first().cloned().into_iter().chain(mapping.map(|mapping| mapping.path)).collect()
}

/// Whether a child of this process that loads `files` has OpenMP teams of several threads, unless it asks for others.
fn has_openmp_teams(files: &[PathBuf]) -> bool {
    has_teams_on(files, sched_getaffinity(None).map_or(1, |set| set.count()))
}

/// Whether it may have them on any processors. A rank that is bound to one can still ask for more threads.
pub fn may_have_openmp_teams(files: &[PathBuf]) -> bool {
    has_teams_on(files, u32::MAX)
}

fn has_teams_on(files: &[PathBuf], processors: u32) -> bool {
    has(files, Kind::OpenMpLibrary) && team_size(std::env::var("OMP_NUM_THREADS").ok().as_deref(), processors) > 1
}

/// The largest team at any depth for this value of `OMP_NUM_THREADS`.
fn team_size(asked: Option<&str>, processors: u32) -> u32 {
    let sizes =
        asked.and_then(|list| list.split(',').map(|size| size.trim().parse().ok()).collect::<Option<Vec<u32>>>());
    sizes.and_then(|sizes| sizes.into_iter().max()).filter(|&size| size > 0).unwrap_or(processors)
}

#[cfg(test)]
mod tests {
    use super::team_size;

    #[test]
    fn a_team_has_the_threads_that_are_asked_for_or_one_for_each_processor() {
        let sizes = [None, Some("1"), Some(" 3"), Some("1,2"), Some(""), Some("0"), Some("many")];
        assert_eq!(sizes.map(|asked| team_size(asked, 8)), [8, 1, 3, 2, 8, 8, 8]);
    }
}
