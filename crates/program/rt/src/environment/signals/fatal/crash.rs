//! Identifies a crash, and checks that a replay repeats the recorded one.
//!
//! A crash is a fault of an instruction, or a fault signal that a thread sends to itself, as `abort` does. It must
//! recur in the same thread, at the same instruction, after all records of that thread. The launcher notices a crash
//! that never comes.

use crate::environment::code::relocated;
use crate::gate::divergence::{self, DivergenceInfo};
use crate::gate::replay;
use crate::state::level::is_syscall_level;
use crate::state::thread::{self, Thread};
use crate::state::{control, log, opaque};
use core::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use relive_patch::{breakpoint, syscalls};
use relive_sys::linux::signal::{Context, Info, SI_TKILL, is_own_code};
use relive_sys::linux::{procfs, syscall};
use relive_trace::control::timeout::Timeout;
use relive_trace::control::{TurnSlot, cause, flag, turn};
use relive_trace::layout::fatal::{CrashState, FatalSignal, is_crash_signal};
use relive_trace::layout::{NONE, end};

/// The signal, thread and instruction of the crash that a handler of the MPI library is reporting.
static REPORTED: (AtomicU32, AtomicU32, AtomicU64) = (AtomicU32::new(0), AtomicU32::new(0), AtomicU64::new(0));

/// Remembers a crash for which a handler of the MPI library runs. That handler prints a backtrace and raises the signal
/// again, which no longer shows where it came from.
pub fn note_reported(info: &Info, context: &Context, in_runtime: bool) {
    let crash = classify(info, context, in_runtime);
    if crash.is_crash() {
        REPORTED.1.store(crash.thread, Ordering::Relaxed);
        REPORTED.2.store(crash.instruction, Ordering::Relaxed);
        REPORTED.0.store(crash.signal, Ordering::Release);
    }
}

/// Remembers where the calling thread calls `abort`, whose signal always arrives at the same instruction of libc.
pub fn note_abort(return_address: usize) {
    if let Some(thread) = thread::current_if_known() {
        thread.abort_site.set(return_address);
    }
}

/// Describes the signal that is about to end the process. `in_runtime` says that it interrupted an interceptor.
pub(super) fn classify(info: &Info, context: &Context, in_runtime: bool) -> FatalSignal {
    let signal = info.number as u32;
    let sent = FatalSignal { signal, thread: NONE, instruction: 0 };
    if REPORTED.0.load(Ordering::Acquire) == signal {
        let (thread, instruction) = (REPORTED.1.load(Ordering::Relaxed), REPORTED.2.load(Ordering::Relaxed));
        return FatalSignal { signal, thread, instruction };
    }
    // A replay does not repeat what happens inside the MPI library.
    let Some(thread) = thread::current_if_known().filter(|_| is_crash_signal(signal) && !opaque::is_on()) else {
        return sent;
    };
    let instruction = match info.code {
        // An interceptor runs other code in a replay than in a recording.
        1.. if in_runtime => 0,
        1.. => relocated::faulting_instruction(info, context),
        // A return address minus one lies inside its call instruction.
        SI_TKILL if is_sent_by(thread, signal, context) => thread.abort_site.get().saturating_sub(1),
        _ => return sent,
    };
    let is_ours = is_own_code(instruction) || syscalls::is_in_stub(instruction) || breakpoint::is_stub(instruction);
    // Only a recording of the environment fixes all addresses.
    let is_comparable = control::has_environment() && !is_ours;
    FatalSignal { signal, thread: thread.index.get(), instruction: if is_comparable { instruction as u64 } else { 0 } }
}

/// The registers and the address of a fault in the program's code.
pub(super) fn state(fatal: FatalSignal, info: &Info, context: &Context) -> CrashState {
    // A register may hold a part of a redacted value.
    if fatal.instruction == 0 || info.code <= 0 || control::control_block().redacted_len > 0 {
        return CrashState::default();
    }
    let mut context = *context;
    core::array::from_fn(|index| if index < 16 { *context.operand(index) } else { info.address() as u64 })
}

/// Shows a search the state of the thread that crashed in the recording, if that is the calling one.
pub(super) fn publish_state(found: FatalSignal, info: &Info, context: &Context) {
    if control::plan().process(control::process()).fatal_signal() == Some(found) {
        for (word, value) in control::control_block().search.crash.iter().zip(state(found, info, context)) {
            word.store(value, Ordering::Relaxed);
        }
    }
}

/// Whether the thread has just returned from the `tgkill` that sent this signal.
fn is_sent_by(thread: &Thread, signal: u32, context: &Context) -> bool {
    // SAFETY: the kernel made the context.
    let call = unsafe { context.system_call() };
    call.is_some_and(|call| {
        call.finished && call.arguments == [control::pid(), thread.tid.get(), signal].map(u64::from)
    })
}

/// Returns when the replayed process may die of the signal. Reports a divergence for another crash than the recorded
/// one.
pub(super) fn replay(info: &Info, found: FatalSignal) {
    let Some(thread) = thread::current_if_known().filter(|_| !opaque::is_on()) else { return };
    let process = control::plan().process(control::process());
    let recorded = process.fatal_signal();
    if recorded.is_none() && process.end != end::LIVE {
        if found.is_crash() && was_overtaken(thread) {
            replay::park(&thread.replay);
        }
        // The launcher or the parent reports a process that dies although it exited in the recording.
        return;
    }
    if found.is_crash() {
        verify(thread, recorded, found);
    } else if info.pid as u32 != control::pid() {
        return;
    }
    thread.replay.slot().has_crashed.store(1, Ordering::Release);
    // The other threads cannot finish if they depend on records that this thread has not replayed. Otherwise the
    // launcher's watchdog reports a thread that cannot.
    if !replay::has_records_left(thread, false) {
        wait_for_other_threads(thread, |_| true);
    }
}

/// Whether the thread is past the end of its recording, where another one ended the process by `exit` or `execve`.
fn was_overtaken(thread: &Thread) -> bool {
    let (plan, index) = (control::plan(), thread.index.get());
    let process = plan.process(control::process());
    let was_running = thread.finished.get() || plan.thread(index).finished == 0;
    process.ends_by_itself()
        && ![index, NONE].contains(&process.exit_thread)
        && was_running
        && !control::has_flag(flag::REBUILT | flag::MPI)
        && !replay::has_records_left(thread, false)
}

/// Called when a thread has replayed all its records. If the trace does not say which thread crashed, no handler ran in
/// the recording, and none may run now: the signal was blocked, or the stack was full. So each thread that may be about
/// to crash waits here for the others.
pub(crate) fn before_unlocated_crash(thread: &Thread) {
    /// If the awaited thread does not run for this long, it is assumed to wait for this one, and the wait ends.
    const IDLE_MAX_MS: u32 = 100;
    /// The wait also ends after this long without progress: the others may spin on a variable that this thread sets.
    /// Either expiry is counted.
    const WAIT_MAX_MS: u32 = 2000;
    let plan = control::plan();
    if plan.process(control::process()).unlocated_crash().is_none() || plan.thread(thread.index.get()).finished != 0 {
        return;
    }
    let (mut progress, mut waited, mut idle) = (0, 0, 0);
    wait_for_other_threads(thread, |awaited| {
        let now = replay::turn::progress_of_all();
        let has_moved = core::mem::replace(&mut progress, now) != now;
        waited = if has_moved { 0 } else { waited + 1 };
        idle = if has_moved || procfs::is_running(awaited.tid.load(Ordering::Acquire)) { 0 } else { idle + 1 };
        let keeps_waiting = idle < IDLE_MAX_MS && waited < WAIT_MAX_MS;
        if !keeps_waiting {
            control::expired(Timeout::Crash);
        }
        keeps_waiting
    });
}

fn verify(thread: &Thread, recorded: Option<FatalSignal>, found: FatalSignal) {
    let is_rebuilt = control::has_flag(flag::REBUILT);
    let is_early = !is_rebuilt && replay::has_records_left(thread, found.instruction == 0);
    let is_same = match recorded {
        // The trace does not name the thread. It cannot be one that returned from its start routine later.
        None => thread.finished.get() || control::plan().thread(thread.index.get()).finished == 0,
        Some(recorded) if recorded.thread == thread.index.get() => {
            let is_known = !is_rebuilt && recorded.instruction != 0 && found.instruction != 0;
            recorded.signal == found.signal && (!is_known || recorded.instruction == found.instruction)
        }
        // The recording saw the signal only when a handler raised it again.
        Some(recorded) if !recorded.is_crash() && recorded.signal == found.signal => true,
        // This thread has run past the end of its recording. The recorded signal may still come.
        Some(_) if !is_early => replay::park(&thread.replay),
        Some(_) => false,
    };
    if is_early || !is_same {
        let (event, pc) = (thread.replay.events(), found.instruction as usize);
        let found = found.signal.into();
        divergence::diverge(DivergenceInfo {
            cause: cause::CRASH,
            thread: thread.index.get(),
            event,
            found,
            pc,
            ..DivergenceInfo::default()
        });
    }
}

/// Waits until the other threads have replayed all their records, as they had in the recording before the process died.
/// Gives up when `keeps_waiting`, which is called about once a millisecond, returns false.
fn wait_for_other_threads(own: &Thread, mut keeps_waiting: impl FnMut(&TurnSlot) -> bool) {
    // The ranks of a job have their own protocol for a recorded failure.
    // At the syscall level the schedule has put those records first.
    if control::has_flag(flag::MPI) || is_syscall_level() {
        return;
    }
    let plan = control::plan();
    let is_done = |index: u32, slot: &TurnSlot| {
        let recorded = plan.thread(index);
        let has_no_calls = !control::has_environment() || recorded.stream_len == 0;
        slot.is_done.load(Ordering::Acquire) != 0
            || matches!(slot.state.load(Ordering::Acquire), turn::PARKED | turn::ENDED)
            || has_no_calls && slot.events.load(Ordering::Acquire) >= recorded.events
    };
    let is_sibling = |index: u32| index != own.index.get() && plan.thread(index).process == control::process();
    let never = AtomicU32::new(0);
    replay::set_blocked(true, 0);
    for (index, slot) in (0..).zip(control::turns()).filter(|&(index, _)| is_sibling(index)) {
        while !is_done(index, slot) && keeps_waiting(slot) {
            syscall::futex_wait(&never, 0, Some(1));
            log::exit_if_orphaned();
        }
    }
    replay::set_blocked(false, 0);
}
