//! Passes over a loop that lies within one source line.
//!
//! For `next` gdb asks for one step for each part of the line, and backwards for each instruction. Once it has gone round a
//! loop in that way without stopping, it would do the same in each further round. So one step then covers all of them.

use super::registers::Place;
use std::ops::Range;

/// A longer loop is left to gdb.
const LOOP_BYTES_MAX: u64 = 2048;
const STEPS_MAX: usize = 512;

/// The steps that gdb has asked for in a row.
#[derive(Debug, Default)]
pub(super) struct Steps {
    /// Whether the user steps backwards by lines. The protocol does not say so, but `commands.gdb` does.
    pub(super) are_of_lines: bool,
    /// The instruction pointer and the stack pointer at the start of each, and the addresses that it passed.
    taken: Vec<(Place, Range<u64>)>,
}

impl Steps {
    pub(super) fn clear(&mut self) {
        self.taken.clear();
    }

    /// Notes a step from `place` through `range`. If one has begun there before, returns the addresses of that round.
    pub(super) fn closes_loop(&mut self, place: Place, range: Range<u64>) -> Option<Range<u64>> {
        let earlier = self.taken.iter().position(|(start, _)| *start == place);
        let round = self.taken.split_off(earlier.unwrap_or(self.taken.len()));
        if self.taken.len() == STEPS_MAX {
            self.taken.clear();
        }
        self.taken.push((place, range));
        let ranges = round.into_iter().map(|(_, range)| range);
        let all = ranges.reduce(|all, range| all.start.min(range.start)..all.end.max(range.end))?;
        (all.end.saturating_sub(all.start) <= LOOP_BYTES_MAX).then_some(all)
    }
}
