//! Finds the parts of a mapped file that have been written, so that its holes need not be recorded.
//!
//! A file with locks must not be reopened for this, because closing any descriptor of a file releases all the process's
//! `fcntl` locks on it. The program's file position must not change either, and reading holes through the mapping would
//! allocate them.

use core::ops::Range;
use relive_sys::linux::copy_file::file_system;
use relive_sys::linux::syscall::number::{FCNTL, FSTAT, IOCTL, LSEEK, PREAD64};
use relive_sys::linux::syscall::{self, syscall6};

/// `FS_IOC_FIEMAP`
const EXTENTS: usize = 0xC020_660B;
const COUNT: usize = 16;
/// `FIEMAP_EXTENT_LAST`
const LAST: u32 = 1;

/// `struct fiemap` with room for some extents.
#[repr(C)]
struct Map {
    start: u64,
    length: u64,
    flags: u32,
    mapped: u32,
    count: u32,
    reserved: u32,
    extents: [Extent; COUNT],
}

/// `struct fiemap_extent`
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Extent {
    logical: u64,
    physical: u64,
    length: u64,
    reserved: [u64; 2],
    flags: u32,
    more: [u32; 3],
}

type Visit<'a> = &'a mut dyn FnMut(Range<usize>);

/// Calls `visit` with the parts of the `held` bytes from `offset` that may have been written, in ascending order and
/// relative to `offset`. The rest is zero.
pub(crate) fn each_extent(fd: u32, offset: u64, held: usize, visit: Visit<'_>) {
    /// Less than this is read in a moment.
    const SOUGHT_BYTES_MIN: usize = 1 << 20;
    let done = by_extents(fd, offset, held, visit);
    if done == held || is_unwritten(fd) {
        return;
    }
    let mut read = |part: Range<usize>| {
        visit(part.start..part.start + by_reading(fd, offset + part.start as u64, part.len()));
    };
    if held - done < SOUGHT_BYTES_MIN {
        read(done..held);
    } else {
        with_position(fd, |fd| by_seeking(fd, offset, done..held, &mut read));
    }
}

fn seek(fd: u32, offset: usize, whence: usize) -> isize {
    // SAFETY: no pointers.
    unsafe { syscall6(LSEEK, fd as usize, offset, whence, 0, 0, 0) }
}

/// Runs `work` with a descriptor of the file whose position it may move: a new one unless the file has locks, and else
/// the program's, whose position is then restored.
fn with_position(fd: u32, work: impl FnOnce(u32)) {
    const SEEK_SET: usize = 0;
    const SEEK_CUR: usize = 1;
    if let Some(own) = reopen_unless_locked(fd) {
        work(own);
        syscall::close(own);
    } else {
        let position = seek(fd, 0, SEEK_CUR);
        work(fd);
        seek(fd, position as usize, SEEK_SET);
    }
}

fn reopen_unless_locked(fd: u32) -> Option<u32> {
    /// Unlike `F_GETLK`, this reports the process's own locks too.
    const F_OFD_GETLK: usize = 36;
    const F_WRLCK: u64 = 1;
    const F_UNLCK: u16 = 2;
    /// With this, a lease on the file fails the call and does not delay it.
    const O_NONBLOCK: u32 = 0o4000;
    let mut lock = [F_WRLCK, 0, 0, 0];
    // SAFETY: the buffer is a `struct flock` for the whole file.
    let result = unsafe { syscall6(FCNTL, fd as usize, F_OFD_GETLK, lock.as_mut_ptr().addr(), 0, 0, 0) };
    if result < 0 || lock[0] as u16 != F_UNLCK {
        return None;
    }
    let mut path = *b"/proc/thread-self/fd/\0\0\0\0\0\0\0\0\0\0\0";
    let (start, digits) = (b"/proc/thread-self/fd/".len(), fd.checked_ilog10().unwrap_or(0) + 1);
    for place in 0..digits {
        path[start + (digits - 1 - place) as usize] = b'0' + (fd / 10u32.pow(place) % 10) as u8;
    }
    u32::try_from(syscall::open(&path, syscall::O_RDONLY | O_NONBLOCK)).ok()
}

/// Uses `SEEK_DATA` and `SEEK_HOLE` on the part `range` of the bytes from `offset` on.
fn by_seeking(fd: u32, offset: u64, range: Range<usize>, visit: Visit<'_>) {
    const SEEK_DATA: usize = 3;
    const SEEK_HOLE: usize = 4;
    /// `ENXIO`
    const NO_MORE_DATA: isize = -6;
    let (offset, mut at) = (offset as usize, range.start);
    while at < range.end {
        let data = seek(fd, offset + at, SEEK_DATA);
        if data == NO_MORE_DATA {
            return;
        }
        let hole = if data < (offset + at) as isize { data } else { seek(fd, data as usize, SEEK_HOLE) };
        if hole <= data {
            return visit(at..range.end);
        }
        let start = (data as usize - offset).min(range.end);
        at = (hole as usize - offset).min(range.end);
        visit(start..at);
    }
}

/// Whether a file in memory has no page yet. Reading gigabytes of zeros would take seconds.
fn is_unwritten(fd: u32) -> bool {
    const BLOCKS_WORD: usize = 8;
    let mut stat = [0u64; 18];
    // SAFETY: the buffer has the size of `struct stat`.
    let result = unsafe { syscall6(FSTAT, fd as usize, stat.as_mut_ptr().addr(), 0, 0, 0, 0) };
    result == 0 && stat[BLOCKS_WORD] == 0 && file_system(fd).is_some_and(|system| system.is_in_memory)
}

/// Uses `FS_IOC_FIEMAP`. Returns how many bytes it has covered: none on a file system without that, like tmpfs.
fn by_extents(fd: u32, offset: u64, held: usize, visit: Visit<'_>) -> usize {
    let (mut at, end) = (offset, offset + held as u64);
    while at < end {
        let mut map = Map {
            start: at,
            length: end - at,
            flags: 0,
            mapped: 0,
            count: COUNT as u32,
            reserved: 0,
            extents: [Extent::default(); COUNT],
        };
        // SAFETY: `map` has room for as many extents as it declares.
        let result = unsafe { syscall6(IOCTL, fd as usize, EXTENTS, core::ptr::from_mut(&mut map).addr(), 0, 0, 0) };
        if result < 0 {
            return (at - offset) as usize;
        }
        let extents = &map.extents[..(map.mapped as usize).min(COUNT)];
        for extent in extents {
            let start = extent.logical.clamp(at, end);
            at = (extent.logical + extent.length).clamp(start, end);
            visit((start - offset) as usize..(at - offset) as usize);
        }
        if extents.last().is_none_or(|extent| extent.flags & LAST != 0) {
            break;
        }
    }
    held
}

/// Reads the range to find its last nonzero byte. Returns `held` if the descriptor is not readable.
fn by_reading(fd: u32, offset: u64, held: usize) -> usize {
    let mut bytes = [0u8; 8192];
    let (mut at, mut last) = (0, 0);
    while at < held {
        let wanted = bytes.len().min(held - at);
        let position = (offset + at as u64) as usize;
        // SAFETY: the buffer has at least `wanted` bytes.
        let count = unsafe { syscall6(PREAD64, fd as usize, bytes.as_mut_ptr().addr(), wanted, position, 0, 0) };
        let Ok(count) = usize::try_from(count) else { return held };
        if count == 0 {
            break;
        }
        if let Some(found) = bytes[..count].iter().rposition(|&byte| byte != 0) {
            last = at + found + 1;
        }
        at += count;
    }
    last
}

#[cfg(test)]
mod tests {
    use super::{by_reading, each_extent};
    use std::format;
    use std::fs::File;
    use std::io::{Seek, SeekFrom, Write};
    use std::os::fd::AsRawFd;
    use std::vec::Vec;

    #[test]
    fn finds_the_data_without_moving_the_position() {
        const FAR: usize = 900 << 20;
        for folder in [std::env::temp_dir(), "/dev/shm".into()] {
            let path = folder.join(format!("relive-written-{}", std::process::id()));
            let mut file = File::options().create_new(true).read(true).write(true).open(&path).unwrap();
            std::fs::remove_file(path).unwrap();
            file.set_len(1 << 30).unwrap();
            let fd = file.as_raw_fd() as u32;
            let extents = |offset: u64| {
                let mut found = Vec::new();
                each_extent(fd, offset, (1 << 30) - offset as usize, &mut |extent| found.push(extent));
                found.retain(|extent| !extent.is_empty());
                found
            };
            assert_eq!((extents(0).len(), by_reading(fd, 0, 1 << 20)), (0, 0));
            for at in [FAR, 70_000] {
                file.seek(SeekFrom::Start(at as u64)).unwrap();
                file.write_all(b"there").unwrap();
            }
            assert_eq!((by_reading(fd, 0, 1 << 20), by_reading(fd, 65_536, 8192)), (70_005, 4469));
            assert_eq!(by_reading(fd, 131_072, 4096), 0);
            let found = extents(4096);
            assert_eq!(found.len(), 2, "{found:?}");
            for (extent, at) in found.iter().zip([70_000 - 4096, FAR - 4096]) {
                assert!(extent.start <= at && at + 5 <= extent.end && extent.len() <= 2 << 20, "{found:?}");
            }
            assert_eq!(file.stream_position().unwrap(), 70_005);
        }
    }
}
