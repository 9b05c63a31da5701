//! The central heap that all threads share: batches of small blocks, runs of pages, and segments.
//!
//! One thread at a time uses it, in recorded order.

use crate::cache::{Cache, Node};
use crate::class::{self, CLASSES};
use crate::runs::{Run, Runs};
use crate::segment::{PAGE, Use};
use crate::spare::Spare;
use crate::units::Units;
use crate::{PageSource, Shared};
use core::ops::Range;
use core::ptr::null_mut;

/// What the central heap gives to a cache that has run out of blocks of a size class.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Refill {
    /// A full batch.
    Batch(*mut Node),
    /// Unused memory to carve new blocks from.
    Fresh(FreshRange),
    /// Memory is exhausted.
    None,
}

/// An address range from which no block has been carved yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FreshRange {
    pub(crate) start: usize,
    pub(crate) end: usize,
    pub(crate) clean: bool,
}

/// The part of the heap that all threads share.
#[derive(Debug)]
pub struct Central {
    batches: [*mut Node; CLASSES],
    pub(crate) runs: Runs,
    pub(crate) units: Units,
    pub(crate) spare: Spare,
    /// The cache for threads that have none of their own.
    own: Cache,
    /// The list of caches of threads that have exited.
    left: *mut Cache,
}

// SAFETY: the pointers lead to heap memory that is accessed only by the current user of this value.
unsafe impl Send for Central {}

impl Central {
    /// Creates an empty heap in `range`, which must begin at a multiple of 4 MiB.
    pub const fn new(range: Range<usize>) -> Self {
        Self {
            batches: [null_mut(); CLASSES],
            runs: Runs::new(),
            units: Units::new(range),
            spare: Spare::new(),
            own: Cache::new(),
            left: null_mut(),
        }
    }

    /// Calls `take`. If memory is exhausted, releases the spare blocks and tries again.
    pub(crate) fn retry_after_trim<T>(
        &mut self,
        page_source: &mut dyn PageSource,
        take: impl Fn(&mut Self, &mut dyn PageSource) -> Option<T>,
    ) -> Option<T> {
        take(self, page_source)
            .or_else(|| self.spare.trim(0, &mut self.units, page_source).then(|| take(self, page_source))?)
    }

    /// Allocates a run of `pages` pages, aligned to `align` pages.
    pub(crate) fn take_run(&mut self, pages: usize, align: usize, page_source: &mut dyn PageSource) -> Option<Run> {
        self.retry_after_trim(page_source, |central, page_source| {
            central.runs.take(pages, align, &mut central.units, page_source)
        })
    }

    /// Takes over the cache of a thread that has exited, if there is one.
    pub fn take_cache(&mut self) -> Option<&'static mut Cache> {
        // SAFETY: a cache on this list has no owner, and caches are never freed.
        let cache = unsafe { self.left.as_mut() }?;
        self.left = core::mem::replace(&mut cache.next, null_mut());
        Some(cache)
    }

    /// Keeps the cache of an exiting thread, with its contents, for a later thread.
    pub fn leave_cache(&mut self, cache: &'static mut Cache) {
        cache.next = self.left;
        self.left = cache;
    }

    pub(crate) fn refill(&mut self, class: usize, page_source: &mut dyn PageSource) -> Refill {
        let batch = self.batches[class];
        if !batch.is_null() {
            // SAFETY: the first block of a batch points to the next batch.
            self.batches[class] = unsafe { (*batch).next_batch };
            return Refill::Batch(batch);
        }
        let bytes = class::run_bytes(class);
        let Some(Run { address, clean }) = self.take_run(bytes / PAGE, 1, page_source) else {
            return Refill::None;
        };
        // SAFETY: the run was just allocated.
        unsafe { Runs::mark(address, bytes / PAGE, Use::Small, class) };
        let blocks = bytes / class::size(class);
        Refill::Fresh(FreshRange { start: address, end: address + blocks * class::size(class), clean })
    }

    pub(crate) fn give(&mut self, class: usize, batch: *mut Node) {
        // SAFETY: the caller passes free blocks.
        unsafe { (*batch).next_batch = self.batches[class] };
        self.batches[class] = batch;
    }

    /// Runs `operation` on the cache for threads that have none.
    pub(crate) fn with_own<R>(
        &mut self,
        page_source: &mut dyn PageSource,
        operation: impl FnOnce(&mut Cache, &mut Exclusive<'_>) -> R,
    ) -> R {
        let mut cache = core::mem::take(&mut self.own);
        let result = operation(&mut cache, &mut Exclusive { central: self, page_source });
        self.own = cache;
        result
    }
}

/// An implementation of [`Shared`] for code that already has exclusive access to the central heap.
pub(crate) struct Exclusive<'a> {
    central: &'a mut Central,
    page_source: &'a mut dyn PageSource,
}

impl Shared for Exclusive<'_> {
    fn with<R>(&mut self, operation: impl FnOnce(&mut Central, &mut dyn PageSource) -> R) -> R {
        operation(self.central, self.page_source)
    }
}
