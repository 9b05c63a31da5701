//! Limits a repeated detection pass over a serial trace to the lines that have raced before.
//!
//! The repetition only adds edges, so no other line can race. Such a line is logged once in a run, and not checked. Its
//! shadow bits then stay set until the run ends, unless it has a variable, whose accesses must fail their checks.

use crate::result_file::read_input;
use crate::{AccessLog, access_tool, atomics};
use alloc::vec::Vec;
use core::ops::Range;
use relive_happens_before::{LINE_BYTES, Line, split_lines};
use relive_sys::sync::lock::Lock;
use relive_trace::races::{WATCH, word};

/// The size of the bitmap. Its lines divide the shadow's window, so lines that share their shadow also share a bit.
const WORDS: usize = 1 << 18;

pub(super) struct Suspects {
    /// A bit for each line that has raced, modulo the size.
    bitmap: Vec<u64>,
    /// The lines that the running thread does not log.
    skipped: Lock<Vec<u64>>,
}

fn place(line: u64) -> (usize, u64) {
    ((line / 64) as usize % WORDS, 1 << (line % 64))
}

impl Suspects {
    /// Returns `None` if the launcher has listed no line.
    pub(super) fn load() -> Option<Self> {
        let input = read_input(WATCH);
        let mut records =
            input.as_chunks::<{ word::COUNT }>().0.iter().filter(|record| record[0] == word::SUSPECT).peekable();
        records.peek()?;
        let mut bitmap = alloc::vec![0; WORDS];
        for (index, bit) in records.map(|record| place(record[1])) {
            bitmap[index] |= bit;
        }
        Some(Self { bitmap, skipped: Lock::default() })
    }

    fn contains(&self, line: u64) -> bool {
        let (index, bit) = place(line);
        self.bitmap[index] & bit != 0
    }

    /// Drains the log, and passes the lines that may race to `check`.
    pub(super) fn take(&self, segment: &mut impl AccessLog, mut check: impl FnMut(&[Line])) {
        let mut skipped = self.skipped.lock();
        let known = skipped.len();
        segment.take_all(|lines| {
            for group in lines.chunk_by(|one, next| self.contains(one.number) == self.contains(next.number)) {
                if self.contains(group[0].number) {
                    check(group);
                } else {
                    skipped.extend(group.iter().map(|line| line.number).filter(|&line| !has_variable(line)));
                }
            }
        });
        for &line in &skipped[known..] {
            segment.lease(line);
        }
    }

    /// Logs the lines of a new variable again.
    pub(super) fn defined(&self, variable: &Range<u64>) {
        for (line, _) in split_lines(variable.clone()).filter(|&(line, _)| !self.contains(line)) {
            access_tool::with_access_log(|segment| segment.resume_logging(line));
        }
    }

    /// Logs all lines again, because other threads may now define variables there.
    pub(super) fn run_ends(&self) {
        access_tool::with_access_log(|segment| {
            self.skipped.lock().drain(..).for_each(|line| segment.resume_logging(line));
        });
    }
}

fn has_variable(line: u64) -> bool {
    atomics::get().is_some_and(|atomics| atomics.variables.overlaps(&(line * LINE_BYTES..(line + 1) * LINE_BYTES)))
}
