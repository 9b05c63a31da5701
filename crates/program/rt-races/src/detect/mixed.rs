//! Handles the *mixed variables*: those without an atomic type that are written atomically, as by `omp atomic` or
//! `__atomic_store_n`. A plain load of one races with such a write, and acquires nothing.
//!
//! Atomic accesses to them bypass the thread's log, whose shadow bits would hide a plain load that follows. So each read
//! of them in a log is a plain load, even one that the inline check has not passed to the detector.

use super::Detector;
use crate::{Pass, access_tool, periods};
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use relive_accesses::Kind;
use relive_accesses::atomics::AtomicAccess;
use relive_happens_before::{Clock, Epoch, Line, MixedAccesses, Table, split_lines};
use relive_sys::sync::lock::Lock;

/// After this many atomic loads in one segment a thread may be spinning, which must not leave the code cache each time.
const UNLOGGED_LOADS_MAX: u32 = 64;

#[derive(Default)]
pub(super) struct Mixed {
    is_used: AtomicBool,
    state: Lock<State>,
}

#[derive(Default)]
struct State {
    accesses: MixedAccesses,
    /// The segment that has made the last atomic loads, and their number.
    loads: (Option<Epoch>, u32),
    /// By line, the bytes that are in the running thread's log because of atomic loads.
    polled: Table<u64>,
}

impl Mixed {
    #[inline(always)]
    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(Relaxed)
    }

    /// Whether `range` overlaps a mixed variable.
    #[inline]
    pub(super) fn overlaps(&self, range: &Range<u64>) -> bool {
        self.is_used()
            && split_lines(range.clone()).any(|(line, bytes)| self.state.lock().accesses.bytes(line) & bytes != 0)
    }

    pub(super) fn forget(&self, range: &Range<u64>) {
        if self.is_used() {
            self.state.lock().accesses.forget(range);
        }
    }

    /// Forgets all accesses in a fork child. The lock is free, because it is taken only under the entry lock.
    pub(super) fn fork(&self) {
        *self.state.lock() = State::default();
    }
}

impl Detector {
    /// Makes `range` a mixed variable, unless it is one.
    pub(super) fn define_mixed(&self, me: u32, range: &Range<u64>) {
        for (line, bytes) in split_lines(range.clone()) {
            if bytes & !self.mixed.state.lock().accesses.bytes(line) == 0 {
                continue;
            }
            // The thread's own earlier loads must be in the history too.
            self.submit(me);
            let reads = self.history.as_ref().map_or_default(|(history, _)| history.reads(line));
            self.mixed.state.lock().accesses.define(line, bytes, reads);
            self.mixed.is_used.store(true, Relaxed);
        }
    }

    /// In the detection pass, takes an atomic access to a mixed variable. `may_repeat` says that a load's repeats in
    /// this run can acquire nothing.
    pub(super) fn log_mixed(&self, me: u32, access: &AtomicAccess, range: &Range<u64>, may_repeat: bool) {
        self.touched_range(me, range);
        if access.kind == Kind::Read && may_repeat && !access.is_declared && self.is_polled(me, range) {
            return access_tool::with_access_log(|segment| segment.log_atomic(access, Kind::Read));
        }
        self.clocks.with_current(me, |clock| {
            for (number, read) in split_lines(range.clone()) {
                if access.kind != Kind::Read {
                    let Some(racing) = self.mixed.state.lock().accesses.write(clock, number, read) else { continue };
                    self.gather(|found| self.report_mixed(number, racing, found));
                }
                self.check_history(clock, &[Line { number, read, written: 0 }], None);
            }
        });
    }

    /// Counts an atomic load. Returns true if it should go into the log.
    fn is_polled(&self, me: u32, range: &Range<u64>) -> bool {
        let segment = self.clocks.with_current(me, Clock::epoch);
        let state = &mut *self.mixed.state.lock();
        let count = if state.loads.0 == Some(segment) { state.loads.1.saturating_add(1) } else { 1 };
        state.loads = (Some(segment), count);
        if count > UNLOGGED_LOADS_MAX {
            split_lines(range.clone()).for_each(|(line, bytes)| *state.polled.entry(line).or_default() |= bytes);
        }
        count > UNLOGGED_LOADS_MAX
    }

    /// Compares the reads in `lines` with the atomic writes of mixed variables.
    pub(super) fn check_plain_loads(&self, clock: &Clock, lines: &[Line]) {
        let Some(atomics) = crate::atomics::get() else { return };
        let may_be_mixed = |line: &&Line| line.read != 0 && atomics.variables.may_overlap_line(line.number);
        self.gather(|found| {
            for line in lines.iter().filter(may_be_mixed) {
                let mut state = self.mixed.state.lock();
                let polled = state.polled.remove(&line.number).unwrap_or(0);
                let racing = state.accesses.load(clock, line.number, line.read & !polled);
                drop(state);
                self.report_mixed(line.number, racing, found);
            }
        });
    }

    fn report_mixed(&self, line: u64, racing: u64, found: &mut Vec<u64>) {
        if racing != 0 && self.pass == Pass::Detect {
            self.report_bytes(line, racing, found);
            self.periods.may_always_race(if self.openmp.is_used() { periods::ALL } else { line }, found);
        }
    }
}
