//! Memory that a system call changes although no argument names it as an output.
//!
//! Replay uses a copy in place of a mapped file (`copies`). The real mapping differs from a copy when the process
//! writes to the file, when the mapping grows, and when modified pages are dropped. A write to `/proc/self/mem` also
//! changes memory. In each case the recording stores the new contents ([`CHANGED`]) as an event of the address space,
//! so that replay writes them into the same mapping.
//!
//! Shared, writable mappings are not handled here: they are shared in replay too.

use super::copies::{self, pages};
use super::shared_files::changed::{offset, writes};
use super::space;
use crate::environment::files::proc_exe;
use crate::gate::record;
use crate::gate::replay::{self, syscalls as replayed};
use crate::state::checked_memory::read;
use crate::state::object_clock::{Internal, internal};
use crate::state::thread::Thread;
use crate::state::{control, shared_mappings};
use crate::stream::writer;
use crate::tools::dbi;
use core::ops::Range;
use core::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use relive_order::Kind;
use relive_patch::breakpoint;
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::syscall::number::{CLOSE, CLOSE_RANGE, DUP2, DUP3};
use relive_sys::linux::{maps, syscall};
use relive_trace::record::CHANGED;

/// The most bytes in one record.
const RECORD_BYTES_MAX: usize = 1 << 30;

/// Caches descriptors whose writes change no memory, each with the [`GENERATION`] in which that was checked. With this
/// cache almost no write costs an extra system call.
static HARMLESS: [AtomicU64; 512] = [const { AtomicU64::new(0) }; 512];
static GENERATION: AtomicU32 = AtomicU32::new(1);

fn cache_entry(descriptor: usize) -> &'static AtomicU64 {
    &HARMLESS[descriptor % HARMLESS.len()]
}

/// Invalidates the cache of harmless descriptors.
pub(super) fn forget_descriptors() {
    GENERATION.fetch_add(1, Ordering::AcqRel);
}

/// Called during recording, after the record of an emulated call. Records the memory that the call changed indirectly.
#[inline]
pub(crate) fn record_after_call(thread: &Thread, number: usize, arguments: &[usize; 6], result: isize) {
    match number {
        CLOSE => cache_entry(arguments[0]).store(0, Ordering::Relaxed),
        DUP2 | DUP3 => cache_entry(arguments[1]).store(0, Ordering::Relaxed),
        CLOSE_RANGE => forget_descriptors(),
        _ if writes(number) && result > 0 => {
            let key = u64::from(GENERATION.load(Ordering::Acquire)) << 32 | u64::from(arguments[0] as u32);
            let entry = cache_entry(arguments[0]);
            if entry.load(Ordering::Relaxed) != key && !wrote(thread, number, arguments, result as usize) {
                entry.store(key, Ordering::Relaxed);
            }
        }
        _ => {}
    }
}

/// Records the memory that a write of `bytes` bytes changed. Returns `false` if no write to this file changes memory.
#[inline(never)]
fn wrote(thread: &Thread, number: usize, arguments: &[usize; 6], bytes: usize) -> bool {
    let descriptor = arguments[0] as u32;
    let Some(stat) = syscall::file_stat(descriptor).filter(syscall::Stat::is_regular) else { return false };
    let written = || offset(number, arguments, bytes as u64).map_or(0..0, |at| at as usize..at as usize + bytes);
    let mut space = space();
    // A file that has size 0 after a write is a pseudo-file of the kernel.
    if stat.size == 0 && proc_exe::is_open_as(descriptor, &[b"mem"]) {
        record_range(thread, written());
        return true;
    }
    if stat.size == 0 && proc_exe::is_memory(descriptor) {
        crate::state::log::line(format_args!(
            "process {}: its write to another process's memory will be missing in a replay; --order-only repeats it",
            control::pid()
        ));
    }
    let copies = copies::hold(&mut space);
    let is_mapped = copies.ranges_mapping(stat.identity, 0..usize::MAX).next().is_some();
    if is_mapped {
        copies.ranges_mapping(stat.identity, written()).for_each(|range| record_range(thread, range));
    }
    is_mapped
}

/// Records the contents of `range`, up to the end of its file. The caller holds the address-space lock.
pub(super) fn record_range(thread: &Thread, range: Range<usize>) {
    super::sources::has_changed(&range);
    dbi::code_changed(&range);
    let end = readable_end(&range);
    for start in (range.start..end).step_by(RECORD_BYTES_MAX) {
        // SAFETY: the range was just found readable, and the lock keeps other threads from unmapping it.
        unsafe {
            writer::append_syscall(thread, CHANGED.into(), start as isize, &|visit| {
                visit(start, RECORD_BYTES_MAX.min(end - start));
            });
        };
        record::shared_no_signals(&internal(Internal::Memory).clock, Kind::LibcCall);
    }
}

/// Records the pages that `mremap` has added to anonymous shared memory, which is now at `address`. The kernel keeps them
/// while they are not mapped, but a snapshot does not.
#[inline(never)] // Keeps its buffers out of the stack frame of every system call.
pub(super) fn record_regrown(thread: &Thread, &[_, had, wanted, ..]: &[usize; 6], address: usize) {
    let is_wanted = had < wanted && control::logs_marks() && shared_mappings::has_shared_memory();
    // The table saves `realloc` a look at the kernel's list.
    if !is_wanted || !shared_mappings::is_process_shared(address) {
        return;
    }
    let mut is_shared = false;
    maps::each_with_rights(|range, rights, _| {
        is_shared |= range.contains(&address) && matches!(rights, [_, b'w', _, b's']);
    });
    if is_shared {
        record_range(thread, pages(address, had).end..pages(address, wanted).end);
    }
}

/// The start of the first page in `range` that cannot be read, or the end of the range.
pub(super) fn readable_end(range: &Range<usize>) -> usize {
    (range.start & !(PAGE - 1)..range.end).step_by(PAGE).find(|&page| !read(page, &mut [0])).unwrap_or(range.end)
}

/// Called after a replayed system call. Applies the memory changes that were recorded with it.
#[inline]
pub(crate) fn replay_changes() {
    while replayed::is_next(CHANGED.into()) {
        replay_next();
    }
}

#[cold]
#[inline(never)] // Keeps its buffer out of the stack frame of every system call.
fn replay_next() {
    let taken = replayed::take(CHANGED.into());
    replay::enter(Kind::LibcCall, 0);
    let (mut filler, mut at, mut page) = (taken.filler().as_new(), taken.result as usize, [0; PAGE]);
    while let length @ 1.. = filler.left().min(PAGE) {
        // SAFETY: `page` has at least `length` bytes, and the kernel wrote the same bytes to `at` in the recording.
        let is_written = unsafe {
            filler.fill(page.as_mut_ptr().addr(), length);
            breakpoint::write_protected(at, &page[..length])
        };
        if !is_written {
            replayed::address_mismatch(at, -1);
        }
        dbi::code_changed(&(at..at + length));
        at += length;
    }
    filler.finish(CHANGED.into());
    replay::leave(Kind::LibcCall, &[internal(Internal::Memory)], false);
}
