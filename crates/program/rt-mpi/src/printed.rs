//! Copies what a rank with recorded inputs writes to standard output and standard error, for the launcher to check.

use super::{Role, role};
use core::sync::atomic::Ordering::{AcqRel, Acquire};
use relive_rt::state::{control, thread};
use relive_sys::linux::syscall;
use relive_trace::control::rank::hashes;
use relive_trace::control::timeout::Timeout;

/// Whether the launcher has asked for the copies.
pub(super) fn is_wanted() -> bool {
    role() != Role::None && relive_output_copy::is_wanted(&control::control_block().output_copies)
}

/// Repeats a `write` or `writev` of the program on the stream's copy. The MPI library's own messages are left out.
///
/// # Safety
/// The program must have made that call with these arguments, and got this `result`.
pub(super) unsafe fn copy(number: usize, arguments: [usize; 3], result: isize) {
    if is_wanted() && thread::current_if_known().is_some() {
        // SAFETY: guaranteed by the caller.
        unsafe { relive_output_copy::copy(&control::control_block().output_copies, number, &arguments, result) };
    }
}

/// Waits until the launcher has stored the hashes of the output so far. The MPI launcher is about to kill it.
pub(crate) fn before_end_of_job() {
    /// A launcher that is stopped must not keep the job from ending. After this many rounds its earlier hashes stay,
    /// and the expiry is counted.
    const STORE_ROUNDS: u32 = 300;
    /// The longest round, after which the rank checks that the launcher is alive.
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
