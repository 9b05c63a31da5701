//! `mlockall` in a recording, which must lock the program's memory and not the runtime's.
//!
//! The runtime reserves far more than `RLIMIT_MEMLOCK` allows, and with `CAP_IPC_LOCK` the kernel would allocate all of it.
//! So each of the program's mappings is locked separately. A replay locks nothing, and takes the results from the trace.

use super::main_stack;
use crate::state::control;
use core::ops::Range;
use core::sync::atomic::{AtomicU32, AtomicUsize, Ordering::Relaxed};
use relive_sys::image::address_map::{OWN, SCRATCH, STACK_END};
use relive_sys::linux::constants::neg_errno::ENOMEM;
use relive_sys::linux::constants::{MAP_ANONYMOUS, MAP_PRIVATE};
use relive_sys::linux::maps;
use relive_sys::linux::syscall::number::{MLOCK, MLOCK2, MLOCKALL, MMAP, MUNLOCKALL, PRLIMIT64};
use relive_sys::linux::syscall::{self, syscall6};

const MCL_CURRENT: usize = 1;
const MCL_FUTURE: usize = 2;
const MCL_ONFAULT: usize = 4;
const MLOCK_ONFAULT: usize = 1;
const MAP_LOCKED: usize = 0x2000;
const RLIMIT_MEMLOCK: usize = 8;

/// The flags of the latest `mlockall`.
static FLAGS: AtomicUsize = AtomicUsize::new(0);
/// The process that made that call. A child does not inherit its effect.
static PROCESS: AtomicU32 = AtomicU32::new(0);

/// Whether [`answer`] must see this system call.
pub(crate) const fn is_special(number: usize) -> bool {
    matches!(number, MLOCKALL | MUNLOCKALL)
}

/// The result of a call, unless the kernel is to make it.
#[inline]
pub(crate) fn answer(number: usize, arguments: &[usize; 6]) -> Option<isize> {
    let flags = arguments[0] as u32 as usize;
    if number == MUNLOCKALL {
        FLAGS.store(0, Relaxed);
    }
    let is_valid = matches!(flags & !MCL_ONFAULT, 1..=3);
    (number == MLOCKALL && is_valid).then(|| lock_all(flags))
}

#[inline(never)] // Keeps its buffers out of the stack frame of every system call.
fn lock_all(flags: usize) -> isize {
    let _space = super::space();
    // An empty range tests only whether the process may lock memory at all.
    let allowed = lock(&(0..0), MLOCK_ONFAULT);
    if allowed < 0 && allowed != ENOMEM {
        return allowed;
    }
    if flags & MCL_CURRENT != 0 {
        main_stack::shrink(0);
        let mut bytes = 0;
        each_of_program(|range| bytes += range.len());
        if !may_lock(bytes) {
            return ENOMEM;
        }
        // Like the kernel, ignore pages that cannot be brought in.
        each_of_program(|range| _ = lock(&range, if flags & MCL_ONFAULT == 0 { 0 } else { MLOCK_ONFAULT }));
    }
    FLAGS.store(flags, Relaxed);
    PROCESS.store(control::pid(), Relaxed);
    0
}

fn lock(range: &Range<usize>, flags: usize) -> isize {
    // SAFETY: locking changes no contents.
    unsafe { syscall6(if flags == 0 { MLOCK } else { MLOCK2 }, range.start, range.len(), flags, 0, 0, 0) }
}

fn each_of_program(mut visit: impl FnMut(Range<usize>)) {
    maps::each_with_rights(|range, rights, _| {
        let is_runtime = (SCRATCH..relive_heap::RANGE.start).contains(&range.start) || range.start >= OWN.start;
        if main_stack::RANGE.contains(&range.start) && rights.starts_with(b"r") {
            let is_whole = range.end == STACK_END;
            visit(if is_whole { main_stack::first_used(&range)..range.end } else { range });
        } else if !is_runtime {
            visit(range);
        }
    });
}

/// Whether the limit, or a capability, allows the process to lock this much in all.
fn may_lock(bytes: usize) -> bool {
    let mut limits = [0usize; 2];
    // SAFETY: the kernel writes two words. The inaccessible mapping, which takes no memory, is removed at once.
    unsafe {
        syscall6(PRLIMIT64, 0, RLIMIT_MEMLOCK, 0, limits.as_mut_ptr().addr(), 0, 0);
        if bytes <= limits[0] {
            return true;
        }
        let probe = syscall6(MMAP, 0, bytes, 0, MAP_PRIVATE | MAP_ANONYMOUS | MAP_LOCKED, usize::MAX, 0);
        if probe > 0 {
            syscall::munmap(probe as usize, bytes);
        }
        probe > 0
    }
}

fn future_flags() -> usize {
    let flags = FLAGS.load(Relaxed);
    if flags & MCL_FUTURE != 0 && PROCESS.load(Relaxed) == control::pid() { flags } else { 0 }
}

/// The flags that `MCL_FUTURE` adds to an `mmap`. With `MCL_ONFAULT` there are none, and [`lock_new`] does the work.
pub(super) fn mmap_flags() -> usize {
    if future_flags() & (MCL_FUTURE | MCL_ONFAULT) == MCL_FUTURE { MAP_LOCKED } else { 0 }
}

/// Locks new memory if `MCL_FUTURE` asks for that. Returns `false` if the limit forbids it.
pub(super) fn lock_new(range: &Range<usize>) -> bool {
    let flags = future_flags();
    if flags == 0 || range.is_empty() {
        return true;
    }
    // Without pages to bring in, only the limit can fail the call.
    let is_allowed = lock(range, MLOCK_ONFAULT) == 0;
    if is_allowed && flags & MCL_ONFAULT == 0 {
        lock(range, 0);
    }
    is_allowed
}
