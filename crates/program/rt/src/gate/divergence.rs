//! Reports a divergence of the replay to the launcher, through the control block.
//!
//! The launcher writes the message. The first divergence wins, and its thread stays alive so that the launcher can read
//! its stack. Nothing here may allocate or use stdio.

use crate::gate::operation::{Action, are_accesses_wanted};
use crate::gate::replay;
use crate::scheduler::{self, holds};
use crate::state::log::{exit_if_orphaned, hold};
use crate::state::{control, thread};
use core::sync::atomic::Ordering;
use relive_order::Kind;
use relive_sys::linux::syscall;
use relive_trace::control::timeout::Timeout;
use relive_trace::control::{Divergence, cause, claim};

/// How many times [`diverge_nonfatal`] waits 20 ms for the launcher: one second in all. Then the replay continues, and
/// the expiry is counted.
const REPORT_POLLS_MAX: u32 = 50;

/// The details of a divergence, for the launcher's report.
#[derive(Clone, Copy, Debug, Default)]
pub struct DivergenceInfo {
    /// One of the constants in [`cause`].
    pub cause: u32,
    /// Index of the thread.
    pub thread: u32,
    /// The kind of event that the program attempted.
    pub did: Option<Kind>,
    /// The thread's event number.
    pub event: u64,
    /// The recorded value.
    pub expected: u64,
    /// The value that the replay found.
    pub found: u64,
    /// Return address into the program.
    pub pc: usize,
    /// Address of the object, 0 if none.
    pub object: usize,
}

/// Reports a divergence to the launcher and blocks this thread until the process ends.
pub fn diverge(info: DivergenceInfo) -> ! {
    Action::Waits.report();
    replay::mark_diverged();
    if info.claim(&control::control_block().divergence) {
        control::notify_launcher();
    }
    if holds::is_attempt() {
        syscall::futex_wake(&control::control_block().gdb.state, 1);
        // The search reads the logs now, so no other thread may run.
        scheduler::holding(|| hold());
    } else if holds::is_on() && are_accesses_wanted() {
        thread::current_if_known().into_iter().for_each(scheduler::give_up_run);
    }
    hold()
}

/// Reports a divergence that does not end the replay. For the first one the thread waits until the launcher has written
/// its report, which needs the process alive. The wait is short, because the launcher may be busy.
pub(crate) fn diverge_nonfatal(info: DivergenceInfo) {
    if holds::is_attempt() {
        diverge(info);
    }
    let session = control::control_block();
    session.nonfatal_count.fetch_add(1, Ordering::Relaxed);
    if !info.claim(&session.nonfatal) {
        return;
    }
    for _ in 0..REPORT_POLLS_MAX {
        // The launcher changes the word once it has described the divergence.
        syscall::futex_wait(&session.nonfatal.claimed, claim::COMPLETE, Some(20));
        if session.nonfatal.claimed.load(Ordering::Acquire) != claim::COMPLETE {
            return;
        }
        exit_if_orphaned();
    }
    control::expired(Timeout::NonFatalReport);
}

impl DivergenceInfo {
    /// Writes this divergence into the control block unless an earlier one is there. Returns whether it did.
    fn claim(&self, to: &Divergence) -> bool {
        if to.claimed.compare_exchange(claim::FREE, claim::BEGUN, Ordering::AcqRel, Ordering::Relaxed).is_err() {
            return false;
        }
        to.cause.store(self.cause, Ordering::Relaxed);
        to.thread.store(self.thread, Ordering::Relaxed);
        to.did.store(self.did.map_or(0, |k| k as u32), Ordering::Relaxed);
        to.event.store(self.event, Ordering::Relaxed);
        to.expected.store(self.expected, Ordering::Relaxed);
        to.found.store(self.found, Ordering::Relaxed);
        to.pc.store(self.pc as u64, Ordering::Relaxed);
        to.object.store(self.object as u64, Ordering::Relaxed);
        to.claimed.store(claim::COMPLETE, Ordering::Release);
        true
    }
}

/// Like [`diverge`], for a divergence without an expected and a found value.
pub fn diverge_plain(cause: u32, thread: u32, did: Option<Kind>, event: u64, pc: usize) -> ! {
    debug_assert!(cause != cause::NONE, "a divergence has a cause");
    diverge(DivergenceInfo { cause, thread, did, event, expected: 0, found: 0, pc, object: 0 })
}
