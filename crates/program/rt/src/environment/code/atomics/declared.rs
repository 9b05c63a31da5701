//! Asks the launcher which accesses of a binary its debug information declares atomic. A recorded process asks when it
//! maps the file.
//!
//! The request goes through one slot of the control block, which is taken, filled, answered and freed, like the
//! liveness query of `crates/program/rt/src/gate/signals/async_replay/liveness_query.rs`.

use crate::state::control::{self, Mode};
use core::sync::atomic::{AtomicU32, Ordering};
use relive_sys::linux::constants::neg_errno;
use relive_sys::linux::syscall;
use relive_trace::control::mode;
use relive_trace::control::timeout::Timeout;
use relive_trace::declared::state;

/// Calls `visit` with the file offset of each declared atomic access in the file with this `key`, which is open as
/// `descriptor`. Does nothing in replay, where the trace lists the accesses.
pub(super) fn each(key: u64, descriptor: u32, mut visit: impl FnMut(u64)) {
    let declared = &control::control_block().declared;
    if control::mode() != Mode::Record
        || declared.each(key, &mut visit)
        || !declared.has_room()
        || !launcher_is_recording()
    {
        return;
    }
    let state = &declared.state;
    let take = || state.compare_exchange(state::FREE, state::TAKEN, Ordering::AcqRel, Ordering::Relaxed).is_ok();
    if wait_until(state, take) {
        declared.pid.store(control::pid(), Ordering::Release);
        // Another process may have asked about the same file meanwhile.
        if !declared.each(key, |_| {}) {
            declared.descriptor.store(descriptor, Ordering::Relaxed);
            state.store(state::ASKED, Ordering::Release);
            control::notify_launcher();
            // Without an answer the accesses are not ordered, as if the file had no debug information.
            wait_until(state, || state.load(Ordering::Acquire) == state::ANSWERED);
        }
        declared.pid.store(0, Ordering::Relaxed);
        state.store(state::FREE, Ordering::Release);
        syscall::futex_wake(state, i32::MAX as u32);
    }
    declared.each(key, visit);
}

/// Whether the launcher is alive and still recording.
fn launcher_is_recording() -> bool {
    let session = control::control_block();
    session.mode.load(Ordering::Acquire) == mode::RECORD && !control::has_lost_launcher()
}

/// Waits for changes of `state` until `condition` holds. Returns `false` after 60 s at most, or if the launcher is
/// gone. Reading a large program's debug information takes seconds.
fn wait_until(state: &AtomicU32, condition: impl Fn() -> bool) -> bool {
    /// After this many rounds the binary's declared accesses stay unordered. The expiry is counted.
    const ROUNDS: u32 = 600;
    /// The longest round. A wake-up also uses one.
    const ROUND_MS: u32 = 100;
    for _ in 0..ROUNDS {
        let now = state.load(Ordering::Acquire);
        if condition() {
            return true;
        }
        let slept = syscall::futex_wait(state, now, Some(ROUND_MS));
        if slept == neg_errno::ETIMEDOUT && !launcher_is_recording() {
            return false;
        }
    }
    control::expired(Timeout::DebugInformation);
    false
}
