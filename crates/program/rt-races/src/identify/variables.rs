//! Applies the edges of synchronisation variables in the identification pass, and turns further bytes into such
//! variables.

use super::IdentifyPass;
use super::report_limit::RacingPair;
use crate::{Access, access_tool, atomics};
use core::ops::Range;
use core::sync::atomic::Ordering::Relaxed;
use relive_happens_before::{Clocks, Touch, ranges, split_lines};
use relive_rt::state::control;
use relive_trace::control::search::mode;
use relive_trace::races::queries::{Meaning, Traits};
use relive_trace::races::result_file::tag;

impl IdentifyPass {
    /// Reports the instruction to a search. A race names only a thread's last access, but the earlier ones race too.
    pub(super) fn tell_search(&mut self, access: &Access) {
        let is_wanted = control::control_block().search.mode.load(Relaxed) == mode::DETECTS;
        if is_wanted && self.synchronising.insert(access.ip) {
            self.write(&[tag::SYNCHRONISES, 1, access.ip]);
        }
    }

    /// Whether the access may go unchecked after many races. In a solved trace, the race that decides the run often
    /// follows thousands of harmless ones of the same instruction.
    pub(super) fn may_saturate(&self, access: &Access) -> bool {
        let is_solved = control::control_block().search.mode.load(Relaxed) == mode::FOLLOWS;
        !is_solved && !self.is_variable(&access.range)
    }

    /// Treats the races of the thread's last access as ordered and their bytes as variables, because the next recording
    /// will order them.
    pub(super) fn order(&mut self, me: u32, clocks: &Clocks) {
        for race in core::mem::take(&mut self.to_order) {
            ranges(race.line, race.bytes).for_each(|range| self.make_variable(&range));
            // The segment's accesses have been checked individually, so its clock is not needed.
            drop(clocks.acquire_clock(me, &race.clocks[0]));
        }
    }

    /// Lets a load acquire its bytes if [`Self::order`] makes them a variable before the thread's next step. The load may
    /// then see the store that it has raced with.
    pub(super) fn may_become_variable(&mut self, me: u32, access: &Access) {
        if self.collector.is_learn_only() && access.touch == Touch::Read {
            self.threads.entry(me).or_default().read.push(access.range.clone());
        }
    }

    /// Applies the edges of an access to a variable. The launcher is given each new instruction, and repeats the pass if
    /// it finds that some are relaxed.
    pub(super) fn synchronise(&mut self, me: u32, clocks: &Clocks, access: &Access) {
        if atomics::get().is_some() {
            return;
        }
        if self.relaxed_instructions.contains(&access.ip)
            && self.futex_words.overlapping(access.range.clone()).next().is_none()
        {
            return;
        }
        if !self.collector.is_learn_only() && self.synchronising.insert(access.ip) {
            self.write(&[tag::SYNCHRONISES, 1, access.ip]);
        }
        if access.touch != Touch::Read {
            self.variables.store(clocks, me, access.range.clone());
        }
        if matches!(access.touch, Touch::Read | Touch::Locked) {
            self.threads.entry(me).or_default().read.push(access.range.clone());
        }
    }

    /// Returns the access as an update, if it completes a plain read-modify-write of a variable.
    pub(super) fn as_update(&mut self, me: u32, access: &Access) -> Option<Access> {
        let load = (access.touch == Touch::Read).then_some((access.ip, access.range.start));
        let last_load = core::mem::replace(&mut self.threads.entry(me).or_default().last_load, load);
        let load = last_load.filter(|&(_, address)| address == access.range.start).map(|(ip, _)| ip);
        let is_update = access.touch == Touch::Write
            && !self.collector.is_learn_only()
            && self.is_variable(&access.range)
            && self.updates.is_update(load, access.ip);
        is_update.then(|| Access { touch: Touch::Update, range: access.range.clone(), ..*access })
    }

    /// Takes over the variables that the access uses or defines, in a pass that follows atomics.
    pub(super) fn adopt_variables(&mut self, access: &Access) {
        let Some(atomics) = atomics::get().filter(|_| access.range.end - access.range.start <= 16) else { return };
        if access.touch == Touch::Locked {
            atomics.variables.define(&access.range);
        }
        atomics.variables.each(&access.range, |variable| {
            if self.variables.overlapping(variable.clone()).next().is_none() {
                self.make_variable(&variable);
            }
        });
    }

    /// Returns a store to a variable as an update if it is certainly not atomic, so that it races with locked accesses.
    pub(super) fn as_plain_store(&self, access: &Access) -> Option<Access> {
        let is_plain = access.touch == Touch::Write
            && self.is_variable(&access.range)
            && atomics::get()?.meaning(access.ip, &access.range) == Meaning::Plain;
        is_plain.then(|| Access { touch: Touch::Update, range: access.range.clone(), ..*access })
    }

    pub(super) fn is_variable(&self, range: &Range<u64>) -> bool {
        self.variables.overlapping(range.clone()).next().is_some()
    }

    fn traits(&self, ip: u64) -> Traits {
        let of_pass = || self.instructions.get_or_init(atomics::Instructions::new);
        atomics::get().map_or_else(of_pass, |atomics| &atomics.instructions).about(ip).traits
    }

    /// Returns a load of a variable as a plain read if it is certainly not atomic, as in `memcpy`.
    pub(super) fn as_plain_read(&self, access: &Access) -> Option<Access> {
        let may_be_plain = access.touch == Touch::Read
            && self.is_variable(&access.range)
            && !self.collector.is_learn_only()
            && !self.atomic_instructions.contains(&access.ip)
            && self.futex_words.overlapping(access.range.clone()).next().is_none();
        let is_of_libc = || access_tool::is_of_runtime(access.ip) && !access_tool::is_of_cxx_runtime(access.ip);
        let is_plain = may_be_plain && (is_of_libc() || self.traits(access.ip).has(Traits::PLAIN_LOAD));
        is_plain.then(|| Access { touch: Touch::PlainRead, range: access.range.clone(), ..*access })
    }

    /// Decides whether two unordered accesses to a variable race for certain, may race, or do not.
    pub(super) fn judge(&self, race: RacingPair) -> Option<RacingPair> {
        let [Some(older), Some(newer)] = race.records.map(|number| self.records.get(&number)) else {
            return Some(race);
        };
        let writer = match (older.touch, newer.touch) {
            _ if !race.perhaps_atomic => return Some(race),
            (Touch::PlainRead, _) => newer,
            (_, Touch::PlainRead) => older,
            _ => return Some(RacingPair { perhaps_atomic: !self.are_plain_stores(&race), ..race }),
        };
        if self.traits(writer.ip).has(Traits::ON_PLAIN_TYPE) {
            return Some(RacingPair { perhaps_atomic: false, ..race });
        }
        (writer.touch != Touch::Locked).then_some(race)
    }

    /// Whether the source shows that both accesses to a variable are plain stores. The instructions alone do not: a
    /// relaxed load and a relaxed store compile to the same update as `hits++`.
    fn are_plain_stores(&self, race: &RacingPair) -> bool {
        let Some(atomics) = atomics::get() else { return false };
        let first_byte = race.address()..race.address() + 1;
        race.records.iter().all(|number| {
            let store = self.records.get(number).filter(|record| record.touch == Touch::Update);
            store.is_some_and(|store| atomics.meaning(store.stack[0], &first_byte) == Meaning::Plain)
        })
    }

    /// Makes a range a synchronisation variable from now on.
    pub(super) fn make_variable(&mut self, range: &Range<u64>) {
        for (line, bytes) in split_lines(range.clone()) {
            self.detail.watch(line, bytes & self.detail.watched(line), bytes);
        }
        self.variables.insert(range.clone());
        self.saturated.forget();
    }

    /// Acquires the synchronisation variables that the thread has read.
    ///
    /// Accesses are reported before they execute. Releasing early is harmless, because no thread sees the store before
    /// it executes. A load, however, may see a value stored between its report and its execution. It therefore acquires
    /// as late as possible, at the thread's next step.
    pub(crate) fn acquire_pending(&mut self, me: u32, clocks: &Clocks) {
        atomics::acquire_pending(me, clocks);
        let Some(info) = self.threads.get_mut(&me) else { return };
        for range in info.read.drain(..) {
            // The segment's accesses have been checked individually, so there is nothing to submit.
            drop(self.variables.load(clocks, me, range));
        }
    }
}
