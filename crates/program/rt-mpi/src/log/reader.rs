//! Follows a thread's MPI log in a replay, and compares the thread's calls and data with it.

use crate::divergence::{self, Described};
use crate::lifecycle::{self, Hold};
use crate::turn_slot;
use core::cell::{Cell, RefCell};
use core::fmt::Display;
use core::sync::atomic::Ordering;
use relive_rt::state::control;
use relive_trace::control::rank::option;
use relive_trace::layout::end;
use relive_trace::mpi::entry::{CYCLES, Decoder, Entry};
use relive_trace::mpi::plan::Prepared;
use relive_trace::mpi::{Head, Signature};

/// The reading end of a log.
#[derive(Debug)]
pub(super) struct Reader {
    pub(super) recorded: Prepared<'static>,
    /// A copy from which the outcomes of receives are consumed.
    pub(super) receives: RefCell<Prepared<'static>>,
    /// Finds the entries that are taken in the order in which they were written.
    in_order: RefCell<Decoder<'static>>,
    /// The next of those, if it has been decoded.
    ahead: Cell<Option<Entry<'static>>>,
    /// Finds the runs of failed tests, each of which is written only when it ends.
    runs: RefCell<Decoder<'static>>,
    /// The next run: how many tests succeed before it, and how many failures are left.
    run: Cell<(u64, u64)>,
    /// The thread ended by itself in the recording, so its log holds all of its calls.
    is_complete: bool,
}

fn is_in_order(entry: &Entry<'_>) -> bool {
    let is_of_openmp = matches!(entry, Entry::LastPosition(_) | Entry::After { .. } | Entry::Marked(_));
    !is_of_openmp && !matches!(entry, Entry::Match(..) | Entry::Cancelled(_) | Entry::Failed { .. } | Entry::Ordered(_))
}

impl Reader {
    pub(super) fn open(index: u32) -> Self {
        let plan = control::plan();
        let thread = turn_slot().map(|_| plan.thread(index));
        let recorded = thread.and_then(|thread| Prepared::read(plan.mpi_log(thread))).unwrap_or_default();
        let is_complete = thread.is_none_or(|thread| {
            let process = plan.process(thread.process);
            thread.finished != 0 || matches!(process.end, end::EXITED | end::EXECUTED) && process.exit_thread == index
        });
        let entries = Decoder::new(recorded.entries);
        let reader = Self {
            receives: RefCell::new(recorded.clone()),
            recorded,
            in_order: RefCell::new(entries.clone()),
            ahead: Cell::new(None),
            runs: RefCell::new(entries),
            run: Cell::new((0, 0)),
            is_complete,
        };
        reader.find_run(0);
        reader
    }

    pub(super) fn next_in_order(&self) -> Option<Entry<'static>> {
        let is_wanted =
            |entry: &Entry<'_>| !matches!(entry, Entry::Number { series: CYCLES, .. }) && is_in_order(entry);
        self.ahead.take().filter(is_wanted).or_else(|| self.in_order.borrow_mut().find(is_wanted))
    }

    /// Takes the next entry if it is a value of the time stamp counter.
    pub(super) fn next_cycles(&self) -> Option<i64> {
        let next = self.ahead.take().or_else(|| self.in_order.borrow_mut().find(is_in_order));
        if let Some(Entry::Number { series: CYCLES, value }) = next {
            return Some(value);
        }
        self.ahead.set(next);
        None
    }

    /// Finds the next run, after `failed` failures in all.
    fn find_run(&self, failed: u64) {
        let head = &self.recorded.head;
        let stored = self
            .runs
            .borrow_mut()
            .find_map(|it| if let Entry::Failed { passed, count } = it { Some((passed, count)) } else { None });
        self.run.set(stored.unwrap_or((head.tests_passed, head.tests_failed.saturating_sub(failed))));
    }

    #[inline]
    pub(super) fn has_failure(&self, live: &Head) -> bool {
        self.run.get().0 == live.tests_passed && self.run.get().1 > 0
    }

    #[inline]
    pub(super) fn take_failure(&self, live: &Head) {
        self.run.update(|(passed, count)| (passed, count - 1));
        if self.run.get().1 == 0 {
            self.find_run(live.tests_failed);
        }
        if let Some(slot) = turn_slot() {
            slot.calls.store(slot.calls.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        }
    }

    /// Whether the thread is inside the call in which its process died in the recording.
    #[inline]
    pub(super) fn is_in_last_call(&self, live: &Head) -> bool {
        let recorded = &self.recorded.head;
        live.started.calls == recorded.started.calls
            && live.finished.calls == recorded.finished.calls
            && live.is_inside_call()
    }

    pub(super) fn check_not_complete(&self, what: &dyn Display, pc: usize) {
        if self.is_complete {
            divergence::after_last_call(what, self.recorded.head.started.calls, pc);
        }
    }

    /// Handles the program doing `what` after the end of the log: reports a divergence or parks the thread.
    #[cold]
    pub(super) fn past_the_end(&self, what: &dyn Display, pc: usize) -> ! {
        self.check_not_complete(what, pc);
        lifecycle::park(pc)
    }

    /// Checks the call that `live` has just counted. The call with the number `verified` was checked before.
    #[inline]
    pub(super) fn check_call(&self, live: &Head, call: Signature, is_due: bool, verified: u64, pc: usize) {
        let (number, last) = (live.started.calls, self.recorded.head.started);
        if number > last.calls {
            self.past_the_end(&Described(call), pc);
        }
        if let Some(slot) = turn_slot() {
            slot.calls.store(slot.calls.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
            slot.mpi_calls.store(number, Ordering::Relaxed);
        }
        if is_due {
            match self.next_in_order() {
                Some(Entry::Call(_, hash)) if hash == live.started.hash => {}
                Some(Entry::Call(recorded, _)) if recorded != call => {
                    divergence::other_call(number, call, recorded, pc)
                }
                Some(Entry::Call(..)) | None => divergence::earlier_call(verified, number, call, pc),
                Some(entry) => divergence::other_entry(&Described(call), &entry, pc),
            }
        }
        if number == last.calls {
            if live.started != last {
                divergence::earlier_call(verified, number, call, pc);
            }
            if self.is_in_last_call(live) {
                compare_data(live, self.recorded.head.finished.hash, (verified, number - 1), pc);
                lifecycle::reached_end(Hold::No);
            }
        }
    }

    /// Checks the data after the call that `live` has just counted, and returns whether that was the last call.
    #[inline]
    pub(super) fn check_data(&self, live: &Head, checked_after: Option<u64>, verified: u64, pc: usize) -> bool {
        let recorded = self.recorded.head;
        if live.finished.calls > recorded.finished.calls {
            lifecycle::park(pc);
        }
        let number = live.started.calls;
        if let Some(verified) = checked_after {
            match self.next_in_order() {
                Some(Entry::Data(hash)) => compare_data(live, hash, (verified, number), pc),
                Some(entry) => divergence::other_entry(&"the end of an MPI call", &entry, pc),
                None => lifecycle::park(pc),
            }
        }
        let is_last = live.finished.calls == recorded.finished.calls && number == recorded.started.calls;
        if is_last {
            compare_data(live, recorded.finished.hash, (verified, number), pc);
        }
        is_last
    }
}

/// Compares the checksum of the data received so far. The calls after `calls.0` up to `calls.1` are not yet verified.
fn compare_data(live: &Head, recorded: u32, calls: (u64, u64), pc: usize) {
    let difference = live.finished.hash ^ recorded;
    if difference == 0 || control::control_block().rank.options.load(Ordering::Relaxed) & option::ANY_DATA != 0 {
        return;
    }
    if difference & !super::UNTYPED != 0 {
        divergence::other_data(calls, live.finished.function, pc);
    }
    divergence::warn_of_other_bytes(calls);
}
