//! Rearranges what the kernel set up at `execve`.
//!
//! Moves the vDSO to a fixed address and unmaps the kernel's stack. Also describes the program's layout to the kernel
//! with `prctl`, so that `/proc` and debuggers show the program and not the starter.

use crate::arguments::Passed;
use crate::handover;
use crate::load::Program;
use crate::stack::Stack;
use core::ffi::CStr;
use relive_patch::vdso::Vdso;
use relive_sys::image::address_map::{self, SCRATCH, VDSO};
use relive_sys::linux::constants::{AT_IGNORE, AT_NULL, AT_SYSINFO_EHDR, PR_SET_NAME};
use relive_sys::linux::maps;
use relive_sys::linux::syscall::number::{MREMAP, PRCTL};
use relive_sys::linux::syscall::{self, syscall6};

/// The temporary address of a vDSO that the kernel has put within [`NEAR_BYTES`] of its fixed address, where its parts
/// would be in each other's way.
const PARKED: usize = SCRATCH + (1 << 40);
const NEAR_BYTES: usize = 16 << 20;
/// The maximum number of `[vdso]` and `[vvar]` mappings. They are few, and each has only a few pages.
const PARTS: usize = 8;

/// Unmaps the kernel's stack and moves the vDSO, to free the addresses that the program will use.
///
/// # Safety
/// Nothing on the kernel's stack may be in use.
pub(crate) unsafe fn take_down(passed: &mut Passed) {
    let mut parts = [(0, 0); PARTS];
    let (mut count, mut vdso, mut stack) = (0, 0, (0, 0));
    maps::each_special(|start, end, name| match name {
        b"[stack]" => stack = (start, end),
        _ if count < PARTS && (name.starts_with(b"[vdso") || name.starts_with(b"[vvar")) => {
            parts[count] = (start, end - start);
            count += 1;
            if name == b"[vdso]" {
                vdso = start;
            }
        }
        _ => {}
    });
    let parts = &parts[..count];
    let at = |base: usize, start: usize| base.wrapping_add(start).wrapping_sub(vdso);
    // SAFETY: nothing uses the vDSO before the loader runs, and the caller guarantees that the stack is unused.
    unsafe {
        syscall::munmap(stack.0, stack.1 - stack.0);
        let shift_all = |from, to| parts.iter().all(|&(start, length)| shift(at(from, start), length, at(to, start)));
        let moved = match vdso {
            0 => false,
            _ if vdso.abs_diff(VDSO) < NEAR_BYTES => shift_all(vdso, PARKED) && shift_all(PARKED, VDSO),
            _ => shift_all(vdso, VDSO),
        };
        set_vdso(passed.auxiliary, moved);
    }
}

/// Hides the vDSO's `getrandom`, so that glibc 2.41 and later make the system call, which is recorded. glibc decides
/// that before the runtime's constructor runs, and does not fall back if the function fails later.
pub(crate) fn hide_random(passed: &Passed) {
    if let Some(vdso) = find(passed, AT_SYSINFO_EHDR) {
        // SAFETY: this is the vDSO, where `take_down` has put it; the starter has one thread.
        unsafe { Vdso::at(vdso).hide(b"__vdso_getrandom") };
    }
}

unsafe fn shift(from: usize, length: usize, to: usize) -> bool {
    const MAYMOVE_FIXED: usize = 3;
    // SAFETY: guaranteed by the caller; nothing is mapped at the target.
    unsafe { syscall6(MREMAP, from, length, length, MAYMOVE_FIXED, to, 0) == to as isize }
}

/// Updates `AT_SYSINFO_EHDR`. A vDSO that could not be moved is hidden, and libc then makes system calls instead.
unsafe fn set_vdso(auxiliary: *mut [usize; 2], moved: bool) {
    let mut entry = auxiliary;
    // SAFETY: guaranteed by the caller.
    unsafe {
        while (*entry)[0] != AT_NULL {
            if (*entry)[0] == AT_SYSINFO_EHDR {
                *entry = if moved { [AT_SYSINFO_EHDR, VDSO] } else { [AT_IGNORE, 0] };
            }
            entry = entry.add(1);
        }
    }
}

/// `struct prctl_mm_map`.
#[repr(C)]
struct Layout {
    code: [usize; 2],
    data: [usize; 2],
    end_of_data: [usize; 2],
    stack: usize,
    arguments: [usize; 2],
    environment: [usize; 2],
    auxiliary: usize,
    auxiliary_bytes: u32,
    file: i32,
}

/// Sets the program's memory layout and name with `prctl`. A kernel that refuses keeps showing the starter.
pub(crate) fn describe_program(passed: &Passed, program: &Program, stack: &Stack) {
    const PR_SET_MM: usize = 35;
    const PR_SET_MM_MAP: usize = 14;
    let layout = Layout {
        code: program.code,
        data: program.data,
        end_of_data: [program.end_of_data.start(); 2],
        stack: stack.pointer,
        arguments: stack.arguments,
        environment: stack.environment,
        auxiliary: stack.auxiliary,
        auxiliary_bytes: stack.auxiliary_bytes as u32,
        file: -1,
    };
    // A program executed by descriptor is named after the file that runs.
    let by_descriptor = passed.name.to_bytes().strip_prefix(b"/dev/fd/").is_some_and(|rest| !rest.contains(&b'/'));
    let name = base_name(if by_descriptor { handover::file() } else { passed.name });
    let layout = (&raw const layout).addr();
    // SAFETY: `name` is a C string, and `layout` has the size that is passed with it.
    unsafe {
        syscall6(PRCTL, PR_SET_MM, PR_SET_MM_MAP, layout, size_of::<Layout>(), 0, 0);
        syscall6(PRCTL, PR_SET_NAME, name.addr(), 0, 0, 0, 0);
    }
}

fn base_name(path: &CStr) -> *const u8 {
    let bytes = path.to_bytes_with_nul();
    let start = bytes.iter().rposition(|&byte| byte == b'/').map_or(0, |slash| slash + 1);
    bytes[start..].as_ptr()
}

/// The value of the entry of type `kind` in the original auxiliary vector.
pub(crate) fn find(passed: &Passed, kind: usize) -> Option<usize> {
    // SAFETY: `auxiliary` is the starter's copy of the kernel's vector.
    unsafe { address_map::find(passed.auxiliary, kind) }
}
