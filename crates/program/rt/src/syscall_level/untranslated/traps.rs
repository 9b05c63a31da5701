//! The nondeterministic instructions of a process that may run untranslated. Each is a `ud2` until the process counts ticks.

use super::{IS_ON, triggers};
use crate::environment::code::nondet_insns::SCAN_CACHE;
use crate::tools::dbi;
use core::ops::Range;
use core::sync::atomic::{AtomicPtr, Ordering::Relaxed};
use relive_patch::analysis::functions::File;
use relive_patch::nondet::{self, NondetInsn, PatchedSites};
use relive_sys::linux::constants::MAP_FIXED;
use relive_sys::linux::syscall::number::{MMAP, MUNMAP};

static SITES: AtomicPtr<PatchedSites> = AtomicPtr::new(core::ptr::null_mut());

fn sites() -> Option<&'static PatchedSites> {
    // SAFETY: the pointer is null, or refers to the starter's table, which is never unmapped.
    unsafe { SITES.load(Relaxed).as_ref() }.filter(|_| IS_ON.load(Relaxed))
}

/// Takes over the traps that the starter has written.
pub(super) fn start(sites: &PatchedSites) {
    SITES.store(core::ptr::from_ref(sites).cast_mut(), Relaxed);
    check(sites);
}

/// Only the translator knows whether bytes that the scan was unsure of are an instruction.
fn check(sites: &PatchedSites) {
    if sites.unsure() > 0 || sites.has_overflowed() {
        triggers::pull();
    }
}

/// Writes the traps into code that was just mapped from the file `fd`.
///
/// # Safety
/// The range must be a private, executable mapping of that file from `offset` on.
pub(crate) unsafe fn mapped(range: &Range<usize>, fd: u32, offset: usize) {
    let Some(sites) = sites() else { return };
    // SAFETY: guaranteed by the caller. The only thread is in the runtime.
    unsafe { nondet::patch(sites, range, &File::open(fd), offset, &SCAN_CACHE) };
    check(sites);
}

/// The original instruction at `ip`, if it is a trap now.
pub(super) fn at(ip: u64) -> Option<NondetInsn> {
    Some(sites()?.at(ip as usize)?.0)
}

/// Whether these bytes have a trap.
pub(super) fn are_in(start: usize, bytes: usize) -> bool {
    sites().is_some_and(|sites| sites.has_any(&(start..start.saturating_add(bytes))))
}

/// Forgets the traps in the memory that a call is about to unmap.
pub(super) fn before_call(number: usize, &[start, bytes, _, flags, ..]: &[usize; 6]) {
    if let Some(sites) = sites()
        && (number == MUNMAP || number == MMAP && flags & MAP_FIXED != 0)
    {
        sites.forget(&(start..start.saturating_add(bytes)));
    }
}

/// Gives the program its own instructions back.
pub(super) fn remove() {
    // SAFETY: the table is never unmapped. The only thread is in the runtime, and a call that changes the mapping of a trap
    // is a trigger.
    unsafe {
        if let Some(sites) = SITES.swap(core::ptr::null_mut(), Relaxed).as_ref() {
            sites.restore(|address| dbi::emulator().retranslate(address as u64));
        }
    }
}
