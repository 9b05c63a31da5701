//! Tracks descriptors that are opened through the name of another descriptor, such as `/dev/stdout`.
//!
//! Such an `open` creates a new open file description, with its own offset, that is still the session's output. Only
//! the path shows this.

use super::fd_table;
use crate::state::vfork_child;
use core::ffi::{CStr, c_char};
use relive_sys::linux::syscall::number::{OPEN, OPENAT, OPENAT2};

/// The directories that list descriptors by number.
const FOLDERS: [&[u8]; 3] = [b"/dev/fd/", b"/proc/self/fd/", b"/proc/thread-self/fd/"];

/// Updates the descriptor table after an `open`, in recording and in replay.
///
/// # Safety
/// If the call succeeded, the memory that its arguments point to must be unchanged.
#[inline]
pub(crate) unsafe fn opened(number: usize, arguments: &[usize; 6], result: isize) {
    let path = match number {
        OPEN => arguments[0],
        OPENAT | OPENAT2 => arguments[1],
        _ => return,
    };
    // SAFETY: the kernel has read the path, so it is a NUL-terminated string.
    if result >= 0 && unsafe { may_name(path as *const u8) } && vfork_child::is_own_process() {
        // SAFETY: as above. (The pid check excludes a child that shares this memory but has its own descriptors.)
        let path = unsafe { CStr::from_ptr(path as *const c_char) };
        let shown = named(path.to_bytes()).and_then(fd_table::echo_target);
        fd_table::set(result as usize, shown.unwrap_or(0) as u8);
    }
}

/// Whether `path` is under `/dev` or `/proc`, and so may name a descriptor.
unsafe fn may_name(path: *const u8) -> bool {
    let begins = |with: &[u8]| {
        // SAFETY: guaranteed by the caller; the comparison stops at the terminating NUL.
        with.iter().enumerate().all(|(at, &byte)| unsafe { *path.add(at) } == byte)
    };
    begins(b"/dev/") || begins(b"/proc/")
}

/// The descriptor that `path` names, if any.
pub(super) fn named(path: &[u8]) -> Option<usize> {
    match path {
        b"/dev/stdin" => return Some(0),
        b"/dev/stdout" => return Some(1),
        b"/dev/stderr" => return Some(2),
        _ => {}
    }
    let number = FOLDERS.iter().find_map(|folder| path.strip_prefix(*folder))?;
    let is_decimal = !number.is_empty() && number.iter().all(u8::is_ascii_digit);
    core::str::from_utf8(number).ok().filter(|_| is_decimal)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::named;

    #[test]
    fn names_of_descriptors() {
        let known = ["/dev/stdout", "/dev/stderr", "/dev/fd/0", "/proc/self/fd/17", "/proc/thread-self/fd/2"];
        assert_eq!(known.map(|name| named(name.as_bytes())), [Some(1), Some(2), Some(0), Some(17), Some(2)]);
        let others = ["/dev/fd/", "/dev/fd/+1", "/dev/fd/1/x", "/dev/null", "/proc/1/fd/1", "/dev/stdouts", ""];
        assert_eq!(others.map(|name| named(name.as_bytes())), [None; 7]);
    }
}
