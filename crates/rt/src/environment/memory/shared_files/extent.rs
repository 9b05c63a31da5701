//! Finds how much of a shared file has been written, so that trailing zeros need not be recorded.
//!
//! The file must not be reopened for this, because closing any descriptor of a file releases all the process's `fcntl`
//! locks on it. The program's file position must not move either, and reading holes through the mapping would allocate
//! them.

use relive_sys::linux::copy_file::file_system;
use relive_sys::linux::syscall::number::{FSTAT, IOCTL, PREAD64};
use relive_sys::linux::syscall::syscall6;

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

/// An upper bound on how many of the `held` bytes from `offset` have been written. The rest is zero.
pub(crate) fn data_end(fd: u32, offset: u64, held: usize) -> usize {
    by_extents(fd, offset, held).unwrap_or_else(|| if is_unwritten(fd) { 0 } else { by_reading(fd, offset, held) })
}

/// Whether a file in memory has no page yet. Reading gigabytes of zeros would take seconds.
fn is_unwritten(fd: u32) -> bool {
    const BLOCKS_WORD: usize = 8;
    let mut stat = [0u64; 18];
    // SAFETY: the buffer has the size of `struct stat`.
    let result = unsafe { syscall6(FSTAT, fd as usize, stat.as_mut_ptr().addr(), 0, 0, 0, 0) };
    result == 0 && stat[BLOCKS_WORD] == 0 && file_system(fd).is_some_and(|system| system.is_in_memory)
}

/// Uses `FS_IOC_FIEMAP`. Returns `None` if the file system does not support that, like tmpfs.
fn by_extents(fd: u32, offset: u64, held: usize) -> Option<usize> {
    let (mut at, end, mut last) = (offset, offset + held as u64, offset);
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
            return None;
        }
        let Some(extent) = map.extents[..(map.mapped as usize).min(COUNT)].last() else { break };
        at = extent.logical + extent.length;
        last = last.max(at.min(end));
        if extent.flags & LAST != 0 {
            break;
        }
    }
    Some((last - offset) as usize)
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
    use super::{by_extents, by_reading, data_end};
    use std::format;
    use std::fs::File;
    use std::io::{Seek, SeekFrom, Write};
    use std::os::fd::AsRawFd;

    #[test]
    fn finds_the_end_of_the_data_without_moving_the_position() {
        for folder in [std::env::temp_dir(), "/dev/shm".into()] {
            let path = folder.join(format!("relive-written-{}", std::process::id()));
            let mut file = File::options().create_new(true).read(true).write(true).open(&path).unwrap();
            std::fs::remove_file(path).unwrap();
            file.set_len(1 << 20).unwrap();
            let fd = file.as_raw_fd() as u32;
            assert_eq!((data_end(fd, 0, 1 << 20), by_reading(fd, 0, 1 << 20)), (0, 0));
            file.seek(SeekFrom::Start(70_000)).unwrap();
            file.write_all(b"there").unwrap();
            assert_eq!((by_reading(fd, 0, 1 << 20), by_reading(fd, 65_536, 8192)), (70_005, 4469));
            assert_eq!(by_reading(fd, 131_072, 4096), 0);
            if let Some(end) = by_extents(fd, 0, 1 << 20) {
                assert!((70_005..=70_005 + 65_536).contains(&end), "{end}");
            }
            assert_eq!(file.stream_position().unwrap(), 70_005);
        }
    }
}
