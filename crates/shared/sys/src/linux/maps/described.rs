//! All that a snapshot has to know about a mapping, from `maps` or `smaps`.

use super::{each_line, hexadecimal, name_in};
use crate::linux::syscall;
use core::ops::Range;

/// The part of a name that is kept.
const NAME_BYTES: usize = 24;

/// What only `smaps` says. The kernel walks the page tables for it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Details {
    /// It has resident pages that belong to no file.
    pub has_anonymous: bool,
    /// It has pages in the swap space.
    pub has_swapped: bool,
    /// `MAP_GROWSDOWN`
    pub grows_down: bool,
}

/// A mapping of the calling process.
#[derive(Clone, Debug)]
pub struct Described {
    /// Its addresses.
    pub range: Range<usize>,
    /// Its `PROT_` bits.
    pub protection: usize,
    /// `MAP_SHARED`
    pub is_shared: bool,
    /// Its offset in the file.
    pub offset: u64,
    /// The inode of the file.
    pub inode: u64,
    /// The start of its name, padded with zeros.
    pub name: [u8; NAME_BYTES],
    /// `None` unless they were asked for.
    pub details: Option<Details>,
}

fn words(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    line.split(|&byte| byte == b' ').filter(|word| !word.is_empty())
}

fn parse(line: &[u8]) -> Option<Described> {
    let mut fields = words(line);
    let mut ends = fields.next()?.split(|&byte| byte == b'-').map(hexadecimal);
    let range = ends.next()?? as usize..ends.next()?? as usize;
    let rights = fields.next()?;
    let name = name_in(line);
    Some(Described {
        range,
        protection: (0..3).zip(rights).map(|(bit, &letter)| usize::from(letter != b'-') << bit).sum(),
        is_shared: rights.ends_with(b"s"),
        offset: hexadecimal(fields.next()?)?,
        inode: core::str::from_utf8(fields.nth(1)?).ok()?.parse().ok()?,
        name: core::array::from_fn(|index| name.get(index).copied().unwrap_or(0)),
        details: None,
    })
}

/// Calls `visit` with each mapping, in ascending order. Returns `None` if `/proc` cannot be read.
pub fn each(wants_details: bool, mut visit: impl FnMut(Described)) -> Option<()> {
    let path = if wants_details { c"/proc/thread-self/smaps" } else { c"/proc/thread-self/maps" };
    let fd = u32::try_from(syscall::open(path.to_bytes_with_nul(), syscall::O_RDONLY)).ok()?;
    let mut last = None;
    each_line(fd, |line| {
        if let Some(next) = parse(line) {
            visit(last.replace(next)?);
            return None;
        }
        let details = last.as_mut()?.details.get_or_insert_default();
        let mut fields = words(line);
        match fields.next()? {
            b"Anonymous:" => details.has_anonymous = fields.next()? != b"0",
            b"Swap:" => details.has_swapped = fields.next()? != b"0",
            b"VmFlags:" => details.grows_down = fields.any(|flag| flag == b"gd"),
            _ => {}
        }
        None::<()>
    });
    syscall::close(fd);
    last.map(visit)
}
