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

fn exclude(index: usize, range: &Range<usize>) {
    let [start, end] = &UNCOUNTED[index];
    if start.compare_exchange(0, range.start, Relaxed, Relaxed).is_ok() {
        end.store(range.end, Relaxed);
    }
}

/// Called for each mapping of code from a file, before that code runs.
pub(crate) fn note_code(range: &Range<usize>, path: &[u8]) {
    if is_loader(path) {
        exclude(0, range);
    } else if path.rsplit(|&byte| byte == b'/').next().is_some_and(|name| name.starts_with(b"libgcc_s.so")) {
        exclude(1, range);
    }
}

/// Called at start-up with the range of the vDSO.
pub(crate) fn note_vdso(range: &Range<usize>) {
    exclude(2, range);
}

pub(super) fn is_counted(address: usize) -> bool {
    let holds = |[start, end]: &[AtomicUsize; 2]| (start.load(Relaxed)..end.load(Relaxed)).contains(&address);
    !is_own_code(address) && !is_in_stub(address) && !UNCOUNTED.iter().any(holds)
}
