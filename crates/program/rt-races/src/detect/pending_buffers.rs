//! Finds the accesses to buffers of pending MPI operations.
//!
//! The library may touch such a buffer at any moment, so no clocks are needed: an access races if the replay makes it
//! between the operation's start and its completion. A thread's log is drained at both of those calls.

use super::Detector;
use crate::{Access, Content, Pass, access_tool, single_threaded};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use relive_happens_before::{LINE_BYTES, Line, Touch, bytes_of, split_lines};
use relive_sys::sync::lock::Lock;

/// No piece of a buffer crosses a multiple of this, so a lookup need not start further back.
const PIECE_BYTES: u64 = 4096;
/// A wrong loop goes over a whole buffer. The identification pass watches only so many lines of one, and of all.
const LINES_PER_BUFFER: usize = 4;
const LINES_MAX: usize = 1024;

/// The pending buffers of the process.
#[derive(Default)]
pub(super) struct PendingBuffers {
    is_used: AtomicBool,
    table: Lock<Table>,
}

#[derive(Default)]
struct Table {
    /// By their start and the number of their buffer.
    pieces: BTreeMap<(u64, u64), Piece>,
    /// The starts of each buffer's pieces.
    starts: BTreeMap<u64, Vec<u64>>,
    /// The first address of a buffer, and a line of it that the detection pass has reported.
    reported: BTreeSet<(u64, u64)>,
}

struct Piece {
    end: u64,
    /// The library writes it, so that reads race too.
    is_written: bool,
}

impl PendingBuffers {
    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(Relaxed)
    }

    /// A fork child has no MPI operations.
    pub(super) fn fork(&self) {
        *self.table.lock() = Table::default();
    }
}

impl Table {
    fn insert(&mut self, number: u64, ranges: &[Range<u64>], is_written: bool) {
        let starts = self.starts.entry(number).or_default();
        for range in ranges {
            let mut start = range.start;
            while start < range.end {
                let end = range.end.min((start | (PIECE_BYTES - 1)).saturating_add(1));
                self.pieces.insert((start, number), Piece { end, is_written });
                starts.push(start);
                start = end;
            }
        }
    }

    fn remove(&mut self, number: u64) {
        for start in self.starts.remove(&number).unwrap_or_default() {
            self.pieces.remove(&(start, number));
        }
    }

    /// The parts of `range` on which an access races, each with the number of its buffer.
    fn conflicts(&self, range: &Range<u64>, writes: bool) -> impl Iterator<Item = (u64, Range<u64>)> {
        let near = self.pieces.range((range.start & !(PIECE_BYTES - 1), 0)..(range.end.max(range.start), 0));
        near.filter(move |(_, piece)| piece.end > range.start && (writes || piece.is_written))
            .map(|(&(start, number), piece)| (number, start.max(range.start)..piece.end.min(range.end)))
    }

    /// Whether the identification pass should watch this line of a buffer.
    fn admits(&mut self, number: u64, line: u64) -> bool {
        let first = self.starts[&number][0];
        let has_room = self.reported.len() < LINES_MAX
            && self.reported.range((first, 0)..=(first, u64::MAX)).count() < LINES_PER_BUFFER;
        if has_room {
            self.reported.insert((first, line));
        }
        self.reported.contains(&(first, line))
    }
}

impl Detector {
    pub(super) fn pass_buffer(&self, me: u32, ranges: &[Range<u64>], is_written: bool) {
        for range in ranges {
            self.check_pending_call(me, if is_written { Touch::Write } else { Touch::Read }, range);
        }
    }

    pub(super) fn post_buffer(&self, me: u32, number: u64, ranges: &[Range<u64>], is_written: bool) {
        if !self.pending.is_used.swap(true, Relaxed) {
            single_threaded::always_instrument();
        }
        self.flush(me);
        if self.pass == Pass::Detect || self.identify.lock().posts_buffer(me, number, ranges, is_written) {
            self.pending.table.lock().insert(number, ranges, is_written);
        }
    }

    pub(super) fn complete_buffer(&self, me: u32, number: u64) {
        self.flush(me);
        self.pending.table.lock().remove(number);
        if self.pass == Pass::Identify {
            self.identify.lock().completes_buffer(me, number);
        }
    }

    /// Checks logged accesses, in the detection pass.
    #[inline]
    pub(super) fn check_pending(&self, lines: &[Line]) {
        if self.pending.is_used() && self.pass == Pass::Detect {
            self.check_pending_lines(lines);
        }
    }

    #[inline(never)]
    fn check_pending_lines(&self, lines: &[Line]) {
        let mut table = self.pending.table.lock();
        let (mut racing, mut clear) = (Vec::new(), 0..0);
        for line in lines.iter().take(if table.pieces.is_empty() { 0 } else { lines.len() }) {
            let start = line.number * LINE_BYTES;
            if clear.contains(&start) {
                continue;
            }
            let around = start & !(PIECE_BYTES - 1)..(start | (PIECE_BYTES - 1)).saturating_add(1);
            if table.conflicts(&around, true).next().is_none() {
                clear = around;
                continue;
            }
            let whole = start..start + LINE_BYTES;
            for (touched, writes) in [(line.read, false), (line.written, true)].into_iter().filter(|it| it.0 != 0) {
                let parts = table.conflicts(&whole, writes);
                let bytes = parts.map(|(number, part)| (number, line.number, bytes_of(line.number, &part) & touched));
                racing.extend(bytes.filter(|&(.., bytes)| bytes != 0));
            }
        }
        racing.retain(|&(number, line, _)| table.admits(number, line));
        drop(table);
        self.report_pending(&racing);
    }

    fn report_pending(&self, racing: &[(u64, u64, u64)]) {
        self.gather(|found| {
            for &(_, line, bytes) in racing {
                self.report_bytes(line, bytes, found);
                self.periods.may_always_race(line, found);
            }
        });
    }

    /// Checks an access that the calling thread makes through a call: an MPI call, or `free`.
    pub(super) fn check_pending_call(&self, me: u32, touch: Touch, range: &Range<u64>) {
        if !self.pending.is_used() {
            return;
        }
        if self.pass == Pass::Identify {
            let (general, ip) = access_tool::registers();
            let access = Access { touch, range: range.clone(), general, ip, content: Content::Unknown };
            return self.identify_pending(me, &access);
        }
        let mut table = self.pending.table.lock();
        let first_line = |(number, part)| split_lines(part).next().map(|(line, bytes)| (number, line, bytes));
        let mut racing: Vec<_> = table.conflicts(range, touch != Touch::Read).filter_map(first_line).collect();
        racing.retain(|&(number, line, _)| table.admits(number, line));
        drop(table);
        self.report_pending(&racing);
    }

    /// Checks an access to watched bytes.
    pub(super) fn identify_pending(&self, me: u32, access: &Access) {
        if !self.pending.is_used() || matches!(access.content, Content::Discarded) {
            return;
        }
        let writes = !matches!(access.touch, Touch::Read | Touch::PlainRead);
        let conflicts: Vec<_> = self.pending.table.lock().conflicts(&access.range, writes).collect();
        for (number, part) in conflicts {
            self.identify.lock().accesses_buffer(me, &self.clocks.current(me), access, number, &part);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Table;
    use alloc::vec::Vec;

    #[test]
    fn reads_conflict_only_with_what_the_library_writes() {
        let mut table = Table::default();
        table.insert(1, &[4000..9000, 9100..9108], false);
        table.insert(2, &[8990..9104, 20_000..20_008], true);
        let conflicts = |table: &Table, range, writes| table.conflicts(&range, writes).collect::<Vec<_>>();
        assert_eq!(conflicts(&table, 8996..9102, false), [(2, 8996..9102)]);
        assert_eq!(conflicts(&table, 8996..9102, true), [(1, 8996..9000), (2, 8996..9102), (1, 9100..9102)]);
        assert_eq!(conflicts(&table, 4090..4100, true), [(1, 4090..4096), (1, 4096..4100)]);
        table.remove(1);
        assert_eq!(conflicts(&table, 0..8990, true), []);
    }
}
