//! Orders the threads of a rank by an order trace while a self-contained trace of the rank is recorded.
//!
//! Such a recording is an ordinary one, with events of its own for the heap, for mappings and for I/O. The guide
//! ignores those, and counts the events that the order trace has too. Before a thread acquires something, it waits for
//! its turn by the order trace's timestamps. Attempts that failed there fail again. Releases need not wait.
//!
//! Events of the families libc, atomic and MPI exist in both kinds, so an interceptor says which ones count:
//! [`gate::imposed::announce`]. A process with one thread needs no guide, unless the order trace has values that it observed.
//!
//! A self-contained trace that holds the order marks the events that count in its MPI log, from the process's first
//! thread or observed value on. The launcher removes the others before it derives a trace.

use super::{Role, divergence, holds_order, library, lifecycle, log, per_thread, records_order, role};
use core::cell::Cell;
use core::sync::atomic::Ordering;
use relive_order::kind::Family;
use relive_order::{CheckHash, Kind};
use relive_rt::environment::observed;
use relive_rt::gate;
use relive_rt::gate::imposed::Attempt;
use relive_rt::gate::replay::cursor::Cursor;
use relive_rt::gate::replay::turn::{self, EarlyWake, SkipDiverged};
use relive_rt::scheduler::outside;
use relive_rt::state::thread::{self, Thread};
use relive_rt::state::{control, slow_path};
use relive_sys::abi::tls;
use relive_trace::control::rank::option;
use relive_trace::control::{TurnSlot, cause, flag, turn as state};
use relive_trace::mpi::entry::Entry;
use relive_trace::record::Record;

/// One thread's position in the order trace.
#[derive(Debug)]
pub(crate) struct Guide {
    slot: &'static TurnSlot,
    jumps: Cursor,
    results: Cursor,
    events: Cell<u64>,
    total: u64,
    /// The timestamp of the next event; `u64::MAX` after the last.
    next_time: Cell<u64>,
    hash: Cell<CheckHash>,
    /// Calls of `pthread_once` since the last event that counted.
    once_calls: Cell<u64>,
}

impl Guide {
    fn look_ahead(&self, clock: u64) {
        self.next_time.set(match self.jumps.at(self.events.get()) {
            _ if self.events.get() == self.total => u64::MAX,
            Some(Record::ClockJump { extra }) => clock + 1 + extra,
            _ => clock + 1,
        });
        turn::publish(self.slot, self.next_time.get(), self.events.get(), false);
    }

    /// The first record before the next event that `wanted` accepts. Earlier records are consumed; this one is not.
    fn find<T>(&self, wanted: impl Fn(Record) -> Option<T>) -> Option<T> {
        let found = self.results.all_at(self.events.get()).position(|record| wanted(record).is_some())?;
        (0..found).for_each(|_| self.results.advance());
        self.results.at(self.events.get()).and_then(wanted)
    }

    /// Does not return if the thread has no event left, or if the recording has a signal or a cancellation here.
    fn check_next(&self, pc: usize) {
        let is_asynchronous = |record| matches!(record, Record::Signal { .. } | Record::Cancelled { .. });
        let is_interrupted = self.results.all_at(self.events.get()).any(is_asynchronous);
        if is_interrupted && control::control_block().rank.reached_end.load(Ordering::Acquire) == 0 {
            let text = "a thread of this rank was cancelled or ran a signal handler, which only `relive record --messages` \
                        can put into a self-contained trace";
            divergence::impossible(pc, format_args!("{text}"));
        }
        if is_interrupted || self.events.get() == self.total {
            lifecycle::park(pc);
        }
    }
}

/// Whether the calling thread's events are guided or marked at present.
#[inline]
fn is_counting() -> bool {
    tls::get::<{ tls::SLOW_PATH }>() & slow_path::GUIDED != 0
}

/// Whether this recording marks the events that count. That takes each event off its fast path.
fn marks_events() -> bool {
    role() == Role::RecordContained && records_order() && !library::has_option(option::LACKS_THREAD_ORDER)
}

/// The calling thread's guide, if it has one.
#[inline]
fn guide() -> Option<&'static Guide> {
    if !is_counting() {
        return None;
    }
    super::STATE.of(thread::current_if_known()?).guide.get()
}

/// Starts to guide the first thread of a process.
pub(super) fn begin_process() {
    if let Some(thread) = thread::current_if_known() {
        prepare_thread(thread);
        thread_starts();
        if holds_order() {
            slow_path::clear(slow_path::GUIDED);
        }
    }
}

/// Called before the calling thread creates a thread or observes a value. From then on its events count.
pub(super) fn order_begins() {
    if !holds_order() {
        return;
    }
    let Some(thread) = thread::current_if_known() else { return };
    if marks_events() || super::STATE.of(thread).guide.get().is_some() {
        slow_path::raise(slow_path::GUIDED);
    }
}

/// Runs `work`, whose events the order trace lacks.
pub(super) fn unguided<R>(work: impl FnOnce() -> R) -> R {
    if !is_counting() {
        return work();
    }
    slow_path::clear(slow_path::GUIDED);
    let result = work();
    slow_path::raise(slow_path::GUIDED);
    result
}

/// Completes the calling thread's next event of the order trace.
pub(super) fn complete(kind: Kind) {
    let Some(guide) = guide() else { return };
    guide.check_next(0);
    let (events, hash) = (guide.events.get(), guide.hash.get());
    if guide
        .find(|record| {
            matches!(record, Record::Hash(recorded) if !hash.has_kinds_of(CheckHash(recorded))).then_some(())
        })
        .is_some()
    {
        gate::divergence::diverge_plain(cause::HASH, thread::current().index.get(), Some(kind), events, 0);
    }
    while guide.results.at(events).is_some() {
        guide.results.advance();
    }
    if guide.jumps.at(events).is_some() {
        guide.jumps.advance();
    }
    guide.events.set(events + 1);
    guide.hash.set(guide.hash.get().then(kind));
    guide.once_calls.set(0);
    guide.look_ahead(guide.next_time.get());
}

/// Called after the recording has recorded an event of `kind`. Advances the guide if the order trace has that event
/// too.
#[cold]
pub(super) fn recorded(kind: Kind) {
    let Some(thread) = thread::current_if_known() else { return };
    let is_ambiguous = matches!(kind.family(), Family::Libc | Family::Atomic | Family::Mpi) || kind == Kind::Deliver;
    if !per_thread().is_announced.take() && is_ambiguous {
        return;
    }
    if role() == Role::Derive {
        return complete(kind);
    }
    let before = per_thread().ordered_events.replace(thread.events());
    log::append(&Entry::Ordered(thread.events().saturating_sub(before + 1)));
}

/// A new thread gets the index that it has in the order trace.
pub(super) fn index_of_child(parent: u32, child_number: u32) -> Option<u32> {
    let control = control::control_block();
    let is_guided = control::has_flag(flag::GUIDED) && parent < control.thread_count;
    is_guided.then(|| control::plan().child(parent, child_number)).flatten()
}

/// Prepares a thread before the event of its creation, so that no later event can overtake its first one.
pub(super) fn prepare_thread(thread: &Thread) {
    if role() != Role::Derive {
        return;
    }
    let Some(slot) = control::turns().get(thread.index.get() as usize) else { return };
    let (plan, control) = (control::plan(), control::control_block());
    let recorded = plan.thread(thread.index.get());
    let is_sibling = |other| other != thread.index.get() && plan.thread(other).process == recorded.process;
    let stream = plan.stream(recorded);
    let is_needed = (0..control.thread_count).any(is_sibling) || observed::occurs_in(stream);
    if is_needed && !library::has_option(option::LACKS_THREAD_ORDER) {
        let guide = super::STATE.of(thread).guide.get_or_init(|| Guide {
            slot,
            jumps: Cursor::new(stream, |record| matches!(record, Record::ClockJump { .. })),
            results: Cursor::new(stream, |record| !relive_rt::gate::replay::cursor::is_order(record)),
            events: Cell::new(0),
            total: recorded.events,
            next_time: Cell::new(0),
            hash: Cell::new(CheckHash(0)),
            once_calls: Cell::new(0),
        });
        guide.look_ahead(recorded.start_clock);
    }
    slot.state.store(state::RUNNING, Ordering::Release);
    control.created_below.fetch_max(thread.index.get() + 1, Ordering::AcqRel);
    control.created_count.fetch_add(1, Ordering::AcqRel);
}

/// Starts to guide the calling thread, which was prepared.
pub(super) fn thread_starts() {
    if marks_events() {
        slow_path::raise(slow_path::GUIDED);
    }
    if role() != Role::Derive {
        return;
    }
    let Some(slot) = super::turn_slot() else { return };
    let thread = thread::current();
    slot.pid.store(control::pid(), Ordering::Relaxed);
    slot.tid.store(thread.tid.get(), Ordering::Release);
    if super::STATE.of(thread).guide.get().is_some() {
        slow_path::raise(slow_path::GUIDED);
    }
}

/// Waits for the turn of the calling thread's next event.
#[inline]
pub(super) fn await_turn(pc: usize) {
    if let Some(guide) = guide() {
        guide.check_next(pc);
        guide.slot.pc.store(pc as u64, Ordering::Relaxed);
        let sooner = EarlyWake { object_turn: None, skip_diverged: SkipDiverged::Never };
        let index = thread::current().index.get();
        let wait = || turn::wait_for_time(guide.slot, index, guide.next_time.get(), sooner);
        // At the serial level, a thread that ends its run needlessly waits for the next one.
        if turn::has_come(index, guide.next_time.get()) {
            wait()
        } else {
            outside::run(wait)
        };
    }
}

/// Declares that the next event of the libc family that the calling thread records is also in the order trace.
#[inline]
pub(super) fn announce() {
    if is_counting() && thread::current_if_known().is_some() {
        per_thread().is_announced.set(true);
    }
}

/// Decides the calling thread's next attempt at an event of `kind`.
#[inline]
pub(super) fn attempt(kind: Kind, pc: usize) -> Attempt {
    let Some(guide) = guide() else { return Attempt::Free };
    let run = |record| match record {
        Record::Run { kind: failed, result, count } if failed == kind => Some((result, count)),
        _ => None,
    };
    if let Some((error, count)) = guide.find(run) {
        guide.results.consume_one_of(count);
        return Attempt::Fails(error.into());
    }
    await_turn(pc);
    Attempt::Blocks
}

/// If the calling thread has a guide: the result of its next event in the order trace, or 0 if that has none.
#[inline]
pub(super) fn result() -> Option<i32> {
    guide().map(|guide| {
        guide.find(|record| if let Record::Value(value) = record { Some(value as i32) } else { None }).unwrap_or(0)
    })
}

/// If the calling thread has a guide: takes the next of the values that the order trace has for its next event.
pub(super) fn take_value() -> Option<i64> {
    order_begins();
    let guide = guide()?;
    let value = guide.find(|record| if let Record::Value(value) = record { Some(value) } else { None })?;
    guide.results.advance();
    Some(value)
}

/// Counts a call of `pthread_once` as the order trace counted it.
#[inline]
pub(super) fn count_once_call() {
    if let Some(guide) = guide() {
        guide.once_calls.set(guide.once_calls.get() + 1);
    }
}

/// Whether the calling thread must leave an initialiser to another thread. `guard` is the key of a C++ guard; without
/// one, the call is the last of `pthread_once`.
pub(super) fn loses_initialiser(guard: Option<u64>) -> bool {
    // A trace with inputs counts those calls since events that the guide lacks, so any initialiser passes for this one.
    let is_any = guard.is_none() && holds_order();
    guide().is_some_and(|guide| {
        let wanted = guard.unwrap_or(guide.once_calls.get().wrapping_sub(1));
        !guide
            .results
            .all_at(guide.events.get())
            .any(|record| matches!(record, Record::Won { key, .. } if is_any || key == wanted))
    })
}
