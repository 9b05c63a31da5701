//! The race detection algorithm of `RecPlay` (Ronsse, Christiaens & De Bosschere 2003, section 4): a list of segments,
//! each with its vector clock and the sets of locations that it read and wrote.
//!
//! A finished segment is compared with the listed segments that are unordered with it, using multilevel bitmaps
//! (`bitmap.rs`). It stays in the list until every thread happens after it, as determined by snooped matrix clocks
//! (`segments.rs`). [`Figures`] gives the cost, as in the paper's table 2.
//!
//! This is the online variant, which needs no knowledge of the future. `exact.rs` also counts how long segments would
//! have to stay with such knowledge. relive detects races with the history; this module provides the statistics, and a
//! second implementation for tests to compare against.
//!
//! Frozen: kept for `races --segments` and those tests. It gets fixes only.

mod bitmap;
mod exact;
mod segments;

use crate::clock::Clock;
use crate::clocks::Clocks;
use crate::finding::{Kind, Race};
use crate::lines::Line;
use bitmap::Bitmap;
use exact::AllSegments;
use segments::{SegmentData, Segments};

/// The columns of the paper's table 2.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// The number of segments that ended.
    pub created: u64,
    /// The peak number of stored segments.
    pub stored_max: u64,
    /// The peak size of their location sets, in bytes.
    pub bytes_max: u64,
    /// The number of pairs of segments that were unordered and therefore compared.
    pub compared: u64,
}

/// Counts the work that `RecPlay` would do. It stores only the sizes of the location sets, not their contents.
#[derive(Debug, Default)]
pub struct SegmentCounter {
    segments: Segments<Weight>,
    past: AllSegments,
}

/// The size of a segment's location sets, in bytes.
#[derive(Debug)]
struct Weight(u64);

impl SegmentData for Weight {
    fn bytes(&self) -> u64 {
        self.0
    }
}

impl SegmentCounter {
    /// Creates an empty counter.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a finished segment. The requirements of [`Recplay::end`] apply.
    pub fn end(&mut self, clock: &Clock, lines: &[Line]) {
        let bytes = Sets::of(lines).bytes();
        self.segments.add(clock, Weight(bytes), |_, _, _| {});
        self.past.add(clock, bytes);
    }

    /// Reads the clocks of all threads and drops the segments that happened before all of them. All ended segments must
    /// have been added.
    pub fn snoop(&mut self, clocks: &Clocks) {
        self.segments.snoop(clocks);
    }

    /// The figures so far, with each segment freed once all threads' clocks have passed it.
    pub fn figures(&self) -> Figures {
        self.segments.figures()
    }

    /// The figures if each segment had been freed right after the last segment that is unordered with it.
    pub fn exact(&self) -> Figures {
        self.past.figures()
    }
}

/// The `RecPlay` race detector.
#[derive(Debug, Default)]
pub struct Recplay {
    segments: Segments<Sets>,
}

/// The locations of one segment.
#[derive(Debug, Default)]
struct Sets {
    read: Bitmap,
    written: Bitmap,
}

impl Sets {
    fn of(lines: &[Line]) -> Self {
        let mut sets = Self::default();
        for line in lines {
            sets.read.insert(line.number, line.read & !line.written);
            sets.written.insert(line.number, line.written);
        }
        sets
    }
}

impl SegmentData for Sets {
    fn bytes(&self) -> u64 {
        (self.read.bytes() + self.written.bytes()) as u64
    }
}

impl Recplay {
    /// Creates a detector without segments.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a finished segment and compares it with all stored segments that are unordered with it. Its lines may be in
    /// any order.
    ///
    /// Each segment must be added once, in an order consistent with happens-before.
    pub fn end(&mut self, clock: &Clock, lines: &[Line], report: &mut impl FnMut(Race)) {
        let sets = Sets::of(lines);
        let newer = clock.epoch();
        let empty =
            Race { line: 0, kind: Kind::Accesses, older: newer, newer, write_write: 0, read_write: 0, write_read: 0 };
        self.segments.add(clock, sets, |older, before, now| {
            let race = Race { older, ..empty };
            before.written.common(&now.written, |line, bytes| report(Race { line, write_write: bytes, ..race }));
            before.read.common(&now.written, |line, bytes| report(Race { line, read_write: bytes, ..race }));
            before.written.common(&now.read, |line, bytes| report(Race { line, write_read: bytes, ..race }));
        });
    }

    /// Reads the clocks of all threads and frees the segments that happened before all of them. All ended segments must
    /// have been added.
    pub fn snoop(&mut self, clocks: &Clocks) {
        self.segments.snoop(clocks);
    }

    /// The figures so far.
    pub fn figures(&self) -> Figures {
        self.segments.figures()
    }

    /// Bytes of memory in use, without those of the vectors that clocks share.
    pub fn bytes(&self) -> usize {
        self.segments.bytes()
    }
}
