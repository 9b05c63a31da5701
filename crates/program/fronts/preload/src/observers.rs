//! The observers and the steering that this front links into the runtime. No other file names their crates.

use relive_rt::gate::observer::Observer;
use relive_rt::gate::steering::Steering;
use relive_rt::tools::dbi;
use relive_rt_eventlog::EventLog;
use relive_rt_mpi::Rank;
use relive_rt_races::RaceDetector;
pub(crate) use relive_rt_races::begin_emulated;

#[unsafe(no_mangle)]
static RELIVE_OBSERVERS: &dyn Observer = &(Rank, (RaceDetector, EventLog));
#[unsafe(no_mangle)]
static RELIVE_STEERING: &dyn Steering = &Rank;
// The program must not see the symbols.
core::arch::global_asm!(".hidden RELIVE_OBSERVERS", ".hidden RELIVE_STEERING");

/// Translates the process, with the race detector's tool if the launcher asks for it.
///
/// # Safety
/// As for [`dbi::begin`].
pub(crate) unsafe fn begin_translation(dispatched: bool) {
    // SAFETY: guaranteed by the caller.
    unsafe { dbi::begin(dispatched, || relive_rt_races::begin(dispatched)) };
}
