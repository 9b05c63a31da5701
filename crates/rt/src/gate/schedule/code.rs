//! Decides in which code ticks are counted.
//!
//! A position must not depend on relive's own code. That rules out the runtime and its stubs, and also the dynamic
//! loader and the unwinder, whose loops run over the runtime's symbols and unwind tables. Only a recording runs the
//! code of the vDSO.

use core::ops::Range;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use relive_patch::nondet::is_loader;
use relive_patch::syscalls::is_in_stub;
use relive_sys::linux::signal::is_own_code;

/// The start and end of the code of the dynamic loader, the unwinder and the vDSO.
static UNCOUNTED: [[AtomicUsize; 2]; 3] = [const { [const { AtomicUsize::new(0) }; 2] }; 3];

/// The start and end of libc's code.
static LIBC: [AtomicUsize; 2] = [const { AtomicUsize::new(0) }; 2];

fn note([start, end]: &[AtomicUsize; 2], range: &Range<usize>) {
    if start.compare_exchange(0, range.start, Relaxed, Relaxed).is_ok() {
        end.store(range.end, Relaxed);
    }
}

fn load([start, end]: &[AtomicUsize; 2]) -> Range<usize> {
    start.load(Relaxed)..end.load(Relaxed)
}

/// Called for each mapping of code from a file, before that code runs.
pub(crate) fn note_code(range: &Range<usize>, path: &[u8]) {
    super::debugger::note_code(range);
    let name = path.rsplit(|&byte| byte == b'/').next().unwrap_or_default();
    if is_loader(path) {
        note(&UNCOUNTED[0], range);
    } else if name.starts_with(b"libgcc_s.so") {
        note(&UNCOUNTED[1], range);
    } else if name.starts_with(b"libc.so") {
        note(&LIBC, range);
    }
}

/// Called at start-up with the range of the vDSO.
pub(crate) fn note_vdso(range: &Range<usize>) {
    note(&UNCOUNTED[2], range);
}

pub(super) fn is_counted(address: usize) -> bool {
    !is_own_code(address) && !is_in_stub(address) && !UNCOUNTED.iter().any(|range| load(range).contains(&address))
}

/// Whether `address` may lie in one of libc's compare-and-swap loops. Some of them update a thread's cancellation flags.
/// A recording must not switch there: `pthread_cancel` or `setuid` could make the loop repeat, and their replay does not
/// touch those flags.
pub(super) fn is_in_libc_retry_loop(address: usize) -> bool {
    const LOOP_BYTES: usize = 80;
    const LOCK_CMPXCHG: [u8; 3] = [0xF0, 0x0F, 0xB1];
    let libc = load(&LIBC);
    libc.contains(&address) && {
        // SAFETY: libc's code is readable, and is never unmapped.
        let ahead = unsafe { core::slice::from_raw_parts(address as *const u8, LOOP_BYTES.min(libc.end - address)) };
        let has_rex = |bytes: &[u8]| bytes[1] & 0xF0 == 0x40 && [bytes[0], bytes[2], bytes[3]] == LOCK_CMPXCHG;
        ahead.windows(4).any(|bytes| bytes[..3] == LOCK_CMPXCHG || has_rex(bytes))
    }
}
