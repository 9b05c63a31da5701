//! Asserts the runtime's own invariants, in release builds too.
//!
//! A broken invariant is a bug in relive, for which the program must not pay. In a recording [`check`] ends the recording
//! of all processes as a size limit does, and returns, so its caller must be able to go on. In a replay it ends the replay.
//!
//! Nothing here takes a lock, allocates or changes the thread's state. So a signal handler may call it wherever it has
//! interrupted the runtime, and so may the holder of any lock.

use super::control::{self, Mode};
use super::{log, thread};
use core::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use relive_sys::linux::syscall;
use relive_trace::control::{Control, cause, claim, mode};
use relive_trace::interference::Kind;

/// Something that always holds in the runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Invariant {
    OneHolder,
    HolderCanRun,
    TicketsGrow,
    TurnStays,
    ClockGrows,
    NoEventInsideRecord,
    NoRecordInsideEvent,
    TaskHasRun,
    TaskIsLive,
    SignalHasArrived,
    DeferredSignalHasTimer,
}

impl Invariant {
    /// The text in messages. At most [`relive_trace::control::first_text::BYTES_MAX`] bytes are kept.
    const fn statement(self) -> &'static str {
        match self {
            Self::OneHolder => "only the holder of a domain runs",
            Self::HolderCanRun => "the holder of a domain is a thread that can run",
            Self::TicketsGrow => "the tickets of a domain grow",
            Self::TurnStays => "a domain stays at the ticket of a run until that run ends",
            Self::ClockGrows => "each event of a thread has a greater timestamp than the one before",
            Self::NoEventInsideRecord => "a thread takes no event and begins no record while it writes a record",
            Self::NoRecordInsideEvent => "no record lies between a clock jump and its event",
            Self::TaskHasRun => "only a thread that has a run makes a system call or gets a signal",
            Self::TaskIsLive => "the state of a thread that runs is not free",
            Self::SignalHasArrived => "a thread stops for a signal only if it has one",
            Self::DeferredSignalHasTimer => "the deferral timer runs for the oldest deferred signal",
        }
    }
}

/// Reports `invariant` as broken unless it `holds`, and returns `holds`. In a replay only a call that holds returns.
#[inline(always)]
pub(crate) fn check(holds: bool, invariant: Invariant) -> bool {
    if !holds {
        broken(invariant);
    }
    holds
}

/// Whether some process of the session has found an invariant broken.
#[inline]
pub(crate) fn is_any_broken() -> bool {
    control::control_block().broken.is_set()
}

/// Like [`check`], for an invariant that is known not to hold.
#[cold]
#[inline(never)]
pub(crate) fn broken(invariant: Invariant) {
    let Some(control) = control::control() else { return };
    match control::process_mode() {
        Mode::Record => end_recording(control, invariant),
        Mode::Replay => end_replay(control, invariant),
        Mode::Off => {}
    }
}

fn end_recording(control: &Control, invariant: Invariant) {
    let is_first = control.broken.set(invariant.statement().as_bytes());
    // The thread's last event may be half taken, and its records since then may be wrong.
    let clock = thread::current_if_known().map_or(0, thread::Thread::clock);
    control.cut.fetch_min(clock.saturating_sub(1), AcqRel);
    let _ = control.mode.compare_exchange(mode::RECORD, mode::LIMIT_REACHED, AcqRel, Acquire);
    control::notify_launcher();
    if is_first {
        log::interferes(Kind::OwnFailure, format_args!("the invariant \"{}\" is broken", invariant.statement()));
        log::unrecorded(format_args!(
            "recording stopped: internal error in process {}: the invariant \"{}\" is broken; the program goes on; \
             please report this",
            control::pid(),
            invariant.statement()
        ));
    }
}

/// Alarms the launcher as a divergence does. It tells the two apart by [`Control::broken`].
fn end_replay(control: &Control, invariant: Invariant) -> ! {
    control.broken.set(invariant.statement().as_bytes());
    let report = &control.divergence;
    if report.claimed.compare_exchange(claim::FREE, claim::BEGUN, AcqRel, Relaxed).is_ok() {
        report.cause.store(cause::INVARIANT, Relaxed);
        if let Some(thread) = thread::current_if_known() {
            report.thread.store(thread.index.get(), Relaxed);
            report.event.store(thread.replay.events(), Relaxed);
        }
        report.claimed.store(claim::COMPLETE, Release);
    }
    control::notify_launcher();
    syscall::futex_wake(&control.gdb.state, 1);
    log::hold()
}
