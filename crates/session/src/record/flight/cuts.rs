//! Decides when the ring gets a new cut, and when it loses its oldest.

use super::Notice;
use relive_store::ring::{Cut, Ring, Status};
use relive_trace::control::{Control, IN_USE};
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

/// After a failed cut the next one comes this many times sooner.
const RETRY_FACTOR: u64 = 4;
/// The user hears of this many failed cuts in a row.
const FAILURES_REPORTED: usize = 8;

/// The cuts of a ring.
pub(super) struct Cuts {
    ring: Ring,
    /// In the order of time. The ring begins at the first.
    list: Vec<Cut>,
    /// The microseconds to keep.
    keep: u64,
    now: u64,
    /// See [`Cut::active_time`].
    active_time: u64,
    /// Until it has been called.
    report: Option<fn(&Notice)>,
}

impl Cuts {
    pub(super) fn new(ring: Ring, keep: Duration, report: fn(&Notice)) -> Self {
        let keep = u64::try_from(keep.as_micros()).unwrap_or(u64::MAX);
        Self { ring, list: vec![Cut::default()], keep, now: 0, active_time: 0, report: Some(report) }
    }

    /// Does what is due before the time `now` is published.
    pub(super) fn advance(&mut self, control: &Control, now: u64) {
        let before = std::mem::replace(&mut self.now, now);
        self.note_failure(control);
        if self.ring.take_request() {
            return self.add(control);
        }
        // What a program has done before it began to hang must stay, however long it hangs.
        if before.saturating_sub(control.flight.last_mark.load(SeqCst)) > self.keep / 2 {
            return;
        }
        self.active_time += now - before;
        let is_old = |cut: &Cut| !cut.has_failed && self.active_time - cut.active_time >= self.keep;
        let last = self.list[self.list.len() - 1];
        let is_due =
            is_old(&last) || last.has_failed && self.active_time - last.active_time >= self.keep / RETRY_FACTOR;
        if !is_due && !self.list[1..].iter().any(is_old) {
            return;
        }
        let snapshots = self.ring.snapshots();
        let first = self.list.iter().rposition(|cut| is_old(cut) && cut.status(&snapshots) == Status::Complete);
        for cut in &mut self.list {
            cut.has_failed = cut.status(&snapshots) == Status::Failed;
        }
        if let Some(first @ 1..) = first {
            self.drop_before(control, first);
        }
        // Each snapshot that is being written may double the memory of its process.
        if is_due && snapshots.iter().all(|&(_, status)| status != Status::Writing) {
            self.add(control);
        }
    }

    /// Marks the cuts for which a process has said that it has no snapshot.
    pub(super) fn note_failure(&mut self, control: &Control) {
        if let Some(since) = control.flight.take_failure() {
            log::debug!("a process has no snapshot for the cuts after {since} microseconds");
            self.list.iter_mut().for_each(|cut| cut.has_failed |= cut.time > since);
            self.store();
        }
    }

    fn store(&self) {
        if let Err(error) = self.ring.write_cuts(&self.list) {
            log::debug!("the list of cuts stays as it was: {error}");
        }
    }

    fn drop_before(&mut self, control: &Control, first: usize) {
        let slots = control.processes.iter().filter(|slot| slot.state.load(SeqCst) == IN_USE);
        let in_use: Vec<u32> = slots.map(|slot| slot.process.load(SeqCst)).collect();
        if self.ring.drop_before(&self.list[first..], &in_use).is_ok() {
            self.list.drain(..first);
        }
    }

    fn add(&mut self, control: &Control) {
        if self.list.iter().rev().take_while(|cut| cut.has_failed).count() >= FAILURES_REPORTED {
            self.list.pop();
            self.report.take().inspect(|report| report(&Notice::SnapshotsFail));
        }
        self.ring.begin_list(self.now);
        let first_segment = control.next_process.load(SeqCst);
        self.list.push(Cut { time: self.now, active_time: self.active_time, first_segment, has_failed: false });
        log::debug!("cutting at {} microseconds, before segment {first_segment}", self.now);
        control.flight.previous_cut.store(control.flight.cut.load(SeqCst), SeqCst);
        control.flight.cut.store(self.now, SeqCst);
        self.store();
    }
}
