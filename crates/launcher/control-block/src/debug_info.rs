//! Answers queries from recorded processes about which accesses in an executable or library are atomic according to its
//! debug information (see [`Declared`]), or for the order trace of an MPI rank its source (see [`AtomicMoves`]).
//!
//! The service thread calls [`answer`]. Reading debug information can take seconds, and requests to grow a data file
//! must not wait that long, so each query runs on its own thread.

use crate::control_block::ControlBlock;
use relive_binaries::ordered_accesses::Declared;
use relive_binaries::ordered_accesses::openmp::AtomicMoves;
use relive_processes::procfs;
use relive_trace::control::{Control, flag};
use relive_trace::declared::{DeclaredAccesses, state};
use relive_trace::manifest::{Accesses, Manifest};
use rustix::thread::futex;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};

/// Serialises updates of the result table and the manifest. An earlier query whose process stopped waiting may still be
/// running.
static UPDATE_LOCK: Mutex<()> = Mutex::new(());

/// Starts a thread to answer the pending query, if there is one. Also frees the query slot if the process that holds it
/// has died.
///
/// The thread writes its result to the manifest in `folder` at once, so the trace replays even if the launcher is
/// killed. The caller must join the thread before it closes the trace, or the thread could overwrite the final manifest
/// with an older one.
pub(crate) fn answer(shared: &Arc<ControlBlock>, declared: Option<&Declared>, folder: &Path) -> Option<JoinHandle<()>> {
    let asked = &shared.control().declared;
    let (now, pid) = (asked.state.load(Acquire), asked.pid.load(Acquire));
    if now == state::ASKED {
        asked.state.compare_exchange(state::ASKED, state::LOOKING, AcqRel, Relaxed).ok()?;
        let (own, declared, folder) = (Arc::clone(shared), declared.cloned(), folder.to_owned());
        let worker = move || {
            let asked = &own.control().declared;
            let open = PathBuf::from(procfs::descriptor_path(pid, asked.descriptor.load(Relaxed)));
            let found = match declared {
                Some(declared) => declared.in_open_file(&open).map(|found| {
                    asked.has_gaps.fetch_or(found.gap.is_some().into(), Relaxed);
                    (found.key, found.offsets)
                }),
                None => openmp_moves(own.control(), &open),
            };
            if let Some((key, offsets)) = found {
                store_answer(asked, key, &offsets, &folder);
            }
            mark_answered(asked);
        };
        let spawned = thread::Builder::new().name("relive-dwarf".to_owned()).spawn(worker);
        return spawned.inspect_err(|_| mark_answered(asked)).ok();
    }
    if matches!(now, state::TAKEN | state::ANSWERED) && pid != 0 && !procfs::alive(pid) {
        let _ = asked.state.compare_exchange(now, state::FREE, AcqRel, Relaxed);
        let _ = futex::wake(&asked.state, futex::Flags::empty(), i32::MAX as u32);
    }
    None
}

fn mark_answered(asked: &DeclaredAccesses) {
    let _ = asked.state.compare_exchange(state::LOOKING, state::ANSWERED, AcqRel, Relaxed);
    let _ = futex::wake(&asked.state, futex::Flags::empty(), i32::MAX as u32);
}

/// The file's key and the plain moves of its `omp atomic` constructs, if the session records an order trace.
fn openmp_moves(control: &Control, open: &Path) -> Option<(u64, Vec<u64>)> {
    if control.flags & (flag::MPI | flag::ENVIRONMENT) != flag::MPI {
        return None;
    }
    let found = AtomicMoves::find(open)?;
    control.rank.unseen_atomics.store(found.unseen, Relaxed);
    Some((found.key, found.offsets))
}

fn store_answer(asked: &DeclaredAccesses, key: u64, offsets: &[u64], folder: &Path) {
    let _guard = UPDATE_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let taken = asked.add(key, offsets.iter().copied());
    if taken > 0
        && let Ok(mut manifest) = Manifest::read(folder)
    {
        manifest.accesses.push(Accesses { file: format!("{key:016x}"), offsets: offsets[..taken].to_vec() });
        // A failure is harmless: the manifest is written again when the recording ends.
        let _ = manifest.write(folder);
    }
}
