//! The heap's public operations: allocate, free, resize, and query a block's size.

use crate::cache::Cache;
use crate::class::{self, SMALL_MAX};
use crate::large::{BlockKind, find};
use crate::segment::PAGE;
use crate::{Block, InvalidPointer, Shared};

/// The alignment of every block.
pub const ALIGN: usize = 16;
/// The maximum size of an object.
const SIZE_MAX: usize = isize::MAX as usize;

/// Allocates a block of `size` bytes. A thread without a cache passes `None`.
#[inline]
pub fn allocate(cache: Option<&mut Cache>, shared: &mut impl Shared, size: usize) -> Option<Block> {
    match cache {
        Some(cache) if size <= SMALL_MAX => cache.take(class::of(size), shared),
        _ => allocate_slowly(shared, size),
    }
}

/// The thread-cache fast path of [`allocate`], or null if it does not apply. Makes no call and uses no shared state.
#[inline]
pub fn allocate_cached(cache: &mut Cache, size: usize) -> *mut u8 {
    if size <= SMALL_MAX { cache.take_cached(class::of(size)) } else { core::ptr::null_mut() }
}

#[cold]
#[inline(never)]
fn allocate_slowly(shared: &mut impl Shared, size: usize) -> Option<Block> {
    if size > SIZE_MAX {
        return None;
    }
    shared.with(|central, page_source| {
        if size > SMALL_MAX {
            return central.take_large(size, ALIGN, page_source);
        }
        central.with_own(page_source, |cache, inside| cache.take(class::of(size), inside))
    })
}

/// Like [`allocate`], but aligned to `align`, which must be a power of two.
pub fn allocate_aligned(
    cache: Option<&mut Cache>,
    shared: &mut impl Shared,
    size: usize,
    align: usize,
) -> Option<Block> {
    if align <= ALIGN {
        return allocate(cache, shared, size);
    }
    if size > SIZE_MAX || align > SIZE_MAX {
        return None;
    }
    let small = if size <= SMALL_MAX && align <= PAGE { class::aligned(size, align) } else { None };
    match (small, cache) {
        (Some(class), Some(cache)) => cache.take(class, shared),
        (Some(class), None) => {
            shared.with(|central, page_source| central.with_own(page_source, |cache, inside| cache.take(class, inside)))
        }
        (None, _) => shared.with(|central, page_source| central.take_large(size, align, page_source)),
    }
}

/// Frees a block.
///
/// # Errors
/// [`InvalidPointer`] if `pointer` is not an allocated block.
///
/// # Safety
/// The pointer must belong to the heap (see [`crate::owns`]), and the block must not be used afterwards.
#[inline]
pub unsafe fn free(
    cache: Option<&mut Cache>,
    shared: &mut impl Shared,
    pointer: *mut u8,
) -> Result<(), InvalidPointer> {
    // SAFETY: guaranteed by the caller.
    unsafe {
        let Some(cache) = cache else {
            return shared.with(|central, page_source| {
                central.with_own(page_source, |cache, inside| free_one(cache, inside, pointer))
            });
        };
        while let Some(deferred) = cache.deferred() {
            free_one(cache, shared, deferred)?;
        }
        free_one(cache, shared, pointer)
    }
}

/// The thread-cache fast path of [`free`]. Makes no call and uses no shared state. Returns `false` if nothing was done.
///
/// # Safety
/// As for [`free`].
#[inline]
pub unsafe fn free_cached(cache: &mut Cache, pointer: *mut u8) -> bool {
    // SAFETY: guaranteed by the caller.
    unsafe { matches!(find(pointer), Ok(BlockKind::Small(class)) if cache.put_cached(class, pointer)) }
}

#[inline]
unsafe fn free_one(cache: &mut Cache, shared: &mut impl Shared, pointer: *mut u8) -> Result<(), InvalidPointer> {
    // SAFETY: guaranteed by the caller.
    unsafe {
        match find(pointer)? {
            BlockKind::Small(class) => cache.put(class, pointer, shared),
            found => {
                shared.with(|central, page_source| central.put_large(pointer, found, page_source));
                Ok(())
            }
        }
    }
}

/// The usable size of a block, as for `malloc_usable_size`.
///
/// # Errors
/// [`InvalidPointer`] if `pointer` is not an allocated block.
///
/// # Safety
/// The pointer must belong to the heap; see [`crate::owns`].
pub unsafe fn usable(pointer: *const u8) -> Result<usize, InvalidPointer> {
    // SAFETY: guaranteed by the caller.
    Ok(match unsafe { find(pointer) }? {
        BlockKind::Small(class) => class::size(class),
        BlockKind::Pages(count) => count * PAGE,
        // SAFETY: this is the header of an allocated block.
        BlockKind::Whole(segment) => unsafe { (*segment).bytes },
    })
}

/// Resizes a block, which may move. Returns `Ok(None)`, and keeps the block, if memory is exhausted.
///
/// # Errors
/// [`InvalidPointer`] if `pointer` is not an allocated block.
///
/// # Safety
/// The pointer must belong to the heap; see [`crate::owns`]. If another pointer is returned, the old one is freed.
pub unsafe fn reallocate(
    mut cache: Option<&mut Cache>,
    shared: &mut impl Shared,
    pointer: *mut u8,
    size: usize,
) -> Result<Option<*mut u8>, InvalidPointer> {
    // SAFETY: guaranteed by the caller.
    unsafe {
        let (found, held) = (find(pointer)?, usable(pointer)?);
        // A block that stays at least half full is not worth moving.
        if size <= held && (size >= held / 2 || size + 64 >= held) {
            return Ok(Some(pointer));
        }
        if size > SIZE_MAX {
            return Ok(None);
        }
        let small = matches!(found, BlockKind::Small(_));
        if !small && size > held && shared.with(|central, _| central.extend(pointer, found, size)) {
            return Ok(Some(pointer));
        }
        // Grow by at least a quarter, so that a block that grows in small steps is not moved each time.
        let wanted = if !small && size > held { size.max(held + held / 4) } else { size };
        let new = allocate(cache.as_deref_mut(), shared, wanted);
        let Some(new) = new.or_else(|| allocate(cache.as_deref_mut(), shared, size)) else { return Ok(None) };
        let kept = held.min(size);
        if matches!((found, find(new.address)), (BlockKind::Whole(_), Ok(BlockKind::Whole(_)))) {
            let pages = kept.next_multiple_of(PAGE).min(held);
            shared.with(|_, page_source| page_source.relocate(pointer.addr(), new.address.addr(), pages));
        } else {
            core::ptr::copy_nonoverlapping(pointer, new.address, kept);
        }
        free(cache, shared, pointer)?;
        Ok(Some(new.address))
    }
}
