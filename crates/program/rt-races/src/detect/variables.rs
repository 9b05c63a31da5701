//! Reports synchronisation variables and accesses to process-shared memory in the detection pass.

use super::Detector;
use alloc::vec::Vec;
use core::ops::Range;
use relive_happens_before::{Line, split_lines};
use relive_rt::state::{control, shared_mappings};
use relive_trace::control::flag;
use relive_trace::races::word;

/// The size of a cache line.
const LINE_BYTES: u64 = 64;

impl Detector {
    /// Reports a range that threads use as a futex word.
    pub(crate) fn futex_word(&self, me: u32, range: &Range<u64>) {
        let _entry = self.entry_lock.enter(me);
        if !self.openmp.is_inside(me) {
            crate::atomics::get().inspect(|atomics| _ = atomics.variables.define(range));
            self.gather(|found| self.variable(word::WAITED, range, found));
        }
    }

    /// Reports the process's reads and writes of process-shared memory.
    pub(super) fn report_shared_accesses(&self, lines: &[Line]) {
        /// The maximum number of lines reported. Processes that share more than this hardly synchronise by polling it.
        const LINES_MAX: usize = 1 << 14;
        if !shared_mappings::has_shared_memory() || !control::has_flag(flag::ATOMICS) {
            return;
        }
        self.gather(|words| {
            let mut found = self.found.lock();
            for line in
                lines.iter().filter(|line| shared_mappings::is_process_shared((line.number * LINE_BYTES) as usize))
            {
                if found.shared.len() >= LINES_MAX && !found.shared.contains_key(&line.number) {
                    continue;
                }
                let known = found.shared.entry(line.number).or_default();
                let new = [line.read & !known[0], line.written & !known[1]];
                *known = [known[0] | line.read, known[1] | line.written];
                let words_of = [word::SHARED_READ, word::SHARED_WRITTEN].into_iter().zip(new);
                words.extend(
                    words_of.filter(|&(_, bytes)| bytes != 0).flat_map(|(how, bytes)| [how, line.number, bytes]),
                );
            }
        });
    }

    /// Appends records for a new synchronisation variable or misused mutex. `how` is their tag.
    pub(super) fn variable(&self, how: u64, range: &Range<u64>, words: &mut Vec<u64>) {
        let mut found = self.found.lock();
        for (line, bytes) in split_lines(range.clone()) {
            if found.variables.insert((how, line, bytes)) {
                words.extend([how, line, bytes]);
            }
        }
    }
}
