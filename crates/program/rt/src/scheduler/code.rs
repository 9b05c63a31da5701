//! Decides in which code ticks are counted.
//!
//! A position must not depend on relive's own code. That rules out the runtime and its stubs, and also the dynamic
//! loader and the unwinder, whose loops run over the runtime's symbols and unwind tables. Only a recording runs the
//! code of the vDSO.

use crate::state::level::is_syscall_level;
use crate::upcalls::functions::points;
use core::ffi::c_char;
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
    is_syscall_level()
        || !is_own_code(address)
            && !is_in_stub(address)
            && !UNCOUNTED.iter().any(|range| load(range).contains(&address))
}

/// The runtime reads and writes data of libc, and differently in a replay.
pub(crate) fn is_in_libc(address: usize) -> bool {
    !is_syscall_level() && load(&LIBC).contains(&address)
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

/// Whether the calling thread is next to the system call of a cancellation point at `address`. A recording must not switch there: a
/// cancellation would act at once, even after the call, and a replay can repeat it only at the start of the function.
pub(super) fn is_around_cancellable_call(address: usize) -> bool {
    is_in_libc(address) && relive_patch::syscalls::cancellable::is_asynchronous()
}

/// Whether a thread that has left its start routine may hold its `exit_lock` at `address`, just after libc's
/// compare-and-swap. A recording must not switch there: `pthread_kill` would contend for that lock, and its replay does not
/// take it.
pub(super) fn may_hold_exit_lock(address: usize) -> bool {
    const HELD_BYTES: usize = 48;
    let libc = load(&LIBC);
    libc.contains(&address) && is_in_libc_retry_loop(address.saturating_sub(HELD_BYTES).max(libc.start))
}

/// Whether `code` overlaps one of the libc functions that read shared state without a lock. The race detector does not look
/// inside libc, so no report names their instructions. The range may include a neighbouring function, which does no harm.
pub(super) fn reads_unlocked_state(code: &Range<u64>) -> bool {
    const FUNCTION_BYTES: u64 = 256;
    unsafe extern "C" {
        fn getenv(name: *const c_char) -> *mut c_char;
        fn strtok_r(text: *mut c_char, separators: *const c_char, state: *mut *mut c_char) -> *mut c_char;
    }
    // `strtok` passes its own state to `strtok_r`.
    let starts = [getenv as *const (), strtok_r as *const ()].map(|start| start.addr() as u64);
    starts.iter().any(|&start| start < code.end && code.start < start + FUNCTION_BYTES)
}

/// Reads the bytes of the instruction before which a thread has stopped. The caller must not read beyond its end.
fn bytes_at(ip: u64) -> impl Iterator<Item = u8> {
    // SAFETY: the translator has decoded the instruction, and the callers go on only after a prefix or an opcode with operands.
    (ip..).map(|address| unsafe { (address as *const u8).read() })
}

/// Whether a thread has stopped before a `pause`.
pub(super) fn is_pause(ip: u64) -> bool {
    bytes_at(ip).take(2).eq([0xF3, 0x90])
}

/// Whether a thread has stopped before an atomic instruction or a function that is a point for it.
pub(super) fn synchronises(ip: u64) -> bool {
    is_atomic(ip) && !points::is_inside(ip) || points::is_entry(ip)
}

/// Whether a thread has stopped before a locked instruction, or an `xchg` with memory.
pub(super) fn is_atomic(ip: u64) -> bool {
    const LOCK: u8 = 0xF0;
    const REGISTER_OPERAND: u8 = 0xC0;
    let mut bytes = bytes_at(ip).skip_while(|byte| matches!(byte, 0x40..=0x4F | 0x66));
    match bytes.next() {
        Some(0x86 | 0x87) => bytes.next() < Some(REGISTER_OPERAND),
        first => first == Some(LOCK),
    }
}
