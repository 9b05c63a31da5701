//! Applies the edges of synchronisation variables in the identification pass, and turns further bytes into such
//! variables.

use super::IdentifyPass;
use crate::{Access, atomics};
use core::ops::Range;
use core::sync::atomic::Ordering::Relaxed;
use relive_happens_before::{Clocks, Touch, ranges, split_lines};
use relive_rt::state::control;
use relive_trace::control::search::mode;
use relive_trace::races::queries::Meaning;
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
        let is_relaxed = self.relaxed_instructions.contains(&access.ip)
            || !self.collector.is_learn_only() && self.about(access.ip).meaning == Meaning::Relaxed;
        if is_relaxed && !self.is_futex_word(&access.range) {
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

    pub(super) fn is_variable(&self, range: &Range<u64>) -> bool {
        self.variables.overlapping(range.clone()).next().is_some()
    }

    pub(super) fn is_futex_word(&self, range: &Range<u64>) -> bool {
        self.futex_words.overlapping(range.clone()).next().is_some()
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
