//! The race detection algorithm of `RecPlay` (Ronsse, Christiaens & De Bosschere 2003, section 4), as an oracle for the
//! tests: a list of segments, each with its vector clock and the sets of locations that it read and wrote.
//!
//! A finished segment is compared with the listed segments that are unordered with it, using multilevel bitmaps
//! (`bitmap.rs`). It stays in the list until the snooped clocks of the running threads show that all happen after it.

mod bitmap;

use crate::clock::Clock;
use crate::clocks::Clocks;
use crate::epoch::Epoch;
use crate::finding::{Kind, Race};
use crate::lines::Line;
use alloc::vec::Vec;
use bitmap::Bitmap;

/// The `RecPlay` race detector.
#[derive(Debug, Default)]
pub(crate) struct Recplay {
    /// The segments that may still race with a future one.
    pub(crate) segments: Vec<Segment>,
}

#[derive(Debug)]
pub(crate) struct Segment {
    epoch: Epoch,
    read: Bitmap,
    written: Bitmap,
}

impl Recplay {
    /// Adds a finished segment and compares it with all stored segments that are unordered with it. Its lines may be in
    /// any order.
    ///
    /// Each segment must be added once, in an order consistent with happens-before.
    pub(crate) fn end(&mut self, clock: &Clock, lines: &[Line], report: &mut impl FnMut(Race)) {
        let mut now = Segment { epoch: clock.epoch(), read: Bitmap::default(), written: Bitmap::default() };
        for line in lines {
            now.read.insert(line.number, line.read & !line.written);
            now.written.insert(line.number, line.written);
        }
        for before in self.segments.iter().filter(|before| !clock.happens_after(before.epoch)) {
            let (older, newer) = (before.epoch, now.epoch);
            let race =
                Race { line: 0, kind: Kind::Accesses, older, newer, write_write: 0, read_write: 0, write_read: 0 };
            before.written.common(&now.written, |line, bytes| report(Race { line, write_write: bytes, ..race }));
            before.read.common(&now.written, |line, bytes| report(Race { line, read_write: bytes, ..race }));
            before.written.common(&now.read, |line, bytes| report(Race { line, write_read: bytes, ..race }));
        }
        self.segments.push(now);
    }

    /// Reads the clocks of all threads and frees the segments that happened before all of them. All ended segments must
    /// have been added.
    pub(crate) fn snoop(&mut self, clocks: &Clocks) {
        let running = clocks.running();
        self.segments.retain(|segment| running.iter().any(|clock| !clock.happens_after(segment.epoch)));
    }
}
