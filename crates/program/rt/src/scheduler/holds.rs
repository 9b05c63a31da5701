//! Orders the racing accesses of a driven replay, as `relive replay --search` asks or has found out.
//!
//! A thread stops before each racing instruction. If the launcher has a hold for that access, the thread lets the others run
//! until the hold ends. Nothing depends on time. `docs/internals/search.md` describes the design.

mod conflicts;
pub(crate) mod stalls;

use super::queue::Queue;
use super::{debugger, driven, recording};
use crate::state::control;
use crate::state::thread::Thread;
use crate::upcalls;
use core::sync::atomic::Ordering::Relaxed;
use relive_dbi::{Context, MemoryOperand};
use relive_order::Kind;
use relive_sys::sync::lock::Lock;
use relive_trace::control::search::{Access, Hold, LOGGED_KINDS, Logged, SITES_MAX, Search, THREAD_LOGS, Until, mode};

/// The most threads that are held at a time. A further one does not wait.
const HELD_MAX: usize = 64;
/// Accesses conflict if their first bytes lie in one aligned block of this size.
const GRAIN_BYTES: u64 = 4;

/// What an access does.
#[derive(Clone, Copy)]
struct Effect {
    location: u64,
    is_write: bool,
}

/// A thread that waits before an access.
#[derive(Clone, Copy)]
struct Held {
    hold: Hold,
    effect: Effect,
    has_met_conflict: bool,
}

/// The held threads, without gaps. Only the thread whose run it is takes these locks.
static HELD: Lock<[Option<Held>; HELD_MAX]> = Lock::new([None; HELD_MAX]);
static OPERANDS: Lock<[Option<MemoryOperand>; SITES_MAX]> = Lock::new([None; SITES_MAX]);

#[inline(always)]
fn search() -> &'static Search {
    &control::control_block().search
}

/// Whether this process follows holds.
#[inline]
pub(crate) fn is_on() -> bool {
    driven::is_driven() && are_followed()
}

/// Whether it will do so once it has threads.
#[inline(always)]
pub(crate) fn are_followed() -> bool {
    search().mode.load(Relaxed) != mode::OFF
}

/// Whether this replay is an attempt of a search.
#[inline(always)]
pub(crate) fn is_attempt() -> bool {
    search().mode.load(Relaxed) == mode::TRIES
}

/// Called before `thread` counts an event.
#[inline(always)]
pub(crate) fn note_event(thread: &Thread, kind: Kind) {
    if is_attempt() {
        let log = &search().kinds[thread.index.get() as usize % THREAD_LOGS];
        log[thread.replay.events() as usize % LOGGED_KINDS].store(kind as u8, Relaxed);
    }
}

/// The most ticks in a slice of `thread`.
pub(super) fn slice_limit(thread: &Thread) -> u64 {
    const SHORT_TICKS: u64 = 1 << 10;
    if search().slow_thread.load(Relaxed) == thread.index.get() + 1 { SHORT_TICKS } else { u64::MAX }
}

/// Whether the instruction races in any process. A fork child inherits its parent's translations.
pub(super) fn is_site(address: u64) -> bool {
    search().sites.find(&[address]).is_some() && !is_ordered(address)
}

/// Whether the instruction is an event of the atomics level, and so has its recorded order anyway. Solutions of
/// formats before 18 count such instructions.
fn is_ordered(address: u64) -> bool {
    !control::quirks().has_exclusive_atomics && relive_patch::atomics::stub_for_trap(address as usize).is_some()
}

/// Whether [`is_site`] holds for any address.
pub(super) fn has_sites() -> bool {
    search().sites.all().next().is_some()
}

/// Called in a fork child, which has none of the held threads.
pub(super) fn forked() {
    if is_on() {
        HELD.lock().fill(None);
    }
}

/// What the next instruction does, if it is a racing one.
fn effect(context: &Context) -> Option<Effect> {
    let (index, [.., group]) = search().sites.find(&[context.ip, control::process().into()])?;
    if is_ordered(context.ip) {
        return None;
    }
    let operand = *OPERANDS.lock()[index].get_or_insert_with(|| MemoryOperand::at(context.ip));
    let address = operand.address(context).filter(|_| group == 0);
    Some(Effect { location: address.map_or(group, |it| it / GRAIN_BYTES), is_write: operand.may_be_written() })
}

/// Called natively at each stop. A debugger's single step stops at a racing instruction without passing its point.
pub(super) fn at_stop(thread: &Thread, context: &Context) {
    let Some(effect) = effect(context).filter(|_| thread.serial.is_new_stop(context.ip)) else { return };
    let slot = &control::turns()[thread.index.get() as usize];
    let (events, steps) = slot.reached();
    let access = Access { thread: thread.index.get(), events, number: steps / 2, ip: context.ip };
    let clock = debugger::now();
    access.publish(slot, false);
    // A slice that ended between two racing accesses would give them an unlikely order.
    let is_due = access.number == 0 && recording::has_used_half_slice(thread);
    if stalls::at_access(thread, effect.is_write) || is_due {
        pass_run(thread, context);
        stalls::has_yielded(thread);
    }
    while let Some(released) = first_released() {
        driven::prefer(thread, released);
        pass_run(thread, context);
    }
    let is_latest = hold_of(thread, access)
        .is_some_and(|hold| wait(thread, context, Held { hold, effect, has_met_conflict: false }));
    access.publish(slot, true);
    stalls::makes_access(effect.is_write);
    for held in HELD.lock().iter_mut().map_while(Option::as_mut) {
        held.has_met_conflict |= held.effect.location == effect.location && (held.effect.is_write || effect.is_write);
    }
    if is_attempt() {
        conflicts::log(&Logged { access, clock, is_write: effect.is_write, is_latest }, effect.location);
    }
}

fn hold_of(thread: &Thread, access: Access) -> Option<Hold> {
    let Some((_, row)) = search().holds.find(&access.words()) else {
        return (thread.serial.always_held.get() == access.ip).then_some(Hold { access, until: Until::Idle });
    };
    let hold = Hold::of(row);
    if hold.until == Until::IdleEachTime {
        thread.serial.always_held.set(access.ip);
    }
    Some(hold)
}

/// Lets another thread run. Returns `false` if none can.
fn pass_run(thread: &Thread, context: &Context) -> bool {
    recording::has_rival(thread) && {
        debugger::preempts(thread, context);
        driven::yield_to_rival(thread)
    }
}

impl Held {
    fn is_released(&self) -> bool {
        match self.hold.until {
            Until::Idle | Until::IdleEachTime => false,
            Until::Conflict => self.has_met_conflict,
            Until::Made(other) => {
                control::turns().get(other.thread as usize).is_none_or(|slot| slot.reached() >= other.step(true))
            }
        }
    }
}

/// A thread whose hold has ended. Its access comes before any other.
fn first_released() -> Option<u32> {
    HELD.lock().iter().map_while(Option::as_ref).find(|held| held.is_released()).map(|held| held.hold.access.thread)
}

fn is_held(thread: u32) -> bool {
    HELD.lock().iter().map_while(Option::as_ref).any(|held| held.hold.access.thread == thread && !held.is_released())
}

/// Lets the other threads run until the hold ends. Returns whether it has ended because none could go on.
fn wait(thread: &Thread, context: &Context, held: Held) -> bool {
    match HELD.lock().iter_mut().find(|entry| entry.is_none()) {
        Some(free) if !held.is_released() => *free = Some(held),
        _ => return false,
    }
    upcalls::release_timed_waiters();
    // If all threads wait, the hold that says least gives way first.
    let patience = match held.hold.until {
        Until::Idle | Until::IdleEachTime => 1,
        Until::Conflict => 2,
        Until::Made(_) => 3,
    };
    stalls::note_progress();
    while is_held(thread.index.get()) && pass_run(thread, context) {
        let threads = Queue::lock(thread.tid.get()).runnable().count() as u64;
        if stalls::count_idle_round() > patience * 3 * threads {
            break;
        }
    }
    stalls::note_progress();
    let gives_way = is_held(thread.index.get());
    let mut all = HELD.lock();
    if let Some(index) = all.iter().position(|entry| entry.is_some_and(|it| it.hold == held.hold)) {
        all[index] = None;
        all[index..].rotate_left(1);
    }
    gives_way
}
