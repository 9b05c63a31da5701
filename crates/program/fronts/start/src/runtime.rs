//! Loads relive's library for the syscall level, where no dynamic loader knows about it. Its imports stay null, because
//! that level calls no function of libc.
//!
//! At every level, skips the relocations that the launcher has applied in the library's file.

use crate::arguments::Passed;
use crate::scratch::Scratch;
use crate::{fail, files, kernel, load};
use core::ffi::CStr;
use relive_sys::image::address_map::OWN;
use relive_sys::image::elf::{Elf, HEAD_BYTES};
use relive_sys::linux::constants::PT_DYNAMIC;
use relive_sys::linux::syscall;

const NAME: &CStr = c"relive's runtime";
const AT_HWCAP2: usize = 26;
const HWCAP2_FSGSBASE: usize = 2;
const DT_SYMTAB: usize = 6;
const DT_RELA: usize = 7;
const DT_RELASZ: usize = 8;
/// The number of relative relocations, with which `DT_RELA` begins.
const DT_RELACOUNT: usize = 0x6FFF_FFF9;
/// `DT_RELA` with `DT_RELASZ`, and `DT_JMPREL` with `DT_PLTRELSZ`.
const RELOCATIONS: [[usize; 2]; 2] = [[DT_RELA, DT_RELASZ], [23, 2]];
const DT_RELR: usize = 36;
const R_ABSOLUTE: u32 = 1;
const R_GLOB_DAT: u32 = 6;
const R_JUMP_SLOT: u32 = 7;
const R_RELATIVE: u32 = 8;
const R_TPOFF: u32 = 18;
/// The size of the library's thread-local storage.
const TLS_BYTES: usize = 64;

/// The library's entry point. It takes the program's stack pointer and first instruction.
pub(crate) type Entry = unsafe extern "C" fn(stack: usize, first: usize) -> !;

pub(crate) fn load(passed: &Passed, scratch: &mut Scratch) -> Entry {
    // The kernel must have enabled these instructions, which `cpuid` does not show. The program's vector is the recorded one.
    if kernel::find(passed, AT_HWCAP2).unwrap_or(0) & HWCAP2_FSGSBASE == 0 {
        fail(
            NAME,
            "the syscall level needs FSGSBASE, which the processor lacks or the kernel has disabled (nofsgsbase)",
            0,
        );
    }
    let Some(fd) = files::open_library() else { fail(NAME, "it can't be opened", 0) };
    // SAFETY: the memory is fresh and has this size.
    let head = unsafe { core::slice::from_raw_parts_mut(scratch.take(HEAD_BYTES), HEAD_BYTES) };
    syscall::read_at(fd, head, 0);
    let Some(elf) = Elf::read(head) else { fail(NAME, "it is damaged", 0) };
    let mapped = load::map_at(NAME, fd, (&elf, head), OWN.start, None);
    syscall::close(fd);
    // SAFETY: this is the library that was built with the starter, and it has just been mapped.
    unsafe {
        skip_prelinked();
        relocate(&*dynamic_section());
        core::mem::transmute::<usize, Entry>(mapped.entry)
    }
}

/// The entries of the library's dynamic section, each a tag and a value.
///
/// # Safety
/// The library must be mapped.
unsafe fn dynamic_section() -> *mut [[usize; 2]] {
    // SAFETY: the library begins with its headers.
    let head = unsafe { core::slice::from_raw_parts(OWN.start as *const u8, HEAD_BYTES) };
    let found = Elf::read(head).and_then(|elf| elf.segments(head).find(|segment| segment.kind == PT_DYNAMIC));
    let Some(segment) = found else { fail(NAME, "it is damaged", 0) };
    core::ptr::slice_from_raw_parts_mut((OWN.start + segment.address) as *mut _, segment.in_file / 16)
}

/// Removes the relative relocations from the library's dynamic section if its file has them applied; see
/// `relive_processes::launch::prelink`. Repeating them would copy fifty pages.
///
/// # Safety
/// The library must be mapped, and not relocated yet.
pub(crate) unsafe fn skip_prelinked() {
    // SAFETY: the section is writable until the relocation ends, and no other code runs meanwhile.
    let dynamic = unsafe { &mut *dynamic_section() };
    let index = |wanted: usize| dynamic.iter().position(|[tag, _]| *tag == wanted);
    let [Some(table), Some(size), Some(count)] = [DT_RELA, DT_RELASZ, DT_RELACOUNT].map(index) else { return };
    let bytes = dynamic[count][1] * size_of::<[usize; 3]>();
    // glibc's loader adds the library's address to this entry.
    let given = dynamic[table][1];
    let first = if OWN.contains(&given) { given } else { OWN.start + given };
    // SAFETY: the table has an entry, which names a word of the library.
    let is_applied = || unsafe {
        let [place, _, addend] = *(first as *const [usize; 3]);
        ((OWN.start + place) as *const usize).read_unaligned() == OWN.start.wrapping_add(addend)
    };
    if bytes > 0 && is_applied() {
        dynamic[table][1] += bytes;
        dynamic[size][1] -= bytes;
        dynamic[count][1] = 0;
    }
}

unsafe fn relocate(dynamic: &[[usize; 2]]) {
    let value = |wanted: usize| dynamic.iter().find(|[tag, _]| *tag == wanted).map_or(0, |&[_, value]| value);
    let table = |tag: usize| (OWN.start + value(tag)) as *const [usize; 3];
    if value(DT_RELR) != 0 {
        fail(NAME, "it is linked with packed relocations", 0);
    }
    for [start, size] in RELOCATIONS {
        // SAFETY: the dynamic section describes these tables, and the relocations name writable words of the library.
        unsafe {
            for &[place, about, addend] in core::slice::from_raw_parts(table(start), value(size) / 24) {
                let [_, symbol, _] = *table(DT_SYMTAB).add(about >> 32);
                let base = match about as u32 {
                    R_RELATIVE => OWN.start,
                    R_TPOFF => symbol.wrapping_sub(TLS_BYTES),
                    R_ABSOLUTE | R_GLOB_DAT | R_JUMP_SLOT if symbol == 0 => 0,
                    R_ABSOLUTE | R_GLOB_DAT | R_JUMP_SLOT => OWN.start + symbol,
                    other => fail(NAME, "it has an unknown relocation", other as isize),
                };
                ((OWN.start + place) as *mut usize).write_unaligned(base.wrapping_add(addend));
            }
        }
    }
}
