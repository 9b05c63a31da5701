//! A vDSO whose functions only make their system calls.
//!
//! The kernel's would read clocks that no record holds, and differs between machines. Without any, libc would make the
//! calls itself, and a seccomp filter would see calls that natively never reach it.
//!
//! A recording answers most of those calls from the kernel's vDSO after all, and writes the same records.

use super::Image;
use crate::environment::dispatch::vdso::is_passed_on;
use crate::state::{checked_memory, control};
use core::ops::Range;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use relive_patch::handover::AT_HANDOVER;
use relive_patch::nondet::tsc_trap;
use relive_patch::vdso::Vdso;
use relive_sys::image::address_map::{EMULATED_VDSO, VDSO};
use relive_sys::linux::constants::{
    AT_NULL, AT_SYSINFO_EHDR, MAP_ANONYMOUS, MAP_FIXED_NOREPLACE, MAP_PRIVATE, PROT_EXEC, PROT_READ, READ_WRITE,
};
use relive_sys::linux::syscall::number::{CLOCK_GETTIME, MMAP, MPROTECT};
use relive_sys::linux::syscall::syscall6;

const BYTES: usize = 4096;
const PAGE: Range<usize> = EMULATED_VDSO..EMULATED_VDSO + BYTES;

/// The address of `clock_gettime` in the kernel's vDSO, or 0.
static KERNEL_CLOCK_GETTIME: AtomicUsize = AtomicUsize::new(0);

// An ELF file with one segment, a hash table with one bucket, and one FDE for functions that have no frame.
core::arch::global_asm!(
    ".pushsection .rodata.relive_vdso,\"a\"",
    ".balign 16",
    ".globl relive_vdso, relive_vdso_sections, relive_vdso_end",
    ".hidden relive_vdso, relive_vdso_sections, relive_vdso_end",
    "relive_vdso:",
    ".byte 0x7F, 0x45, 0x4C, 0x46, 2, 1, 1, 0; .quad 0",
    ".short 3, 62; .long 1; .quad 0, 64, .Lvdso_sections - relive_vdso; .long 0; .short 64, 56, 3, 64, 5, 4",
    // `PT_LOAD`, `PT_DYNAMIC` and `PT_GNU_EH_FRAME`.
    ".long 1, 5; .quad 0, 0, 0, {bytes}, {bytes}, {bytes}",
    ".long 2, 4; .rept 3; .quad .Lvdso_dynamic - relive_vdso; .endr; .quad 160, 160, 8",
    ".long 0x6474E550, 4; .rept 3; .quad .Lvdso_index - relive_vdso; .endr; .quad 20, 20, 4",
    ".Lvdso_dynamic:",
    ".quad 14, 1, 4, .Lvdso_hash - relive_vdso, 5, .Lvdso_names - relive_vdso, 6, .Lvdso_symbols - relive_vdso",
    ".quad 10, .Lvdso_names_end - .Lvdso_names, 11, 24",
    ".quad 0x6FFFFFF0, .Lvdso_versions - relive_vdso, 0x6FFFFFFC, .Lvdso_definitions - relive_vdso, 0x6FFFFFFD, 2, 0, 0",
    ".Lvdso_symbols:",
    ".zero 24",
    ".irp name, clock_gettime, clock_getres, gettimeofday, time, getcpu",
    r".long .Lvdso_name_\name - .Lvdso_names; .byte 0x12, 0; .short 1; .quad .Lvdso_code_\name - relive_vdso, 8",
    ".endr",
    // Go crashes on a vDSO without version definitions. Each has the ELF hash of its name.
    ".Lvdso_definitions:",
    ".short 1, 1, 1, 1; .long 0x0DEEBFA1, 20, 28, 1, 0",
    ".short 1, 0, 2, 1; .long 0x03AE75F6, 20, 0, .Lvdso_name_version - .Lvdso_names, 0",
    ".Lvdso_versions:",
    ".short 0, 2, 2, 2, 2, 2",
    ".Lvdso_hash:",
    ".long 1, 6, 1, 0, 2, 3, 4, 5, 0",
    ".Lvdso_index:",
    ".byte 1, 0x1B, 3, 0x3B; .long .Lvdso_cie - ., 1, .Lvdso_code_clock_gettime - .Lvdso_index, .Lvdso_fde - .Lvdso_index",
    ".Lvdso_cie:",
    ".long 20, 0; .byte 1, 0x7A, 0x52, 0, 1, 0x78, 16, 1, 0x1B, 0x0C, 7, 8, 0x90, 1, 0, 0",
    ".Lvdso_fde:",
    ".long 16, 28; .long .Lvdso_code_clock_gettime - .; .long 40, 0, 0",
    ".Lvdso_names:",
    ".byte 0; .asciz \"linux-vdso.so.1\"",
    ".irp name, clock_gettime, clock_getres, gettimeofday, time, getcpu",
    r#".Lvdso_name_\name: .asciz "__vdso_\name""#,
    ".endr",
    ".Lvdso_name_version: .asciz \"LINUX_2.6\"",
    ".Lvdso_names_end:",
    ".Lvdso_code_clock_gettime: mov eax, 228; syscall; ret",
    ".Lvdso_code_clock_getres: mov eax, 229; syscall; ret",
    ".Lvdso_code_gettimeofday: mov eax, 96; syscall; ret",
    ".Lvdso_code_time: mov eax, 201; syscall; ret",
    ".Lvdso_code_getcpu: mov eax, 309; syscall; ret",
    // Symbolisers and profilers find the symbols through the sections.
    "relive_vdso_sections:",
    r#".Lvdso_section_names: .byte 0; .asciz ".text", ".dynsym", ".dynstr", ".shstrtab""#,
    ".balign 8",
    ".Lvdso_sections:",
    ".zero 64",
    ".long 1, 1; .quad 6; .rept 2; .quad .Lvdso_code_clock_gettime - relive_vdso; .endr; .quad 40; .long 0, 0; .quad 1, 0",
    ".long 7, 11; .quad 2; .rept 2; .quad .Lvdso_symbols - relive_vdso; .endr; .quad 144; .long 3, 1; .quad 8, 24",
    ".long 15, 3; .quad 2; .rept 2; .quad .Lvdso_names - relive_vdso; .endr",
    ".quad .Lvdso_names_end - .Lvdso_names; .long 0, 0; .quad 1, 0",
    ".long 23, 3; .quad 0, 0, .Lvdso_section_names - relive_vdso, 33; .long 0, 0; .quad 1, 0",
    "relive_vdso_end:",
    ".popsection",
    bytes = const BYTES,
);

unsafe extern "C" {
    static relive_vdso: u8;
    static relive_vdso_sections: u8;
    static relive_vdso_end: u8;
}

/// Maps the vDSO, and names it in the auxiliary vector in place of the starter's handover. Returns whether it could.
///
/// # Safety
/// The program must not have started, and nothing may look for the handover later.
pub(super) unsafe fn install(image: &Image) -> bool {
    /// The bytes of the ELF header that give the offset of the sections, their number and that of their names.
    const OF_SECTIONS: [Range<usize>; 2] = [40..48, 60..64];
    let lacks_sections = control::quirks().has_vdso_without_sections;
    let start = &raw const relive_vdso;
    let end = if lacks_sections { &raw const relive_vdso_sections } else { &raw const relive_vdso_end };
    // SAFETY: the mapping is new and larger than the file. The vector lies on the program's stack, and ends with `AT_NULL`.
    unsafe {
        let flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED_NOREPLACE;
        if syscall6(MMAP, PAGE.start, BYTES, READ_WRITE, flags, usize::MAX, 0) != PAGE.start as isize {
            return false;
        }
        core::ptr::copy_nonoverlapping(start, PAGE.start as *mut u8, end.addr() - start.addr());
        if lacks_sections {
            for bytes in OF_SECTIONS {
                ((PAGE.start + bytes.start) as *mut u8).write_bytes(0, bytes.len());
            }
        }
        find_kernel_clock();
        let mut entry = image.auxiliary.cast_mut();
        while (*entry)[0] != AT_NULL {
            if (*entry)[0] == AT_HANDOVER {
                *entry = [AT_SYSINFO_EHDR, PAGE.start];
            }
            entry = entry.add(1);
        }
        syscall6(MPROTECT, PAGE.start, BYTES, PROT_READ | PROT_EXEC, 0, 0, 0) == 0
    }
}

fn find_kernel_clock() {
    let mut magic = [0; 4];
    if checked_memory::read(VDSO, &mut magic) && magic == *b"\x7FELF" {
        // SAFETY: the starter has moved the kernel's vDSO there, and puts nothing else in its place.
        KERNEL_CLOCK_GETTIME.store(unsafe { Vdso::at(VDSO) }.find(b"__vdso_clock_gettime").unwrap_or(0), Relaxed);
    }
}

/// Makes a `clock_gettime` without entering the kernel, if its result goes to the page of `return_slot`. The call of the
/// program's vDSO has just written to that slot, so the write cannot fault.
pub(super) fn read_clock(number: usize, arguments: &[usize; 6], return_slot: usize) -> Option<isize> {
    const TIMESPEC_BYTES: usize = 16;
    let [clock, into, ..] = *arguments;
    let function = KERNEL_CLOCK_GETTIME.load(Relaxed);
    let is_writable = into / BYTES == return_slot / BYTES && into % BYTES <= BYTES - TIMESPEC_BYTES;
    if number != CLOCK_GETTIME || !is_writable || function == 0 || tsc_trap::is_on() {
        return None;
    }
    // SAFETY: the function has this signature, and its output is writable.
    let result =
        unsafe { core::mem::transmute::<usize, unsafe extern "C" fn(usize, usize) -> i32>(function)(clock, into) };
    Some(result as isize)
}

/// Whether the kernel's vDSO would answer the call at `ip` by itself.
pub(super) fn answers(ip: u64, number: usize, arguments: &[usize; 6]) -> bool {
    PAGE.contains(&(ip as usize)) && !is_passed_on(number, arguments)
}
