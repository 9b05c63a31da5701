//! System calls that modify a file which a recorded process has mapped shared: writes, truncation and hole punching.
//!
//! Databases read through a mapping and write with system calls. Replay does not execute file I/O, yet the change must
//! be visible through the mapping. So the record of such a call identifies the file and the offset, and replay applies
//! the change to the file's slot in the pool. The bytes come from the program and need not be stored.
//!
//! Transfers inside the kernel (`sendfile`, `copy_file_range`, `splice`) and operations that shift the rest of a file
//! are not covered. For a write without an explicit offset, the file position is queried after the call, so threads
//! that write concurrently through one file position may be recorded with each other's offsets.

use super::{claim_slot, find, identity};
use crate::environment::output;
use crate::gate::replay::syscalls::{self as replayed, Filler};
use crate::state::control;
use crate::state::path::Path;
use crate::state::shared_mappings::SLOT_BYTES;
use core::ops::Range;
use core::sync::atomic::Ordering;
use relive_sys::linux::constants::{self, F_GETFL, O_CLOEXEC, O_TRUNC};
use relive_sys::linux::syscall::number::{
    CREAT, FALLOCATE, FCNTL, FTRUNCATE, LSEEK, OPEN, OPENAT, PWRITE64, PWRITEV, PWRITEV2, TRUNCATE, WRITE, WRITEV,
};
use relive_sys::linux::syscall::{self, syscall6};

const PUNCH_HOLE: usize = 2;
const KEEP_SIZE: usize = 1;
const ZERO_RANGE: usize = 0x10;

/// Where a call changed a shared file: the two words of the file's identity, and an offset.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change([u64; 3]);

/// A quick test for whether a call may change a shared file: the session has such a file, and the call modifies files.
#[inline]
pub(crate) fn is_possible(number: usize, arguments: &[usize; 6]) -> bool {
    control::control_block().files[0].key.load(Ordering::Relaxed) != 0 && is_change(number, arguments)
}

fn is_change(number: usize, arguments: &[usize; 6]) -> bool {
    match number {
        _ if writes(number) => true,
        FTRUNCATE | TRUNCATE | CREAT => true,
        OPEN => arguments[1] & O_TRUNC != 0,
        OPENAT => arguments[2] & O_TRUNC != 0,
        FALLOCATE => arguments[1] & (PUNCH_HOLE | ZERO_RANGE) != 0,
        _ => false,
    }
}

/// Whether a call writes to a file.
pub(crate) const fn writes(number: usize) -> bool {
    matches!(number, WRITE | WRITEV | PWRITE64 | PWRITEV | PWRITEV2)
}

impl Change {
    /// The change made by a call that has just returned `result`, if it modified a shared file.
    ///
    /// # Safety
    /// The memory that the arguments point to must be unchanged.
    #[inline]
    pub(crate) unsafe fn of(number: usize, arguments: &[usize; 6], result: isize) -> Option<Self> {
        if result < isize::from(writes(number)) || !is_possible(number, arguments) {
            return None;
        }
        // SAFETY: guaranteed by the caller.
        unsafe { Self::found(number, arguments, result) }
    }

    #[inline(never)]
    unsafe fn found(number: usize, arguments: &[usize; 6], result: isize) -> Option<Self> {
        let target = match number {
            // SAFETY: guaranteed by the caller; the kernel has read the path.
            TRUNCATE => unsafe { opened(arguments[0])? },
            OPEN | OPENAT | CREAT => result as u32,
            _ => arguments[0] as u32,
        };
        let identity = mapped(target);
        if number == TRUNCATE {
            syscall::close(target);
        }
        let [device, inode] = identity?;
        let written = if writes(number) { result as u64 } else { 0 };
        let offset = offset(number, arguments, written)?;
        (offset + written <= SLOT_BYTES).then_some(Self([device, inode, offset]))
    }

    /// The address and length of the bytes to record.
    pub(crate) fn range(&self) -> [usize; 2] {
        [self.0.as_ptr().addr(), size_of_val(&self.0)]
    }

    /// Reads the change from a call's record, if it has one. The checksum of a write follows it.
    pub(crate) fn read_from(filler: &mut Filler, number: usize, arguments: &[usize; 6]) -> Option<Self> {
        let mut change = Self([0; 3]);
        if !is_change(number, arguments) || filler.left() < size_of_val(&change.0) {
            return None;
        }
        // SAFETY: the destination is a local array of this size.
        unsafe { filler.fill(change.0.as_mut_ptr().addr(), size_of_val(&change.0)) };
        Some(change)
    }

    /// Applies the change to the file's slot in the pool.
    ///
    /// # Safety
    /// The program's buffers must be readable.
    pub(crate) unsafe fn replay(self, number: usize, arguments: &[usize; 6], result: isize) {
        let [device, inode, offset] = self.0;
        let pool = syscall::open(Path::pool().as_bytes(), syscall::O_RDWR);
        let Some((index, ..)) = claim_slot([device, inode]).filter(|_| pool >= 0) else { replayed::diverge(number) };
        let begin = index as u64 * SLOT_BYTES;
        let (mut at, end) = (begin + offset.min(SLOT_BYTES), begin + SLOT_BYTES);
        if writes(number) {
            // SAFETY: guaranteed by the caller.
            unsafe {
                output::each_buffer(number, arguments, result, &mut |address, length| {
                    let written = syscall6(PWRITE64, pool as usize, address, length, at as usize, 0, 0);
                    if written != length as isize {
                        replayed::address_mismatch(address, written);
                    }
                    at += length as u64;
                });
            }
        } else {
            let length = if number == FALLOCATE { arguments[3] as u64 } else { SLOT_BYTES };
            clear(pool as u32, at..at.saturating_add(length).min(end));
        }
        syscall::close(pool as u32);
    }
}

/// Zeroes a range of the pool.
fn clear(pool: u32, range: Range<u64>) {
    let (at, length) = (range.start as usize, range.end.saturating_sub(range.start) as usize);
    if length > 0 {
        // SAFETY: no pointers.
        unsafe { syscall6(FALLOCATE, pool as usize, PUNCH_HOLE | KEEP_SIZE, at, length, 0, 0) };
    }
}

/// The identity of the file `fd`, if some process has mapped it shared.
fn mapped(fd: u32) -> Option<[u64; 2]> {
    let [_, inode] = syscall::file_identity(fd)?;
    let files = &control::control_block().files;
    let mut used = files.iter().take_while(|file| file.key.load(Ordering::Relaxed) != 0);
    // Compare inodes first: nearly all calls are on other files, and then need no further system call.
    used.any(|file| file.inode.load(Ordering::Relaxed) == inode)
        .then(|| identity(fd))
        .flatten()
        .filter(|&identity| find(identity).is_some())
}

/// Opens a path with `O_PATH`, only to query the file.
///
/// # Safety
/// `name` must point to a NUL-terminated string.
unsafe fn opened(name: usize) -> Option<u32> {
    const O_PATH: usize = 0o10_000_000;
    // SAFETY: guaranteed by the caller.
    u32::try_from(unsafe { syscall6(OPEN, name, O_PATH | O_CLOEXEC, 0, 0, 0, 0) }).ok()
}

/// The file offset at which a call's change starts: that of a write of `written` bytes, of a hole, or the length after
/// truncation.
pub(crate) fn offset(number: usize, arguments: &[usize; 6], written: u64) -> Option<u64> {
    const RWF_APPEND: usize = 0x10;
    let [fd, second, third, fourth, _, sixth] = *arguments;
    let at_end = |appends: bool| if appends { syscall::file_size(fd as u32) } else { Some(fourth as u64 + written) };
    let end = match number {
        WRITE | WRITEV => position(fd),
        PWRITEV2 if fourth == usize::MAX => position(fd),
        PWRITE64 | PWRITEV => at_end(appends(fd)),
        PWRITEV2 => at_end(sixth & RWF_APPEND != 0 || appends(fd)),
        FTRUNCATE | TRUNCATE => Some(second as u64),
        FALLOCATE => Some(third as u64),
        _ => Some(0),
    };
    end?.checked_sub(written)
}

/// The current file position of `fd`.
fn position(fd: usize) -> Option<u64> {
    const SEEK_CUR: usize = 1;
    // SAFETY: no pointers.
    u64::try_from(unsafe { syscall6(LSEEK, fd, 0, SEEK_CUR, 0, 0, 0) }).ok()
}

/// Whether `fd` has `O_APPEND` set.
fn appends(fd: usize) -> bool {
    const O_APPEND: isize = constants::O_APPEND as isize;
    // SAFETY: no pointers.
    let flags = unsafe { syscall6(FCNTL, fd, F_GETFL, 0, 0, 0, 0) };
    flags >= 0 && flags & O_APPEND != 0
}

#[cfg(test)]
mod tests {
    use super::{KEEP_SIZE, PUNCH_HOLE, is_change, offset};
    use relive_sys::linux::constants::O_TRUNC;
    use relive_sys::linux::syscall::number::{FALLOCATE, FTRUNCATE, OPENAT, PWRITE64, READ, WRITE};
    use std::fs::{File, OpenOptions};
    use std::io::Write;
    use std::os::fd::AsRawFd;

    fn file(name: &str, append: bool) -> File {
        let path = std::env::temp_dir().join(std::format!("relive-changed-{name}-{}", std::process::id()));
        let file = OpenOptions::new().create_new(true).append(append).write(true).open(&path).unwrap();
        std::fs::remove_file(path).unwrap();
        file
    }

    #[test]
    fn the_offset_of_a_write_is_that_of_its_first_byte() {
        let mut plain = file("plain", false);
        plain.write_all(b"twelve bytes").unwrap();
        let fd = plain.as_raw_fd() as usize;
        assert_eq!(offset(WRITE, &[fd, 0, 5, 0, 0, 0], 5), Some(7));
        assert_eq!(offset(PWRITE64, &[fd, 0, 5, 100, 0, 0], 5), Some(100));
        assert_eq!(offset(FTRUNCATE, &[fd, 3, 0, 0, 0, 0], 0), Some(3));
        let mut appended = file("appended", true);
        appended.write_all(b"twelve bytes").unwrap();
        let fd = appended.as_raw_fd() as usize;
        assert_eq!(offset(PWRITE64, &[fd, 0, 5, 0, 0, 0], 5), Some(7), "O_APPEND overrides the offset");
    }

    #[test]
    fn only_what_changes_contents_is_a_change() {
        let changes = |number, second, third| is_change(number, &[0, second, third, 0, 0, 0]);
        assert!(changes(WRITE, 0, 0) && changes(OPENAT, 0, O_TRUNC) && changes(FALLOCATE, PUNCH_HOLE | KEEP_SIZE, 0));
        assert!(!changes(READ, 0, 0) && !changes(OPENAT, O_TRUNC, 0) && !changes(FALLOCATE, KEEP_SIZE, 0));
    }
}
