//! Ends a recording whose first process has ended, and completes its files.
//!
//! Other recorded processes may still run. They are *cut off*: the recording ends at the largest timestamp that any
//! process has reached, so that every process that ended by itself is in the trace as a whole.

use super::{now_ms, schedule_log};
use relive_control_block::control_block::ControlBlock;
use relive_control_block::limits::{self, recording_now};
use relive_processes::launch::supervise::Outcome;
use relive_processes::procfs;
use relive_store::checksums;
use relive_store::compression;
use relive_store::cutting::CutError;
use relive_store::data_file::{self, Series};
use relive_store::ring::Ring;
use relive_trace::control::{IN_USE, mode};
use relive_trace::interference::{Interference, Kind};
use relive_trace::manifest::{CutOff, FileEntry, MANIFEST, Manifest, State};
use relive_trace::reader::{self, DataFile};
use relive_trace::recording::inputs_name;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering::{AcqRel, Acquire, SeqCst};
use std::thread;
use std::time::{Duration, Instant};

/// How long other processes may outlive the first one without `--wait`. Then they are cut off, which is reported.
const EXIT_GRACE_PERIOD: Duration = Duration::from_millis(200);
/// How often the launcher checks whether they have exited.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// How a recording ended before some of its processes did.
#[derive(Debug, Default)]
pub(crate) struct Cut {
    /// The process images that were still recording at that point.
    pub(super) living: Vec<u32>,
    /// The last timestamp, if the end of the first process cut them off. `None` if a limit did.
    pub(super) closed_at: Option<u64>,
}

/// Returns the IDs of the recorded processes that are still running.
pub(super) fn survivors(shared: &ControlBlock) -> BTreeSet<u32> {
    let control = shared.control();
    loop {
        let created = control.children.created.load(SeqCst);
        let slots = control.processes.iter().filter(|slot| slot.state.load(Acquire) == IN_USE).map(|slot| &slot.pid);
        let pids = slots.chain(&control.children.newest).map(|pid| pid.load(SeqCst));
        // An id from a nested PID namespace may name an unrelated process here.
        let found: BTreeSet<u32> = pids.filter(|&pid| pid != 0 && procfs::runs_and_is_younger(pid)).collect();
        // A process may have created a child and ended during the scan.
        if !found.is_empty() || created == control.children.created.load(SeqCst) {
            return found;
        }
    }
}

/// Waits up to `EXIT_GRACE_PERIOD` for the remaining processes, then ends the recording. Returns the processes that
/// were cut off.
pub(super) fn close(shared: &ControlBlock, folder: &Path, cut: &mut Cut) -> Vec<CutOff> {
    let deadline = Instant::now() + EXIT_GRACE_PERIOD;
    let mut left = survivors(shared);
    let has_stalled = || super::hangs::has_stalled_within(&shared.control().scheduler, EXIT_GRACE_PERIOD);
    while !left.is_empty() && (Instant::now() < deadline || has_stalled()) {
        thread::sleep(POLL_INTERVAL);
        left = survivors(shared);
    }
    let control = shared.control();
    if left.is_empty() || limits::is_reached(control) {
        let _ = control.mode.compare_exchange(mode::RECORD, mode::CLOSED, AcqRel, Acquire);
        return Vec::new();
    }
    let cut_off = left.into_iter().map(|pid| CutOff { pid, name: procfs::name(pid) }).collect();
    cut.living = recording_now(shared).collect();
    cut.closed_at = Some(limits::reach(shared, folder));
    cut_off
}

/// How the recording may have changed the program's verdict.
pub(super) fn interference(shared: &ControlBlock) -> Vec<Interference> {
    let kinds = Kind::ALL.into_iter().zip(&shared.control().interference).filter(|(_, first)| first.is_set());
    kinds.map(|(kind, first)| Interference { kind, text: first.letters().collect() }).collect()
}

/// The warnings that the user has not seen.
pub(crate) fn hidden_warnings(shared: &ControlBlock) -> Vec<String> {
    let children = &shared.control().children;
    let count = children.hidden_warnings.load(Acquire) as usize;
    let kept = children.warnings.iter().take(count).map(|text| {
        let bytes: Vec<u8> = text.iter().map(|byte| byte.load(Acquire)).take_while(|&byte| byte != 0).collect();
        String::from_utf8_lossy(&bytes).replace(char::is_control, " ")
    });
    let more = count.checked_sub(children.warnings.len()).filter(|&more| more > 0);
    kept.chain(more.map(|more| format!("{more} more warnings are left out"))).collect()
}

/// Truncates the data files, computes their checksums, compresses them and writes the final manifest. A ring
/// becomes the trace instead.
pub(crate) fn finish(
    shared: &ControlBlock,
    folder: &Path,
    mut manifest: Manifest,
    outcome: Outcome,
    cut: &Cut,
) -> io::Result<Vec<FileEntry>> {
    manifest.lost_processes = shared.control().children.lost.load(Acquire);
    manifest.expired =
        shared.control().expiries.all().map(|(wait, count)| (wait.awaited().to_owned(), count)).collect();
    manifest.interference = interference(shared);
    manifest.state = State::Complete;
    manifest.ended_ms = Some(now_ms());
    manifest.outcome = Some(outcome.stored());
    let ring = Ring::of(folder);
    let has_ring = ring.exists();
    let folder = if has_ring { ring.folder() } else { folder };
    let running: Vec<u32> = recording_now(shared).collect();
    let (mut data, mut inputs) = (Vec::new(), Vec::new());
    let mut files = Vec::new();
    for process in 0..shared.control().next_process.load(Acquire).max(1) {
        let (path, inputs_path) = (Series::Recorded.path(folder, process), folder.join(inputs_name(process)));
        if (process > 0 || has_ring) && !path.exists() {
            continue;
        }
        if running.contains(&process) {
            detach(&path, &inputs_path)?;
        }
        let bytes = data_file::truncate_to_used(&path)?;
        match cut.closed_at {
            Some(clock) => data_file::mark_closed(&path, clock, cut.living.contains(&process))?,
            None => limits::mark(shared.control(), &path, cut.living.contains(&process))?,
        }
        data.push((process, files.len()));
        files.push((path, bytes));
        match inputs_path.metadata().map(|metadata| metadata.len()) {
            Ok(0) => std::fs::remove_file(&inputs_path)?,
            Ok(bytes) => {
                inputs.push((process, files.len()));
                files.push((inputs_path, bytes));
            }
            Err(_) => {}
        }
    }
    if has_ring {
        ring.close(Some(manifest))
            .map_err(|error| if let CutError::Io(cause) = error { cause } else { io::Error::other(error) })?;
        return Ok(Manifest::read(ring.trace()).map_err(io::Error::other)?.files);
    }
    let sums = checksums::of(&files)?;
    let entry = |(process, file): (u32, usize)| FileEntry::new(process, files[file].1, sums[file]);
    manifest.inputs.extend(inputs.into_iter().map(entry));
    let entries: Vec<_> = data.into_iter().map(entry).collect();
    manifest.files.clone_from(&entries);
    // A test that writes to the trace's folder may have used the manifest's name.
    if folder.join(MANIFEST).exists() && Manifest::read(folder).is_err() {
        std::fs::rename(folder.join(MANIFEST), folder.join(format!("{MANIFEST}.of-test")))?;
    }
    manifest.write(folder)?;
    let is_order_of_rank = manifest.mpi.is_some() && !manifest.environment_recorded;
    let least = if is_order_of_rank { compression::RANK_BYTES_MIN } else { compression::BYTES_MIN };
    for (path, _) in files.iter().filter(|&&(_, bytes)| bytes >= least) {
        if let Err(error) = compression::finish_from(path, least) {
            log::debug!("a part of {} stays uncompressed: {error}", path.display());
        }
    }
    schedule_log::write_recorded(folder);
    Ok(entries)
}

/// Replaces the files of a running process with copies. Truncating the originals would kill the process with `SIGBUS`,
/// and it may still write to them.
fn detach(data: &Path, inputs: &Path) -> io::Result<()> {
    // A thread that has not reached the cut-off is still writing, so a copy can be inconsistent.
    data_file::detach_whole(data, |copy| DataFile::open(copy, reader::Series::Recorded).is_ok())?;
    if inputs.exists() { data_file::detach(inputs) } else { Ok(()) }
}
