//! Limits on the duration and size of a recording.
//!
//! When a limit is reached, the launcher ends the recording while the program keeps running. It publishes the last
//! timestamp that belongs to the trace, and the recorded processes stop recording once they see it.

use crate::control_block::ControlBlock;
use relive_processes::procfs;
use relive_store::data_file::{self, Series};
use relive_trace::control::{Control, IN_USE, mode};
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Release};
use std::time::{Duration, Instant};

/// The limits of one recording.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    /// The longest time to record.
    pub duration: Option<Duration>,
    /// The largest size of the trace, in bytes.
    pub bytes: Option<u64>,
    /// Stop as on a full disk while [a reserve](relive_trace::control::disk) is still free.
    pub spares_disk: bool,
}

/// The lower bound on the duration limit. It keeps the launcher from busy-waiting for the program to start. At that
/// limit the recording ends, which is reported, and the program continues.
const DURATION_MIN: Duration = Duration::from_millis(1);

/// Which limit was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// [`Limits::duration`].
    Duration,
    /// [`Limits::bytes`].
    Bytes,
}

/// Returns the indices of the registered process images that are still alive.
pub fn recording_now(shared: &ControlBlock) -> impl Iterator<Item = u32> {
    let used = shared.control().processes.iter().filter(|slot| slot.state.load(Acquire) == IN_USE);
    used.filter(|slot| procfs::alive(slot.pid.load(Acquire))).map(|slot| slot.process.load(Acquire))
}

/// Publishes the size limit in the control block. Call this before the program starts.
pub fn start(control: &Control, limits: &Limits) {
    control.bytes_limit.store(limits.bytes.unwrap_or(u64::MAX), Release);
}

/// Ends the recording at the largest timestamp that any process has reached, unless it has ended already. Returns that
/// timestamp.
pub fn reach(shared: &ControlBlock, folder: &Path) -> u64 {
    let control = shared.control();
    let files = 0..control.next_process.load(Acquire).max(1);
    let clocks = files.filter_map(|process| data_file::latest_clock(&Series::Recorded.path(folder, process)).ok());
    let latest = clocks.max().unwrap_or(0).max(control.kernel_clock.load(Acquire));
    let _ = control.cut.compare_exchange(u64::MAX, latest, AcqRel, Acquire);
    let _ = control.mode.compare_exchange(mode::RECORD, mode::LIMIT_REACHED, AcqRel, Acquire);
    latest
}

/// Writes the limit's timestamp into the data file of a finished image, if the limit cut the image short: it was
/// `living` when the limit was reached, or it has recorded a later timestamp.
///
/// # Errors
/// If the data file cannot be read or written.
pub fn mark(control: &Control, path: &Path, living: bool) -> io::Result<()> {
    let cut = control.cut.load(Acquire);
    if control.broken.is_set() {
        data_file::mark_internal_error(path, cut)?;
    } else if is_reached(control) && (living || data_file::latest_clock(path)? > cut) {
        data_file::mark_limit(path, cut)?;
    }
    Ok(())
}

/// Whether a limit was reached.
pub fn is_reached(control: &Control) -> bool {
    control.mode.load(Acquire) == mode::LIMIT_REACHED
}

/// Returns the time until the duration limit, or `None` if there is no such limit or a limit has been reached.
pub fn time_left(limits: &Limits, start: Instant, reached: Option<Limit>) -> Option<Duration> {
    if reached.is_some() {
        return None;
    }
    Some(limits.duration?.max(DURATION_MIN).saturating_sub(start.elapsed()))
}
