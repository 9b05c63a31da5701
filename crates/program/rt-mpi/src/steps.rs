//! Numbers the *MPI steps* of a replayed rank: the start of each call is one, and its end is another. A failed test has
//! none.
//!
//! All replays of a rank number them alike, so a debugger can halt at a step that an event log has described. If threads
//! call MPI at the same time, that holds only for the replays of one self-contained trace, whose events order the steps.

use crate::call::Call;
use crate::{Role, logged, role};
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicU64};
use relive_rt::scheduler;
use relive_rt::state::thread;

static COUNT: AtomicU64 = AtomicU64::new(0);
/// `MPI_Init_thread` has provided `MPI_THREAD_MULTIPLE`. Unlike in `posting`, this is known without the library.
static IS_MULTIPLE: AtomicBool = AtomicBool::new(false);

/// Whether steps must be counted inside events.
pub(super) fn are_concurrent() -> bool {
    IS_MULTIPLE.load(Relaxed) && !thread::current().was_always_single_threaded()
}

/// Whether the call has steps, unless it is a test that fails. Packing has them so that `why` can follow its data.
pub(super) fn applies(call: &Call<'_>) -> bool {
    call.target.is_counted || call.target.packs && !are_concurrent()
}

/// Counts the start of the call, unless that is done.
#[inline(always)]
pub(super) fn begin(call: &Call<'_>) {
    if matches!(role(), Role::ReplayOrder | Role::ReplayContained) && call.first_step.get() == 0 && applies(call) {
        call.first_step.set(COUNT.fetch_add(1, Relaxed) + 1);
        logged::has_begun(call);
        scheduler::at_mpi_step(call.first_step.get());
    }
}

/// Counts the end of the call if it has begun, unless that is done.
#[inline(always)]
pub(super) fn end(call: &Call<'_>) {
    if call.first_step.get() != 0 && call.last_step.get() == 0 {
        call.last_step.set(COUNT.fetch_add(1, Relaxed) + 1);
        scheduler::at_mpi_step(call.last_step.get());
    }
}

/// # Safety
/// The call must have initialised MPI.
pub(super) unsafe fn note_thread_level(call: &Call<'_>) {
    let is_multiple = match call.target.entry.function.name {
        "Init" => false,
        // SAFETY: the call has written the level there.
        "Init_thread" => call.library.abi.thread_multiple == unsafe { *call.pointer::<i32>(3) },
        _ => true,
    };
    IS_MULTIPLE.fetch_or(is_multiple, Relaxed);
}
