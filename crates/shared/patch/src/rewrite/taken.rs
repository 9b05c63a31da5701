//! The one record of the code that patches have taken. Every patcher consults it, and adds its own patches.
//!
//! The bytes in memory cannot tell that. A jump overwrites five bytes, and the rest of its window keeps its content
//! although it never runs again. So the record has two bits for each byte:
//!
//! ```text
//!           e9 .. .. .. ..  89 4f 08  0f a2        stub:  the instructions of the window
//! taken     ^^ ^^ ^^ ^^ ^^  ^^ ^^ ^^                      jmp back
//! entry                               ^^
//! ```
//!
//! An *entry* is an address to which a stub leads: the end of its window, or the target of a relocated branch. The
//! program's code no longer shows those branches. A new window must have no taken byte, and no entry after its first.
//!
//! The record has no lock, because signal handlers read it and any thread may fork.

use super::window::relocate::Relocation;
use crate::analysis::decode::Instruction;
use crate::old_rules;
use crate::storage::{Slots, map_zeroed};
use core::ops::Range;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use core::sync::atomic::{AtomicBool, AtomicPtr, AtomicU64, AtomicUsize};
use relive_sys::linux::constants::PAGE;

/// The size and alignment of the addresses that one bitmap covers.
const REGION_BYTES: usize = 2 << 20;
const WORD_BITS: usize = u64::BITS as usize;

#[derive(Clone, Copy)]
enum Mark {
    Taken,
    Entry,
}

struct Bitmap {
    /// Whether each page of the region has marks. It keeps queries and `munmap` from touching the unused words.
    is_marked: [AtomicBool; REGION_BYTES / PAGE],
    /// One word for each kind of [`Mark`].
    words: [[AtomicU64; 2]; REGION_BYTES / WORD_BITS],
}

struct Region {
    start: AtomicUsize,
    /// Null until `start` is set.
    bitmap: AtomicPtr<Bitmap>,
}

// SAFETY: a region consists of an integer and a raw pointer.
static REGIONS: Slots<Region> = unsafe { Slots::new() };
/// Set if a mark was lost for lack of memory. All bytes then count as marked.
static IS_INCOMPLETE: AtomicBool = AtomicBool::new(false);

/// The start and the bitmap of each region that overlaps `range`.
fn regions_in(range: &Range<usize>) -> impl Iterator<Item = (usize, &'static Bitmap)> {
    REGIONS.iter().filter_map(move |region| {
        // SAFETY: null, or a zero-initialised bitmap that is never unmapped.
        let bitmap = unsafe { region.bitmap.load(Acquire).as_ref() }?;
        let start = region.start.load(Relaxed);
        (start < range.end && range.start < start + REGION_BYTES).then_some((start, bitmap))
    })
}

/// The offsets of the part of `range` that lies in the region at `start`.
fn offsets(range: &Range<usize>, start: usize) -> Range<usize> {
    range.start.max(start) - start..range.end.min(start + REGION_BYTES) - start
}

fn add_region(start: usize) -> Option<&'static Bitmap> {
    let bitmap = map_zeroed::<Bitmap>(1)?;
    let region = REGIONS.add()?;
    region.start.store(start, Relaxed);
    region.bitmap.store(bitmap.as_ptr(), Release);
    // SAFETY: zero is a valid bitmap, and the mapping stays.
    Some(unsafe { bitmap.as_ref() })
}

fn set(mark: Mark, mut range: Range<usize>) {
    while !range.is_empty() {
        let start = range.start - range.start % REGION_BYTES;
        let known = regions_in(&(start..start + 1)).next().map(|(_, bitmap)| bitmap);
        let Some(bitmap) = known.or_else(|| add_region(start)) else { return IS_INCOMPLETE.store(true, Relaxed) };
        for at in offsets(&range, start) {
            bitmap.is_marked[at / PAGE].store(true, Relaxed);
            bitmap.words[at / WORD_BITS][mark as usize].fetch_or(1 << (at % WORD_BITS), Relaxed);
        }
        range.start = start + REGION_BYTES;
    }
}

fn has(mark: Mark, range: &Range<usize>) -> bool {
    let is_set = |bitmap: &Bitmap, at: usize| {
        bitmap.is_marked[at / PAGE].load(Relaxed)
            && bitmap.words[at / WORD_BITS][mark as usize].load(Relaxed) >> (at % WORD_BITS) & 1 != 0
    };
    IS_INCOMPLETE.load(Relaxed)
        || regions_in(range).any(|(start, bitmap)| offsets(range, start).any(|at| is_set(bitmap, at)))
}

/// Whether a stub leads into `window` after its first byte.
pub(crate) fn is_entered(window: &Range<usize>) -> bool {
    has(Mark::Entry, &(window.start + 1..window.end))
}

/// Whether no patch needs a byte of `window`.
pub(crate) fn is_free(window: &Range<usize>) -> bool {
    old_rules::apply() || !has(Mark::Taken, window) && !is_entered(window)
}

/// Whether a patch may replace the window at `start`, whose bytes in the file are `original`.
///
/// The bytes must also be unchanged, because the record does not know of a debugger's breakpoints or text relocations.
///
/// # Safety
/// The window must be readable.
pub(crate) unsafe fn may_replace(start: usize, original: &[u8]) -> bool {
    // SAFETY: guaranteed by the caller.
    let present = unsafe { core::slice::from_raw_parts(start as *const u8, original.len()) };
    present == original && is_free(&(start..start + original.len()))
}

/// Like [`may_replace`], for a window around the instruction `own`, which the caller has made a trap.
///
/// # Safety
/// The window must be readable.
pub(crate) unsafe fn may_widen(start: usize, original: &[u8], own: &Range<usize>) -> bool {
    let window = start..start + original.len();
    assert!(window.start <= own.start && own.end <= window.end);
    let (before, after) = (&original[..own.start - start], &original[own.end - start..]);
    // SAFETY: guaranteed by the caller.
    let are_sides_free = unsafe { may_replace(start, before) && may_replace(own.end, after) };
    are_sides_free && (old_rules::apply() || !is_entered(&window))
}

/// Records a patch from which no stub leads back into the code.
pub(crate) fn take(bytes: Range<usize>) {
    set(Mark::Taken, bytes);
}

/// Records that a stub or a hop leads to `address`.
pub(crate) fn add_entry(address: usize) {
    set(Mark::Entry, address..address + 1);
}

/// Records that the instructions `original`, which were at `start`, now run in a stub.
pub(crate) fn take_relocated(start: usize, original: &[u8]) {
    take(start..start + original.len());
    add_entry(start + original.len());
    let mut at = 0;
    while let Some(found) = original.get(at..).and_then(Instruction::at) {
        if let Some(Relocation::Jump(_, distance)) = Relocation::of(&found, &original[at..])
            && let Some(target) = (start + at + found.length).checked_add_signed(distance)
        {
            add_entry(target);
        }
        at += found.length;
    }
}

/// Forgets the patches in the pages of `range`, which was unmapped or replaced.
pub fn forget(range: &Range<usize>) {
    const WORDS: usize = PAGE / WORD_BITS;
    for (start, bitmap) in regions_in(range) {
        let gone = offsets(range, start);
        for page in gone.start / PAGE..gone.end.div_ceil(PAGE) {
            if bitmap.is_marked[page].load(Relaxed) {
                bitmap.words[page * WORDS..][..WORDS].as_flattened().iter().for_each(|word| word.store(0, Relaxed));
                bitmap.is_marked[page].store(false, Relaxed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{PAGE, REGION_BYTES, forget, is_entered, is_free, may_widen, take, take_relocated};

    #[test]
    fn a_window_keeps_its_bytes_and_its_exits() {
        // The window lies in two regions: `mov eax, [rdi]; jz +20; add eax, [rdi + 8]`.
        const START: usize = 0x1234 * REGION_BYTES - 3;
        take_relocated(START, &[0x8B, 0x07, 0x74, 20, 0x03, 0x47, 8]);
        let free = |from: usize, to: usize| is_free(&(START + from..START + to));
        assert!(is_free(&(START - 5..START)) && free(7, 12));
        assert!(!free(0, 1) && !free(6, 11), "no byte of it");
        assert!(!free(20, 25) && free(19, 24) && free(24, 29), "the branch's target only as the first byte");
        assert!(is_entered(&(START + 4..START + 9)) && !is_entered(&(START..START + 7)));
        forget(&(START + 3..START + 3 + PAGE));
        assert!(free(3, 40) && !free(2, 3));
    }

    #[test]
    fn a_trap_widens_only_over_free_and_unchanged_bytes() {
        let original = [0x90, 0x90, 0x0F, 0x31, 0x90, 0x90, 0x90, 0x90];
        let present = Box::leak(Box::new([0x90u8, 0x90, 0x0F, 0x0B, 0x90, 0x90, 0x90, 0xCC]));
        let start = present.as_ptr().expose_provenance();
        take(start..start + 1);
        take(start + 2..start + 4);
        // SAFETY: the windows lie in the array.
        let may = |from: usize, to| unsafe { may_widen(start + from, &original[from..to], &(start + 2..start + 4)) };
        assert_eq!([may(1, 6), may(2, 7), may(0, 5), may(2, 8)], [true, true, false, false]);
    }
}
