//! Copies what a rank writes to standard output and standard error, for the launcher to check.
//!
//! A pipe to the launcher would change the program's buffering, and lose the last lines when a job is killed.

use super::{Role, role};
use core::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed};
use relive_rt::state::{control, thread};
use relive_sys::linux::constants::O_APPEND;
use relive_sys::linux::constants::open::S_IFMT;
use relive_sys::linux::syscall::number::{WRITE, WRITEV};
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::control::rank::{FILE_LIMIT_MIN, OUTPUT_BYTES_MAX, hashes};
use relive_trace::control::timeout::Timeout;

/// Whether the launcher has asked for the copies.
pub(super) fn is_wanted() -> bool {
    role() != Role::None && control::control_block().rank.output_copies[0][0].load(Relaxed) != 0
}

/// Whether the bytes of this system call are copied.
#[inline]
pub(crate) fn is_copied(number: usize, descriptor: usize) -> bool {
    matches!(number, WRITE | WRITEV) && matches!(descriptor as u32, 1 | 2) && is_wanted()
}

/// Whether the descriptor leads to another process of the rank, as after `popen`. The user never sees those bytes.
fn is_inner_pipe(descriptor: u32) -> bool {
    const S_IFIFO: u32 = 0o10_000;
    let Some(stat) = syscall::file_stat(descriptor) else { return false };
    let outer = &control::control_block().rank.output_inodes;
    stat.mode & S_IFMT == S_IFIFO && outer.iter().all(|inode| inode.load(Relaxed) != stat.identity[1])
}

/// Repeats a `write` or `writev` of the program on the stream's copy. The MPI library's own messages are left out.
pub(super) fn copy(number: usize, [descriptor, address, count]: [usize; 3]) {
    if !is_copied(number, descriptor) || thread::current_if_known().is_none() || is_inner_pipe(descriptor as u32) {
        return;
    }
    let path = &control::control_block().rank.output_copies[descriptor as u32 as usize - 1];
    // The program could see or close a descriptor that stayed open.
    let opened = syscall::open(&path.each_ref().map(|byte| byte.load(Relaxed)), syscall::O_WRONLY | O_APPEND);
    let Ok(copy) = u32::try_from(opened) else { return };
    let has_room = syscall::file_size(copy).is_some_and(|bytes| bytes < OUTPUT_BYTES_MAX);
    if has_room && syscall::file_limit()[0] >= FILE_LIMIT_MIN {
        // SAFETY: the kernel only reads, and checks the addresses.
        unsafe { syscall6(number, copy as usize, address, count, 0, 0, 0) };
    }
    syscall::close(copy);
}

/// Waits until the launcher has stored the hashes of the output so far. The MPI launcher is about to kill it.
pub(crate) fn before_end_of_job() {
    /// A launcher that is stopped must not keep the job from ending. Its earlier hashes then stay.
    const STORE_ROUNDS: u32 = 300;
    const ROUND_MS: u32 = 100;
    let state = &control::control_block().rank.output_hashes;
    // If this fails, nothing is kept or another thread has asked.
    let _ = state.compare_exchange(hashes::KEPT, hashes::WANTED, AcqRel, Acquire);
    syscall::futex_wake(state, i32::MAX as u32);
    for _ in 0..STORE_ROUNDS {
        if state.load(Acquire) != hashes::WANTED || control::has_lost_launcher() {
            return;
        }
        syscall::futex_wait(state, hashes::WANTED, Some(ROUND_MS));
    }
    control::expired(Timeout::OutputHashes);
}
