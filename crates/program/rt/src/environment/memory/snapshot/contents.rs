//! Finds the pages of a readable mapping that have contents, in memory or in the swap space, and stores them.

use super::super::sources;
use crate::stream::snapshot_file::SnapshotFile;
use core::ops::Range;
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::constants::neg_errno::EFAULT;
use relive_sys::linux::maps::described::Described;
use relive_sys::linux::syscall::number::{MINCORE, RT_SIGPROCMASK};
use relive_sys::linux::syscall::{self, syscall6};

const PAGES_AT_ONCE: usize = 4096;

/// Unlike `process_vm_readv`, this also reaches the pages of `memfd_secret`.
fn is_readable(page: usize) -> bool {
    // SAFETY: the kernel reads a signal set there, and then refuses the invalid operation.
    unsafe { syscall6(RT_SIGPROCMASK, usize::MAX, page, 0, 8, 0, 0) != EFAULT }
}

fn is_guard(page: usize) -> bool {
    sources::has_guard(&(page..page + PAGE))
}

/// The length of the part of a mapping that does not lie past the end of its file.
pub(super) fn bytes_in_file(range: &Range<usize>) -> usize {
    let mut unknown = 0..range.len() / PAGE;
    while !unknown.is_empty() {
        let middle = unknown.start.midpoint(unknown.end);
        let page = range.start + middle * PAGE;
        unknown = if is_readable(page) || is_guard(page) { middle + 1..unknown.end } else { unknown.start..middle };
    }
    unknown.start * PAGE
}

/// Stores all `pages` up to the end of their file.
pub(super) fn save_all(file: &mut SnapshotFile, pages: Range<usize>) -> Option<()> {
    let mut end = file.add_pages(pages.clone())?;
    while end < pages.end && is_guard(end) {
        end = file.add_pages(end + PAGE..pages.end)?;
    }
    Some(())
}

/// Stores the pages up to `end` that were ever used, of a mapping that has no file on a disk.
pub(super) fn save_used(file: &mut SnapshotFile, found: &Described, end: usize) -> Option<()> {
    for mut start in (found.range.start..end).step_by(PAGES_AT_ONCE * PAGE) {
        let is_used = &mut [1; PAGES_AT_ONCE][..PAGES_AT_ONCE.min((end - start) / PAGE)];
        find_used(start, found.is_shared, is_used);
        for run in is_used.chunk_by(|one, next| one == next) {
            let run_end = start + run.len() * PAGE;
            while run[0] != 0 && start < run_end {
                // A page that cannot be read is a guard.
                start = file.add_pages(start..run_end)? + PAGE;
            }
            start = run_end;
        }
    }
    Some(())
}

/// Clears the bytes of `is_used` whose pages, counted from `start`, need not be stored.
fn find_used(start: usize, is_shared: bool, is_used: &mut [u8]) {
    // SAFETY: the buffer has a byte for each page. After a failure all pages count as used.
    unsafe { syscall6(MINCORE, start, is_used.len() * PAGE, is_used.as_mut_ptr().expose_provenance(), 0, 0, 0) };
    // The kernel may swap out a page at any time, so this question must come second.
    let may_be_swapped = is_swap_in_use();
    // Most of a huge reservation ends here, and `pagemap` would take much longer for it.
    if !may_be_swapped && !is_used.contains(&1) {
        return;
    }
    // Shared memory may have pages that the page tables of this process lack.
    let is_known = !is_shared && read_page_tables(start, is_used);
    if may_be_swapped && !is_known {
        for (page, is_used) in (start..).step_by(PAGE).zip(is_used) {
            *is_used = (*is_used != 0 || has_data(page)).into();
        }
    }
}

/// Fills in `is_used` from `pagemap`. Returns `false` if it cannot, as in a process that has changed its user.
fn read_page_tables(start: usize, is_used: &mut [u8]) -> bool {
    const PRESENT_OR_SWAPPED: u64 = 3 << 62;
    let Ok(fd) = u32::try_from(syscall::open(b"/proc/thread-self/pagemap\0", syscall::O_RDONLY)) else { return false };
    let mut entries = alloc::vec![[0; 8]; is_used.len()];
    let bytes = entries.as_flattened_mut();
    let is_read = syscall::read_at(fd, bytes, (start / PAGE * 8) as u64) == bytes.len() as isize;
    syscall::close(fd);
    if is_read {
        for (is_used, entry) in is_used.iter_mut().zip(entries) {
            *is_used = (u64::from_le_bytes(entry) & PRESENT_OR_SWAPPED != 0).into();
        }
    }
    is_read
}

fn has_data(page: usize) -> bool {
    // SAFETY: the page has been found readable, and the program does not run.
    is_readable(page) && (page..page + PAGE).step_by(8).any(|at| unsafe { (at as *const u64).read_volatile() } != 0)
}

fn is_swap_in_use() -> bool {
    syscall::sysinfo().is_none_or(|info| info.totalswap != info.freeswap)
}
