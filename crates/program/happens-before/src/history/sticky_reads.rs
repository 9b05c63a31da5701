//! Sticky reads: data that a thread reads in many consecutive segments is logged once.
//!
//! Segments end at every lock, and read-only data (a scene, a table, constants) is read in all of them. Each such line
//! would be logged again in every segment, and every reader would write to the line's shared cell.
//!
//! If a thread has read a line in many nearby segments with no write in between, its read of those bytes becomes
//! *sticky*. The reads are no longer logged, and the thread is assumed to read the bytes in every segment until it
//! closes the read ([`StickyReads::close`]). It does so after a fixed number of segments, and at synchronisation
//! heavier than a lock.
//!
//! A writer of the line checks here. If the write happens after the segment in which the read was closed, the two are
//! ordered. Otherwise the bytes may or may not have been read: the line is *misspeculated*, and the caller analyses the
//! whole execution again, logging every read of that line. No race is lost, and no access is reported that did not
//! happen.
//!
//! A read becomes sticky, and a write checks, under the lock of the line's cell, which has a flag for sticky reads.
//! Whichever comes second therefore sees the first.

use super::dead_frames::Leases;
use crate::clock::Clock;
use crate::epoch::Epoch;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use relive_sys::sync::lock::Lock;

/// Thresholds for when a read becomes sticky, and for how long.
#[derive(Clone, Copy, Debug)]
pub struct StickyThresholds {
    /// The number of segments in which the line must have been read.
    pub reads_min: u32,
    /// The largest distance, in segments, between two consecutive reads. A larger gap halves the count.
    pub gap_max: u64,
    /// After this many segments a thread closes its sticky reads and starts again with the lines that it still reads.
    pub period_segments: u64,
    /// Reads can become sticky only in this many segments of each period, because sampling costs time for every line
    /// read.
    pub sampling_segments: u64,
}

impl StickyThresholds {
    /// The default. Logging a line once more costs about as much as checking a sticky line for other accesses in ten
    /// segments.
    pub const DEFAULT: Self = Self { reads_min: 24, gap_max: 8, period_segments: 256, sampling_segments: 64 };
}

/// The maximum number of sticky lines per thread. The thread scans them all after each segment.
const OPEN_MAX: usize = 1024;
/// While the number of sticky lines stays the same, a thread samples fully in only one of this many periods.
const FULL_SAMPLING_PERIODS: u32 = 16;
/// The size of a thread's table of recently read lines.
const SEEN_LINES: usize = 2048;
/// The maximum number of lines with sticky reads in a process.
const LINES_MAX: usize = 1 << 16;
/// The maximum number of misspeculated lines reported.
const MISSPECULATED_MAX: usize = 1 << 12;
/// The value of `until` for a read that has not been closed.
const OPEN: u64 = u64::MAX;

/// The bytes of one line on which a thread has a sticky read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StickyRead {
    /// The line's address divided by 64.
    pub line: u64,
    /// The bytes: bit `i` stands for byte `i`.
    pub bytes: u64,
}

/// A line that a thread has read recently.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    /// The line number plus one.
    line: u64,
    /// The last segment that read the line.
    time: u64,
    /// The number of segments that read the line, and the line's write count at that time.
    count: u32,
    writes: u32,
}

/// One thread's sticky reads and leases, and the statistics that select them.
#[derive(Debug)]
pub struct ThreadReads {
    thresholds: StickyThresholds,
    may_stick: fn(u64) -> bool,
    seen: Vec<Seen>,
    open: Vec<StickyRead>,
    /// Sticky reads that began since the last call of `begun()`.
    begun: Vec<StickyRead>,
    /// The segment in which the thread last closed all its sticky reads.
    since: u64,
    /// True while the thread samples for frequently read lines, which it does only in the first segments after `since`.
    pub(super) is_sampling: bool,
    /// The number of segments to sample in this period.
    sampling_segments: u64,
    /// The number of sticky or leased lines at the last close.
    previous_count: usize,
    /// The number of consecutive periods in which that number was unchanged, modulo [`FULL_SAMPLING_PERIODS`].
    steady: u32,
    /// The caller's count of changes to the set of eligible lines, as of the last check.
    pub(super) changes: u64,
    /// The value of the process-wide count of ended reads, as of the last check.
    ends: u64,
    /// The thread's leases on lines that it writes repeatedly.
    pub(super) leases: Leases,
}

impl ThreadReads {
    /// Creates the state of a thread that has read nothing. Only lines for which `may_stick` returns true can become
    /// sticky.
    pub fn new(thresholds: StickyThresholds, may_stick: fn(u64) -> bool) -> Self {
        Self {
            thresholds,
            may_stick,
            seen: Vec::new(),
            open: Vec::new(),
            begun: Vec::new(),
            since: 0,
            is_sampling: true,
            sampling_segments: thresholds.sampling_segments,
            previous_count: 0,
            steady: 0,
            changes: 0,
            ends: 0,
            leases: Leases::default(),
        }
    }

    /// The thread's sticky reads: the lines and bytes that it no longer logs.
    pub fn open(&self) -> &[StickyRead] {
        &self.open
    }

    /// True while the thread samples for frequently read lines. Otherwise [`History::check`](super::History::check) is
    /// enough.
    #[inline]
    pub fn is_sampling(&self) -> bool {
        self.is_sampling
    }

    /// The leased lines, on which the thread logs nothing (`dead_frames.rs`), as addresses divided by 64.
    pub fn leased(&self) -> &[u64] {
        &self.leases.held
    }

    /// Returns the sticky reads that began since the last call, and moves them to [`ThreadReads::open`].
    pub fn begun(&mut self) -> impl Iterator<Item = StickyRead> {
        let from = self.open.len();
        self.open.append(&mut self.begun);
        self.open[from..].iter().copied()
    }

    /// Counts a read of `line` in segment `time`, given the line's write count. Returns true if the read should become
    /// sticky.
    #[inline(always)]
    pub(super) fn should_stick(&mut self, line: u64, time: u64, writes: u32) -> bool {
        self.is_sampling && self.is_frequent(line, time, writes)
    }

    fn is_frequent(&mut self, line: u64, time: u64, writes: u32) -> bool {
        if self.seen.is_empty() {
            // Allocate late: in a program with many threads, most exit before this point.
            if time < u64::from(self.thresholds.reads_min) / 2 {
                return false;
            }
            self.seen = vec![Seen::default(); SEEN_LINES];
        }
        let seen = &mut self.seen[line as usize % SEEN_LINES];
        let count = match (seen.line == line + 1 && seen.writes == writes, time - seen.time) {
            (false, _) => 0,
            (true, 0) => seen.count,
            (true, gap) if gap <= self.thresholds.gap_max => seen.count + 1,
            (true, _) => seen.count / 2,
        };
        *seen = Seen { line: line + 1, time, count, writes };
        count >= self.thresholds.reads_min && self.open.len() + self.begun.len() < OPEN_MAX && (self.may_stick)(line)
    }

    /// Counts a write of `line` in segment `time`, as a candidate for a lease.
    #[inline]
    pub(super) fn wrote(&mut self, line: u64, time: u64) {
        // No real write count is this large, so reads and writes are counted separately.
        if self.is_sampling && self.leases.eligible.contains(&line) && self.is_frequent(line, time, u32::MAX) {
            // Restart the count, so that a lease that is refused or ends soon is not retried at once.
            self.seen[line as usize % SEEN_LINES] = Seen::default();
            self.leases.wanted.push(line);
        }
    }

    pub(super) fn begin(&mut self, open: StickyRead) {
        match self.begun.iter_mut().find(|begun| begun.line == open.line) {
            Some(begun) => begun.bytes |= open.bytes,
            None => self.begun.push(open),
        }
    }

    pub(super) fn extend(&mut self, more: StickyRead) {
        for open in self.open.iter_mut().filter(|open| open.line == more.line) {
            open.bytes |= more.bytes;
        }
    }

    /// True if the thread has any sticky read.
    #[inline]
    pub fn is_any(&self) -> bool {
        !self.open.is_empty() || !self.begun.is_empty()
    }

    /// True if the thread should close its sticky reads in segment `time`: the period is over, or the set of eligible
    /// lines has changed. `changes` is the caller's count of such changes.
    #[inline]
    pub fn should_close(&mut self, time: u64, changes: u64) -> bool {
        let changed = core::mem::replace(&mut self.changes, changes) != changes;
        self.is_sampling = time < self.since + self.sampling_segments;
        changed || time >= self.since + self.thresholds.period_segments
    }

    /// True if [`ThreadReads::should_close`] or [`StickyReads::take_ended`] may have work to do after segment `time`.
    #[inline(always)]
    pub(super) fn is_due(&self, sticky_reads: &StickyReads, time: u64, changes: u64) -> bool {
        self.is_sampling
            || time >= self.since + self.thresholds.period_segments
            || changes != self.changes
            || sticky_reads.ends.load(Acquire) != self.ends
    }

    /// Starts a new period in segment `time`. If the last period found nothing new, samples only long enough to find
    /// the same lines again.
    fn start_period(&mut self, time: u64) {
        let count = self.open.len() + self.begun.len() + self.leases.held.len();
        let is_same = count == self.previous_count && time >= self.since + self.thresholds.period_segments;
        (self.previous_count, self.steady) =
            (count, if is_same { (self.steady + 1) % FULL_SAMPLING_PERIODS } else { 0 });
        self.sampling_segments = if self.steady == 0 {
            self.thresholds.sampling_segments
        } else {
            self.thresholds.sampling_segments.min(self.thresholds.gap_max)
        };
        (self.since, self.is_sampling) = (time, true);
    }

    /// Marks all sticky lines as read in segment `time`.
    fn seen_until(&mut self, time: u64) {
        let Self { seen, open, .. } = self;
        for open in open {
            let seen = &mut seen[open.line as usize % SEEN_LINES];
            if seen.line == open.line + 1 {
                seen.time = time;
            }
        }
    }

    fn forget(&mut self, gone: impl Fn(u64) -> bool, mut each: impl FnMut(u64)) {
        for all in [&mut self.open, &mut self.begun] {
            all.retain(|open| {
                let goes = gone(open.line);
                if goes {
                    each(open.line);
                }
                !goes
            });
        }
    }
}

/// One thread's sticky read of a line.
#[derive(Debug)]
struct Reader {
    thread: u32,
    bytes: u64,
    /// The last segment in which the thread may have read the bytes.
    until: u64,
}

impl Reader {
    /// True if the read is closed and no write can be unordered with it any more.
    fn is_past(&self, is_below_low_water: &impl Fn(Epoch) -> bool) -> bool {
        self.until != OPEN && is_below_low_water(Epoch::new(self.thread, self.until))
    }
}

#[derive(Debug, Default)]
struct Lines {
    by_line: BTreeMap<u64, Vec<Reader>>,
    /// For each thread, the lines on which a write, free or reset has ended its sticky read.
    ended: BTreeMap<u32, Vec<u64>>,
    misspeculated: BTreeSet<u64>,
    /// When there are more lines than this, the reads that the low-water mark has passed are swept.
    sweep_threshold: usize,
}

/// The sticky reads of all threads of a process.
#[derive(Debug, Default)]
pub struct StickyReads {
    lines: Lock<Lines>,
    /// The number of sticky reads that a write, free or reset has ended.
    ends: AtomicU64,
    /// The number of misspeculations since they were last taken.
    misspeculated: AtomicU64,
}

impl StickyReads {
    /// Starts a sticky read. Returns false if the table is full. The caller holds the lock of the line's cell.
    pub(super) fn begin(&self, thread: u32, open: StickyRead, is_below_low_water: impl Fn(Epoch) -> bool) -> bool {
        let mut lines = self.lines.lock();
        if lines.by_line.len() > lines.sweep_threshold {
            lines.by_line.retain(|_, all| {
                all.retain(|reader| !reader.is_past(&is_below_low_water));
                !all.is_empty()
            });
            lines.sweep_threshold = (lines.by_line.len() * 2).clamp(LINES_MAX / 16, LINES_MAX);
        }
        if lines.by_line.len() >= LINES_MAX && !lines.by_line.contains_key(&open.line) {
            return false;
        }
        add(&mut lines, thread, open);
        true
    }

    /// Extends a sticky read to further bytes of its line. The caller holds the lock of the line's cell.
    pub(super) fn extend(&self, thread: u32, open: StickyRead) {
        add(&mut self.lines.lock(), thread, open);
    }

    /// Marks a line as misspeculated: it is not known whether its unlogged accesses race.
    pub(super) fn mark_misspeculated(&self, line: u64) {
        self.mark_misspeculated_in(&mut self.lines.lock().misspeculated, line);
    }

    fn mark_misspeculated_in(&self, misspeculated: &mut BTreeSet<u64>, line: u64) {
        if misspeculated.len() < MISSPECULATED_MAX {
            misspeculated.insert(line);
        }
        self.misspeculated.fetch_add(1, Relaxed);
    }

    /// Checks a write or free against a line's sticky reads. The caller holds the lock of the line's cell. Returns true
    /// if the line still has sticky reads.
    pub(super) fn written(
        &self,
        clock: &Clock,
        line: u64,
        (bytes, freed): (u64, bool),
        is_below_low_water: impl Fn(Epoch) -> bool,
    ) -> bool {
        let writer = clock.epoch().thread();
        self.apply_write(line, bytes, is_below_low_water, |reader| {
            if reader.thread == writer {
                // A thread does not race with itself, but freed memory will become a different object.
                return if freed { WriteEffect::Ends(clock.time_of(writer)) } else { WriteEffect::Stays };
            }
            if clock.time_of(reader.thread) >= reader.until { WriteEffect::Before } else { WriteEffect::Misspeculated }
        })
    }

    /// Like `written`, for bytes that start to belong to a new object.
    pub(super) fn reset_bytes(&self, line: u64, bytes: u64) -> bool {
        self.apply_write(
            line,
            bytes,
            |_| false,
            |reader| if reader.until == OPEN { WriteEffect::Misspeculated } else { WriteEffect::Before },
        )
    }

    #[cold]
    fn apply_write(
        &self,
        line: u64,
        bytes: u64,
        is_below_low_water: impl Fn(Epoch) -> bool,
        how: impl Fn(&Reader) -> WriteEffect,
    ) -> bool {
        let mut lines = self.lines.lock();
        let Lines { by_line, ended, misspeculated, .. } = &mut *lines;
        let Some(all) = by_line.get_mut(&line) else { return false };
        all.retain_mut(|reader| {
            // Drop old reads, or every write to other bytes of the line would take this path forever.
            if reader.is_past(&is_below_low_water) {
                return false;
            }
            let effect = if reader.bytes & bytes == 0 { WriteEffect::Stays } else { how(reader) };
            match effect {
                WriteEffect::Stays => return true,
                WriteEffect::Before => {
                    reader.bytes &= !bytes;
                    return reader.bytes != 0;
                }
                WriteEffect::Misspeculated => {
                    self.mark_misspeculated_in(misspeculated, line);
                    reader.bytes = 0;
                }
                WriteEffect::Ends(_) => reader.bytes &= !bytes,
            }
            if reader.until == OPEN {
                ended.entry(reader.thread).or_default().push(line);
                self.ends.fetch_add(1, Release);
                // The thread may have read the remaining bytes in this segment too.
                if let WriteEffect::Ends(time) = effect {
                    reader.until = time;
                }
            }
            reader.bytes != 0
        });
        let some = !all.is_empty();
        if !some {
            by_line.remove(&line);
        }
        some
    }

    /// Closes all of a thread's sticky reads in segment `time`, and calls `each` with their lines.
    pub fn close(&self, thread: u32, reads: &mut ThreadReads, time: u64, each: impl FnMut(u64)) {
        reads.start_period(time);
        if !reads.is_any() {
            return;
        }
        let mut lines = self.lines.lock();
        for open in reads.open.iter().chain(&reads.begun) {
            close(&mut lines, thread, open.line, time);
        }
        drop(lines);
        reads.seen_until(time);
        reads.forget(|_| true, each);
    }

    /// Closes a thread's sticky read on one line.
    pub fn close_one(&self, thread: u32, reads: &mut ThreadReads, time: u64, line: u64) {
        close(&mut self.lines.lock(), thread, line, time);
        reads.forget(|other| other == line, |_| {});
    }

    /// Removes the thread's sticky reads that a write, free or reset has ended, and calls `each` with their lines.
    #[inline]
    pub fn take_ended(&self, thread: u32, reads: &mut ThreadReads, each: impl FnMut(u64)) {
        let ends = self.ends.load(Acquire);
        if ends != reads.ends {
            reads.ends = ends;
            let gone = self.lines.lock().ended.remove(&thread).unwrap_or_default();
            reads.forget(|line| gone.contains(&line), each);
        }
    }

    /// Returns the lines misspeculated since the last call: those on which a read may have been unordered with a write.
    pub fn take_misspeculated(&self) -> Vec<u64> {
        self.misspeculated.store(0, Relaxed);
        core::mem::take(&mut self.lines.lock().misspeculated).into_iter().collect()
    }

    /// True if [`StickyReads::take_misspeculated`] would return any line.
    #[inline]
    pub fn has_misspeculated(&self) -> bool {
        self.misspeculated.load(Relaxed) != 0
    }

    /// Forgets all sticky reads. For a fork child, whose only thread has closed its own.
    pub fn reset(&self) {
        *self.lines.lock() = Lines::default();
    }
}

/// The effect of a write on a sticky read.
enum WriteEffect {
    Stays,
    /// The read happened before the write.
    Before,
    /// The read may or may not have happened before the write.
    Misspeculated,
    /// The reading thread itself frees the bytes, in the given segment.
    Ends(u64),
}

fn add(lines: &mut Lines, thread: u32, open: StickyRead) {
    let all = lines.by_line.entry(open.line).or_default();
    match all.iter_mut().find(|reader| reader.thread == thread) {
        Some(reader) => {
            reader.bytes |= open.bytes;
            reader.until = OPEN;
        }
        None => all.push(Reader { thread, bytes: open.bytes, until: OPEN }),
    }
}

fn close(lines: &mut Lines, thread: u32, line: u64, time: u64) {
    let all = lines.by_line.get_mut(&line).into_iter().flatten();
    for reader in all.filter(|reader| reader.thread == thread && reader.until == OPEN) {
        reader.until = time;
    }
}
