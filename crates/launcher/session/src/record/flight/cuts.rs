//! Decides when the ring gets a new cut, and when it loses its oldest.

use super::Notice;
use relive_store::ring::{Cut, Gap, Ring, Status};
use relive_trace::control::flight::Obstacle;
use relive_trace::control::{Control, IN_USE};
use relive_trace::schedule::Mark;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

/// After a failed cut the next one comes this many times sooner.
const RETRY_FACTOR: u64 = 4;
/// During a gap the next cut comes after at most this time.
const RESUME_INTERVAL_US: u64 = 1_000_000;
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
    /// The ring has the present list. It has not after an error.
    is_stored: bool,
    /// No cut after the last gap is complete yet.
    is_interrupted: bool,
    /// What the user has heard of.
    obstacles: Vec<Obstacle>,
    has_reported_failure: bool,
    report: fn(&Notice),
}

impl Cuts {
    pub(super) fn new(ring: Ring, keep: Duration, report: fn(&Notice)) -> Self {
        Self {
            ring,
            list: vec![Cut::default()],
            keep: u64::try_from(keep.as_micros()).unwrap_or(u64::MAX),
            now: 0,
            active_time: 0,
            is_stored: true,
            is_interrupted: false,
            obstacles: Vec::new(),
            has_reported_failure: false,
            report,
        }
    }

    fn last(&self) -> Cut {
        self.list[self.list.len() - 1]
    }

    /// Does what is due before the time `now` is published.
    pub(super) fn advance(&mut self, control: &Control, now: u64) {
        let before = std::mem::replace(&mut self.now, now);
        self.take_reports(control);
        if self.serve_request(control, now) {
            return;
        }
        if self.is_interrupted {
            return self.resume(control);
        }
        // What a program has done before it began to hang must stay, however long it hangs.
        if before.saturating_sub(control.flight.last_mark.load(SeqCst)) > self.keep / 2 {
            return;
        }
        self.active_time += now - before;
        let last = self.last();
        let is_due =
            self.is_old(&last) || last.has_failed && self.active_time - last.active_time >= self.keep / RETRY_FACTOR;
        if !is_due && !self.list[1..].iter().any(|cut| self.is_old(cut)) {
            return;
        }
        let snapshots = self.look_at_snapshots();
        let first = self.list.iter().rposition(|cut| self.is_old(cut) && cut.status(&snapshots) == Status::Complete);
        if let Some(first @ 1..) = first {
            self.drop_before(control, first);
        }
        // Snapshots would pile up in a ring that is held, and make each save slower than the last.
        if is_due && !self.ring.is_held() && self.can_cut(&snapshots) {
            self.add(control);
        }
    }

    fn is_old(&self, cut: &Cut) -> bool {
        !cut.has_failed && self.active_time - cut.active_time >= self.keep
    }

    fn look_at_snapshots(&mut self) -> Vec<(Mark, Status)> {
        let snapshots = self.ring.snapshots();
        for cut in &mut self.list {
            cut.has_failed = cut.status(&snapshots) == Status::Failed;
        }
        snapshots
    }

    /// Each snapshot that is being written may double the memory of its process. On a full disk, a process would give up
    /// the space that it has reserved.
    fn can_cut(&self, snapshots: &[(Mark, Status)]) -> bool {
        snapshots.iter().all(|&(_, status)| status != Status::Writing) && self.ring.has_room()
    }

    /// Makes cuts until one has ended the gap. The ring keeps the last history before it meanwhile.
    fn resume(&mut self, control: &Control) {
        let snapshots = self.look_at_snapshots();
        let last = self.last();
        if last.gap.is_none() && !last.has_failed {
            if last.status(&snapshots) == Status::Complete {
                self.is_interrupted = false;
                (self.report)(&Notice::Resumed);
            }
            return;
        }
        // If the ring has filled the disk by itself, nothing else will make room.
        let newest = self.list.iter().rposition(|cut| cut.status(&snapshots) == Status::Complete);
        if let Some(first @ 1..) = newest
            && (last.has_failed || !self.ring.has_room())
        {
            self.drop_before(control, first);
        }
        if self.now - last.time >= RESUME_INTERVAL_US.min(self.keep / RETRY_FACTOR) && self.can_cut(&snapshots) {
            self.add(control);
        }
    }

    /// Makes a cut if a save has asked for one. Returns whether it has.
    pub(super) fn serve_request(&mut self, control: &Control, now: u64) -> bool {
        let is_requested = self.ring.take_request();
        if is_requested {
            self.now = now;
            self.add(control);
        }
        is_requested
    }

    /// Notes what the processes have said about missing snapshots and gaps.
    pub(super) fn take_reports(&mut self, control: &Control) {
        if let Some(since) = control.flight.take_failure() {
            log::debug!("a process has no snapshot for the cuts after {since} microseconds");
            self.list.iter_mut().for_each(|cut| cut.has_failed |= cut.time > since);
            self.is_stored = false;
        }
        if let Some(time) = control.flight.take_gap() {
            let clock = control.flight.take_gap_clock().unwrap_or(u64::MAX);
            self.note_gap(Gap { time, clock, reason: control.flight.gap_reason.load(SeqCst) });
        }
        for obstacle in control.flight.obstacles() {
            if !self.obstacles.contains(&obstacle) {
                self.obstacles.push(obstacle);
                self.has_reported_failure |= obstacle != Obstacle::GuardedSharedMemory;
                (self.report)(&Notice::Obstacle(obstacle));
            }
        }
        if !self.is_stored {
            self.store();
        }
    }

    fn note_gap(&mut self, gap: Gap) {
        // The control block has only the earliest report, and there may have been later ones.
        let first = self.list.iter().rposition(|cut| cut.time <= gap.time).unwrap_or(0);
        for cut in &mut self.list[first..] {
            self.is_stored &= cut.gap.is_some_and(|known| known.clock <= gap.clock);
            let known = cut.gap.get_or_insert(gap);
            known.clock = known.clock.min(gap.clock);
        }
        if !std::mem::replace(&mut self.is_interrupted, true) {
            (self.report)(&Notice::Interrupted(gap.reason));
        }
    }

    fn store(&mut self) {
        let stored = self.ring.write_cuts(&self.list);
        self.is_stored = stored.inspect_err(|error| log::debug!("the list of cuts stays as it was: {error}")).is_ok();
    }

    fn drop_before(&mut self, control: &Control, first: usize) {
        let slots = control.processes.iter().filter(|slot| slot.state.load(SeqCst) == IN_USE);
        let in_use: Vec<u32> = slots.map(|slot| slot.process.load(SeqCst)).collect();
        if let Ok(is_stored) = self.ring.drop_before(&self.list[first..], &in_use) {
            self.list.drain(..first);
            self.is_stored = is_stored;
        }
    }

    fn add(&mut self, control: &Control) {
        let failures = self.list.iter().rev().take_while(|cut| cut.has_failed).count();
        if failures >= FAILURES_REPORTED {
            // The cut before it takes over its time, and so its gap.
            let gap = self.list.pop().and_then(|cut| cut.gap);
            if let Some(last) = self.list.last_mut() {
                last.gap = last.gap.or(gap);
            }
            if !std::mem::replace(&mut self.has_reported_failure, true) {
                (self.report)(&Notice::SnapshotsFail);
            }
        }
        self.ring.begin_list(self.now);
        let first_segment = control.next_process.load(SeqCst);
        self.list.push(Cut { time: self.now, active_time: self.active_time, first_segment, ..Cut::default() });
        log::debug!("cutting at {} microseconds, before segment {first_segment}", self.now);
        control.flight.previous_cut.store(control.flight.cut.load(SeqCst), SeqCst);
        control.flight.cut.store(self.now, SeqCst);
        self.store();
    }
}
