//! A thread's private cache of small blocks.
//!
//! For each size class the cache has an active free list and one full batch in reserve. So a thread that frees and
//! allocates around the batch limit does not pass the same batch back and forth to the central heap.

use crate::central::{FreshRange, Refill};
use crate::class::{self, CLASSES};
use crate::{Block, InvalidPointer, Shared};
use core::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
use core::ptr::null_mut;

/// A free block.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) next: *mut Node,
    /// In the first block of a batch in the central heap: the next batch.
    pub(crate) next_batch: *mut Node,
}

#[derive(Clone, Copy, Debug)]
struct Bin {
    head: *mut Node,
    count: u32,
    full: *mut Node,
    fresh: FreshRange,
}

impl Bin {
    const EMPTY: Self =
        Self { head: null_mut(), count: 0, full: null_mut(), fresh: FreshRange { start: 0, end: 0, clean: false } };
}

/// The free blocks that one thread can use without the central heap.
#[derive(Debug)]
pub struct Cache {
    bins: [Bin; CLASSES],
    /// The list of blocks whose freeing was deferred.
    deferred: *mut Node,
    /// The list of blocks that the caller will free itself.
    set_aside: *mut Node,
    pub(crate) next: *mut Cache,
}

impl Default for Cache {
    fn default() -> Self {
        Self::new()
    }
}

/// Prefetches the next block to be allocated, which may have been freed long ago and have left the CPU's caches.
#[inline]
fn prefetch(node: *const Node) {
    // SAFETY: a prefetch changes nothing and never faults, so any address is allowed.
    unsafe {
        _mm_prefetch::<_MM_HINT_T0>(node.cast());
    }
}

impl Cache {
    /// Creates an empty cache.
    pub const fn new() -> Self {
        Self { bins: [Bin::EMPTY; CLASSES], deferred: null_mut(), set_aside: null_mut(), next: null_mut() }
    }

    /// Defers freeing a block until the next [`crate::free`] with this cache. Does not use the central heap.
    ///
    /// # Safety
    /// As for [`crate::free`].
    pub unsafe fn free_later(&mut self, block: *mut u8) {
        let node = block.cast::<Node>();
        // SAFETY: the caller passes an unused block, and every block has room for a node.
        unsafe { (*node).next = self.deferred };
        self.deferred = node;
    }

    /// Keeps a block of any heap until [`Cache::take_set_aside`] returns it.
    ///
    /// # Safety
    /// The block must be unused and aligned, and have room for two pointers.
    pub unsafe fn set_aside(&mut self, block: *mut u8) {
        let node = block.cast::<Node>();
        // SAFETY: guaranteed by the caller.
        unsafe { (*node).next = self.set_aside };
        self.set_aside = node;
    }

    /// Removes and returns a block that was set aside.
    pub fn take_set_aside(&mut self) -> Option<*mut u8> {
        let node = self.set_aside;
        // SAFETY: `node` is null or a block on the list.
        self.set_aside = unsafe { node.as_ref()?.next };
        Some(node.cast())
    }

    /// Removes and returns a block whose freeing was deferred.
    pub(crate) fn deferred(&mut self) -> Option<*mut u8> {
        let node = self.deferred;
        // SAFETY: `node` is null or a block on the list.
        self.deferred = unsafe { node.as_ref()?.next };
        Some(node.cast())
    }

    #[inline]
    pub(crate) fn take(&mut self, class: usize, shared: &mut impl Shared) -> Option<Block> {
        let address = self.take_cached(class);
        if address.is_null() {
            return self.take_slowly(class, shared);
        }
        Some(Block { address, zero: false })
    }

    /// Takes a block from the active list, or returns null. Does not use the central heap.
    #[inline]
    pub(crate) fn take_cached(&mut self, class: usize) -> *mut u8 {
        let bin = &mut self.bins[class];
        let node = bin.head;
        if !node.is_null() {
            // SAFETY: `node` is a free block on the list.
            bin.head = unsafe { (*node).next };
            bin.count -= 1;
            prefetch(bin.head);
        }
        node.cast()
    }

    #[cold]
    #[inline(never)]
    fn take_slowly(&mut self, class: usize, shared: &mut impl Shared) -> Option<Block> {
        let bin = &mut self.bins[class];
        if bin.full.is_null() && bin.fresh.start == bin.fresh.end {
            match shared.with(|central, page_source| central.refill(class, page_source)) {
                Refill::Batch(batch) => bin.full = batch,
                Refill::Fresh(fresh) => bin.fresh = fresh,
                Refill::None => return None,
            }
        }
        if bin.full.is_null() {
            let address = bin.fresh.start as *mut u8;
            bin.fresh.start += class::size(class);
            return Some(Block { address, zero: bin.fresh.clean });
        }
        let node = core::mem::replace(&mut bin.full, null_mut());
        // SAFETY: `node` is a free block of the batch.
        bin.head = unsafe { (*node).next };
        bin.count = class::batch(class) - 1;
        Some(Block { address: node.cast(), zero: false })
    }

    /// The fast path of [`Cache::put`]: pushes the block onto the active list. Returns `false`, with nothing done, if
    /// more work is needed.
    ///
    /// # Safety
    /// As for [`Cache::put`].
    #[inline]
    pub(crate) unsafe fn put_cached(&mut self, class: usize, block: *mut u8) -> bool {
        let bin = &mut self.bins[class];
        let node = block.cast::<Node>();
        let count = bin.count + 1;
        if node == bin.head || count == class::batch(class) || !self.deferred.is_null() {
            return false;
        }
        // SAFETY: guaranteed by the caller.
        unsafe { (*node).next = bin.head };
        (bin.head, bin.count) = (node, count);
        true
    }

    /// Frees a small block into this cache.
    ///
    /// # Safety
    /// `block` must be of size class `class` and no longer in use.
    #[inline]
    pub(crate) unsafe fn put(
        &mut self,
        class: usize,
        block: *mut u8,
        shared: &mut impl Shared,
    ) -> Result<(), InvalidPointer> {
        let bin = &mut self.bins[class];
        let node = block.cast::<Node>();
        if node == bin.head {
            return Err(InvalidPointer);
        }
        // SAFETY: guaranteed by the caller.
        unsafe { (*node).next = bin.head };
        bin.head = node;
        bin.count += 1;
        if bin.count == class::batch(class) {
            let full = core::mem::replace(&mut bin.full, node);
            (bin.head, bin.count) = (null_mut(), 0);
            if !full.is_null() {
                shared.with(|central, _| central.give(class, full));
            }
        }
        Ok(())
    }
}
