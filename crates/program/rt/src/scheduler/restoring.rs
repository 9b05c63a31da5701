//! Brings the threads of a restored process to where the snapshot has found them.
//!
//! Each thread gets one run that the trace does not have. In it the thread creates the next one, and then executes no
//! instruction but its `syscall`, if it was waiting in one. So it ends that run in the same code as in a replay from the
//! start. The recorded runs follow.

use super::replaying::{self, State};
use super::{debugger, starting};
use crate::state::control;
use crate::state::thread::Thread;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::{Relaxed, SeqCst};
use relive_sys::linux::syscall;
use relive_syscall_table::Before;
use relive_trace::control::scheduler::Turn;
use relive_trace::saved_process::Progress;
use relive_trace::schedule::{Entries, Entry, Position};

/// The turn of those first runs.
static TURN: Turn = Turn::first();
/// The number of threads in the snapshot, until the first recorded run begins; otherwise 0.
static THREADS: AtomicU64 = AtomicU64::new(0);

/// Whether the threads are still on their way. What a system call does before its wait is not in the trace then.
#[inline]
pub(crate) fn is_on() -> bool {
    THREADS.load(Relaxed) != 0
}

fn schedule_after(saved: &Progress) -> Entries<'static> {
    let plan = control::plan();
    Entries::new(&plan.schedule(plan.thread(saved.index))[saved.schedule_offset as usize..])
}

/// Called before any of these `threads` starts.
pub(crate) fn begin(threads: impl Iterator<Item = Progress> + Clone) {
    let own_ticket =
        |entry| if let Entry::Resume { ticket, is_shared: false, .. } = entry { Some(ticket) } else { None };
    THREADS.store(threads.clone().count() as u64, SeqCst);
    // A mark may come before a thread's next run.
    let first = threads.filter_map(|saved| schedule_after(&saved).take(2).find_map(own_ticket)).min();
    replaying::OWN.ticket.store(first.unwrap_or(0), SeqCst);
}

/// Begins the first run of the calling thread, which is the snapshot's thread `number` and continues at `ip`.
pub(crate) fn first_run(thread: &Thread, saved: &Progress, number: u64, ip: u64) {
    // SAFETY: the runtime runs natively at the syscall level.
    let progress = unsafe { relive_dbi::Progress::current() };
    let at = Position { anchors: saved.anchors, ticks: saved.ticks, events: saved.events };
    let end = if saved.is_in_call { Entry::Wait(at) } else { Entry::Preempt(at, ip) };
    thread.tid.set(syscall::gettid());
    starting::attach(thread, progress);
    replaying::await_ticket(thread, &TURN, number, false);
    let serial = &thread.serial;
    serial.replaying.replace(State::restored(end, schedule_after(saved), &TURN, number));
    serial.anchors.set(at.anchors);
    // The translator makes a tick before a thread's first instruction.
    serial.base.set((progress.ticks() + 1).wrapping_sub(at.ticks));
    serial.call_sizes.set(Before(saved.call_sizes));

    thread.replay.expect_switch(at.events);
    debugger::run_begins(thread, progress);
    progress.allow(0);
}

/// Called in a thread whose recorded run could begin.
#[inline]
pub(super) fn await_others(thread: &Thread) {
    if is_on() {
        replaying::await_ticket(thread, &TURN, THREADS.load(SeqCst), false);
    }
}

/// Called at each mark. Returns whether it is the one of the snapshot.
pub(super) fn finish() -> bool {
    let was_on = THREADS.swap(0, SeqCst) != 0;
    if was_on {
        crate::upcalls::finish_restoring();
    }
    was_on
}
