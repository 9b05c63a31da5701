//! The switch that makes the patchers choose as they did for trace formats before 20.
//!
//! Whether an instruction is a jump or a trap, and where its stub lies, decides what a replay counts. So under the old
//! rules a patcher consults only the bytes in memory and not [`crate::rewrite::taken`], and keeps the size limits that it had.
//!
//! Frozen: kept for those formats. It gets fixes only.

use core::sync::atomic::{AtomicBool, Ordering};
use relive_sys::linux::syscall::combine_key;

static APPLY: AtomicBool = AtomicBool::new(false);

/// Selects the old rules. The starter and the runtime each call it before their first patch.
pub fn select() {
    APPLY.store(true, Ordering::Relaxed);
}

/// Whether the old rules are selected.
pub(crate) fn apply() -> bool {
    APPLY.load(Ordering::Relaxed)
}

/// Adds the rules to a key of the scan cache. A scan is valid only for the rules under which it was made.
pub fn cache_key(key: u64) -> u64 {
    combine_key(key, apply().into())
}

/// Whether `count` is above a limit that only the old rules have.
pub(crate) fn forbid(count: usize, limit: usize) -> bool {
    count > limit && apply()
}
