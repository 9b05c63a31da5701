//! Stops the debugged process when a new library first runs, so that gdb reads the loader's list again.

use super::runner;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The start and end of the code that was mapped last, until it first runs.
static NEW_CODE: [AtomicU64; 2] = [AtomicU64::new(0), AtomicU64::new(0)];
pub(super) static HAS_NEW_CODE: AtomicBool = AtomicBool::new(false);

/// Called for each mapping of code from a file.
pub(crate) fn note_code(range: &Range<usize>) {
    NEW_CODE[0].store(range.start as u64, Relaxed);
    NEW_CODE[1].store(range.end as u64, Relaxed);
}

/// Called before the code at `address` is translated. When a new library first runs, the loader's list has it.
pub(in crate::scheduler) fn note_translation(address: u64) {
    let is_new = (NEW_CODE[0].load(Relaxed)..NEW_CODE[1].load(Relaxed)).contains(&address);
    if let Some(runner) = runner().filter(|_| is_new) {
        NEW_CODE[1].store(0, Relaxed);
        HAS_NEW_CODE.store(true, Relaxed);
        runner.stop_by(0);
    }
}
