//! The observers that this front links into the runtime.

use relive_rt::gate::observer::Observer;
use relive_rt::tools::dbi;
use relive_rt_eventlog::EventLog;
use relive_rt_mpi::Rank;
use relive_rt_races::RaceDetector;

#[unsafe(no_mangle)]
static RELIVE_OBSERVERS: &dyn Observer = &(Rank, (RaceDetector, EventLog));
// The program must not see the symbol.
core::arch::global_asm!(".hidden RELIVE_OBSERVERS");

/// Translates the process, with the race detector's tool if the launcher asks for it.
///
/// # Safety
/// As for [`dbi::begin`].
pub(crate) unsafe fn begin_translation(dispatched: bool) {
    // SAFETY: guaranteed by the caller.
    unsafe { dbi::begin(dispatched, || relive_rt_races::begin(dispatched)) };
}
