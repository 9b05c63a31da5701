//! Keeps the main thread's stack in step with `RLIMIT_STACK`.
//!
//! The starter maps a first part of the stack, and the kernel extends that as the limit allows. If the limit is lowered,
//! the unused part is unmapped. A replay that may not raise its limit as far as the recording maps the difference itself.

use crate::environment::dispatch::program_pid;
use crate::state::checked_memory;
use crate::state::control::{self, Mode};
use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use relive_sys::image::address_map::{STACK_END, STACK_MAX};
use relive_sys::linux::constants::{MAP_FIXED_NOREPLACE, PAGE, PROT_EXEC, PROT_READ, PROT_WRITE, RLIMIT_STACK};
use relive_sys::linux::maps;
use relive_sys::linux::syscall::number::{MMAP, PRLIMIT64, SETRLIMIT};
use relive_sys::linux::syscall::{self, syscall6};

/// The addresses that the stack can take.
pub(super) const RANGE: Range<usize> = STACK_END - STACK_MAX..STACK_END;
/// The kernel maps this much below the arguments, whatever the limit.
const SPARE_BYTES: usize = 128 << 10;

/// Whether the starter has made the stack, and without a guard page.
static GROWS: AtomicBool = AtomicBool::new(false);
/// Whether a replay has mapped stack beyond its hard limit, which the kernel would not map again.
static IS_EXTENDED: AtomicBool = AtomicBool::new(false);

/// Takes over the stack that the starter has made for the limit `limit`.
pub(super) fn start(limit: usize) {
    GROWS.store(!control::quirks().has_fixed_stack, Relaxed);
    if GROWS.load(Relaxed) && control::process_mode() == Mode::Replay {
        apply_in_replay(limit);
    }
}

pub(super) fn real_limits() -> [usize; 2] {
    let mut limits = [0; 2];
    // SAFETY: without a new limit only the old one, two words, is written.
    unsafe { syscall6(PRLIMIT64, 0, RLIMIT_STACK, 0, limits.as_mut_ptr().addr(), 0, 0) };
    limits
}

/// The soft limit that a system call asks for, if it sets this process's `RLIMIT_STACK`.
#[inline]
pub(crate) fn requested_limit(number: usize, arguments: &[usize; 6]) -> Option<usize> {
    let [resource, limits] = match (number, *arguments) {
        (SETRLIMIT, [resource, limits, ..]) => [resource, limits],
        (PRLIMIT64, [pid, resource, limits, ..]) if pid as u32 == 0 || pid as u32 == program_pid() => {
            [resource, limits]
        }
        _ => return None,
    };
    let mut soft = [0; size_of::<usize>()];
    let is_set = GROWS.load(Relaxed) && resource as u32 as usize == RLIMIT_STACK && limits != 0;
    (is_set && checked_memory::read(limits, &mut soft)).then(|| usize::from_ne_bytes(soft))
}

/// Called when the program has set its soft limit.
#[inline(never)]
pub(crate) fn limit_changed(limit: usize) {
    if control::mode() == Mode::Replay {
        apply_in_replay(limit);
    }
    shrink(limit);
}

fn apply_in_replay(limit: usize) {
    /// `MAP_PRIVATE | MAP_ANONYMOUS | MAP_GROWSDOWN | MAP_NORESERVE | MAP_STACK`
    const FLAGS: usize = 2 | 0x20 | 0x100 | 0x4000 | 0x2_0000;
    let [soft, hard] = real_limits();
    let limits = [limit.min(hard), hard];
    if limits[0] != soft {
        // SAFETY: the kernel reads two words.
        unsafe { syscall6(PRLIMIT64, 0, RLIMIT_STACK, limits.as_ptr().addr(), 0, 0, 0) };
    }
    IS_EXTENDED.fetch_or(limit > hard, Relaxed);
    let start = STACK_END - (limit.min(STACK_MAX) & !(PAGE - 1));
    if limit > hard
        && let Some((mapped, protection)) = lowest_part()
        && start < mapped.start
    {
        // SAFETY: `MAP_FIXED_NOREPLACE` never replaces an existing mapping.
        unsafe { syscall6(MMAP, start, mapped.start - start, protection, FLAGS | MAP_FIXED_NOREPLACE, usize::MAX, 0) };
    }
}

/// The range and protection of the stack's lowest mapping, unless the program has made that a guard.
fn lowest_part() -> Option<(Range<usize>, usize)> {
    let mut lowest = None;
    maps::each_with_rights(|range, rights, _| {
        if lowest.is_none() && RANGE.contains(&range.start) {
            lowest = Some((range, rights.starts_with(b"rw"), rights.contains(&b'x')));
        }
    });
    let (range, is_writable, is_executable) = lowest?;
    is_writable.then_some((range, PROT_READ | PROT_WRITE | if is_executable { PROT_EXEC } else { 0 }))
}

/// The address below which the stack in `range` holds only zeros, and natively might not be mapped yet.
pub(super) fn first_used(range: &Range<usize>) -> usize {
    // SAFETY: the page is part of a readable mapping. Another thread may write to it meanwhile.
    let is_used =
        |page: &usize| (0..PAGE / 8).any(|word| unsafe { (*page as *const u64).add(word).read_volatile() } != 0);
    let end = range.end.min(STACK_END - SPARE_BYTES).max(range.start);
    (range.start..end).step_by(PAGE).find(is_used).unwrap_or(end)
}

/// Unmaps the unused part of the stack that lies beyond `limit` bytes. The kernel maps it again as the limit allows. Only
/// the main thread may do this, because it might otherwise begin to use that part.
pub(super) fn shrink(limit: usize) {
    if !GROWS.load(Relaxed) || syscall::gettid() != syscall::getpid() || IS_EXTENDED.load(Relaxed) {
        return;
    }
    let Some((mapped, _)) = lowest_part() else { return };
    let allowed = STACK_END - (limit.min(STACK_MAX) & !(PAGE - 1));
    // The mapping must not vanish, or nothing would be left to grow.
    let end = first_used(&(mapped.start..allowed.clamp(mapped.start, mapped.end - PAGE)));
    if end > mapped.start {
        // SAFETY: the pages hold zeros, as they do when the stack grows over them again.
        unsafe { syscall::munmap(mapped.start, end - mapped.start) };
    }
}
