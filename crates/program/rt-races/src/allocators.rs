//! Follows the calls of an allocator other than glibc's, so that its blocks are treated as the heap's.
//!
//! During a call the thread is inside a library, as in OpenMP's runtime: its accesses are dropped, and its locks order
//! nothing. So are the threads that the allocator creates.

use crate::hooks::Call;
use alloc::collections::BTreeMap;
use core::ops::Range;
pub(crate) use relive_rt::gate::allocators::{Function, MARKERS, PREFIXES};

/// A call that has not returned.
#[derive(Clone, Debug)]
pub(crate) struct OpenCall {
    pub(crate) function: Function,
    pub(crate) call: Call,
    /// The block that was taken for freed at the entry.
    pub(crate) freed: Option<Range<u64>>,
}

/// The state of all such allocators in a process.
#[derive(Debug, Default)]
pub(crate) struct Allocators {
    /// By thread.
    pub(crate) open: BTreeMap<u32, OpenCall>,
    /// The end of each block, by its start.
    pub(crate) blocks: BTreeMap<u64, u64>,
}
