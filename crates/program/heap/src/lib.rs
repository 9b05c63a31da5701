//! A deterministic heap for programs whose environment is recorded.
//!
//! A replay must return the same addresses. An allocator with its own locks hands out addresses in the order in which
//! its threads happen to arrive, and recording that order at each call would cost as much as the call. Here a thread
//! allocates and frees in its own cache, so its results follow from its own calls. Only when a list of the cache is
//! empty or full, once in some dozens of calls, does a batch of blocks move to or from the central heap. The caller of
//! this crate makes that a recorded event.
//!
//! Three rules keep the addresses a function of the recorded order:
//!
//! - A block goes to the cache of the thread that frees it, whichever thread allocated it. There are no remote free
//!   lists.
//! - No decision depends on an address that the kernel chose, on time, or on what the kernel reports about memory. The
//!   whole heap is in one fixed address range.
//! - Each operation on the central heap completes within one event. The caller orders them by implementing [`Shared`].
//!
//! Small blocks come in forty size classes (`class`) and are carved out of runs of pages. Larger blocks are runs of
//! pages (`runs`) in segments of 4 MiB (`segment`). A block that does not fit into a segment is a run of segments
//! (`units`). The batches are the magazines of Bonwick & Adams 2001.
//!
//! The crate has no dependencies, and is tested on its own against a naive oracle.
#![no_std]

#[cfg(test)]
extern crate std;

mod cache;
mod central;
mod class;
mod large;
mod operations;
mod runs;
mod segment;
mod spare;
#[cfg(test)]
mod tests;
mod units;

pub use cache::Cache;
pub use central::Central;
pub use operations::{ALIGN, allocate, allocate_aligned, allocate_cached, free, free_cached, reallocate, usable};

/// The heap's address range. It avoids the addresses that the kernel gives to programs, and those of sanitizers.
pub const RANGE: core::ops::Range<usize> = 0x3000_0000_0000..0x4000_0000_0000;

/// Whether `pointer` is in the heap's address range.
#[inline]
pub fn owns(pointer: *const u8) -> bool {
    RANGE.contains(&pointer.addr())
}

/// The source of the heap's memory. The heap chooses all addresses.
pub trait PageSource {
    /// Maps zeroed memory at a range. Returns `false` if the system refuses.
    fn map(&mut self, address: usize, bytes: usize) -> bool;
    /// Returns the pages of a mapped range to the system. They read as zero afterwards.
    fn discard(&mut self, address: usize, bytes: usize);
    /// Moves the pages of one mapped range to another, without copying if possible. The source then reads as zero.
    fn relocate(&mut self, from: usize, to: usize, bytes: usize);
}

/// Exclusive access to the central heap. The implementation serialises and orders the accesses.
pub trait Shared {
    /// Runs `operation` on the central heap.
    fn with<R>(&mut self, operation: impl FnOnce(&mut Central, &mut dyn PageSource) -> R) -> R;
}

/// An allocated block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block {
    /// The block's address, aligned to 16.
    pub address: *mut u8,
    /// The block is known to be zeroed.
    pub zero: bool,
}

/// The error for a pointer that is not an allocated block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidPointer;
