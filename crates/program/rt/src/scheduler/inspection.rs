//! Reports the memory accesses around a few context switches of a replay, for `relive hunt --why`.
//!
//! Shortly before the first switch every access becomes a point. An instruction stops being one after [`HITS_MAX`]
//! executions, so a long loop costs little. The counts start again near each switch. Everything here runs natively.

use super::policy;
use crate::state::control;
use crate::state::thread::Thread;
use crate::tools::dbi;
use crate::upcalls::{Action, functions};
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize};
use relive_dbi::Context;
use relive_trace::control::scheduler::{Inspection, option};

/// The reports begin this many ticks before a switch.
const TICKS_BEFORE: u64 = 500;
const HITS_MAX: u16 = 1000;
/// The counts start again in this many runs after a switch.
const RUNS_AFTER: u64 = 8;
/// The reports end after this many stops since the counts last started.
const STOPS_MAX: u64 = 300_000;
const SLOTS: usize = 1 << 16;

static HITS: [AtomicU16; SLOTS] = [const { AtomicU16::new(0) }; SLOTS];
static STOPS_LEFT: AtomicU64 = AtomicU64::new(0);
/// The index of the next switch, and whether it is near.
static NEXT: AtomicUsize = AtomicUsize::new(0);
static IS_NEAR: AtomicBool = AtomicBool::new(false);
/// The ticket of the current run, and of the last one in which the counts start again.
static TICKET: AtomicU64 = AtomicU64::new(0);
static LAST_FRESH_TICKET: AtomicU64 = AtomicU64::new(0);

fn request() -> &'static Inspection {
    &control::control_block().scheduler.inspection
}

#[inline]
fn is_on() -> bool {
    policy::has_option(option::INSPECTS) && request().process.load(Relaxed) == control::process()
}

fn next_switch() -> Option<[u64; 5]> {
    let switches = request().switches.get(..request().switch_count.load(Relaxed) as usize)?;
    Some(switches.get(NEXT.load(Relaxed))?.each_ref().map(|word| word.load(Relaxed)))
}

fn flush_all() {
    dbi::flush(&(0..1 << 47));
}

fn restart_counts() {
    for hits in &HITS {
        hits.store(0, Relaxed);
    }
    STOPS_LEFT.store(STOPS_MAX, Relaxed);
    flush_all();
}

fn pass_switch(context: Option<&Context>) {
    Action::PassesSwitch(context).report();
    NEXT.fetch_add(1, Relaxed);
    IS_NEAR.store(false, Relaxed);
    LAST_FRESH_TICKET.store(TICKET.load(Relaxed) + RUNS_AFTER, Relaxed);
}

/// Whether the instruction at `address`, if it accesses memory, is a point.
pub(super) fn is_point(address: u64) -> bool {
    STOPS_LEFT.load(Relaxed) > 0 && HITS[address as usize % SLOTS].load(Relaxed) < HITS_MAX && is_on()
}

/// Whether the next switch is at `address`. A thread that is not preempted there must stop too.
pub(super) fn is_breakpoint(address: u64) -> bool {
    IS_NEAR.load(Relaxed) && next_switch().is_some_and(|[.., ip]| ip == address)
}

/// The ticket of the thread's run, and its ticks since that began.
pub fn position_in_run(thread: &Thread) -> [u64; 2] {
    [TICKET.load(Relaxed), thread.serial.progress().ticks().saturating_sub(thread.serial.run_start.get())]
}

/// Called when the thread begins the run with this ticket.
pub(super) fn run_begins(thread: &Thread, ticket: u64) {
    if !is_on() {
        return;
    }
    TICKET.store(ticket, Relaxed);
    thread.serial.last_stop.take();
    while next_switch().is_some_and(|[wanted, ..]| wanted < ticket) {
        pass_switch(None);
    }
    if (1..=LAST_FRESH_TICKET.load(Relaxed)).contains(&ticket) {
        restart_counts();
    }
    let start = match next_switch() {
        Some([wanted, ticks, ..]) if wanted == ticket => {
            thread.serial.run_start.get() + ticks.saturating_sub(TICKS_BEFORE)
        }
        _ => u64::MAX,
    };
    thread.serial.progress().stop_by(start);
}

/// Called at each stop, before the scheduler acts on it.
pub(super) fn before_stop(thread: &Thread, context: &Context) {
    if !is_on() {
        return;
    }
    let Some([_, run_ticks, anchors, ticks, ip]) = next_switch().filter(|&[ticket, ..]| ticket == TICKET.load(Relaxed))
    else {
        return;
    };
    let now = thread.serial.progress().ticks() - thread.serial.run_start.get();
    if now + TICKS_BEFORE >= run_ticks && !IS_NEAR.swap(true, Relaxed) {
        thread.serial.progress().stop_by(u64::MAX);
        restart_counts();
    }
    let position = (thread.serial.anchors.get(), thread.serial.ticks());
    // A wait ends no run if no other thread has run meanwhile.
    let is_reached =
        if ip == 0 { position > (anchors, ticks) } else { (position, context.ip) >= ((anchors, ticks), ip) };
    if is_reached {
        pass_switch((ip != 0).then_some(context));
        restart_counts();
    }
}

/// Called after each stop, when the thread is about to execute the instruction.
pub(super) fn after_stop(thread: &Thread, context: &Context) {
    let stops_left = STOPS_LEFT.load(Relaxed);
    if stops_left == 0 || !is_on() || !thread.serial.is_new_stop(context.ip) {
        return;
    }
    // The observed function reports its operation. Its own accesses would only bury that, as would those of lazy binding.
    if !functions::is_inside() && !functions::is_in_loader(context.ip) {
        Action::Executes(context).report();
    }
    STOPS_LEFT.store(stops_left - 1, Relaxed);
    let hits = &HITS[context.ip as usize % SLOTS];
    hits.store(hits.load(Relaxed).saturating_add(1), Relaxed);
    if stops_left == 1 {
        flush_all();
    } else if hits.load(Relaxed).is_multiple_of(HITS_MAX) {
        dbi::flush(&(context.ip..context.ip + 1));
    }
}
