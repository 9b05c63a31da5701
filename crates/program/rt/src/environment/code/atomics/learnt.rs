//! The plain accesses that `--learn` chose to order.
//!
//! Frozen: kept for the stored files and traces that `--learn` has made. It gets fixes only.

use crate::state::control;
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::Ordering;
use relive_trace::control::ACCESSES_MAX;

/// Their sorted offsets, relative to `part`, in the file with `key`. Tells the launcher that they are mapped.
pub(super) fn offsets(key: u64, part: &Range<usize>) -> Vec<usize> {
    const BITS: usize = u64::BITS as usize;
    let session = &control::control_block().accesses;
    let all = &session.list[..(session.count as usize).min(ACCESSES_MAX)];
    let from = |at: usize| all.partition_point(|&known| known < [key, at as u64]);
    let here = from(part.start)..from(part.end);
    for index in here.clone() {
        session.mapped[index / BITS].fetch_or(1 << (index % BITS), Ordering::Relaxed);
    }
    all[here].iter().map(|&[_, at]| at as usize - part.start).collect()
}
