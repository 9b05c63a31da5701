//! Finds the bytes on which an atomic write races with a plain load.
//!
//! The [history](crate::history) knows only reads and writes. It has atomic accesses as reads, because those do not race
//! with each other, and so it misses this pair. Here the two kinds conflict with each other, and neither with itself.

use crate::clock::Clock;
use crate::epoch::Epoch;
use crate::lines::{LINE_BYTES, bytes_of};
use crate::mix::Table;
use alloc::vec::Vec;
use core::ops::Range;

/// The accesses to the variables that may have both kinds.
#[derive(Debug, Default)]
pub struct MixedAccesses {
    lines: Table<Variables>,
}

/// The variables of one line.
#[derive(Debug, Default)]
struct Variables {
    bytes: u64,
    writes: Vec<(Epoch, u64)>,
    loads: Vec<(Epoch, u64)>,
}

/// Adds an access to the earlier ones of its kind, and drops what it covers. Returns false if it is there already.
fn remember(earlier: &mut Vec<(Epoch, u64)>, clock: &Clock, mut bytes: u64) -> bool {
    if earlier.iter().any(|&(epoch, known)| epoch == clock.epoch() && bytes & !known == 0) {
        return false;
    }
    let new = bytes;
    earlier.retain_mut(|(epoch, known)| {
        if *epoch == clock.epoch() {
            bytes |= core::mem::take(known);
        } else if clock.happens_after(*epoch) {
            *known &= !new;
        }
        *known != 0
    });
    earlier.push((clock.epoch(), bytes));
    true
}

fn unordered(others: &[(Epoch, u64)], clock: &Clock, bytes: u64) -> u64 {
    others.iter().filter(|(epoch, _)| !clock.happens_after(*epoch)).fold(0, |racing, (_, known)| racing | known & bytes)
}

impl MixedAccesses {
    /// The bytes of a line that belong to such variables.
    #[inline]
    pub fn bytes(&self, line: u64) -> u64 {
        self.lines.get(&line).map_or(0, |variables| variables.bytes)
    }

    /// Adds a variable. `reads` are the earlier reads of its line, any of which may have been plain.
    pub fn define(&mut self, line: u64, bytes: u64, reads: impl IntoIterator<Item = (Epoch, u64)>) {
        let variables = self.lines.entry(line).or_default();
        let new = bytes & !variables.bytes;
        variables.bytes |= new;
        for (epoch, read) in reads.into_iter().filter(|(_, read)| read & new != 0) {
            match variables.loads.iter_mut().find(|(known, _)| *known == epoch) {
                Some((_, known)) => *known |= read & new,
                None => variables.loads.push((epoch, read & new)),
            }
        }
    }

    /// Takes an atomic write, and returns its racing bytes; `None` if the segment has written them before.
    #[inline]
    pub fn write(&mut self, clock: &Clock, line: u64, bytes: u64) -> Option<u64> {
        let variables = self.lines.entry(line).or_default();
        remember(&mut variables.writes, clock, bytes).then(|| unordered(&variables.loads, clock, bytes))
    }

    /// Takes plain loads of any bytes, and returns those that race.
    pub fn load(&mut self, clock: &Clock, line: u64, bytes: u64) -> u64 {
        let Some(variables) = self.lines.get_mut(&line).filter(|it| it.bytes & bytes != 0) else { return 0 };
        remember(&mut variables.loads, clock, bytes & variables.bytes);
        unordered(&variables.writes, clock, bytes)
    }

    /// Forgets the variables in memory that is reused.
    pub fn forget(&mut self, range: &Range<u64>) {
        let lines = range.start / LINE_BYTES..range.end.div_ceil(LINE_BYTES);
        let keeps_any = |line: u64, variables: &mut Variables| {
            let kept = !bytes_of(line, range);
            variables.bytes &= kept;
            for (_, bytes) in variables.writes.iter_mut().chain(&mut variables.loads) {
                *bytes &= kept;
            }
            variables.bytes != 0
        };
        if lines.end.saturating_sub(lines.start) > self.lines.len() as u64 {
            return self.lines.retain(|&line, variables| keeps_any(line, variables));
        }
        for line in lines {
            if self.lines.get_mut(&line).is_some_and(|variables| !keeps_any(line, variables)) {
                self.lines.remove(&line);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::MixedAccesses;
    use crate::Clocks;

    #[test]
    fn only_a_write_and_a_load_that_are_unordered_race() {
        let clocks = Clocks::new(3);
        assert_eq!((clocks.start(0), clocks.create(0, 1)), (Ok(()), Ok(())));
        let (one, other) = (clocks.current(0), clocks.current(1));
        let mut mixed = MixedAccesses::default();
        mixed.define(5, 0xFF, [(other.epoch(), 0x1F0)]);
        assert_eq!([mixed.write(&one, 5, 0x0F), mixed.write(&one, 5, 0x0F)], [Some(0), None]);
        assert_eq!([mixed.write(&other, 5, 0x0F), mixed.write(&one, 5, 0xFF)], [Some(0), Some(0xF0)]);
        assert_eq!([mixed.load(&one, 5, u64::MAX), mixed.load(&one, 6, u64::MAX)], [0x0F, 0]);
        clocks.release(1, 7);
        clocks.acquire_in_place(0, 7);
        assert_eq!(mixed.load(&clocks.current(0), 5, u64::MAX), 0);
        mixed.forget(&(5 * 64..5 * 64 + 4));
        assert_eq!((mixed.bytes(5), mixed.load(&other, 5, u64::MAX)), (0xF0, 0xF0));
        mixed.forget(&(0..1 << 40));
        assert_eq!(mixed.bytes(5), 0);
    }
}
