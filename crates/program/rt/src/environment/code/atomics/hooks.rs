//! Takes the event of an ordered instruction.
//!
//! As for every event, the timestamp is taken while the effect is exclusive. In a recording the first hook takes the
//! line's lock, or announces a load of a shared line, and the stub undoes that after the instruction. In a replay the
//! first hook waits for the turn, and the second completes the event.
//!
//! Most events take the [`fast_path`], and reach no hook. Each hook first tries the other common cases without a call.

use super::lines::{self, LINE_BYTES, Line};
use super::{bias, fast_path, marking};
use crate::environment::dispatch::active_thread;
use crate::gate::observer::Interest;
use crate::gate::operation::{Action, are_accesses_wanted};
use crate::gate::{record, replay};
use crate::state::control::{self, Mode};
use crate::state::object_clock::{self, ObjectClock, thread_tag};
use crate::state::thread::{self, Replayed, Thread};
use crate::state::{opaque, shared_mappings};
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release, SeqCst};
use core::sync::atomic::{AtomicU32, AtomicU64};
use relive_order::hash::CHECK_INTERVAL;
use relive_order::{Family, Kind};
use relive_patch::atomics::fast_path::with_registers_on_stack;
use relive_patch::atomics::{self, Hooks};
use relive_patch::rewrite::saved_regs::SavedRegisters;
use relive_sys::abi::tls;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::syscall;

pub(super) fn of_format() -> Hooks {
    if control::quirks().has_exclusive_atomics {
        Hooks::Full([enter_before_18, leave_before_18])
    } else if control::quirks().pushes_all_registers {
        Hooks::Quick([enter, leave])
    } else {
        Hooks::Lean([enter, leave], fast_path::of_process())
    }
}

unsafe extern "C" fn enter_before_18(saved: *mut SavedRegisters) {
    // SAFETY: the stub passes the registers that it saved.
    runtime_stack::with(|| before_instruction(unsafe { &*saved }));
}

unsafe extern "C" fn leave_before_18(_: *mut SavedRegisters) {
    complete();
}

unsafe extern "win64" fn enter(saved: *const SavedRegisters) {
    // SAFETY: the stub passes the registers that it saved.
    let saved = unsafe { &*saved };
    if !try_enter(saved) {
        enter_slowly(saved);
    }
}

#[inline(never)]
extern "win64" fn enter_slowly(saved: &SavedRegisters) {
    with_registers_on_stack(saved, || before_instruction(saved));
}

/// The hook after the instruction, for when the thread has no lock to release.
unsafe extern "win64" fn leave(_: *const SavedRegisters) {
    let Some(thread) = thread::current_if_known() else { return };
    let Some((address, is_load)) = replayed(thread) else { return thread.replay.wake_after_fast_path() };
    let (_, line) = lines::at(lines::index_of(address));
    let is_done = shared_mappings::is_known_private(address)
        && !are_accesses_wanted()
        && (thread.replay.try_leave_wait_free(Kind::Atomic) || try_leave(thread, line, is_load));
    if is_done {
        thread.ordered_operation.replayed.set(Replayed::None);
    } else {
        leave_slowly();
    }
    replay::open_atomic_fast_path(thread);
}

/// The address of the instruction that has its turn, and whether it only reads.
#[inline(always)]
fn replayed(thread: &Thread) -> Option<(usize, bool)> {
    match thread.ordered_operation.replayed.get() {
        Replayed::None => None,
        what => Some((thread.ordered_operation.address.get(), what == Replayed::Load)),
    }
}

#[inline(always)]
fn set_replayed(thread: &Thread, address: usize, is_load: bool) {
    thread.ordered_operation.address.set(address);
    thread.ordered_operation.replayed.set(Replayed::of(is_load));
}

#[inline(never)]
extern "win64" fn leave_slowly() {
    complete();
}

#[inline(always)]
fn try_enter(saved: &SavedRegisters) -> bool {
    let address = atomics::operand(saved);
    let Some(thread) = thread::current_if_known() else { return false };
    if thread.passthrough.get() || !shared_mappings::is_known_private(address) {
        return false;
    }
    let is_load = atomics::only_reads(saved);
    let (lock, line) = lines::at(lines::index_of(address));
    if control::process_mode() == Mode::Replay {
        let has_turn = replay::try_enter_atomic(thread, atomics::instruction_pc(saved), &line.clock);
        if has_turn {
            set_replayed(thread, address, is_load);
            thread.ordered_operation.events.update(|count| count + 1);
        }
        return has_turn;
    }
    if atomics::spins(saved) || control::process_mode() != Mode::Record || opaque::is_on() || !marking::is_ready(thread)
    {
        return false;
    }
    if line.is_shared() {
        return is_load && try_shared_load(thread, line);
    }
    let Some(held) = lock.try_take() else { return false };
    note_handover(thread, line);
    // SAFETY: the line's lock is held until the instruction has run, or is released here.
    unsafe {
        let clock = &raw mut (*held).clock;
        let is_exclusive = !line.is_shared() && !line.bias.excludes(thread.index.get() + 1);
        let is_recorded =
            is_exclusive && (record::try_locked(clock, Kind::Atomic) || record::try_jump(clock, Kind::Atomic));
        if !is_recorded {
            lock.free();
            return false;
        }
    }
    line.note(thread.index.get(), is_load);
    hold(thread, core::ptr::from_ref(lock).addr());
    true
}

/// Counts a recorded event, and makes the stub clear the 32-bit word at `word` after the instruction.
#[inline(always)]
fn hold(thread: &Thread, word: usize) {
    thread.tally[Family::Atomic as usize].update(|count| count + 1);
    thread.ordered_operation.events.update(|count| count + 1);
    marking::count(thread);
    tls::set::<{ tls::ATOMIC_LOCK }>(word);
}

/// What a load of a shared line records on, since it must leave the line's own clock as it is.
#[inline(always)]
fn copy_of(clock: &ObjectClock) -> ObjectClock {
    ObjectClock { clock: AtomicU64::new(clock.clock.load(Acquire)), last: AtomicU64::new(clock.last.load(Acquire)) }
}

/// Records a load of a shared line, unless it needs a record. A writer waits meanwhile, and may hold
/// locks that the writing of a record needs.
#[inline(always)]
fn try_shared_load(thread: &Thread, line: &Line) -> bool {
    let reading = &thread.ordered_operation.announced;
    reading.swap(line.announcement(), SeqCst);
    // SAFETY: no other thread knows the copy.
    let is_recorded = line.is_shared() && unsafe { record::try_locked(&mut copy_of(&line.clock), Kind::Atomic) };
    if is_recorded {
        hold(thread, reading.as_ptr().addr());
    } else {
        reading.store(0, Release);
    }
    is_recorded
}

fn before_instruction(saved: &SavedRegisters) {
    if atomics::spins(saved) && control::mode() == Mode::Record {
        back_off(atomics::operand(saved));
    }
    let (address, pc) = (atomics::operand(saved), atomics::instruction_pc(saved));
    begin(address, atomics::only_reads(saved), pc);
    if Interest::OrderedAccesses.is_declared()
        && let Some(thread) = active_thread()
    {
        thread.ordered_operation.access.set(Some((pc, atomics::code(saved), address)));
    }
}

/// Backs off in a spin loop that polls for another thread's store. After many rounds the thread pauses, so that the
/// other thread can take the object's lock, and finally yields the CPU. A loop that goes through an array of atomics
/// has the same instructions, but does not come back to an `address`.
fn back_off(address: usize) {
    const SPINS_PER_PAUSE: u32 = 16;
    const SPINS_BEFORE_YIELD: u32 = 1024;
    let Some(thread) = active_thread() else { return };
    let (times, events) = thread.ordered_operation.spins.get();
    let now = thread.events();
    let polled = thread.ordered_operation.polled.get();
    thread.ordered_operation.polled.set([address, polled[0], polled[1], polled[2]]);
    let times = if now == events + 1 && polled.contains(&address) { times.saturating_add(1) } else { 0 };
    thread.ordered_operation.spins.set((times, now));
    for _ in 0..(times / SPINS_PER_PAUSE).min(SPINS_PER_PAUSE) {
        core::hint::spin_loop();
    }
    if times > SPINS_BEFORE_YIELD {
        syscall::sched_yield();
    }
}

/// Begins an event on the line of `address`.
pub(super) fn begin(address: usize, is_load: bool, pc: usize) {
    tls::set::<{ tls::ATOMIC_LOCK }>(0);
    let Some(thread) = active_thread() else { return };
    if control::mode() == Mode::Replay {
        match replayed_line(address) {
            Ok(line) => replay::enter_at(Kind::Atomic, pc, &line.clock),
            Err(_) => replay::enter_with_dependency(Kind::Atomic, pc),
        }
        // A signal handler may have run ordered instructions meanwhile.
        tls::set::<{ tls::ATOMIC_LOCK }>(0);
        thread.ordered_operation.events.update(|count| count + u64::from(lines::may_share()));
        return set_replayed(thread, address, is_load);
    }
    if record::header().is_null() {
        record::before_event();
    }
    marking::prepare(thread);
    if let Some(lock) = lines::among_processes(address) {
        // SAFETY: the object's lock is held until the instruction has run.
        unsafe { record::locked_no_signals(lock.take_among_processes(thread.tid.get()), Kind::Atomic) };
        return hold(thread, core::ptr::from_ref(lock).addr());
    }
    let (lock, line) = lines::at(lines::index_of(address));
    if is_load && line.is_shared() && try_shared_load(thread, line) {
        return;
    }
    // SAFETY: the line's lock is held until the instruction has run.
    unsafe { record_with_lock(thread, line, &raw mut (*lock.take()).clock, is_load) };
    hold(thread, core::ptr::from_ref(lock).addr());
}

/// # Safety
/// The thread must hold the lock of `line`, and `clock` must be its clock.
unsafe fn record_with_lock(thread: &Thread, line: &Line, clock: *mut ObjectClock, is_load: bool) {
    let mut user = thread.index.get() + 1;
    if is_load && line.is_shared() {
        user = bias::READERS;
        // SAFETY: no other thread knows the copy.
        unsafe { record::locked_no_signals(&mut copy_of(&line.clock), Kind::Atomic) };
    } else if line.is_shared() {
        line.make_exclusive();
        // SAFETY: guaranteed by the caller.
        unsafe { record::locked_after_all(clock, thread::clock_of_all(), Kind::Atomic) };
        line.note(thread.index.get(), is_load);
    } else {
        if line.bias.excludes(user) {
            line.make_exclusive();
        }
        note_handover(thread, line);
        // SAFETY: guaranteed by the caller.
        unsafe { record::locked_no_signals(clock, Kind::Atomic) };
        line.note(thread.index.get(), is_load);
    }
    if thread.events().is_multiple_of(CHECK_INTERVAL) {
        line.bias.sample(user);
    }
}

/// Called with the lock of `line`, before an event that has it to itself.
#[inline(always)]
fn note_handover(thread: &Thread, line: &Line) {
    if line.clock.last.load(Relaxed) != thread_tag(thread.index.get()) {
        line.bias.forget_samples();
    }
}

/// The line of `address` in a replay, if that follows the recording's table. Otherwise the clock to use instead.
///
/// Objects must share a clock exactly if they did in the recording. Otherwise the clock would not show
/// whose turn it is.
fn replayed_line(address: usize) -> Result<&'static Line, &'static ObjectClock> {
    if let Some(exact) = object_clock::exact_clock_at(address & !(LINE_BYTES - 1)) {
        Err(exact)
    } else if let Some(lock) = lines::among_processes(address) {
        // SAFETY: these locks are only taken during recording.
        Err(unsafe { lock.unguarded() })
    } else if lines::may_share() {
        Ok(lines::at(lines::index_of(address)).1)
    } else {
        Err(lines::clock_before_18(address))
    }
}

/// Completes the event that [`begin`] began, after its instruction.
pub(super) fn complete() {
    // SAFETY: the pointer is null, or leads to a line's lock or to the thread's announcement. Neither is ever freed.
    if let Some(word) = unsafe { (tls::get::<{ tls::ATOMIC_LOCK }>() as *const AtomicU32).as_ref() } {
        tls::set::<{ tls::ATOMIC_LOCK }>(0);
        return word.store(0, Release);
    }
    let Some(thread) = thread::current_if_known() else { return };
    let Some((address, is_load)) = replayed(thread) else { return };
    thread.ordered_operation.replayed.set(Replayed::None);
    // The thread still has the turn.
    if let Some((pc, code, address)) = thread.ordered_operation.access.take() {
        Action::OrderedAccess(pc, code, address).report();
    }
    let line = match replayed_line(address) {
        Ok(line) if !thread.replay.follows_derived_order() => line,
        Ok(Line { clock, .. }) | Err(clock) => return replay::leave(Kind::Atomic, &[clock], false),
    };
    if line.is_shared() && is_load {
        return replay::leave_untouched(Kind::Atomic, &line.clock);
    }
    line.note(thread.index.get(), is_load);
    replay::leave(Kind::Atomic, &[&line.clock], false);
}

/// The fast path of [`complete`] in a replay by timestamps.
#[inline(always)]
fn try_leave(thread: &Thread, line: &Line, is_load: bool) -> bool {
    if !replay::may_leave_quickly(thread) {
        return false;
    }
    if line.is_shared() {
        if is_load {
            replay::leave_quickly(thread, None);
        }
        return is_load;
    }
    line.note(thread.index.get(), is_load);
    replay::leave_quickly(thread, Some(&line.clock));
    true
}
