//! Makes `/proc/self/exe` refer to the program. The kernel's link points to the stage-0 loader.
//!
//! This matters only during recording: replay returns the recorded results.

use super::proc_filter;
use crate::environment::dispatch::program_pid;
use crate::state::checked_memory;
use core::ffi::{CStr, c_char};
use core::sync::atomic::{AtomicPtr, Ordering};
use relive_patch::handover::Handover;
use relive_patch::syscalls::program_call::program_syscall;
use relive_sys::linux::constants::neg_errno::EFAULT;
use relive_sys::linux::syscall;
use relive_sys::linux::syscall::number::{
    ACCESS, FACCESSAT, FACCESSAT2, NEWFSTATAT, OPEN, OPENAT, OPENAT2, READLINK, READLINKAT, STAT, STATX,
};

const AT_SYMLINK_NOFOLLOW: usize = 0x100;

/// The stage-0 loader's handover, which is never freed; null if the process was started without that loader.
static HANDOVER: AtomicPtr<Handover> = AtomicPtr::new(core::ptr::null_mut());

/// Saves the handover of the stage-0 loader that started the program.
pub(crate) fn start(handover: &'static Handover) {
    HANDOVER.store(core::ptr::from_ref(handover).cast_mut(), Ordering::Relaxed);
}

/// The stage-0 loader's handover, if that loader started the program.
pub(crate) fn handover() -> Option<&'static Handover> {
    // SAFETY: the handover is never freed, and no longer written.
    unsafe { HANDOVER.load(Ordering::Relaxed).as_ref() }
}

/// The path of the running program, if `path` is this process's `exe` link in `/proc`.
pub fn resolve_proc_exe(path: &CStr) -> Option<&'static CStr> {
    let rest = path.to_bytes().strip_prefix(b"/proc/")?.strip_suffix(b"/exe")?;
    let own = rest == b"self" || rest == b"thread-self" || decimal(rest) == Some(program_pid());
    // SAFETY: the stage-0 loader left a NUL-terminated string there.
    handover().filter(|_| own).map(|handover| unsafe { CStr::from_ptr(handover.file) })
}

/// Whether `descriptor` refers to a file with one of these names in the `/proc` directory of this process or one of its
/// threads.
pub(crate) fn is_open_as(descriptor: u32, names: &[&[u8]]) -> bool {
    let mut path = [0; 64];
    let Some(rest) = syscall::path_of(descriptor, &mut path).and_then(|path| path.strip_prefix(b"/proc/")) else {
        return false;
    };
    let mut parts = rest.split(|&byte| byte == b'/');
    parts.next().and_then(decimal) == Some(program_pid()) && parts.next_back().is_some_and(|name| names.contains(&name))
}

/// Whether `descriptor` is the memory of any process.
pub(crate) fn is_memory(descriptor: u32) -> bool {
    syscall::path_of(descriptor, &mut [0; 64])
        .is_some_and(|path| path.starts_with(b"/proc/") && path.ends_with(b"/mem"))
}

pub(super) fn decimal(text: &[u8]) -> Option<u32> {
    text.iter().try_fold(0u32, |value, &byte| value.checked_mul(10)?.checked_add((byte as char).to_digit(10)?))
}

/// Answers a `readlink` of `/proc/self/exe`. Returns `None` if the caller must make the real call. This runs before the
/// real call, which could write more bytes than the program's path has.
///
/// It first probes with a one-byte buffer. If the path is not a link, as with nearly all paths that a compiler tries,
/// the error is the result. If it is a link, the kernel has shown that the path is readable.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(crate) unsafe fn read_link(number: usize, arguments: &[usize; 6]) -> Option<isize> {
    let index = link_argument(number)?;
    let [path, buffer, capacity] = [arguments[index], arguments[index + 1], arguments[index + 2]];
    if capacity as i32 <= 0 {
        return None;
    }
    let mut byte = 0u8;
    let mut asked = *arguments;
    (asked[index + 1], asked[index + 2]) = (core::ptr::from_mut(&mut byte).addr(), 1);
    // SAFETY: guaranteed by the caller; the output buffer is a local byte.
    let found = unsafe { program_syscall(number, &asked) };
    if found <= 0 {
        return Some(found);
    }
    // SAFETY: the kernel has just read the path.
    let file = resolve_proc_exe(unsafe { CStr::from_ptr(path as *const c_char) })?.to_bytes();
    let shown = &file[..file.len().min(capacity)];
    if shown.is_empty() {
        return None;
    }
    Some(if checked_memory::write(buffer, shown) { shown.len() as isize } else { EFAULT })
}

/// The index of the path argument of `readlink` or `readlinkat`.
pub(crate) const fn link_argument(number: usize) -> Option<usize> {
    match number {
        READLINK => Some(0),
        READLINKAT => Some(1),
        _ => None,
    }
}

/// Whether a call takes a path that may need redirecting in `/proc`.
pub(crate) const fn names_file(number: usize) -> bool {
    matches!(number, OPEN | STAT | ACCESS | OPENAT | NEWFSTATAT | FACCESSAT | STATX | OPENAT2 | FACCESSAT2)
}

/// The index of the path argument, if the call follows a final symbolic link.
fn path_argument(number: usize, arguments: &[usize; 6]) -> Option<usize> {
    match number {
        OPEN | STAT | ACCESS => Some(0),
        NEWFSTATAT if arguments[3] & AT_SYMLINK_NOFOLLOW != 0 => None,
        STATX if arguments[2] & AT_SYMLINK_NOFOLLOW != 0 => None,
        OPENAT | NEWFSTATAT | FACCESSAT | STATX | OPENAT2 | FACCESSAT2 => Some(1),
        _ => None,
    }
}

/// Called after a system call returned `result`. If the call followed `/proc/self/exe`, repeats it on the program's
/// file. Also filters opened `/proc` files. Returns the result for the program.
///
/// # Safety
/// The system call must just have been made with these arguments.
#[inline]
pub(crate) unsafe fn fix_up(number: usize, arguments: &[usize; 6], result: isize) -> isize {
    if matches!(number, OPEN | OPENAT | OPENAT2) && result >= 0 {
        proc_filter::opened(result as usize);
    }
    if number == syscall::number::GETDENTS64 && result > 0 {
        // SAFETY: guaranteed by the caller.
        return unsafe { proc_filter::hide_descriptors(arguments, result as usize) };
    }
    let Some(index) = path_argument(number, arguments).filter(|_| result != EFAULT) else { return result };
    // SAFETY: the kernel has just read the path.
    if !unsafe { is_in_proc(arguments[index] as *const u8) } {
        return result;
    }
    // SAFETY: guaranteed by the caller.
    unsafe { fix_up_proc_path(number, arguments, result, index) }
}

/// Whether `path` starts with `/proc/`.
///
/// # Safety
/// `path` must be a NUL-terminated string or null; some calls accept a null path.
#[inline]
unsafe fn is_in_proc(path: *const u8) -> bool {
    // SAFETY: guaranteed by the caller; the comparison stops at the terminating NUL.
    !path.is_null() && b"/proc/".iter().enumerate().all(|(at, &byte)| unsafe { *path.add(at) } == byte)
}

/// The part of [`fix_up`] for a call whose argument `index` is a path in `/proc`.
///
/// # Safety
/// As for [`fix_up`].
#[inline(never)]
unsafe fn fix_up_proc_path(number: usize, arguments: &[usize; 6], result: isize, index: usize) -> isize {
    // SAFETY: the kernel has just read the path.
    let path = unsafe { CStr::from_ptr(arguments[index] as *const c_char) };
    let is_opened = matches!(number, OPEN | OPENAT | OPENAT2) && result >= 0;
    if is_opened && path.to_bytes().ends_with(b"maps") && is_open_as(result as u32, &[b"maps", b"smaps"]) {
        proc_filter::filter_maps(result as u32);
    }
    let Some(file) = resolve_proc_exe(path) else { return result };
    if is_opened {
        syscall::close(result as u32);
    }
    let mut given = *arguments;
    given[index] = file.as_ptr().addr();
    // SAFETY: guaranteed by the caller.
    unsafe { program_syscall(number, &given) }
}

#[cfg(test)]
mod tests {
    use super::{decimal, resolve_proc_exe};

    #[test]
    fn only_the_own_exe_link_is_redirected() {
        assert!(resolve_proc_exe(c"/proc/self/exe").is_none(), "no stage-0 loader, so no redirection");
        assert_eq!([decimal(b"12"), decimal(b"1x"), decimal(b"99999999999")], [Some(12), None, None]);
    }
}
