//! Large mapped files that are not binaries. The trace saves such a file once, and the record of each mapping names the
//! copy instead of holding the contents.

use super::CONTENTS_MAX;
use super::shared_files::each_extent;
use crate::environment::files::packed;
use crate::gate::replay::syscalls::{self as replayed, Filler};
use crate::state::{control, log};
use core::sync::atomic::Ordering::Relaxed;
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::copy_file;
use relive_sys::linux::syscall::number::MMAP;
use relive_sys::linux::syscall::{self, Stat};
use relive_trace::saved_files::Name;

/// The tag byte of an `mmap` record that is followed by a [`Reference`].
pub(super) const SAVED: u8 = b'K';

/// The parts of the copy's name: a key, and the file's size and modification time.
pub(super) type Reference = [u64; 4];

/// A smaller mapping is cheaper in its record.
const MAPPED_BYTES_MIN: u64 = 64 << 10;
/// A file is saved if at least one of this many parts of it is mapped.
const PARTS: u64 = 4;
/// A file of at most this size that no longer changes is saved however little of it is mapped.
const SMALL_FILE_BYTES: u64 = 64 << 20;
/// For this long after a change, a write through a mapping may change a file again and leave its times as they are. The
/// copy of an older file is used without a comparison.
const UNSETTLED_SECONDS: u64 = 60;

fn name([key, version @ ..]: Reference) -> Name {
    Name::new(b"", key, version)
}

/// Saves the file of which `held` bytes from `offset` on were just mapped, if that is worthwhile.
pub(super) fn save(fd: u32, offset: usize, held: usize) -> Option<Reference> {
    // Only records count towards `--max-size`.
    if (held as u64) < MAPPED_BYTES_MIN || control::control_block().bytes_limit.load(Relaxed) != u64::MAX {
        return None;
    }
    let stat = syscall::file_stat(fd)?;
    let is_settled = is_settled(fd, &stat);
    let is_large = stat.size > SMALL_FILE_BYTES;
    let is_little = |bytes: usize| (bytes as u64) < stat.size / PARTS;
    if is_little(held) && (is_large || !is_settled) {
        return None;
    }
    if is_large {
        let mut data = 0;
        each_extent(fd, offset as u64, held, &mut |extent| data += extent.len());
        if is_little(data) && data < CONTENTS_MAX {
            return None;
        }
    }
    // A copy that was made while the file could change must not be trusted later.
    let key = syscall::combine_key(stat.key(), is_settled.into());
    let [size, seconds, nanoseconds] = stat.version();
    let reference = [key, size, seconds, nanoseconds];
    let is_saved = packed::save(&name(reference), fd, &stat, key);
    (is_saved && (is_settled || is_equal(reference, fd, offset, held))).then_some(reference)
}

/// Whether the file's times would show any further change.
fn is_settled(fd: u32, stat: &Stat) -> bool {
    let is_old =
        stat.status_changed[0].saturating_add(UNSETTLED_SECONDS) < control::control_block().save_files_since[0];
    is_old && copy_file::file_system(fd).is_some_and(|system| !system.is_in_memory)
}

/// Whether the copy has the same bytes as the file in the mapped range.
fn is_equal(reference: Reference, fd: u32, offset: usize, held: usize) -> bool {
    const BLOCK_BYTES: usize = 2 * PAGE;
    let Some(copy) = packed::open_saved(&name(reference)) else { return false };
    let mut blocks = [[0; BLOCK_BYTES]; 2];
    let is_equal = (0..held).step_by(BLOCK_BYTES).all(|done| {
        let bytes = BLOCK_BYTES.min(held - done);
        let read = |fd, block: &mut [u8]| syscall::read_at(fd, &mut block[..bytes], (offset + done) as u64);
        read(fd, &mut blocks[0]) == bytes as isize
            && read(copy, &mut blocks[1]) == bytes as isize
            && blocks[0] == blocks[1]
    });
    syscall::close(copy);
    is_equal
}

/// Fills a replayed mapping of `length` bytes from the copy that its record names.
///
/// # Safety
/// The mapping at `address` must be writable, and unknown to the program so far.
pub(super) unsafe fn fill(address: usize, length: usize, offset: usize, filler: &mut Filler) {
    let mut reference: Reference = [0; 4];
    // SAFETY: the destination is a local array of this size.
    unsafe { filler.fill(reference.as_mut_ptr().addr(), size_of::<Reference>()) };
    // SAFETY: guaranteed by the caller.
    unsafe { fill_from(reference, address, length, offset) };
}

/// Like [`fill`], from the copy that `reference` names.
///
/// # Safety
/// As for [`fill`].
pub(super) unsafe fn fill_from(reference: Reference, address: usize, length: usize, offset: usize) {
    let length = if control::quirks().stores_mappings_in_one_piece { length } else { length.next_multiple_of(PAGE) };
    let held = (reference[1] as usize).saturating_sub(offset).min(length);
    // SAFETY: guaranteed by the caller.
    let mapping = unsafe { core::slice::from_raw_parts_mut(address as *mut u8, held) };
    let mut done = 0;
    let name = name(reference);
    if let Some(copy) = packed::open_saved(&name) {
        while let bytes @ 1.. = syscall::read_at(copy, &mut mapping[done..], (offset + done) as u64) {
            done += bytes as usize;
        }
        syscall::close(copy);
    }
    if done < held {
        let name = core::str::from_utf8(name.as_bytes()).unwrap_or_default();
        log::line(format_args!("the trace's file {name} is missing or too short; copy the whole trace folder"));
        replayed::diverge(MMAP);
    }
}
