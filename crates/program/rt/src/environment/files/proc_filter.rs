//! procfs filtering: during recording the program gets a filtered copy of some `/proc` files.
//!
//! In `environ`, the values of redacted variables are replaced by the placeholder letters that replay uses too. The
//! process's own `maps` and `smaps` omit the runtime's memory: garbage collectors scan everything listed there, the
//! runtime's memory differs in replay, and the trace's mapping is longer than its file.

use super::proc_exe;
use crate::state::{control, reserved_fds};
use relive_sys::image::address_map::{OWN, SCRATCH, STUB_AREA};
use relive_sys::linux::constants::{MFD_CLOEXEC, O_CLOEXEC, PATH_MAX};
use relive_sys::linux::maps;
use relive_sys::linux::syscall::number::{DUP3, FCNTL, GETDENTS64, LSEEK, MEMFD_CREATE};
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::pattern::{self, PLACEHOLDER};

/// Only this many bytes of a variable's name are matched.
const NAME_MAX: usize = 256;

/// Called when the program has opened `descriptor`. Replaces an `environ` file by a redacted copy.
pub(crate) fn opened(descriptor: usize) {
    if control::control_block().redacted_len > 0 {
        redact_environ(descriptor as u32);
    }
}

#[inline(never)] // Keeps its buffers out of the stack frame of every system call.
fn redact_environ(descriptor: u32) {
    let mut path = [0; PATH_MAX];
    if !syscall::path_of(descriptor, &mut path).is_some_and(is_environment) {
        return;
    }
    let Some(copy) = empty_file() else { return };
    let (mut chunk, mut variable) = ([0; PATH_MAX], Variable::new());
    while let Ok(length @ 1..) = usize::try_from(syscall::read(descriptor, &mut chunk)) {
        chunk[..length].iter_mut().for_each(|byte| variable.pass(byte, is_redacted));
        syscall::write(copy, &chunk[..length]);
    }
    replace(descriptor, copy);
    syscall::close(copy);
}

/// Replaces `descriptor`, the process's own `maps` or `smaps`, by a copy without the runtime's memory.
#[inline(never)]
pub(crate) fn filter_maps(descriptor: u32) {
    /// With a lower `RLIMIT_FSIZE`, writing a long copy would kill the program.
    const FILE_LIMIT_BYTES_MIN: u64 = 64 << 20;
    let Some(copy) = (syscall::file_limit()[0] >= FILE_LIMIT_BYTES_MIN).then(empty_file).flatten() else { return };
    maps::copy_without(descriptor, copy, |start, rights| {
        // The runtime's code stays listed: unwinders that pass through it look up its file.
        (SCRATCH..relive_heap::RANGE.start).contains(&start)
            || (OWN.start..STUB_AREA.end).contains(&start) && rights.contains(&b'w')
    });
    replace(descriptor, copy);
    syscall::close(copy);
}

/// Removes the trace's descriptors from the `bytes` that `getdents64` has returned, and returns the new result.
///
/// # Safety
/// The call must just have been made with these arguments.
pub(super) unsafe fn hide_descriptors(arguments: &[usize; 6], mut bytes: usize) -> isize {
    const LENGTH: usize = 16;
    const NAME: usize = 19;
    let [folder, buffer, room, ..] = *arguments;
    // SAFETY: the kernel has written these bytes.
    let entries = unsafe { core::slice::from_raw_parts_mut(buffer as *mut u8, bytes) };
    let mut at = 0;
    while at + NAME < bytes {
        let length =
            usize::from(u16::from_le_bytes([entries[at + LENGTH], entries[at + LENGTH + 1]])).clamp(NAME, bytes - at);
        let number = entries[at + NAME..].split(|&byte| byte == 0).next().and_then(proc_exe::decimal);
        if number.is_some_and(|it| reserved_fds::is_reserved(it as usize))
            && proc_exe::is_open_as(folder as u32, &[b"fd", b"fdinfo"])
        {
            entries.copy_within(at + length..bytes, at);
            bytes -= length;
        } else {
            at += length;
        }
    }
    if bytes > 0 {
        return bytes as isize;
    }
    // SAFETY: the program's own call. It would take an empty result for the end of the folder.
    unsafe { proc_exe::fix_up(GETDENTS64, arguments, syscall6(GETDENTS64, folder, buffer, room, 0, 0, 0)) }
}

fn empty_file() -> Option<u32> {
    // SAFETY: the string is NUL-terminated.
    u32::try_from(unsafe { syscall6(MEMFD_CREATE, c"proc".as_ptr().addr(), MFD_CLOEXEC, 0, 0, 0, 0) }).ok()
}

/// Matches `/proc/N/environ` and `/proc/N/task/N/environ`.
fn is_environment(path: &[u8]) -> bool {
    path.starts_with(b"/proc/") && path.ends_with(b"/environ")
}

fn is_redacted(name: &[u8]) -> bool {
    let control = control::control_block();
    let patterns = &control.redacted[..control.redacted_len as usize];
    patterns.split(|&byte| byte == 0).any(|pattern| !pattern.is_empty() && pattern::matches(pattern, name))
}

/// Makes the program's descriptor refer to `copy`, positioned at its start.
fn replace(descriptor: u32, copy: u32) {
    const F_GETFD: usize = 1;
    // SAFETY: no pointers; the program has only just opened `descriptor`, and `copy` belongs to the runtime.
    unsafe {
        syscall6(LSEEK, copy as usize, 0, 0, 0, 0, 0);
        let closes = syscall6(FCNTL, descriptor as usize, F_GETFD, 0, 0, 0, 0) & 1 != 0;
        let flags = if closes { O_CLOEXEC } else { 0 };
        syscall6(DUP3, copy as usize, descriptor as usize, flags, 0, 0, 0);
    }
}

/// Parser state for the current `NAME=value` entry.
struct Variable {
    name: [u8; NAME_MAX],
    length: usize,
    /// Whether the value is redacted; `None` while the name is being read.
    hidden: Option<bool>,
}

impl Variable {
    const fn new() -> Self {
        Self { name: [0; NAME_MAX], length: 0, hidden: None }
    }

    fn pass(&mut self, byte: &mut u8, is_redacted: impl Fn(&[u8]) -> bool) {
        match (*byte, self.hidden) {
            (0, _) => (self.length, self.hidden) = (0, None),
            (b'=', None) => self.hidden = Some(is_redacted(&self.name[..self.length])),
            (_, Some(true)) => *byte = PLACEHOLDER,
            (_, None) if self.length < NAME_MAX => {
                self.name[self.length] = *byte;
                self.length += 1;
            }
            (_, Some(false) | None) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Variable, is_environment};

    #[test]
    fn values_are_redacted_and_names_are_not() {
        let mut text = *b"A=1=2\0PIN=8844\0PIN\0PINS=7\0PIN=a=b";
        let mut variable = Variable::new();
        for byte in &mut text {
            variable.pass(byte, |name| name == b"PIN");
        }
        assert_eq!(&text, b"A=1=2\0PIN=xxxx\0PIN\0PINS=7\0PIN=xxx");
    }

    #[test]
    fn environ_of_processes_and_threads_is_matched() {
        assert!(is_environment(b"/proc/12/environ") && is_environment(b"/proc/12/task/13/environ"));
        assert!(!is_environment(b"/home/proc/environ") && !is_environment(b"/proc/12/environment"));
    }
}
