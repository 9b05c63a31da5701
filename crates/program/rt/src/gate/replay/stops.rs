//! Notifies a debugger when a thread reaches a given event of the recorded order.
//!
//! A debugger can break on instructions but not on events. So if the session names an event, the thread that completes
//! it calls an empty function, on which the debugger sets a breakpoint. From there the debugger counts hits of an
//! instruction. If there are many hits, the thread counts them itself and calls the function before the last one.

use super::Replay;
use crate::state::control;
use crate::tools::dbi::counting;
use core::hint::black_box;
use relive_trace::control::GDB_HITS_MAX;

/// The event after which a thread notifies the debugger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DebuggerStop {
    which: usize,
    event: u64,
}

impl DebuggerStop {
    /// The stop of `thread`, if the session names one.
    pub(super) fn of(thread: u32) -> Option<Self> {
        let stops = &control::control_block().stops;
        let which = stops.iter().position(|stop| stop.thread == u64::from(thread) + 1)?;
        Some(Self { which, event: stops[which].event })
    }

    /// The number of events that are complete at the stop.
    pub(super) fn event(self) -> u64 {
        self.event
    }
}

/// Notifies the debugger if the calling thread is at its stop. Called at thread start and after an event.
#[inline]
pub fn notify_debugger_if_due(replay: &Replay) {
    if let Some(due) = replay.stop.get().filter(|due| due.event == replay.events.get()) {
        replay.stop.set(None);
        notify_debugger(due.which);
    }
}

#[cold]
fn notify_debugger(which: usize) {
    let hook = [relive_at_first_access, relive_at_second_access][which];
    // Save the code before the debugger can put a breakpoint into it.
    counting::remember_code();
    let count = control::control_block().stops[which].count;
    if count <= GDB_HITS_MAX || counting::begin(which, hook).is_none() {
        hook(count);
    }
}

/// The debugger's breakpoint for the thread of a race's first access. `passes` is the number of hits left to count.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn relive_at_first_access(passes: u64) {
    black_box((1, passes));
}

/// Like [`relive_at_first_access`], for the second access.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn relive_at_second_access(passes: u64) {
    black_box((2, passes));
}
