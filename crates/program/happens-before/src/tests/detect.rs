//! Feeds an execution to the detector as the runtime does: a segment's accesses are collected per line and submitted
//! when it ends.

use super::execution::{Event, PARTIES, What};
use super::owned::{self, TestHost};
use super::shadow::{EligibleLines, Shadow};
use crate::{Clock, Clocks, Epoch, History, LowWater, Race, StickyThresholds, split_lines};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::vec::Vec;

/// Few enough cells that lines collide.
const CELLS: usize = 128;

/// The detector under test and what it found.
pub(super) struct Detect {
    pub(super) clocks: Clocks,
    history: History<'static, TestHost>,
    shadows: BTreeMap<u32, Shadow>,
    thresholds: Option<StickyThresholds>,
    eligible: EligibleLines,
    pub(super) races: Vec<Race>,
    /// The lines for which the detector could not decide whether they race.
    pub(super) misspeculated: BTreeSet<u64>,
    /// The number of sticky reads that began.
    pub(super) sticky_count: usize,
    /// The number of accesses that were not logged because of a lease.
    pub(super) leased: usize,
    /// The segment that each event fell into.
    pub(super) segments: Vec<Epoch>,
}

/// The minimum of the current clocks of all running threads, whether published or not.
pub(super) fn exact_low_water(clocks: &Clocks) -> LowWater {
    let running = clocks.running();
    let lowest = |thread| running.iter().map(|clock| clock.time_of(thread)).min().unwrap_or(u64::MAX);
    LowWater((0..1024).map(lowest).collect())
}

/// Runs the detector on an execution.
pub(super) fn detect(events: &[Event]) -> Detect {
    detect_in(CELLS, events)
}

/// Like `detect`, with the given number of cells.
pub(super) fn detect_in(cells: usize, events: &[Event]) -> Detect {
    detect_sticky(cells, events, None)
}

/// Like `detect_in`, with sticky reads under the given thresholds.
pub(super) fn detect_sticky(cells: usize, events: &[Event], thresholds: Option<StickyThresholds>) -> Detect {
    detect_leasing(cells, events, thresholds, |_| 0..0)
}

/// Like `detect_sticky`, with leases too.
pub(super) fn detect_leasing(
    cells: usize,
    events: &[Event],
    thresholds: Option<StickyThresholds>,
    eligible: EligibleLines,
) -> Detect {
    let mut detect = Detect {
        clocks: Clocks::new(16),
        history: owned::history(cells),
        shadows: BTreeMap::new(),
        thresholds,
        eligible,
        races: Vec::new(),
        misspeculated: BTreeSet::new(),
        sticky_count: 0,
        leased: 0,
        segments: Vec::new(),
    };
    detect.clocks.start(0).unwrap();
    for event in events {
        detect.segments.push(detect.clocks.current(event.thread).epoch());
        detect.event(event);
    }
    detect.flush_all();
    detect.misspeculated.extend(detect.history.sticky_reads().take_misspeculated());
    detect.sticky_count = detect.shadows.values().map(|shadow| shadow.sticky_count).sum();
    detect.leased = detect.shadows.values().map(|shadow| shadow.leased).sum();
    detect
}

impl Detect {
    fn event(&mut self, event: &Event) {
        let thread = event.thread;
        match &event.what {
            What::Read(range) => self.note(thread, range, true),
            What::Write(range) => self.note(thread, range, false),
            What::Free(range) => {
                self.flush_all();
                let clock = self.clocks.current(thread);
                self.history.free(&clock, range.clone(), &mut |race| self.races.push(race));
                self.drop_ended_reads(thread);
            }
            What::Fresh(range) => {
                self.flush_all();
                self.history.reset_range(range.clone());
                self.drop_ended_reads(thread);
            }
            What::Sweep => {
                // The mark from published clocks never exceeds the exact one.
                self.clocks.publish(thread);
                let (published, known) = (self.clocks.low_water(), exact_low_water(&self.clocks));
                assert!(
                    self.segments.iter().all(|&segment| known.has_passed(segment) || !published.has_passed(segment))
                );
                let low_water = if thread.is_multiple_of(2) { published } else { known };
                self.clocks.sweep(&low_water);
                self.history.raise_low_water(&low_water);
            }
            _ => {
                let Self { clocks, history, shadows, thresholds, eligible, races, .. } = self;
                let shadow = shadows.entry(thread).or_insert_with(|| Shadow::new(*thresholds, *eligible));
                let ended = synchronise(clocks, event, |clocks| {
                    shadow.submit(history, &clocks.current(thread), races);
                    if closes(&event.what) {
                        shadow.close(history, clocks.current(thread).epoch());
                    }
                    if event.what == What::End {
                        shadow.end_leases(history, &clocks.current(thread));
                    }
                });
                if let Some(clock) = ended {
                    shadow.submit(history, &clock, races);
                }
            }
        }
    }

    fn note(&mut self, thread: u32, range: &Range<u64>, read: bool) {
        let (thresholds, eligible) = (self.thresholds, self.eligible);
        let shadow = self.shadows.entry(thread).or_insert_with(|| Shadow::new(thresholds, eligible));
        for (line, bytes) in split_lines(range.clone()) {
            shadow.note(line, bytes, read);
        }
    }

    fn drop_ended_reads(&mut self, thread: u32) {
        if let Some(shadow) = self.shadows.get_mut(&thread) {
            shadow.drop_ended_reads(&self.history, thread);
        }
    }

    /// Submits what all threads have done so far, as parts of their current segments.
    fn flush_all(&mut self) {
        for (&thread, shadow) in self.shadows.iter_mut().filter(|(_, shadow)| shadow.has_any()) {
            shadow.submit(&self.history, &self.clocks.current(thread), &mut self.races);
        }
    }
}

/// True if sticky reads are closed at this event. That is required at a thread's end and optional elsewhere.
fn closes(what: &What) -> bool {
    matches!(what, What::End | What::Arrive(..))
}

/// Applies a synchronisation operation, calling `release` first if the operation always ends the segment. Returns the
/// clock of the segment that an acquire ended.
pub(super) fn synchronise(clocks: &Clocks, event: &Event, release: impl FnOnce(&Clocks)) -> Option<Clock> {
    let thread = event.thread;
    match event.what {
        What::Lock(key) | What::WriteLock(key) | What::Wait(key) | What::Load(key) => {
            return clocks.acquire(thread, key);
        }
        What::ReadLock(key) => return clocks.acquire_shared(thread, key),
        What::Depart(key, _) => return clocks.depart(thread, key),
        What::Join(other) => {
            let ended = clocks.join(thread, other);
            clocks.forget_thread(other);
            return ended;
        }
        _ => release(clocks),
    }
    match event.what {
        What::Create(child) => clocks.create(thread, child).unwrap(),
        What::End => clocks.end(thread),
        What::Unlock(key) | What::WriteUnlock(key) | What::Post(key) => {
            clocks.release(thread, key);
        }
        What::ReadUnlock(key) => clocks.release_shared(thread, key),
        What::Arrive(key, _) => clocks.arrive(thread, key, Some(PARTIES)),
        What::Store(key) => clocks.store(thread, key),
        What::Swap(key) => clocks.acquire_release(thread, key),
        _ => unreachable!("not a synchronisation operation"),
    }
    None
}
