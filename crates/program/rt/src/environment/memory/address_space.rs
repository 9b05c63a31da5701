//! Chooses the addresses of the program's new mappings during recording.
//!
//! The kernel's choice depends on ASLR and on resource limits; this allocator's depends only on the program's earlier
//! calls. Replay uses the recorded addresses. Freed ranges are reused, best fit first, and mappings that the allocator
//! does not know are skipped.

use super::malloc::HEAP_BYTES;
use super::sysv_shm::Attached;
use super::{MAP_SHARED_VALIDATE, locking};
use crate::state::thread;
use core::ops::Range;
use relive_patch::handover::Handover;
use relive_sys::image::address_map::{AREA, Break, LOW, WIDE};
use relive_sys::linux::constants::neg_errno::{EAGAIN, EEXIST, ENOMEM};
use relive_sys::linux::constants::{
    HUGE_PAGE, MAP_ANONYMOUS, MAP_FIXED, MAP_FIXED_NOREPLACE, MAP_TYPE, MREMAP_DONTUNMAP, MREMAP_FIXED, MREMAP_MAYMOVE,
    PAGE, SHM_REMAP,
};
use relive_sys::linux::syscall::number::{BRK, MMAP, MREMAP, MUNMAP, SHMAT, SHMDT};
use relive_sys::linux::syscall::{self, syscall6};

const MAP_32BIT: usize = 0x40;
const MAP_HUGETLB: usize = 0x4_0000;
/// The capacity of the free list. When it is full, the smallest range is forgotten.
const FREE_RANGES_MAX: usize = 1024;

/// A range of addresses that is allocated from the top down.
#[derive(Debug)]
struct Area {
    start: usize,
    /// No address below this has been allocated.
    lowest: usize,
    free: [Range<usize>; FREE_RANGES_MAX],
    count: usize,
}

impl Area {
    const fn new(range: Range<usize>) -> Self {
        Self { start: range.start, lowest: range.end, free: [const { 0..0 }; FREE_RANGES_MAX], count: 0 }
    }

    /// Allocates a range that is free as far as the allocator knows.
    fn take(&mut self, bytes: usize, align: usize) -> Option<usize> {
        let place = |free_range: &Range<usize>| {
            let at = free_range.end.checked_sub(bytes)? & !(align - 1);
            (at >= free_range.start).then_some(at)
        };
        let free_ranges = self.free[..self.count].iter().enumerate();
        let best = free_ranges
            .filter_map(|(i, free_range)| {
                Some((free_range.len(), usize::MAX - free_range.start, i, place(free_range)?))
            })
            .min();
        if let Some((_, _, index, at)) = best {
            let free_range = self.free[index].clone();
            self.count -= 1;
            self.free.swap(index, self.count);
            self.keep(free_range.start..at);
            self.keep(at + bytes..free_range.end);
            return Some(at);
        }
        let at = place(&(self.start..self.lowest))?;
        let above = at + bytes..self.lowest;
        self.lowest = at;
        self.keep(above);
        Some(at)
    }

    /// Frees a range, and merges it with its neighbours.
    fn give(&mut self, range: Range<usize>) {
        let mut range = range.start.max(self.lowest)..range.end;
        let mut index = 0;
        while index < self.count {
            let free_range = &self.free[index];
            if free_range.start <= range.end && range.start <= free_range.end {
                range = range.start.min(free_range.start)..range.end.max(free_range.end);
                self.count -= 1;
                self.free.swap(index, self.count);
            } else {
                index += 1;
            }
        }
        self.keep(range);
    }

    fn keep(&mut self, range: Range<usize>) {
        if range.is_empty() {
            return;
        }
        if self.count < FREE_RANGES_MAX {
            self.free[self.count] = range;
            self.count += 1;
        } else if let Some(smallest) = self.free.iter_mut().min_by_key(|free_range| free_range.end - free_range.start)
            && smallest.len() < range.len()
        {
            *smallest = range;
        }
    }
}

/// The address space of the program.
#[derive(Debug)]
pub(crate) struct AddressSpace {
    /// Whether the runtime chooses addresses. If not, the kernel does.
    chooses_addresses: bool,
    high: Area,
    wide: Area,
    low: Area,
    pub(super) end_of_data: Break,
    /// Whether anything has asked for the break.
    is_break_known: bool,
    /// The attached System V segments.
    pub(crate) attached: Attached,
}

impl AddressSpace {
    pub(crate) const fn new() -> Self {
        Self {
            chooses_addresses: false,
            high: Area::new(AREA),
            wide: Area::new(WIDE),
            low: Area::new(LOW),
            end_of_data: Break::FAR,
            is_break_known: false,
            attached: Attached::new(),
        }
    }

    /// Continues from the state that the stage-0 loader left.
    pub(crate) fn take_over(&mut self, handover: &Handover) {
        self.chooses_addresses = true;
        self.high.lowest = handover.lowest;
        self.end_of_data = handover.end_of_data;
    }

    /// `brk`, in recording and in replay.
    ///
    /// # Safety
    /// The arguments must be valid for the system call.
    pub(crate) unsafe fn set_break(&mut self, arguments: &[usize; 6]) -> isize {
        if !self.chooses_addresses && !super::malloc::is_used() {
            // SAFETY: guaranteed by the caller.
            return unsafe { call(BRK, arguments) };
        }
        let is_first = !core::mem::replace(&mut self.is_break_known, true);
        if is_first && thread::current_if_known().is_some_and(|thread| thread.malloc.is_inside()) {
            self.end_of_data = self.end_of_data.aligned();
        }
        let before = self.end_of_data.now();
        // SAFETY: guaranteed by the caller. Memory that may not be locked is given back before the program sees it.
        unsafe {
            let after = self.end_of_data.set(arguments[0]);
            let is_allowed = locking::lock_new(&(before.next_multiple_of(PAGE)..after.next_multiple_of(PAGE)));
            (if is_allowed { after } else { self.end_of_data.set(before) }) as isize
        }
    }

    /// `mmap` in a recording.
    ///
    /// # Safety
    /// The arguments must be valid for the system call.
    pub(crate) unsafe fn map(&mut self, arguments: &[usize; 6]) -> isize {
        let [address, length, protection, flags, fd, offset] = *arguments;
        let locks = locking::mmap_flags();
        // SAFETY: guaranteed by the caller. Memory that may not be locked is given back before the program sees it.
        unsafe {
            let result = self.map_anywhere(&[address, length, protection, flags | locks, fd, offset]);
            if result > 0 && locks == 0 && !locking::lock_new(&(result as usize..result as usize + length)) {
                self.unmap(&[result as usize, length, 0, 0, 0, 0]);
                return EAGAIN;
            }
            result
        }
    }

    unsafe fn map_anywhere(&mut self, arguments: &[usize; 6]) -> isize {
        let [hint, length, _, flags, ..] = *arguments;
        // SAFETY: guaranteed by the caller, for each call.
        unsafe {
            let bytes = length.checked_next_multiple_of(PAGE).filter(|&bytes| bytes > 0);
            let Some(bytes) =
                bytes.filter(|_| self.chooses_addresses && flags & (MAP_FIXED | MAP_FIXED_NOREPLACE) == 0)
            else {
                return call(MMAP, arguments);
            };
            let at = |address: usize| map_if_free(address, arguments);
            if is_allowed_hint(hint & !(PAGE - 1), bytes, flags & MAP_32BIT != 0) {
                let found = at(hint & !(PAGE - 1));
                if found >= 0 {
                    return found;
                }
            }
            if bytes == 2 * HEAP_BYTES && arguments[2] == 0 && flags & (MAP_32BIT | MAP_HUGETLB) == 0 {
                return self.place_unaligned(bytes, at);
            }
            let align = alignment(flags, bytes);
            if flags & MAP_32BIT == 0 { self.place(bytes, align, at) } else { place(&mut self.low, bytes, align, at) }
        }
    }

    /// `munmap` in a recording.
    ///
    /// # Safety
    /// The arguments must be valid for the system call.
    pub(crate) unsafe fn unmap(&mut self, arguments: &[usize; 6]) -> isize {
        // SAFETY: guaranteed by the caller.
        let result = unsafe { call(MUNMAP, arguments) };
        if result == 0 {
            self.give(arguments[0], arguments[1]);
        }
        result
    }

    /// `mremap` in a recording.
    ///
    /// # Safety
    /// The arguments must be valid for the system call.
    pub(crate) unsafe fn remap(&mut self, arguments: &[usize; 6]) -> isize {
        let [old, old_length, new_length, flags, ..] = *arguments;
        // SAFETY: guaranteed by the caller, for each call.
        unsafe {
            let moves = flags & MREMAP_MAYMOVE != 0 && flags & MREMAP_FIXED == 0;
            let stays = flags & MREMAP_DONTUNMAP == 0 && old_length != 0;
            if !self.chooses_addresses || !moves {
                let result = call(MREMAP, arguments);
                if result == old as isize && new_length < old_length {
                    self.give(old + new_length.next_multiple_of(PAGE), old_length - new_length);
                }
                return result;
            }
            if stays {
                let result = call(MREMAP, &with(arguments, [(3, 0), (4, 0)]));
                if result != ENOMEM {
                    if result > 0 && new_length < old_length {
                        self.give(old + new_length.next_multiple_of(PAGE), old_length - new_length);
                    }
                    return result;
                }
            }
            let Some(bytes) = new_length.checked_next_multiple_of(PAGE) else { return call(MREMAP, arguments) };
            let reserve = [0, bytes, 0, 2 | MAP_ANONYMOUS | 0x4000, usize::MAX, 0];
            let align = alignment(MAP_ANONYMOUS, bytes);
            let to = self.place(bytes, align, |at| {
                call(MMAP, &with(&reserve, [(0, at), (3, reserve[3] | MAP_FIXED_NOREPLACE)]))
            });
            if to < 0 {
                return to;
            }
            let result = call(MREMAP, &with(arguments, [(3, flags | MREMAP_FIXED), (4, to as usize)]));
            if result < 0 {
                syscall::munmap(to as usize, bytes);
                self.give(to as usize, bytes);
            } else if stays {
                self.give(old, old_length);
            }
            result
        }
    }

    /// `shmat` of a segment of `bytes` bytes, during recording.
    ///
    /// # Safety
    /// The arguments must be valid for the system call.
    pub(crate) unsafe fn attach(&mut self, arguments: &[usize; 6], bytes: usize) -> isize {
        let bytes = bytes.next_multiple_of(PAGE);
        // SAFETY: guaranteed by the caller. A segment that may not be locked is detached before the program sees it.
        unsafe {
            let result = self.attach_anywhere(arguments, bytes);
            let start = result as usize;
            if result > 0 && !locking::lock_new(&(start..start + bytes)) {
                call(SHMDT, &[start, 0, 0, 0, 0, 0]);
                self.give(start, bytes);
                return EAGAIN;
            }
            result
        }
    }

    unsafe fn attach_anywhere(&mut self, arguments: &[usize; 6], bytes: usize) -> isize {
        let [_, address, flags, ..] = *arguments;
        // SAFETY: guaranteed by the caller, for each call.
        unsafe {
            if !self.chooses_addresses || address != 0 || flags & SHM_REMAP != 0 || bytes == 0 {
                return call(SHMAT, arguments);
            }
            let reserve = [0, bytes, 0, 2 | MAP_ANONYMOUS | 0x4000, usize::MAX, 0];
            let to = self.place(bytes, alignment(MAP_ANONYMOUS, bytes), |at| {
                call(MMAP, &with(&reserve, [(0, at), (3, reserve[3] | MAP_FIXED_NOREPLACE)]))
            });
            if to < 0 {
                return to;
            }
            let result = call(SHMAT, &with(arguments, [(1, to as usize), (2, flags | SHM_REMAP)]));
            if result < 0 {
                syscall::munmap(to as usize, bytes);
                self.give(to as usize, bytes);
            }
            result
        }
    }

    fn place(&mut self, bytes: usize, align: usize, map: impl Fn(usize) -> isize) -> isize {
        match place(&mut self.high, bytes, align, &map) {
            ENOMEM => place(&mut self.wide, bytes, align, &map),
            found => found,
        }
    }

    /// Places the range from which glibc cuts an aligned heap. If the range were aligned already, glibc would keep the
    /// address of its second half for the next arena that grows, and no event says which one that is.
    fn place_unaligned(&mut self, bytes: usize, map: impl Fn(usize) -> isize) -> isize {
        let found = self.place(bytes + PAGE, 2 * PAGE, |address| map(address + PAGE));
        if found > 0 {
            self.give(found as usize - PAGE, PAGE);
        }
        found
    }

    pub(crate) fn give(&mut self, start: usize, length: usize) {
        let Some(end) = start.checked_add(length).and_then(|end| end.checked_next_multiple_of(PAGE)) else { return };
        for (area, range) in [(&mut self.high, AREA), (&mut self.wide, WIDE), (&mut self.low, LOW)] {
            area.give(start.max(range.start)..end.min(range.end));
        }
    }
}

/// Makes a mapping at `address`, or fails with `EEXIST` if something is there.
///
/// # Safety
/// The arguments must be valid for `mmap`.
unsafe fn map_if_free(address: usize, arguments: &[usize; 6]) -> isize {
    /// `MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE`
    const RESERVES: usize = 2 | MAP_ANONYMOUS | 0x4000;
    let [_, length, _, flags, ..] = *arguments;
    // SAFETY: guaranteed by the caller. Only the reservation is replaced.
    unsafe {
        if flags & MAP_TYPE != MAP_SHARED_VALIDATE {
            return call(MMAP, &with(arguments, [(0, address), (3, flags | MAP_FIXED_NOREPLACE)]));
        }
        // The kernel refuses `MAP_FIXED_NOREPLACE` for this type, and must still validate the program's flags.
        let reserved = call(MMAP, &[address, length, 0, RESERVES | MAP_FIXED_NOREPLACE, usize::MAX, 0]);
        if reserved < 0 {
            return reserved;
        }
        let result = call(MMAP, &with(arguments, [(0, address), (3, flags | MAP_FIXED)]));
        if result < 0 {
            syscall::munmap(address, length);
        }
        result
    }
}

/// Whether an address hint can be honoured. It must avoid the range reserved for the runtime and the high addresses
/// that the runtime allocates, and with `MAP_32BIT` (`is_low`) it must lie in the lowest two gigabytes.
fn is_allowed_hint(address: usize, bytes: usize, is_low: bool) -> bool {
    const OURS: Range<usize> = 0x1FF0_0000_0000..0x5000_0000_0000;
    let end = address.saturating_add(bytes);
    address != 0 && (end <= OURS.start || address >= OURS.end) && (!is_low || end <= LOW.end)
}

fn alignment(flags: usize, bytes: usize) -> usize {
    const HUGE_SHIFT: usize = 26;
    match flags >> HUGE_SHIFT & 63 {
        shift @ 12.. if flags & MAP_HUGETLB != 0 => 1 << shift,
        _ if flags & MAP_HUGETLB != 0 => HUGE_PAGE,
        // Align as newer kernels do, so that the memory can use huge pages.
        _ if flags & MAP_ANONYMOUS != 0 && bytes.is_multiple_of(HUGE_PAGE) => HUGE_PAGE,
        _ => PAGE,
    }
}

/// Tries addresses from `area` until `map` finds one free.
fn place(area: &mut Area, bytes: usize, align: usize, map: impl Fn(usize) -> isize) -> isize {
    let mut step = bytes;
    loop {
        let Some(at) = area.take(bytes, align) else { return ENOMEM };
        let found = map(at);
        if found == EEXIST {
            // An unknown mapping is in the way. Skip it in doubling steps.
            area.lowest = area.lowest.min(at.saturating_sub(step)).max(area.start);
            step = step.saturating_mul(2);
            continue;
        }
        if found < 0 {
            area.give(at..at + bytes);
        }
        return found;
    }
}

fn with(arguments: &[usize; 6], changed: [(usize, usize); 2]) -> [usize; 6] {
    let mut given = *arguments;
    for (index, value) in changed {
        given[index] = value;
    }
    given
}

unsafe fn call(number: usize, arguments: &[usize; 6]) -> isize {
    let a = arguments;
    // SAFETY: guaranteed by the caller.
    unsafe { syscall6(number, a[0], a[1], a[2], a[3], a[4], a[5]) }
}

#[cfg(test)]
mod tests {
    use super::{AddressSpace, Area, alignment};
    use relive_sys::image::address_map::AREA;
    use relive_sys::linux::syscall::number::MMAP;

    #[test]
    fn freed_ranges_are_merged_and_reused() {
        let mut area = Area::new(0x10_0000..0x20_0000);
        let [a, b, c] = [(); 3].map(|()| area.take(0x1000, 0x1000).unwrap());
        assert_eq!([a, b, c], [0x1F_F000, 0x1F_E000, 0x1F_D000]);
        area.give(a..a + 0x1000);
        area.give(c..c + 0x1000);
        assert_eq!(area.take(0x1000, 0x1000), Some(a), "the higher of two equal fits");
        area.give(a..a + 0x1000);
        area.give(b..b + 0x1000);
        assert_eq!((area.count, area.free[0].clone()), (1, c..a + 0x1000));
        assert_eq!(area.take(0x3000, 0x1000), Some(c));
        assert_eq!(area.take(0x1000, 0x1_0000), Some(0x1F_0000), "aligned");
        assert_eq!(area.take(0x1000, 0x1000), Some(0x1F_C000), "the gap left by the alignment");
        assert_eq!(area.take(0x1_0000_0000, 0x1000), None);
    }

    #[test]
    fn mappings_are_adjacent_and_skip_unknown_ones() {
        const PRIVATE_ANONYMOUS: usize = 2 | 0x20;
        let mut space = AddressSpace::new();
        space.chooses_addresses = true;
        let top = AREA.end - (1 << 36);
        space.high.lowest = top;
        let arguments = [0, 5000, 3, PRIVATE_ANONYMOUS, usize::MAX, 0];
        // SAFETY: the test maps only addresses that this process does not use, and unmaps them all.
        unsafe {
            let first = space.map(&arguments);
            assert_eq!(first as usize, top - 8192);
            let between = super::call(MMAP, &[top - 16384, 4096, 3, PRIVATE_ANONYMOUS | 0x10_0000, usize::MAX, 0]);
            assert_eq!(between as usize, top - 16384);
            let second = space.map(&arguments);
            assert!(second > 0 && (second as usize) < top - 16384, "{second:x}");
            let moved = space.remap(&[second as usize, 8192, 1 << 20, 1, 0, 0]);
            assert!(moved > 0);
            assert_eq!(space.unmap(&[first as usize, 8192, 0, 0, 0, 0]), 0);
            assert_eq!(space.map(&arguments), first, "a freed range is reused");
            for (start, length) in [(first, 8192), (between, 4096), (moved, 1 << 20)] {
                assert_eq!(space.unmap(&[start as usize, length, 0, 0, 0, 0]), 0);
            }
        }
    }

    #[test]
    fn large_memory_is_aligned_for_large_pages() {
        assert_eq!(alignment(0x20, 4 << 20), 2 << 20);
        assert_eq!(alignment(0x20, 5000), 4096);
        assert_eq!(alignment(0x20 | 0x4_0000 | 30 << 26, 4096), 1 << 30);
    }
}
