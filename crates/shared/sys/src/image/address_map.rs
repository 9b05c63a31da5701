//! The fixed address map of a recorded process, and the data that the stage-0 loader passes to the runtime.
//!
//! Both follow the same layout: the loader maps the program and chooses addresses until the preloaded library takes
//! over.

use crate::linux::constants::{PAGE, READ_WRITE};
use crate::linux::syscall::CODE_CACHE;
use core::ops::Range;

/// The link address of the stage-0 loader.
pub const STARTER: usize = 0x1FFF_0000_0000;
/// The table of patched nondeterministic instructions, `PatchedSites`.
pub const PATCHED_SITES: usize = 0x1FFD_8000_0000;
/// Where the stage-0 loader maps the session's control block, until the runtime maps it.
pub const CONTROL: usize = 0x1FFD_C000_0000;
/// The `Handover` and its strings.
pub const HANDOVER: usize = 0x1FFE_0000_0000;
/// The seccomp filters that an image has inherited, the newest first.
pub const FILTERS: usize = 0x1FFE_4000_0000;
/// The list of opened files that the stage-0 loader leaves, see [`Opened`].
pub const OPENED: usize = 0x1FFE_8000_0000;
/// The capacity of the list at [`OPENED`].
pub const OPENED_BYTES: usize = 256 << 10;
/// Temporary memory of the stage-0 loader.
pub const SCRATCH: usize = 0x1FFC_0000_0000;
/// The load address of a position-independent program.
pub const PROGRAM: usize = 0x5555_5555_4000;
/// The range of the program break for most programs; see [`Break::after_program`] for the exception.
pub const BREAK: Range<usize> = 0x5600_0000_0000..0x5680_0000_0000;
/// The program's mappings, allocated from the top down. The thread sanitizer allows application memory in this range
/// too.
pub const AREA: Range<usize> = 0x7E90_0000_0000..0x7FDF_FF00_0000;
/// The preloaded library. It has its own range so that its size does not affect the program's addresses.
pub const OWN: Range<usize> = AREA.end..0x7FE0_0000_0000;
/// Mappings that are too large for [`AREA`].
pub const WIDE: Range<usize> = 0x6000_0000_0000..0x7800_0000_0000;
/// Mappings that have to lie in the lowest two gigabytes.
pub const LOW: Range<usize> = 0x4000_0000..0x8000_0000;
/// Stubs, within jump range of the program's mappings.
pub const STUB_AREA: Range<usize> = 0x7FE0_0000_0000..0x7FE0_4000_0000;
/// The page from which the runtime repeats a call that a seccomp filter denies.
pub const DENIED_CALLS: usize = STUB_AREA.end - PAGE;
/// The vDSO. Its data pages precede it.
pub const VDSO: usize = 0x7FE1_0000_0000;
/// The vDSO that a program gets at the syscall level.
pub const EMULATED_VDSO: usize = VDSO + (1 << 20);
/// The upper end of the main thread's stack.
pub const STACK_END: usize = 0x7FFF_FFFF_E000;
/// The maximum size of the main thread's stack.
pub const STACK_MAX: usize = STACK_END - VDSO - (1 << 32);

const _: () = assert!(
    SCRATCH < PATCHED_SITES
        && PATCHED_SITES < CONTROL
        && CONTROL < HANDOVER
        && HANDOVER < STARTER
        && STARTER < 0x2000_0000_0000
);
const _: () = assert!(BREAK.end < WIDE.start && WIDE.end < AREA.start);
// The stubs fill their area from its start, and take far less than what lies before the code cache.
const _: () = assert!(STUB_AREA.start < CODE_CACHE.start && CODE_CACHE.end < DENIED_CALLS);
const _: () = assert!(OWN.end < VDSO && VDSO < STACK_END - STACK_MAX);

/// The auxiliary vector entries that are recorded, because they depend on the processor, kernel or user and are not
/// addresses: `AT_FLAGS`, user and group ids, `AT_HWCAP`, `AT_CLKTCK`, `AT_HWCAP2`, two for rseq, `AT_HWCAP3`,
/// `AT_HWCAP4`, `AT_MINSIGSTKSZ`.
pub const RECORDED_AUXV: [u64; 13] = [8, 11, 12, 13, 14, 16, 17, 26, 27, 28, 29, 30, 51];

/// The files that the stage-0 loader and then the dynamic linker opened, as consecutive entries written by
/// [`Opened::note`].
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Opened {
    /// The start of the list; null if no list is kept.
    pub list: *mut u8,
    /// The bytes in use, including those before the first entry.
    pub bytes: usize,
    /// The capacity in bytes. Zero once an entry did not fit, which marks the list as incomplete.
    pub capacity: usize,
}

impl Opened {
    /// No list is kept.
    pub const NONE: Self = Self { list: core::ptr::null_mut(), bytes: 0, capacity: 0 };

    /// Appends a file. `identity` is its size, modification time (seconds, nanoseconds), device and inode. The two
    /// parts of `name` are joined and NUL-terminated.
    ///
    /// # Safety
    /// `list` must be writable for the stated capacity.
    pub unsafe fn note(&mut self, identity: [u64; 5], name: [&[u8]; 2]) {
        let identity = identity.map(u64::to_le_bytes);
        let parts = [identity.as_flattened(), name[0], name[1], &[0]];
        if self.bytes + parts.iter().map(|part| part.len()).sum::<usize>() > self.capacity {
            self.capacity = 0;
            return;
        }
        for part in parts {
            // SAFETY: all parts fit, as just checked.
            unsafe { core::ptr::copy_nonoverlapping(part.as_ptr(), self.list.add(self.bytes), part.len()) };
            self.bytes += part.len();
        }
    }
}

/// The value of an entry of an auxiliary vector.
///
/// # Safety
/// `auxiliary` must be the process's auxiliary vector or null.
pub unsafe fn find(auxiliary: *const [usize; 2], kind: usize) -> Option<usize> {
    let mut at = auxiliary;
    // SAFETY: the caller passes null or a vector that ends with an entry of type 0.
    unsafe {
        while !at.is_null() && (*at)[0] != 0 {
            if (*at)[0] == kind {
                return Some((*at)[1]);
            }
            at = at.add(1);
        }
    }
    None
}

/// An emulated program break. The kernel's own break follows the stage-0 loader, or is at a random address.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Break {
    start: usize,
    end: usize,
    now: usize,
}

/// The mapping change that a move of the break needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Nothing to map or unmap.
    None,
    /// Map memory from the first address to the second.
    Map(usize, usize),
    /// Unmap memory from the first address to the second.
    Unmap(usize, usize),
}

impl Break {
    /// A break in [`BREAK`], far from all other mappings.
    pub const FAR: Self = Self::within(BREAK.start, BREAK.end);

    const fn within(start: usize, end: usize) -> Self {
        Self { start, end, now: start }
    }

    /// The break of a non-PIE program whose last page ends at `end`. It starts right there, as it does natively without
    /// ASLR, because some Lisps keep one page table from the program's first page to the break. `None` if that leaves
    /// less than 256 MiB.
    pub fn after_program(end: usize) -> Option<Self> {
        const MIN_BREAK_BYTES: usize = 256 << 20;
        (end <= LOW.start - MIN_BREAK_BYTES).then_some(Self::within(end, LOW.start))
    }

    /// Moves an unused break up, so that glibc's heap stays where it is when the program is rebuilt with small changes.
    #[must_use]
    pub fn aligned(self) -> Self {
        const ALIGN: usize = 16 << 20;
        if self.now == self.start { Self::within(self.start.next_multiple_of(ALIGN), self.end) } else { self }
    }

    /// The lowest, the highest and the present value.
    pub fn to_words(self) -> [u64; 3] {
        [self.start, self.end, self.now].map(|address| address as u64)
    }

    /// The inverse of [`Self::to_words`].
    pub fn from_words([start, end, now]: [u64; 3]) -> Self {
        Self { start: start as usize, end: end as usize, now: now as usize }
    }

    /// The initial break.
    pub fn start(self) -> usize {
        self.start
    }

    /// The current break.
    pub fn now(self) -> usize {
        self.now
    }

    /// The state after moving the break to `wanted`, and the mapping change needed; `None` if `wanted` is out of range.
    pub fn change(self, wanted: usize) -> Option<(Self, Change)> {
        if !(self.start..=self.end).contains(&wanted) {
            return None;
        }
        let (old, new) = (self.now.next_multiple_of(PAGE), wanted.next_multiple_of(PAGE));
        let change = match new.cmp(&old) {
            core::cmp::Ordering::Equal => Change::None,
            core::cmp::Ordering::Greater => Change::Map(old, new),
            core::cmp::Ordering::Less => Change::Unmap(new, old),
        };
        Some((Self { now: wanted, ..self }, change))
    }

    /// Emulates `brk(wanted)` and returns its result.
    ///
    /// # Safety
    /// As for `brk`.
    pub unsafe fn set(&mut self, wanted: usize) -> usize {
        use crate::linux::syscall::number::{MMAP, MUNMAP};
        use crate::linux::syscall::syscall6;
        const PRIVATE_ANONYMOUS_AT: usize = 2 | 0x20 | 0x10_0000;
        let Some((new, change)) = self.change(wanted) else { return self.now };
        // SAFETY: the caller guarantees that memory above the new break is no longer used.
        let done = unsafe {
            match change {
                Change::None => true,
                Change::Map(start, end) => {
                    let length = end - start;
                    syscall6(MMAP, start, length, READ_WRITE, PRIVATE_ANONYMOUS_AT, usize::MAX, 0) == start as isize
                }
                Change::Unmap(start, end) => syscall6(MUNMAP, start, end - start, 0, 0, 0, 0) == 0,
            }
        };
        if done {
            *self = new;
        }
        self.now
    }
}

#[cfg(test)]
mod tests {
    use super::{BREAK, Break, Change, LOW, Opened};

    #[test]
    fn an_entry_that_does_not_fit_makes_the_list_incomplete() {
        let mut memory = [1u8; 64];
        let mut opened = Opened { list: memory.as_mut_ptr(), bytes: 0, capacity: 64 };
        // SAFETY: the array has this capacity.
        unsafe {
            opened.note([1, 2, 3, 4, 5], [b"/a", b"/b"]);
            assert_eq!((opened.bytes, opened.capacity), (45, 64));
            opened.note([1, 2, 3, 4, 5], [b"/a/name", b"/that/is/longer"]);
            assert_eq!((opened.bytes, opened.capacity), (45, 0));
        }
        assert_eq!(&memory[..8], &[1, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(&memory[40..46], b"/a/b\0\x01");
    }

    #[test]
    fn the_break_moves_by_pages_within_its_bounds() {
        let start = Break::FAR;
        assert_eq!(start.change(0).map(|_| ()), None);
        let (grown, change) = start.change(BREAK.start + 1).unwrap();
        assert_eq!(change, Change::Map(BREAK.start, BREAK.start + 4096));
        assert_eq!(grown.change(BREAK.start + 4096).unwrap().1, Change::None);
        let (back, change) = grown.change(BREAK.start).unwrap();
        assert_eq!((back.now(), change), (BREAK.start, Change::Unmap(BREAK.start, BREAK.start + 4096)));
        assert!(grown.change(BREAK.end + 1).is_none());
        let adjacent = Break::after_program(0x60_3000).unwrap();
        assert!(
            adjacent.now() == 0x60_3000
                && adjacent.change(0x60_2fff).is_none()
                && adjacent.change(BREAK.start).is_none()
        );
        assert_eq!(adjacent.change(0x60_3001).unwrap().1, Change::Map(0x60_3000, 0x60_4000));
        assert!(Break::after_program(LOW.start - 4096).is_none(), "there is no room");
    }

    #[test]
    fn a_break_that_was_moved_can_be_written_below() {
        let mut own = Break::FAR;
        // SAFETY: nothing else in this process is mapped there.
        unsafe {
            assert_eq!(own.set(0), BREAK.start);
            assert_eq!(own.set(BREAK.start + 10_000), BREAK.start + 10_000);
            ((BREAK.start + 9_999) as *mut u8).write(1);
            assert_eq!(own.set(BREAK.start), BREAK.start);
        }
    }
}
