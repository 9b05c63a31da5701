//! Tells the launcher of `--keep-last` about crashes, however the program's handler ends the process.
//!
//! While a thread is in its handler of a crash signal, it has an entry in the control block. The launcher then keeps the
//! moment of the signal in the ring, and notices if `SIGKILL` ends the process.

use super::task::Task;
use super::{RSP, is_replay};
use crate::state::{control, vfork_child};
use crate::stream::chunk;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::{Relaxed, SeqCst};
use relive_dbi::Context;
use relive_trace::control::flight::Handling;

/// A runtime such as Go's leaves the handler before it reports the crash. A failure that comes later than this is taken
/// to have another cause, and does not save the ring.
const AFTERMATH_US: u64 = 5_000_000;

/// The last [`Handling`] of this process or of an ancestor.
static LAST: AtomicU64 = AtomicU64::new(0);

/// The handler in which a thread is.
#[derive(Clone, Copy)]
pub(super) struct Handler {
    /// The stack pointer stays between these two until the handler returns or jumps out.
    stack_base: u64,
    frame: u64,
    handling: Handling,
    /// `None` if all entries were taken.
    entry: Option<&'static AtomicU64>,
}

fn is_watched() -> bool {
    control::takes_snapshots() && !is_replay() && !vfork_child::is_child()
}

/// Called when `context` has entered a handler of a crash signal, on a stack that begins at `stack_base` or above.
pub(super) fn handler_begins(task: &Task, context: &Context, stack_base: u64) {
    if !is_watched() {
        return;
    }
    let flight = &control::control_block().flight;
    let handling = Handling::new(control::outer_pid(), flight.now.load(Relaxed));
    LAST.store(handling.0, Relaxed);
    // Of nested handlers the outermost counts.
    if task.crash_handler.get().is_none_or(|outer| outer.handling.pid() != handling.pid()) {
        let entry = flight.handlers.iter().find(|entry| entry.compare_exchange(0, handling.0, SeqCst, Relaxed).is_ok());
        task.crash_handler.set(Some(Handler { stack_base, frame: context.general[RSP], handling, entry }));
    }
}

/// Called at each system call and signal, to see whether the thread has left its handler.
#[inline]
pub(super) fn follow(task: &Task, context: &Context) {
    if let Some(handler) = task.crash_handler.get()
        && !(handler.stack_base..=handler.frame).contains(&context.general[RSP])
        && is_watched()
    {
        leave_handler(task);
    }
}

/// Forgets the thread's handler. In a fork child the entry is the parent's, and stays.
pub(super) fn leave_handler(task: &Task) {
    if let Some(Handler { handling, entry: Some(entry), .. }) = task.crash_handler.take()
        && handling.pid() == control::outer_pid()
    {
        // The launcher frees the entry of a handler that takes very long.
        let _ = entry.compare_exchange(handling.0, 0, SeqCst, Relaxed);
    }
}

/// Called before the process exits, dies or executes a program.
pub(super) fn image_ends(has_failed: bool, dies_of_crash: bool) {
    if !is_watched() {
        return;
    }
    let flight = &control::control_block().flight;
    let last = Handling(LAST.load(Relaxed));
    let is_handling =
        |task: &Task| task.crash_handler.get().is_some_and(|it| it.handling.pid() == control::outer_pid());
    if dies_of_crash || is_handling(Task::current()) || has_failed && Task::live().any(is_handling) {
        let count = if chunk::has_stopped() { &flight.unrecorded_crashes } else { &flight.crashes };
        count.fetch_add(1, SeqCst);
    } else if has_failed && last.pid() == control::outer_pid() && last.age(flight.now.load(Relaxed)) < AFTERMATH_US {
        flight.late_failures.fetch_add(1, SeqCst);
    }
    // This comes last, so that the ring is kept without a break.
    Task::live().for_each(leave_handler);
}
