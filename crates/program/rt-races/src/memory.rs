//! Maps the memory of the history and clears it in a fork child. It is reserved address space, of which only touched
//! pages use memory.

use core::ptr::NonNull;
use core::sync::atomic::AtomicU64;
use relive_accesses::LineMetadata;
use relive_happens_before::history::{Cell, Host, Memory, STATE_WORDS, Slot};
use relive_happens_before::{History, THREADS_MAX};
use relive_sys::linux::constants::MADV_DONTNEED;
use relive_sys::linux::syscall;

/// The base-2 logarithms of the cell counts to try: enough for 64 GiB of program memory, or less if address space is
/// scarce.
const CELL_COUNT_BITS: [u32; 3] = [30, 26, 22];
/// The history takes at most one of this many parts of a limited address space.
const LIMIT_SHARES: u64 = 8;
/// The number of overflow list slots per cell.
const SLOTS_PER_CELL: usize = 2;

/// This process as the host of its history.
#[derive(Debug)]
pub(super) struct ProcessHost;

impl Host for ProcessHost {
    #[inline(always)]
    fn prefetch<T>(&self, place: &T) {
        prefetch_for_write(core::ptr::from_ref(place).cast());
    }

    fn thread(&self) -> u32 {
        relive_rt::state::thread::current().index.get()
    }

    fn pause(&self, times: u32) {
        const SPINS_MAX: u32 = 50;
        if times < SPINS_MAX { core::hint::spin_loop() } else { syscall::sched_yield() }
    }
}

/// Prefetches a cache line for writing.
#[inline(always)]
pub(super) fn prefetch_for_write(line: *const u8) {
    // SAFETY: `prefetchw` is a hint that accesses no memory and never faults.
    unsafe { core::arch::asm!("prefetchw [{}]", in(reg) line, options(nostack, preserves_flags)) };
}

/// The sizes in bytes of the consecutive parts of the mapping.
struct Parts {
    cells: usize,
    used: usize,
    low_water: usize,
    lists: usize,
    state: usize,
}

impl Parts {
    fn of(bits: u32) -> Self {
        let cells = 1 << bits;
        Self {
            cells: cells * size_of::<Cell>(),
            used: Memory::used_words(cells) * 8,
            low_water: THREADS_MAX as usize * 8,
            lists: cells * SLOTS_PER_CELL * size_of::<Slot>(),
            state: STATE_WORDS * 8,
        }
    }

    fn bytes(&self) -> usize {
        self.cells + self.used + self.low_water + self.lists + self.state
    }

    /// # Safety
    /// `start` must point to `self.bytes()` zeroed bytes that nothing else uses and that are never unmapped.
    unsafe fn memory(&self, start: NonNull<u8>) -> Memory<'static> {
        let mut at = start;
        let mut part = |bytes: usize| {
            let begin = at;
            // SAFETY: the caller guarantees that the parts lie within the mapping; the last ends where the mapping
            // does.
            at = unsafe { at.add(bytes) };
            begin
        };
        let [cells, used, low_water, lists, state] =
            [self.cells, self.used, self.low_water, self.lists, self.state].map(&mut part);
        // SAFETY: each part is within the mapping, and is aligned because the cells come first and the rest consists of
        // words. Zero is a valid value for atomics, and there are no other references to them.
        unsafe {
            Memory {
                cells: slice(cells, self.cells),
                used: slice(used, self.used),
                low_water: slice(low_water, self.low_water),
                lists: slice(lists, self.lists),
                state: state.cast::<[AtomicU64; STATE_WORDS]>().as_ref(),
            }
        }
    }
}

/// # Safety
/// The `bytes` bytes at `start` must hold valid values of `T` for the rest of the process's life.
unsafe fn slice<T>(start: NonNull<u8>, bytes: usize) -> &'static [T] {
    // SAFETY: guaranteed by the caller.
    unsafe { NonNull::slice_from_raw_parts(start.cast(), bytes / size_of::<T>()).as_ref() }
}

/// The mapping that holds this process's history.
#[derive(Debug)]
pub(super) struct Mapped {
    start: usize,
    bytes: usize,
    /// The size in bytes of the cells, which come first.
    cells: usize,
}

/// Creates an empty history. Returns `None` if there is not enough address space.
pub(super) fn history() -> Option<(History<'static, ProcessHost>, Mapped)> {
    // Under `ulimit -v`, leave most of the address space to the threads' shadow memory.
    let share = syscall::address_space_limit() / LIMIT_SHARES;
    CELL_COUNT_BITS.into_iter().filter(|&bits| Parts::of(bits).bytes() as u64 <= share).find_map(|bits| {
        let parts = Parts::of(bits);
        let start = syscall::mmap(parts.bytes(), syscall::MAP_PRIVATE_ANONYMOUS, -1, 0);
        let start = usize::try_from(start).ok()?;
        // SAFETY: the mapping is new, zeroed and never unmapped.
        let memory = unsafe { parts.memory(NonNull::new(start as *mut u8)?) };
        Some((History::new(memory, ProcessHost), Mapped { start, bytes: parts.bytes(), cells: parts.cells }))
    })
}

impl Mapped {
    /// The location of the cells. There is one per line, of the same size as a line.
    pub(super) fn cells(&self) -> LineMetadata {
        const { assert!(size_of::<Cell>() == 64, "a cell is as large as a line") };
        LineMetadata { start: self.start as u64, bytes: self.cells as u64 }
    }

    /// Zeroes the whole mapping.
    pub(super) fn clear(&self) {
        // SAFETY: this is the history's own private anonymous mapping, which reads as zero after `MADV_DONTNEED`.
        let result =
            unsafe { syscall::syscall6(syscall::number::MADVISE, self.start, self.bytes, MADV_DONTNEED, 0, 0, 0) };
        assert_eq!(result, 0, "madvise(MADV_DONTNEED) failed on the race history");
    }
}
