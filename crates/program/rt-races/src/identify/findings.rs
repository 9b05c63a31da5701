//! Writes the findings of the identification pass for the launcher.

use super::report_limit::{RacingPair, ReportExtent};
use super::{IdentifyPass, encode};
use alloc::vec::Vec;
use core::ops::Range;
use relive_happens_before::{Kind, Precedence, ranges, split_lines};
use relive_rt::state::thread;
use relive_trace::races::result_file::tag;

impl IdentifyPass {
    /// Reports a race. Returns true if anything about it was new.
    pub(super) fn report_race(&mut self, race: &RacingPair) -> bool {
        if race.clocks[0].epoch().thread() == race.clocks[1].epoch().thread() {
            // A thread that uses a block after freeing it itself has a bug, but not a race.
            return false;
        }
        if self.is_of_static_libc(race) {
            ranges(race.line, race.bytes).for_each(|range| self.report_harmless(&range));
            return false;
        }
        // Accesses to a variable order what follows them, so they put no later race in doubt.
        if !race.perhaps_atomic && !self.is_of_openmp(race) {
            self.frontier.add(&race.clocks[0], &race.clocks[1]);
        }
        self.collector.races(race.line, race.bytes);
        self.write_race(race)
    }

    /// Writes a pair to the findings, as far as the limits allow. Returns true if anything about it was new.
    pub(super) fn write_race(&mut self, race: &RacingPair) -> bool {
        let block = self.blocks.of(race.address()).map(|(start, _)| start);
        let [Some(older), Some(newer)] = race.records.map(|record| self.records.get(&record)) else { return true };
        let pair = (older.stack[0], newer.stack[0], race.kind, race.perhaps_atomic);
        let extent = self.report_limit.classify(pair, race, block);
        if extent != ReportExtent::InFull {
            self.flush(false);
            return extent == ReportExtent::Bytes;
        }
        let is_misuse = matches!(race.kind, Kind::ForeignUnlock | Kind::DestroyedLocked | Kind::PendingBuffer);
        let is_of_chunks = race.clocks[0].epoch() == race.clocks[1].epoch();
        let certain = is_misuse
            || if is_of_chunks {
                !self.frontier.is_before(&race.clocks[0])
            } else {
                self.frontier.classify(&race.clocks[0], &race.clocks[1]) == Precedence::First
            };
        let mut words = Vec::new();
        let owner = self.threads.iter().find(|(_, info)| info.stack.contains(&race.address())).map(|(&owner, _)| owner);
        let owner = owner.or_else(|| thread::tls_owner(race.address() as usize));
        for number in [Some(older.thread), Some(newer.thread), owner].into_iter().flatten() {
            if let Some(info) = self.threads.get_mut(&number)
                && !core::mem::replace(&mut info.described, true)
            {
                encode::thread(&mut words, number, info.created.as_ref(), &info.stack);
            }
        }
        encode::race(&mut words, race, certain, [older, newer]);
        if let Some((start, block)) = self.blocks.of(race.address()) {
            encode::block(&mut words, start, block);
        }
        self.write(&words);
        true
    }

    /// Appends records to the findings, after the modules to which their addresses refer.
    pub(super) fn write(&mut self, words: &[u64]) {
        if !core::mem::replace(&mut self.begun, true) {
            self.result_file.append(&encode::header());
        }
        // The mapped files may have changed since the last records.
        let modules = (!core::mem::replace(&mut self.are_modules_known, true)).then(encode::modules);
        if let Some(modules) = modules.filter(|modules| *modules != self.modules) {
            self.result_file.append(&modules);
            self.modules = modules;
        }
        self.result_file.append(words);
    }

    /// Reports that an access to `range` is no race, although the detection pass may have taken it for one.
    pub(super) fn report_harmless(&mut self, range: &Range<u64>) {
        if self.harmless.insert(range.start) {
            let words = split_lines(range.clone()).flat_map(|(line, bytes)| [tag::HARMLESS, 2, line, bytes]);
            self.write(&words.collect::<Vec<_>>());
        }
    }
}
