//! Maps an ELF executable and its dynamic loader.

use crate::scratch::{Scratch, map};
use crate::{fail, level, nondet, script};
use core::ffi::CStr;
use core::ops::Range;
use relive_patch::handover::Handover;
use relive_patch::nondet::PatchedSites;
use relive_sys::image::address_map::{Break, PROGRAM};
use relive_sys::image::elf::{EXECUTABLE, Elf, HEADERS, LOAD, READABLE, STACK, Segment, WRITABLE};
use relive_sys::linux::constants::{MAP_FIXED, MAP_FIXED_NOREPLACE, MAP_PRIVATE, PAGE};
use relive_sys::linux::syscall::number::MMAP;
use relive_sys::linux::syscall::{self, syscall6};

/// A mapped ELF file.
#[derive(Debug)]
pub(crate) struct Mapped {
    /// The load bias, which is added to the file's virtual addresses.
    pub(crate) bias: usize,
    pub(crate) entry: usize,
    /// The address and number of the program headers.
    pub(crate) headers: [usize; 2],
}

/// A mapped executable and its dynamic loader.
#[derive(Debug)]
pub(crate) struct Program {
    pub(crate) own: Mapped,
    /// For a static program: no bias, and its own entry point.
    pub(crate) loader: Mapped,
    pub(crate) is_syscall_level: bool,
    /// The start and end of the code. `data` holds those of the data.
    pub(crate) code: [usize; 2],
    pub(crate) data: [usize; 2],
    pub(crate) end_of_data: Break,
    pub(crate) stack_executable: bool,
}

/// The page range that covers all `PT_LOAD` segments.
fn span(elf: &Elf, head: &[u8]) -> Option<Range<usize>> {
    let loaded = || elf.segments(head).filter(|segment| segment.kind == LOAD);
    let start = loaded().map(|segment| segment.address).min()?;
    let end = loaded().map(|segment| segment.address.checked_add(segment.in_memory)).max()??;
    Some(start & !(PAGE - 1)..end.checked_next_multiple_of(PAGE)?)
}

/// Maps the executable that is open as `fd`, and the loader that its `PT_INTERP` names.
pub(crate) fn program(path: &CStr, fd: u32, head: &[u8], scratch: &mut Scratch, handover: &mut Handover) -> Program {
    let Some((elf, span)) = Elf::read(head).and_then(|elf| Some((elf, span(&elf, head)?))) else {
        fail(path, "it is not an x86-64 ELF executable", 0)
    };
    let segments = || elf.segments(head);
    let align = segments().filter(|segment| segment.kind == LOAD).map(|segment| segment.align).max().unwrap_or(PAGE);
    let base = PROGRAM.next_multiple_of(align.clamp(PAGE, 1 << 30));
    let bias = if elf.position_independent { base.wrapping_sub(span.start) } else { 0 };
    let name = elf.interpreter(head).map(|place| read_name(fd, place, scratch));
    let opened = name.map(|name| (name, script::open(name, scratch, handover)));
    let is_syscall_level = level::is_syscall_level(fd, head, opened.map(|(_, (loader, _))| loader));
    let is_writable_code = |segment: Segment| segment.flags & (EXECUTABLE | WRITABLE) == EXECUTABLE | WRITABLE;
    if is_syscall_level && (!level::starts_untranslated() || segments().any(is_writable_code)) {
        // The translator sees those instructions.
        handover.patched_sites = None;
    }
    let own = map_at(path, fd, (&elf, head), bias, handover.patched_sites);
    let range = |flag: u32| {
        let wanted = || segments().filter(move |segment| segment.kind == LOAD && segment.flags & flag != 0);
        let start = wanted().map(|segment| segment.address).min().unwrap_or(span.start);
        let end = wanted().map(|segment| segment.address + segment.in_file).max().unwrap_or(start);
        [bias.wrapping_add(start), bias.wrapping_add(end)]
    };
    let loader = match opened {
        Some((name, file)) => map_loader(name, file, handover),
        None if is_syscall_level => {
            // The program is a loader, or has the loader's code for `dlopen`.
            limit_saved_state((&elf, head), bias);
            Mapped { bias: 0, ..own }
        }
        None => fail(path, "it is statically linked", 0),
    };
    if !elf.position_independent
        && let Some(end_of_data) = Break::after_program(span.end)
    {
        handover.end_of_data = end_of_data;
    }
    let end_of_data = handover.end_of_data;
    let stack = segments().find(|segment| segment.kind == STACK);
    let stack_executable = stack.is_some_and(|segment| segment.flags & EXECUTABLE != 0);
    Program {
        own,
        loader,
        is_syscall_level,
        code: range(EXECUTABLE),
        data: range(WRITABLE),
        end_of_data,
        stack_executable,
    }
}

fn read_name(fd: u32, (at, length): (usize, usize), scratch: &mut Scratch) -> &'static CStr {
    let name = scratch.take(length + 1);
    // SAFETY: the memory is fresh and has `length + 1` zeroed bytes, so the text is NUL-terminated.
    unsafe {
        syscall::read_at(fd, core::slice::from_raw_parts_mut(name, length), at as u64);
        CStr::from_ptr(name.cast())
    }
}

fn map_loader(name: &CStr, (fd, head): (u32, &[u8]), handover: &mut Handover) -> Mapped {
    let Some((elf, span)) = Elf::read(head).and_then(|elf| Some((elf, span(&elf, head)?))) else {
        fail(name, "it is not an x86-64 ELF dynamic loader", 0)
    };
    let bias = if elf.position_independent {
        handover.lowest -= span.len();
        handover.lowest.wrapping_sub(span.start)
    } else {
        0
    };
    let mapped = map_at(name, fd, (&elf, head), bias, handover.patched_sites);
    limit_saved_state((&elf, head), bias);
    syscall::close(fd);
    mapped
}

fn limit_saved_state((elf, head): (&Elf, &[u8]), bias: usize) {
    let is_code = |segment: &Segment| segment.kind == LOAD && segment.flags == READABLE | EXECUTABLE;
    let code = elf.segments(head).filter(is_code).map(|segment| (bias.wrapping_add(segment.address), segment.in_file));
    // SAFETY: the file was just mapped with this bias.
    unsafe { nondet::limit_saved_state(code.map(|(start, bytes)| start..start + bytes)) };
}

pub(crate) fn map_at(
    path: &CStr,
    fd: u32,
    (elf, head): (&Elf, &[u8]),
    bias: usize,
    places: Option<&PatchedSites>,
) -> Mapped {
    let mut headers = 0;
    let mut fixed = MAP_FIXED_NOREPLACE;
    for segment in elf.segments(head) {
        let at = bias.wrapping_add(segment.address);
        match segment.kind {
            LOAD => {
                if segment.in_file > 0
                    && syscall::file_size(fd) < Some(segment.offset.saturating_add(segment.in_file) as u64)
                {
                    fail(path, "it is truncated", 0);
                }
                map_segment(path, fd, &segment, at, fixed, places);
                // A later segment may share a page with the previous one.
                fixed = MAP_FIXED;
                if headers == 0 && (segment.offset..segment.offset + segment.in_file).contains(&elf.headers) {
                    headers = at + (elf.headers - segment.offset);
                }
            }
            HEADERS => headers = at,
            _ => {}
        }
    }
    Mapped { bias, entry: bias.wrapping_add(elf.entry), headers: [headers, elf.count] }
}

fn protection(flags: u32) -> usize {
    const BITS: [(u32, usize); 3] = [(READABLE, 1), (WRITABLE, 2), (EXECUTABLE, 4)];
    BITS.iter().filter(|(flag, _)| flags & flag != 0).map(|(_, bit)| bit).sum()
}

fn map_segment(path: &CStr, fd: u32, segment: &Segment, at: usize, fixed: usize, places: Option<&PatchedSites>) {
    let protection = protection(segment.flags);
    let (start, skipped) = (at & !(PAGE - 1), at % PAGE);
    let (end_of_file, end) = (at + segment.in_file, at + segment.in_memory);
    if segment.in_file > 0 {
        let (length, offset) = (segment.in_file + skipped, segment.offset.wrapping_sub(skipped));
        // SAFETY: the range is the program's own, and holds at most an earlier segment of the same file.
        let found = unsafe { syscall6(MMAP, start, length, protection, MAP_PRIVATE | fixed, fd as usize, offset) };
        if found != start as isize {
            fail(path, "it can't be mapped at its fixed address", found);
        }
        if segment.flags & (EXECUTABLE | WRITABLE) == EXECUTABLE {
            // SAFETY: the range was just mapped from this file.
            unsafe { nondet::mapped(places, start..start + length, fd, offset) };
        }
    }
    let whole = if segment.in_file > 0 { end_of_file.next_multiple_of(PAGE) } else { start };
    if end > whole {
        let found = map(whole, end - whole, if fixed == MAP_FIXED { MAP_FIXED } else { 0 }, protection);
        if found != whole as isize {
            fail(path, "its .bss can't be mapped at its fixed address", found);
        }
    }
    if segment.in_memory > segment.in_file && segment.in_file > 0 && segment.flags & WRITABLE != 0 {
        // SAFETY: the range is the rest of the segment's last file page, which is writable.
        unsafe { core::ptr::write_bytes(end_of_file as *mut u8, 0, whole - end_of_file) };
    }
}
