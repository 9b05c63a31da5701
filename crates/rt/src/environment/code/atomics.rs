//! The `atomics` level: every atomic read-modify-write instruction is an event.
//!
//! Programs use such instructions for locks and counters that they implement without a library. In code mapped from
//! files, each one is patched to run between two hooks (`atomics`). As for every event, the timestamp is
//! taken while the effect is exclusive. During recording, a lock chosen by the operand's address is held from the first
//! hook to the second and guards the clock. In replay the first hook waits for the turn and the second completes the
//! event. Racy accesses that `--learn` chose to order are treated the same way.
//!
//! An object in process-shared memory is one object for all processes. Its lock and clock are in the control block, and
//! if a holder is killed between the two hooks, the next thread takes over the lock.
//!
//! libc and the dynamic loader are not patched: their atomics are internal, and their functions are ordered as a whole.
//! Generated code is not patched either, because there is no way to know when it is complete.

mod declared;
pub mod sites;

use crate::environment::dispatch::active_thread;
use crate::gate::observer::Interest;
use crate::gate::operation::Action;
use crate::gate::{record, replay};
use crate::state::control::{self, Mode};
use crate::state::object_clock::{self, ObjectClock};
use crate::state::{log, shared_mappings, thread};
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::Ordering;
use relive_order::{Family, Kind};
use relive_patch::analysis::functions::{CodeAnalysis, File};
use relive_patch::atomics::{self, AtomicInsnLock, Site};
use relive_patch::nondet::is_libc;
use relive_patch::rewrite::saved_regs::SavedRegisters;
use relive_sys::abi::tls;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::syscall;
use relive_trace::accesses::key;
use relive_trace::control::{ACCESSES_MAX, flag};

/// Each aligned range of this size, a cache line, is one object. An access that crosses into the next line is ordered
/// by the first line only. Few accesses do, and the hardware transfers a line as a whole anyway.
const OBJECT_BYTES: usize = 64;
const CLOCKS: usize = 1 << 12;

/// The recording's object clocks, each with its last accessor, indexed by a hash of the address. A collision only adds
/// order.
static TABLE: [AtomicInsnLock<ObjectClock>; CLOCKS] = [const { AtomicInsnLock::new(ObjectClock::new()) }; CLOCKS];

/// Whether atomic instructions are events in this session.
pub(crate) fn are_ordered() -> bool {
    control::has_flag(flag::ATOMICS)
}

/// Patches the atomic instructions in `range`, which maps `file` from `offset`, if they are events.
///
/// # Safety
/// As for [`atomics::patch_sites`].
pub(crate) unsafe fn patch(range: &Range<usize>, file: &File, offset: usize) {
    let is_own = range.contains(&(enter as *const () as usize));
    if !are_ordered() || is_own || is_libc(file.descriptor()) {
        return;
    }
    let range = &file.clip_to_file(range, offset);
    let mut known = CodeAnalysis::of(file);
    let Some(code) = known.bytes().get(offset..offset + range.len()) else { return };
    let ordered = ordered(known.bytes(), file.descriptor(), offset..offset + code.len());
    // The additional ordered accesses are part of the cache key.
    let variant = ordered.iter().map(|&at| at as u64);
    let sites = sites::cached(file, code, offset, variant, || find(code, offset, &mut known, &ordered));
    // SAFETY: guaranteed by the caller.
    let changed = unsafe { atomics::patch_sites(range.start, code, &sites, sites::traps(), [enter, leave]) };
    if changed.breakpoints > 0 {
        log::line(format_args!(
            "breakpoints prevent the ordering of {} instructions; move those breakpoints to the next line",
            changed.breakpoints
        ));
    }
}

/// Finds the instructions to order in `code`, which starts at `offset` of its file, and how to patch each.
fn find(code: &[u8], offset: usize, known: &mut CodeAnalysis<'_>, ordered: &[usize]) -> Vec<Site> {
    let mut sites: Vec<Site> = Vec::new();
    atomics::find(code, offset, known, |site| sites.push(site));
    atomics::at(code, offset, known, ordered.iter().copied(), |site| sites.push(site));
    sites::with_safe_windows(sites, code, offset, known)
}

/// The sorted offsets, relative to `part`, of the file's accesses that `--learn` chose to order or that its debug
/// information declares atomic.
pub fn ordered(file: &[u8], descriptor: u32, part: Range<usize>) -> Vec<usize> {
    const BITS: usize = u64::BITS as usize;
    let session = &control::control_block().accesses;
    let all = &session.list[..(session.count as usize).min(ACCESSES_MAX)];
    let key = key(file.len() as u64, file);
    let from = |at: usize| all.partition_point(|&known| known < [key, at as u64]);
    let here = from(part.start)..from(part.end);
    for index in here.clone() {
        session.mapped[index / BITS].fetch_or(1 << (index % BITS), Ordering::Relaxed);
    }
    let mut found: Vec<usize> = all[here].iter().map(|&[_, at]| at as usize - part.start).collect();
    let mut is_sorted = true;
    declared::each(key, descriptor, |at| {
        if part.contains(&(at as usize)) {
            found.push(at as usize - part.start);
            is_sorted = false;
        }
    });
    if !is_sorted {
        found.sort_unstable();
        found.dedup();
    }
    found
}

/// Forgets the patches in `range`, which was unmapped or replaced.
pub(crate) fn forget(range: &Range<usize>) {
    atomics::forget(range);
}

fn clock_of(object: usize) -> usize {
    slot_of(object as u64, CLOCKS)
}

/// Hashes an object to one of `count` slots. `count` must be a power of two.
const fn slot_of(object: u64, count: usize) -> usize {
    let hash = (object / OBJECT_BYTES as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    (hash >> (u64::BITS - count.trailing_zeros())) as usize
}

/// The hook before the instruction. It runs on the runtime stack, because recording and replay take different paths.
unsafe extern "C" fn enter(saved: *mut SavedRegisters) {
    // SAFETY: the stub passes the registers that it saved.
    runtime_stack::with(|| before_instruction(unsafe { &*saved }));
}

fn before_instruction(saved: &SavedRegisters) {
    if atomics::spins(saved) && control::mode() == Mode::Record {
        back_off();
    }
    begin(atomics::operand(saved), || atomics::instruction_pc(saved));
    if Interest::OrderedAccesses.is_declared()
        && let Some(thread) = active_thread()
    {
        thread.ordered_operation.access.set(Some((
            atomics::instruction_pc(saved),
            atomics::code(saved),
            atomics::operand(saved),
        )));
    }
}

/// Backs off in a spin loop that polls for another thread's store. After many rounds the thread pauses, so that the
/// other thread can take the object's lock, and finally yields the CPU.
fn back_off() {
    const SPINS_PER_PAUSE: u32 = 16;
    const SPINS_BEFORE_YIELD: u32 = 1024;
    let Some(thread) = active_thread() else { return };
    let (times, events) = thread.ordered_operation.spins.get();
    let now = thread.events();
    let times = if now == events + 1 { times.saturating_add(1) } else { 0 };
    thread.ordered_operation.spins.set((times, now));
    for _ in 0..(times / SPINS_PER_PAUSE).min(SPINS_PER_PAUSE) {
        core::hint::spin_loop();
    }
    if times > SPINS_BEFORE_YIELD {
        syscall::sched_yield();
    }
}

/// An event on the futex word at `address`, before or after the `futex` call at `pc`.
pub(crate) fn futex_event(address: usize, place: usize) {
    if are_ordered() {
        begin(address, || place);
        complete();
    }
}

fn begin(address: usize, pc: impl FnOnce() -> usize) {
    tls::set::<{ tls::ATOMIC_LOCK }>(0);
    let Some(thread) = active_thread() else { return };
    let object = address & !(OBJECT_BYTES - 1);
    if control::mode() == Mode::Replay {
        replay::enter_with_dependency(Kind::Atomic, pc());
        thread.ordered_operation.object.set(Some(object));
        return;
    }
    if record::header().is_null() {
        record::before_event();
    }
    thread.tally[Family::Atomic as usize].set(thread.tally[Family::Atomic as usize].get() + 1);
    let (held, cell) = match shared_mappings::shared_offset(object) {
        None => (&TABLE[clock_of(object)], TABLE[clock_of(object)].take()),
        Some(pc) => (shared_line(pc), shared_line(pc).take_among_processes(thread.tid.get())),
    };
    // SAFETY: the object's lock is held until the instruction has run.
    unsafe { record::locked_no_signals(cell, Kind::Atomic) };
    tls::set::<{ tls::ATOMIC_LOCK }>(core::ptr::from_ref(held).addr());
}

/// The hook after the instruction, for when no lock is held. It runs on the runtime stack if there is one.
unsafe extern "C" fn leave(_: *mut SavedRegisters) {
    complete();
}

fn complete() {
    let held = tls::get::<{ tls::ATOMIC_LOCK }>() as *const AtomicInsnLock<ObjectClock>;
    // SAFETY: the pointer is null or refers to an object's lock, which is never freed.
    if let Some(held) = unsafe { held.as_ref() } {
        tls::set::<{ tls::ATOMIC_LOCK }>(0);
        // SAFETY: this thread took the lock, and has not reached the point where the stub releases it.
        unsafe { held.free() };
    } else if let Some(thread) = thread::current_if_known()
        && let Some(object) = thread.ordered_operation.object.take()
    {
        // The thread still has the turn.
        if let Some((place, code, address)) = thread.ordered_operation.access.take() {
            Action::OrderedAccess(place, code, address).report();
        }
        replay::leave(Kind::Atomic, &[cell(object)], false);
    }
}

/// An object's clock in replay. Objects must share a clock exactly if they did in the recording. Otherwise replay could
/// reach unrelated objects in another order, and would save that order as the derived order.
fn cell(object: usize) -> &'static ObjectClock {
    let held = || shared_mappings::shared_offset(object).map_or(&TABLE[clock_of(object)], shared_line);
    // SAFETY: these locks are only taken during recording.
    object_clock::exact_clock_at(object).unwrap_or_else(|| unsafe { held().unguarded() })
}

/// The lock and clock for the given offset in process-shared memory.
fn shared_line(place: u64) -> &'static AtomicInsnLock<ObjectClock> {
    let lines = &control::control_block().lines;
    let found = &lines[slot_of(place, lines.len())];
    // SAFETY: a `Held<Cell>` is a word followed by a `ObjectClock`, the layout of a `SharedLine` (asserted below). The
    // line lives as long as the control block, and zero is the initial value of both.
    unsafe { &*core::ptr::from_ref(found).cast::<AtomicInsnLock<ObjectClock>>() }
}

const _: () = {
    use core::mem::offset_of;
    use relive_trace::control::SharedLine;
    assert!(
        size_of::<SharedLine>() == size_of::<AtomicInsnLock<ObjectClock>>()
            && align_of::<SharedLine>() == align_of::<AtomicInsnLock<ObjectClock>>()
    );
    assert!(
        offset_of!(SharedLine, holder) == 0
            && offset_of!(SharedLine, clock) == AtomicInsnLock::<ObjectClock>::VALUE_OFFSET
    );
    assert!(offset_of!(SharedLine, last) == offset_of!(SharedLine, clock) + offset_of!(ObjectClock, last));
};

/// Called when a thread faults at `pc`. If `pc` is in a stub, returns the original address of the instruction, and
/// completes its event if it has one.
pub(crate) fn on_fault(pc: usize) -> Option<usize> {
    let original = atomics::original(pc)?;
    // The other instructions that were relocated with it hold no lock.
    if atomics::is_ordered(pc) {
        if let Some(thread) = thread::current_if_known() {
            thread.ordered_operation.access.set(None);
        }
        complete();
    }
    Some(original)
}

/// Releases the object locks that other threads of the parent held.
///
/// # Safety
/// Call only in a fork child while it has one thread, which must not be inside an ordered instruction.
pub(crate) unsafe fn reset_after_fork() {
    if are_ordered() {
        // Write only to locks that are taken, so that the unused pages of the table stay unallocated.
        for lock in TABLE.iter().filter(|lock| lock.is_taken()) {
            // SAFETY: guaranteed by the caller.
            unsafe { lock.free() };
        }
    }
}
