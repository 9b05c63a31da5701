//! The visits before and after system calls, and the time limits of those.

use super::{Arrival, InKernel, STACK_ALIGNMENT, Stall, is_on, location, objects};
use crate::scheduler::{natively, position, recording, script, slow_clocks};
use crate::state::level::is_syscall_level;
use crate::state::thread::{self, Thread};
use crate::state::{opaque, slow_path};
use crate::upcalls::untranslated;
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicU32, AtomicUsize};
use relive_sys::abi::tls;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::clock::Deadline;
use relive_sys::linux::syscall::number::{CLOCK_GETTIME, EXIT_GROUP, FUTEX, GETTIMEOFDAY, KILL, TIME};
use relive_syscall_table::Call;
use relive_trace::schedule::Entry;
use relive_trace::script::source;
use relive_trace::stalls::{Kind, Visit};

/// How often the process has begun each system call, as a debugger counts them.
static COUNTS: [AtomicU32; 512] = [const { AtomicU32::new(0) }; _];
static LAST_CALL: AtomicUsize = AtomicUsize::new(0);

pub(super) fn count(number: usize) -> u64 {
    COUNTS.get(number).map_or(0, |count| count.load(Relaxed).into())
}

pub(super) fn reset_counts() {
    for count in &COUNTS {
        count.store(0, Relaxed);
    }
}

/// A hash of the system call and of its caller.
pub(super) fn code_of(number: usize) -> u64 {
    let depth = runtime_stack::program_stack_pointer().unwrap_or(0) as u64 % STACK_ALIGNMENT;
    script::mix(script::mix(number as u64, depth), runtime_stack::program_return_address().unwrap_or(0) as u64)
}

pub(super) fn visit(thread: &Thread, kind: Kind, number: usize) -> Visit {
    Visit { kind, location: location(thread, Some(number)), ..Visit::default() }
}

/// Whether the thread makes its call for the program.
pub(super) fn has_visits(thread: &Thread) -> bool {
    is_on() && !thread.vfork.is_running() && !thread.malloc.is_inside() && !opaque::is_on()
}

/// Called at the start of each system call.
#[inline]
pub(in crate::scheduler) fn begins(thread: &Thread, number: usize, arguments: &[usize; 6]) {
    if !is_on() || thread.vfork.is_running() {
        return;
    }
    COUNTS.get(number).inspect(|count| _ = count.fetch_add(1, Relaxed));
    LAST_CALL.store(number, Relaxed);
    let clock = arguments[0] as u32 as usize;
    let (kind, object) = match number {
        CLOCK_GETTIME if clock >= source::CLOCKS || source::CPU_CLOCKS.contains(&clock) => return,
        CLOCK_GETTIME if !source::WALL_CLOCKS.contains(&clock) => (Kind::OtherClock, 0),
        CLOCK_GETTIME | GETTIMEOFDAY | TIME => (Kind::WallClock, 0),
        EXIT_GROUP => (Kind::Release, objects::SIGNALS),
        KILL if !is_syscall_level() => (Kind::Release, objects::SIGNALS),
        _ => return,
    };
    Stall::at(thread, code_of(number), Visit { object, ..visit(thread, kind, number) }).inspect(Stall::hold_process);
}

/// Has `record` make and record an emulated call. That takes the runtime's locks, so no stall holds one.
pub(crate) fn around(
    thread: &Thread,
    row: &Call,
    number: usize,
    arguments: &[usize; 6],
    record: impl FnOnce() -> isize,
) -> isize {
    if !has_visits(thread) || number == FUTEX {
        return record();
    }
    let state = &thread.serial.recording.stalls;
    let effect = objects::effect(row, number, arguments);
    // All calls of an interpreter come from a few places.
    let code = script::mix(code_of(number), effect.map_or(0, |effect| effect.file_type.into()));
    if let Some(objects::Effect { kind, object, .. }) = effect
        && let Some(stall) = Stall::at(thread, code, Visit { object, ..visit(thread, kind, number) })
    {
        if thread.serial.is_on() && recording::may_be_stalled(thread) {
            natively(|| stall.let_others_run(thread, Entry::Wait(position(thread))));
        } else {
            stall.hold_process();
            tie_signals_to_call(thread);
        }
    }
    let wait = slow_clocks::limit_ns(row, number, arguments).and_then(|limit_ns| begin_wait(thread, number, limit_ns));
    let after = match effect {
        Some(effect) if effect.kind == Kind::Release => Some(Kind::AfterWake),
        Some(effect) if effect.file_type != objects::NAME && row.may_block(arguments) => Some(Kind::Woken),
        _ => wait.is_some().then_some(Kind::Woken),
    };
    state.waiting_call.set((after == Some(Kind::Woken)).then_some((number, code)));
    let result = record();
    state.waiting_call.set(None);
    wait.into_iter().for_each(Arrival::end);
    // Under the scheduler, a point or `after_kernel_wait` has this visit.
    if let Some(kind) = after
        && (!thread.serial.is_on() || kind == Kind::AfterWake && untranslated::is_on())
        && let Some(stall) = Stall::at(thread, code, visit(thread, kind, number))
    {
        stall.sleep();
        tie_signals_to_call(thread);
    }
    result
}

/// The call may show what a signal's sender has done since, so the handler must have run when it returns.
fn tie_signals_to_call(thread: &Thread) {
    if !thread.serial.is_on() && tls::get::<{ tls::SLOW_PATH }>() & slow_path::SIGNAL != 0 {
        thread.signals.raised_by_call.set(true);
    }
}

fn begin_wait(thread: &Thread, number: usize, limit_ns: u64) -> Option<Arrival> {
    // An event loop makes all its waits at one place.
    let code = script::mix(code_of(number), limit_ns.checked_ilog2()?.into());
    Arrival::new(thread, code, Visit { limit_ns, ..visit(thread, Kind::Wait, number) })
}

/// Called before the thread waits on an emulated futex.
pub(in crate::scheduler) fn begin_futex_wait(thread: &Thread, deadline: Option<Deadline>) -> Option<Arrival> {
    has_visits(thread).then_some(())?;
    begin_wait(thread, FUTEX, slow_clocks::shown_length(deadline?.nanoseconds_left()))
}

/// Called when the thread is the holder again after that wait, before its run is logged.
pub(in crate::scheduler) fn after_futex_wait(thread: &Thread, wait: Option<Arrival>) {
    wait.into_iter().for_each(Arrival::end);
    if has_visits(thread)
        && let Some(stall) = Stall::at(thread, code_of(FUTEX), visit(thread, Kind::Woken, FUTEX))
    {
        recording::end_run(thread, InKernel, |_| {});
        script::retract(thread);
        stall.sleep();
        recording::await_run(thread, None);
    }
}

/// Called when a blocking call has returned, before the thread asks for its next run.
pub(in crate::scheduler) fn after_kernel_wait(thread: &Thread) {
    if let Some((number, code)) = thread.serial.recording.stalls.waiting_call.take() {
        Stall::at(thread, code, visit(thread, Kind::Woken, number)).inspect(Stall::sleep);
    }
}

/// Logs who gets a given value of `source`. With `is_of_call`, the present system call returns that.
pub(in crate::scheduler) fn note_input(source: usize, is_of_call: bool) {
    if let Some(thread) = thread::current_if_known()
        && is_on()
    {
        let location = location(thread, is_of_call.then(|| LAST_CALL.load(Relaxed)));
        Arrival::new(thread, 0, Visit { kind: Kind::Input, location, object: source as u64, ..Visit::default() });
    }
}
