//! The matches and completions that a trial of `hunt --why` takes over from the failing run.

use crate::log;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use relive_rt::state::{control, thread};
use relive_sys::linux::syscall;
use relive_trace::control::rank::choices;

static COMPLETIONS: AtomicU64 = AtomicU64::new(0);

/// The indices of the other threads may differ between runs.
#[inline(always)]
fn are_given() -> bool {
    control::control_block().rank.choices[0].load(Relaxed) != 0 && thread::current().index.get() == 0
}

#[cold]
fn read(offset: u64) -> Option<u32> {
    let path = control::control_block().rank.choices.each_ref().map(|byte| byte.load(Relaxed));
    let fd = u32::try_from(syscall::open(&path, syscall::O_RDONLY)).ok()?;
    let mut word = [0; 4];
    syscall::read_at(fd, &mut word, offset);
    syscall::close(fd);
    u32::from_le_bytes(word).checked_sub(1)
}

/// The source of the calling thread's next wildcard, if that is given.
#[inline(always)]
pub(super) fn next_source() -> Option<i32> {
    if !are_given() {
        return None;
    }
    read(choices::of_match(log::wildcards())).map(u32::cast_signed)
}

/// The index that its next `MPI_Waitany` or `MPI_Testany` completes, if that is given.
pub(super) fn next_index() -> Option<usize> {
    if !are_given() {
        return None;
    }
    read(choices::of_completion(COMPLETIONS.load(Relaxed))).map(|index| index as usize)
}

/// Called when such a call has completed a request.
pub(super) fn count_completion() {
    if are_given() {
        COMPLETIONS.fetch_add(1, Relaxed);
    }
}
