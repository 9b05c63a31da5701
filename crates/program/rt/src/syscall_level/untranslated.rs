//! Lets a process run untranslated until it needs the scheduler.
//!
//! Its system calls then raise `SIGSYS`, and its nondeterministic instructions are [`traps`]. Such code makes no ticks. So
//! each entry to this layer is an anchor, and so is each return to the program. All positions lie at those, and it makes no
//! difference whether the code between them is translated. A recording and a replay each choose their own [`pace`].
//!
//! This ends for good at one of the [`triggers`], which a record marks. `docs/internals/syscall-level.md` describes the design.

pub(crate) mod pace;
pub(crate) mod search;
pub(crate) mod traps;
mod triggers;
mod waits;

use super::calls::SYSCALL_BYTES;
use super::task::Task;
use super::{R11, RCX, actions, emulate_instruction, is_replay, to_ucontext};
use crate::gate::replay::syscalls as replayed;
use crate::gate::signals::async_replay::record_snapshot_as;
use crate::scheduler::{self, direct};
use crate::state::thread::{self, Thread};
use crate::state::vfork_child;
use crate::stream::writer;
use crate::tools::dbi;
use core::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use relive_dbi::{Cause, Context, Fault, Pace};
use relive_patch::handover::Handover;
use relive_sys::linux::clock;
use relive_sys::linux::constants::{SIGBUS, SIGILL, SIGSYS};
use relive_sys::linux::signal::{self, bit};
use relive_sys::linux::syscall::number::FUTEX;
use relive_trace::record::TRANSLATION;

/// The signals by which untranslated code enters the runtime. Linux ends a process that blocks or ignores such a fault.
const RESERVED: u64 = bit(SIGSYS) | bit(SIGILL);
/// A signal waits this long for the thread's next system call.
const PATIENCE_NS: u64 = 10_000_000;
/// Meanwhile the thread looks at the clock after this many ticks.
const PATIENCE_TICKS: u64 = 1 << 14;

/// Whether no trigger has come yet.
static IS_ON: AtomicBool = AtomicBool::new(false);
/// The time at which the signal that has arrived stops waiting, or 0.
static PATIENCE_ENDS: AtomicU64 = AtomicU64::new(0);

/// Called before the first instruction of an image. The starter has written traps if the session wants this.
pub(super) fn start(handover: &Handover) {
    IS_ON.store(handover.patched_sites.inspect(|sites| traps::start(sites)).is_some(), Relaxed);
}

/// Whether positions lie only at the entries and returns. A `vfork` child counts its ticks: if it is killed, a replay does not
/// know how many of its last calls to make.
pub(crate) fn is_on() -> bool {
    IS_ON.load(Relaxed) && !vfork_child::is_child() && !direct::is_diverted()
}

/// Whether a recorded call that may block can do so without the scheduler, which has no other thread to run. An adversarial
/// run still wants to know of each wait, and the scheduler emulates futexes.
pub(super) fn waits_alone(number: usize) -> bool {
    is_on() && scheduler::may_wait(number) && number != FUTEX && !is_replay() && !scheduler::is_chaotic()
}

/// The signals that the kernel must not block, whatever the program's mask is.
pub(super) fn reserved_signals() -> u64 {
    if IS_ON.load(Relaxed) { RESERVED } else { 0 }
}

/// Called before the first instruction of a thread or a `vfork` child.
pub(super) fn thread_starts(task: &Task) {
    pace::translate();
    if is_on() {
        triggers::check_image(task);
        leave_kernel(task, &Context::default());
    }
}

/// Makes the system call at `context.ip` with `call`, unless a signal comes first.
pub(super) fn around_call(task: &Task, context: &mut Context, call: impl FnOnce(&mut Context)) {
    if !IS_ON.load(Relaxed) {
        return call(context);
    }
    let (number, arguments) = direct::system_call_at(context);
    let number = number as u32 as usize;
    if !is_replay() {
        triggers::check_call(number, &arguments);
    }
    if is_on() {
        // The instruction has done this already if it was untranslated.
        (context.general[RCX], context.general[R11]) = (context.ip + SYSCALL_BYTES, context.flags);
        enter_kernel(task, context, number);
        if is_replay() && direct::is_signal_due(thread::current()) {
            return;
        }
    }
    let postponed = if is_on() && task.block.signal().is_some() {
        let Some(postponed) = waits::postpone_signal(task, number, &arguments) else {
            return scheduler::request_stop(thread::current());
        };
        Some(postponed)
    } else {
        None
    };
    let blocked = task.state.mask.get() & reserved_signals();
    if blocked != 0 && !is_replay() {
        // They must not interrupt the call, and a new image inherits the mask.
        signal::numbers(blocked).for_each(signal::block);
    }
    traps::before_call(number, &arguments);
    call(context);
    if let Some(postponed) = postponed {
        postponed.finish(task);
    } else if blocked != 0 && !is_replay() {
        actions::apply_mask(task);
    }
    leave_kernel(task, context);
}

/// Emulates the instruction at `context.ip` if it is one of the traps. Otherwise `deliver` raises the fault.
pub(super) fn around_fault(task: &Task, context: &mut Context, fault: &Fault, deliver: impl FnOnce(&mut Context)) {
    let number = fault.info.number as u32;
    if is_on() && number == SIGBUS && !is_replay() {
        // It does not recur in a replay, which must find its instruction.
        end_here(task, context);
    }
    let trapped = if number == SIGILL { traps::at(context.ip) } else { None };
    if is_on() {
        if trapped.is_some() {
            triggers::count_trap();
        }
        enter_kernel(task, context, TRANSLATION.into());
    }
    match trapped {
        Some(found) => emulate_instruction(found, context),
        None => deliver(context),
    }
    leave_kernel(task, context);
}

/// `number` is the call that a replay names if it should have found a snapshot's state before.
fn enter_kernel(task: &Task, context: &Context, number: usize) {
    if search::address().is_some() {
        search::give_up(number);
    }
    pace::enters_kernel();
    anchor(task, context);
}

/// Called before the program continues.
pub(super) fn leave_kernel(task: &Task, context: &Context) {
    if is_on() {
        anchor(task, context);
    }
    if is_on() {
        PATIENCE_ENDS.store(0, Relaxed);
        pace::leaves_kernel(thread::current());
    }
}

/// Makes an anchor, and begins to count ticks if a trigger has come.
fn anchor(task: &Task, context: &Context) {
    let thread = thread::current();
    scheduler::anchor(thread);
    let anchors = thread.serial.anchors();
    if !is_replay() {
        if triggers::has_come(task, context) {
            // SAFETY: the record has no data.
            unsafe { writer::append_syscall(thread, TRANSLATION.into(), anchors as isize, &|_| {}) };
            end(task);
            // SAFETY: anchors lie in methods of the kernel, and the process has had no second thread.
            unsafe { dbi::emulator().load_cache() };
        }
        if task.block.signal().is_some() {
            scheduler::request_stop(thread);
        }
    } else if replayed::result_if_next(TRANSLATION.into()) == Some(anchors as i64) {
        match replayed::take(TRANSLATION.into()) {
            record if record.bytes > 0 => search::begin(thread, record),
            _ => end(task),
        }
        replayed::publish_if_done();
    }
}

/// Begins to count ticks between two anchors of a recording. A replay finds that place by the thread's state.
fn end_here(task: &Task, context: &Context) {
    let thread = thread::current();
    record_snapshot_as(thread, &to_ucontext(context), TRANSLATION.into(), thread.serial.anchors() as isize);
    end(task);
}

fn end(task: &Task) {
    IS_ON.store(false, Relaxed);
    pace::translate();
    traps::remove();
    actions::apply_mask(task);
    scheduler::ticks_begin(thread::current());
}

/// Called when a signal has arrived in untranslated code. The thread needs ticks in order to stop.
pub(super) fn interrupted(task: &Task) {
    pace::translate();
    scheduler::request_stop(task.thread());
}

/// Handles a stop that has no position. Returns `None` if it has one, or has just got one.
pub(crate) fn at_stop(thread: &Thread, context: &mut Context, cause: Cause) -> Option<Pace> {
    if !is_on() {
        return None;
    }
    let task = Task::current();
    // The return to the program is a tick.
    let is_at_anchor = cause == Cause::Due && thread.serial.ticks() <= 1;
    if is_replay() {
        if search::has_found(thread, context) {
            end(task);
        } else if !is_at_anchor {
            pace::resume_untranslated();
        }
        return None;
    }
    if is_at_anchor && !task.has_blocked_signal() {
        return None;
    }
    if task.block.signal().is_none() {
        pace::resume_untranslated();
        thread.serial.progress().allow(PATIENCE_TICKS);
        return Some(Pace::Run);
    }
    pace::translate();
    let now = clock::monotonic_ns();
    let _ = PATIENCE_ENDS.compare_exchange(0, now + PATIENCE_NS, Relaxed, Relaxed);
    if cause == Cause::Due && now >= PATIENCE_ENDS.load(Relaxed) {
        end_here(task, context);
        return None;
    }
    if cause == Cause::Due {
        thread.serial.progress().allow_between(PATIENCE_TICKS / 8, PATIENCE_TICKS);
    }
    Some(Pace::Run)
}
