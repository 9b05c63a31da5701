//! Reads the process's mappings from `/proc/thread-self/maps`. (`/proc/self/maps` is empty once the main thread has
//! ended.)
//!
//! A process-shared object may have a different address in each process, so [`identity`] names it by device, inode and
//! offset.

pub mod described;

use crate::linux::constants::PATH_MAX;
use crate::linux::syscall;
use core::ops::Range;

/// A hash of device, inode and file offset of the byte at `address`; `None` if no shared mapping has it.
pub fn identity(address: usize) -> Option<u64> {
    let fd = syscall::open(b"/proc/thread-self/maps\0", 0);
    if fd < 0 {
        return None;
    }
    let found = scan(fd as u32, address);
    syscall::close(fd as u32);
    found
}

/// Calls `visit` with the range and name of each mapping whose name is in brackets, such as `[vdso]`.
pub fn each_special(mut visit: impl FnMut(usize, usize, &[u8])) {
    each_mapping(|start, end, _, name| {
        if name.first() == Some(&b'[') {
            visit(start, end, name);
        }
    });
}

/// Calls `visit` with the range of each mapping, except for the runtime's own (`syscall::mmap`).
pub fn each(mut visit: impl FnMut(Range<usize>)) {
    let fd = syscall::open(b"/proc/thread-self/maps\0", 0);
    if fd < 0 {
        return;
    }
    each_line(fd as u32, |text| {
        let range = text.split(|&b| b == b' ').next()?;
        let mut range = range.split(|&b| b == b'-').map(hexadecimal);
        let (start, end) = (range.next()?? as usize, range.next()?? as usize);
        if !syscall::RUNTIME_AREA.contains(&start) {
            visit(start..end);
        }
        None::<()>
    });
    syscall::close(fd as u32);
}

/// Copies an open `maps` or `smaps` file, omitting each mapping for whose start address and permissions `hidden`
/// returns true.
pub fn copy_without(from: u32, to: u32, hidden: impl Fn(usize, &[u8]) -> bool) {
    let (mut kept, mut used, mut hides) = ([0; PATH_MAX], 0, false);
    each_line(from, |text| {
        let mut fields = text.split(|&b| b == b' ');
        // Other lines describe the preceding mapping.
        if let Some(start) = fields.next()?.split(|&b| b == b'-').next().and_then(hexadecimal) {
            hides = hidden(start as usize, fields.next()?);
        }
        if used + text.len() >= kept.len() {
            syscall::write(to, &kept[..core::mem::take(&mut used)]);
        }
        if !hides {
            kept[used..][..text.len()].copy_from_slice(text);
            kept[used + text.len()] = b'\n';
            used += text.len() + 1;
        }
        None::<()>
    });
    syscall::write(to, &kept[..used]);
}

/// Calls `visit` with the range, permissions and possibly empty name of each mapping. Returns `false` if the file
/// cannot be opened.
pub fn each_with_rights(mut visit: impl FnMut(Range<usize>, &[u8], &[u8])) -> bool {
    let fd = syscall::open(b"/proc/thread-self/maps\0", 0);
    if fd < 0 {
        return false;
    }
    let unknown = each_line(fd as u32, |text| {
        let mut fields = text.split(|&b| b == b' ').filter(|field| !field.is_empty());
        let mut range = fields.next()?.split(|&b| b == b'-').map(hexadecimal);
        let (start, end, rights) = (range.next()??, range.next()??, fields.next()?);
        visit(start as usize..end as usize, rights, name_in(text));
        None::<()>
    });
    syscall::close(fd as u32);
    unknown.is_none()
}

/// Calls `visit` with the range and file offset of each writable `MAP_SHARED` mapping, except for the runtime's own.
pub fn each_shared(mut visit: impl FnMut(Range<usize>, u64)) {
    let fd = syscall::open(b"/proc/thread-self/maps\0", 0);
    if fd < 0 {
        return;
    }
    each_line(fd as u32, |text| {
        let mut fields = text.split(|&b| b == b' ').filter(|field| !field.is_empty());
        let mut range = fields.next()?.split(|&b| b == b'-').map(hexadecimal);
        let (start, end) = (range.next()?? as usize, range.next()?? as usize);
        let (rights, offset) = (fields.next()?, hexadecimal(fields.next()?)?);
        if matches!(*rights, [_, b'w', _, b's']) && !syscall::RUNTIME_AREA.contains(&start) {
            visit(start..end, offset);
        }
        None::<()>
    });
    syscall::close(fd as u32);
}

/// Calls `visit` with the range, file offset and NUL-terminated path of each executable file mapping. Returns whether
/// any mapping is both writable and executable.
pub fn each_file_of_code(mut visit: impl FnMut(Range<usize>, usize, &[u8])) -> bool {
    let fd = syscall::open(b"/proc/thread-self/maps\0", 0);
    if fd < 0 {
        return false;
    }
    let mut is_writable = false;
    each_line(fd as u32, |text| {
        let (range, rights, offset, name) = fields(text)?;
        let mut path = [0; PATH_MAX];
        let is_own = syscall::RUNTIME_AREA.contains(&range.start) || syscall::CODE_CACHE.contains(&range.start);
        is_writable |= rights.get(1..3) == Some(b"wx") && !is_own;
        if rights == b"r-xp" && name.first() == Some(&b'/') && name.len() < PATH_MAX {
            path[..name.len()].copy_from_slice(name);
            visit(range, offset, &path[..=name.len()]);
        }
        None::<()>
    });
    syscall::close(fd as u32);
    is_writable
}

/// Calls `visit` with the range, permissions and name of each mapping that has a name.
fn each_mapping(mut visit: impl FnMut(usize, usize, &[u8], &[u8])) {
    let fd = syscall::open(b"/proc/thread-self/maps\0", 0);
    if fd < 0 {
        return;
    }
    each_line(fd as u32, |text| {
        let (range, rights, _, name) = fields(text)?;
        visit(range.start, range.end, rights, name);
        None::<()>
    });
    syscall::close(fd as u32);
}

/// Range, permissions, file offset and name.
type Fields<'a> = (Range<usize>, &'a [u8], usize, &'a [u8]);

/// Parses the line of a mapping that has a name.
fn fields(text: &[u8]) -> Option<Fields<'_>> {
    let mut fields = text.split(|&b| b == b' ').filter(|field| !field.is_empty());
    let mut range = fields.next()?.split(|&b| b == b'-').map(hexadecimal);
    let (start, end) = (range.next()??, range.next()??);
    let rights = fields.next()?;
    let offset = hexadecimal(fields.next()?)?;
    let name = name_in(text);
    let name = name.strip_suffix(b" (deleted)").unwrap_or(name);
    (!name.is_empty()).then_some((start as usize..end as usize, rights, offset as usize, name))
}

/// What follows the fifth field of a line. A path may contain blanks.
fn name_in(text: &[u8]) -> &[u8] {
    text.splitn(6, |&byte| byte == b' ').nth(5).unwrap_or_default().trim_ascii_start()
}

fn scan(fd: u32, address: usize) -> Option<u64> {
    each_line(fd, |text| line(text, address))
}

/// Calls `look` with each line of the file, and returns its first `Some`.
fn each_line<T>(fd: u32, mut look: impl FnMut(&[u8]) -> Option<T>) -> Option<T> {
    let mut buffer = [0u8; 2048];
    let mut filled = 0;
    loop {
        let got = syscall::read(fd, &mut buffer[filled..]);
        if got <= 0 {
            return None;
        }
        filled += got as usize;
        let mut start = 0;
        while let Some(end) = buffer[start..filled].iter().position(|&b| b == b'\n') {
            if let Some(found) = look(&buffer[start..start + end]) {
                return Some(found);
            }
            start += end + 1;
        }
        // A line that fills the buffer has a very long path; its fields are at the front, so it may be dropped.
        if start == 0 && filled == buffer.len() {
            start = filled;
        }
        buffer.copy_within(start..filled, 0);
        filled -= start;
    }
}

/// `start-end perms offset major:minor inode path`
fn line(text: &[u8], address: usize) -> Option<u64> {
    let mut fields = text.split(|&b| b == b' ').filter(|f| !f.is_empty());
    let mut range = fields.next()?.split(|&b| b == b'-').map(hexadecimal);
    let (start, end) = (range.next()??, range.next()??);
    if !(start..end).contains(&(address as u64)) {
        return None;
    }
    if fields.next()?.last() != Some(&b's') {
        return None;
    }
    let offset = hexadecimal(fields.next()?)?;
    let device = fields.next()?;
    let inode = fields.next()?;
    let mut hash = 0xCBF2_9CE4_8422_2325u64;
    for &b in device.iter().chain(b" ").chain(inode) {
        hash = (hash ^ b as u64).wrapping_mul(0x0100_0000_01B3);
    }
    let position = address as u64 - start + offset;
    Some((hash ^ position).wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(29) ^ position)
}

fn hexadecimal(text: &[u8]) -> Option<u64> {
    text.iter().try_fold(0u64, |v, &b| Some(v << 4 | (b as char).to_digit(16)? as u64))
}

#[cfg(test)]
mod tests {
    use super::{identity, line};

    #[test]
    fn the_same_byte_of_a_file_has_one_identity_wherever_it_is_mapped() {
        let a = line(b"7f00-9000 rw-s 00001000 08:01 1234 /dev/shm/x", 0x8000);
        let b = line(b"1000-9000 rw-s 00001000 08:01 1234 /dev/shm/x", 0x1100);
        assert_eq!(a, b);
        assert!(a.is_some());
        assert_ne!(a, line(b"1000-9000 rw-s 00001000 08:01 1234 /dev/shm/x", 0x1108));
        assert_ne!(a, line(b"1000-9000 rw-s 00001000 08:01 1235 /dev/shm/x", 0x1100));
        assert_eq!(line(b"1000-9000 rw-s 00001000 08:01 1234", 0x9000), None);
    }

    #[test]
    fn private_memory_has_none() {
        let here = 0u8;
        assert_eq!(identity((&raw const here).addr()), None);
        assert_eq!(line(b"1000-9000 rw-p 00001000 08:01 1234 /dev/shm/x", 0x1100), None);
    }

    #[test]
    fn finds_a_shared_mapping_of_its_own() {
        let mapped = crate::linux::syscall::mmap(4096, crate::linux::syscall::MAP_SHARED | 0x20, -1, 0);
        assert!(mapped > 0);
        let first = identity(mapped as usize);
        assert!(first.is_some());
        assert_ne!(first, identity(mapped as usize + 8));
    }
}
