//! Hides the data segments of the library that contains this code from `dl_iterate_phdr`.
//!
//! Conservative garbage collectors (Boehm's, in Guile and many others) scan the writable segments of all libraries for
//! pointers. The runtime's data is megabytes large, holds none of their pointers, and differs in a replay, where a
//! value that looks like a pointer would keep a block alive. `dl_iterate_phdr` reports the program headers mapped with
//! the library, and the dynamic linker no longer needs those of the data after relocation. The code segments stay
//! visible for unwinders.

use crate::image::elf::{self, Elf, HEADER_BYTES};
use crate::linux::constants::PAGE;
use crate::linux::signal::own_code;
use crate::linux::syscall;

/// `PT_NULL`, which readers of the program headers skip.
const PT_NULL: u32 = 0;
/// `PT_GNU_RELRO`, which covers a part of the data.
const READ_ONLY_AFTER_RELOCATION: u32 = 0x6474_E552;

/// Whether the segment describes only data.
fn is_data(segment: &elf::Segment) -> bool {
    segment.kind == READ_ONLY_AFTER_RELOCATION || segment.kind == elf::LOAD && segment.flags & elf::WRITABLE != 0
}

/// Converts a segment's `p_flags` to `PROT_*` bits.
fn protection(flags: u32) -> usize {
    let readable = usize::from(flags & elf::READABLE != 0);
    readable | usize::from(flags & elf::WRITABLE != 0) << 1 | usize::from(flags & elf::EXECUTABLE != 0) << 2
}

/// Hides the data segments, if the kernel lets the program headers be made writable.
///
/// # Safety
/// Call it after the dynamic linker has relocated the library, and before a second thread exists.
pub unsafe fn hide() {
    let start = own_code().start;
    // SAFETY: `start` is the linker's symbol for the ELF header, and at least one page is mapped there.
    let head = unsafe { core::slice::from_raw_parts_mut(start as *mut u8, elf::HEAD_BYTES) };
    let Some(found) = Elf::read(head) else { return };
    let Some(around) = found.segments(head).find(|segment| segment.kind == elf::LOAD && segment.offset == 0) else {
        return;
    };
    // SAFETY: no other thread changes the page of the headers, and it keeps its execute permission.
    if !unsafe { protect(start, protection(around.flags | elf::WRITABLE)) } {
        return;
    }
    for index in 0..found.count {
        if found.segments(head).nth(index).is_some_and(|segment| is_data(&segment)) {
            let at = found.headers + index * HEADER_BYTES;
            head[at..at + size_of::<u32>()].copy_from_slice(&PT_NULL.to_le_bytes());
        }
    }
    // SAFETY: this restores the original protection.
    unsafe { protect(start, protection(around.flags)) };
}

/// Sets the protection of the library's first page.
unsafe fn protect(page: usize, protection: usize) -> bool {
    // SAFETY: guaranteed by the caller.
    unsafe { syscall::syscall6(syscall::number::MPROTECT, page, PAGE, protection, 0, 0, 0) == 0 }
}

#[cfg(test)]
mod tests {
    use super::{READ_ONLY_AFTER_RELOCATION, is_data, protection};
    use crate::image::elf::{EXECUTABLE, LOAD, READABLE, Segment, WRITABLE};
    use crate::linux::constants::PAGE;

    fn segment(kind: u32, flags: u32) -> Segment {
        Segment { kind, flags, offset: 0, address: 0, in_file: 0, in_memory: 0, align: PAGE }
    }

    #[test]
    fn data_is_what_can_be_written_or_could_until_relocation() {
        let kinds = [
            (LOAD, READABLE, false),
            (LOAD, READABLE | EXECUTABLE, false),
            (LOAD, READABLE | WRITABLE, true),
            (READ_ONLY_AFTER_RELOCATION, READABLE, true),
            // `PT_DYNAMIC` stays visible.
            (2, READABLE | WRITABLE, false),
        ];
        for (kind, flags, wanted) in kinds {
            assert_eq!(is_data(&segment(kind, flags)), wanted, "{kind:#x} {flags}");
        }
    }

    #[test]
    fn flags_become_what_mprotect_takes() {
        assert_eq!(protection(READABLE), 1);
        assert_eq!(protection(READABLE | EXECUTABLE), 5);
        assert_eq!(protection(READABLE | WRITABLE | EXECUTABLE), 7);
    }
}
