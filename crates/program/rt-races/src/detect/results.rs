//! Writes the results of the detection pass for the launcher.

use super::Detector;
use crate::{Pass, access_tool};
use alloc::vec::Vec;
use relive_happens_before::{Kind, Race, ranges};
use relive_rt::state::{control, shared_mappings};
use relive_sys::linux::maps;
use relive_trace::races::word::{self, not_translated};

impl Detector {
    /// Reports that the process image has begun, or has ended with all its results written.
    pub(super) fn report_image(&self, what: u64) {
        if self.pass == Pass::Detect {
            self.found.lock().result_file.append(&[what, u64::from(control::process()), 0]);
        }
    }

    /// Reports the files of which the process has writable shared mappings. No race between processes is found there.
    pub(super) fn report_shared_files(&self) {
        if self.pass == Pass::Detect && shared_mappings::has_shared_memory() {
            let mut words = Vec::new();
            // A replay keeps all such files in one, 4 GiB apart.
            maps::each_shared(|_, offset| words.extend([word::SHARES, control::process().into(), offset >> 32]));
            self.found.lock().result_file.append(&words);
        }
    }

    /// Reports, just before the process ends, what could not be observed.
    pub(super) fn report_unobserved(&self) {
        let found = self.found.lock();
        let [code_ranges, threads] = relive_rt::tools::dbi::not_translated();
        let unanswered = (not_translated::UNANSWERED, crate::atomics::unanswered());
        for (what, count) in [
            (not_translated::CODE_RANGE, code_ranges),
            (not_translated::THREAD, threads),
            unanswered,
            (not_translated::OPENMP, self.openmp.unknown_calls()),
            (not_translated::UNKNOWN_LOADS, crate::atomics::get().map_or(0, |it| it.unknown_loads.bytes())),
            (not_translated::CHUNKS, crate::openmp::unreported_conflicts()),
        ] {
            if count > 0 {
                found.result_file.append(&[word::NATIVE, what, count]);
            }
        }
        access_tool::unmodelled_calls(|reason, count| found.result_file.append(&[word::NATIVE, reason, count]));
        access_tool::unknown(|mnemonic, count| found.result_file.append(&[word::UNKNOWN, mnemonic, count]));
    }

    /// Reports a misspeculation that is not tied to a line: some skipped accesses may race.
    pub(crate) fn report_misspeculation(&self) {
        self.found.lock().result_file.append(&[word::MISSPECULATED, 0, 0]);
    }

    /// Runs `meanwhile` and writes all records that it produces at once. Batching matters because a program may touch
    /// every word of a large table with locked instructions.
    #[inline(always)]
    pub(super) fn gather(&self, meanwhile: impl FnOnce(&mut Vec<u64>)) {
        let mut found = Vec::new();
        meanwhile(&mut found);
        if !found.is_empty()
            || self.history.as_ref().is_some_and(|(history, _)| history.sticky_reads().has_misspeculated())
        {
            self.write_gathered(found);
        }
    }

    /// Writes the records, plus the lines on which sticky reads were misspeculated. The launcher then repeats the pass.
    #[cold]
    fn write_gathered(&self, mut words: Vec<u64>) {
        if let Some((history, _)) = &self.history {
            words.extend(
                history.sticky_reads().take_misspeculated().into_iter().flat_map(|line| [word::MISSPECULATED, line, 0]),
            );
        }
        self.found.lock().result_file.append(&words);
    }

    /// Appends a record for the racing bytes of a line that have not been reported yet.
    pub(super) fn report_race(&self, race: Race, words: &mut Vec<u64>) {
        if race.older.thread() == race.newer.thread() {
            return;
        }
        self.report_bytes(race.line, race.bytes(), words);
        if self.openmp.is_used() {
            // A task's segments belong to no thread.
            self.periods.may_always_race(crate::periods::ALL, words);
        } else if crate::atomics::get().is_some() {
            self.periods.raced(race.line, race.older, words);
            self.periods.raced(race.line, race.newer, words);
        }
    }

    /// Appends a record for the bytes that the identification pass must watch.
    pub(super) fn report_bytes(&self, line: u64, bytes: u64, words: &mut Vec<u64>) {
        let mut found = self.found.lock();
        if found.racing.is_empty() {
            crate::result_file::create_marker(relive_trace::races::HAS_RACES);
        }
        let reported = found.racing.entry(line).or_default();
        let new = bytes & !*reported;
        *reported |= new;
        drop(found);
        if new != 0 {
            words.extend([word::RACING, line, new]);
        }
        // The earlier access may have been an atomic store that came before the variable was known.
        if let Some(atomics) = crate::atomics::get().filter(|it| it.variables.overlaps(&(line * 64..line * 64 + 64))) {
            for range in ranges(line, bytes) {
                atomics.variables.each(&range, |variable| self.variable(word::VARIABLE, &variable, words));
            }
        }
    }

    /// Reports that thread `me` misuses the mutex at this address.
    pub(super) fn misuse(&self, me: u32, kind: Kind, mutex: u64) {
        match self.pass {
            _ if self.openmp.is_inside(me) => {}
            Pass::Detect => self.gather(|found| self.variable(word::MISUSED, &(mutex..mutex + 1), found)),
            Pass::Identify => self.identify.lock().misuse(me, &self.clocks.current(me), kind, mutex),
        }
    }

    /// Reports that the process ran natively, so nothing was observed.
    pub(crate) fn report_native_run(&self) {
        if self.pass == Pass::Detect {
            self.found.lock().result_file.append(&[word::NATIVE, not_translated::PROCESS, 1]);
        }
    }
}
