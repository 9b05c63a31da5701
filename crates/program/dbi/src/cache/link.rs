//! Makes blocks reachable and unreachable: links exits to their targets, unlinks them, and flushes blocks.

use super::pages::Lists;
use super::{Cache, NONE, Wanted};
use crate::decode::SOURCE_BYTES;
use crate::displacement::Displacement;
use crate::lookup::Table;
use crate::register::GprSet;
use crate::schedule::{Mode, Role};
use crate::translate::{ExitKind, Prologue};
use core::ops::Range;

impl Cache {
    /// Makes `exit` jump directly to block `to`, bypassing the dispatcher, if that is right each time it is taken.
    pub(super) fn link(&mut self, exit: u32, to: u32) {
        let leaving = self.exits[exit as usize];
        let source = &self.fragments[leaving.fragment as usize];
        let destination = &self.fragments[to as usize];
        let ExitKind::Block(at) = leaving.out.kind else { return };
        if leaving.to != NONE || source.flushed || source.is_step {
            return;
        }
        let enters_body = match destination.role {
            Role::Uncounted => true,
            Role::Counted => leaving.out.mode == Mode::Counting && !leaving.out.ticks,
            Role::Suspended => leaving.out.mode == Mode::Suspended,
        };
        let handoff = leaving.out.handoff;
        let (at, entry) = match Wanted::by(&leaving.out).prologue {
            _ if enters_body && handoff.spilled == destination.spilled => {
                (handoff.at.into(), destination.spilled_entry)
            }
            _ if enters_body => (at, destination.body),
            prologue if prologue != Prologue::None && prologue == destination.prologue => (at, 0),
            _ => return,
        };
        self.retarget(exit, at, destination.code + u32::from(entry));
        let first = core::mem::replace(&mut self.fragments[to as usize].first_linked, exit);
        let linked = &mut self.exits[exit as usize];
        (linked.to, linked.next) = (to, first);
    }

    /// Points the exit's jump, whose displacement is at offset `at` in its block, to cache offset `to`.
    fn retarget(&self, exit: u32, at: u32, to: u32) {
        // SAFETY: the displacement lies in a block, whose code is written only under the cache lock.
        unsafe { Displacement::at(self.code_of(exit) + u64::from(at)) }.aim(self.space.address() + u64::from(to));
    }

    /// Sends `exit` back to the dispatcher.
    fn unlink(&mut self, exit: u32) {
        let out = self.exits[exit as usize].out;
        let code = self.fragments[self.exits[exit as usize].fragment as usize].code;
        if let ExitKind::Block(at) = out.kind {
            self.retarget(exit, at, self.space.stub_of(exit));
        }
        if out.handoff.spilled != GprSet::NONE {
            self.retarget(exit, u32::from(out.handoff.at), code + u32::from(out.handoff.restore_stub));
        }
        self.exits[exit as usize].to = NONE;
    }

    /// Sends all exits that are linked to block `number` back to the dispatcher.
    pub(super) fn unlink_arrivals(&mut self, number: u32) {
        let mut exit = core::mem::replace(&mut self.fragments[number as usize].first_linked, NONE);
        while exit != NONE {
            let next = self.exits[exit as usize].next;
            self.unlink(exit);
            exit = next;
        }
    }

    fn table_for(&mut self, prologue: Prologue) -> &mut Table {
        if prologue.is_guarded() { &mut self.tables.guarded } else { &mut self.tables.plain }
    }

    /// Lets indirect branches reach block `number`, if it has a pad.
    pub(super) fn add_pad(&mut self, number: u32) {
        let fragment = self.fragments[number as usize];
        if fragment.prologue.is_pad() && !fragment.is_in_table {
            self.fragments[number as usize].is_in_table = true;
            let pad = self.space.address() + u64::from(fragment.code);
            // SAFETY: the block starts with a pad, which is in no chain, and `self` is behind the cache lock.
            unsafe { self.table_for(fragment.prologue).insert(fragment.start, pad) };
        }
    }

    /// Makes every block that has an instruction in `range` unreachable. Returns the number of such blocks.
    ///
    /// The exits of a flushed block stay linked, and stay on their targets' lists. A thread that is still in the block
    /// continues to those targets, and flushing a target unlinks these exits like any others. They are not linked again
    /// unless the block is reused (see `versions`).
    pub(crate) fn flush(&mut self, range: &Range<u64>) -> usize {
        // A garbage collector unmaps large ranges of data all the time.
        if self.layout.known && !self.layout.concerns(range) {
            return 0;
        }
        self.readable.forget(range);
        let mut count = 0;
        for list in Lists::of(&(range.start.saturating_sub(SOURCE_BYTES as u64)..range.end)) {
            let mut number = self.lists.take(list);
            while number != NONE {
                let fragment = &mut self.fragments[number as usize];
                let next = fragment.next_in_page;
                fragment.is_listed = false;
                if fragment.flushed && !fragment.is_of_other_view {
                    // Its self-check has flushed it.
                } else if fragment.start < range.end && range.start < fragment.end {
                    count += 1;
                    self.retire(number);
                } else {
                    self.lists.add(number, fragment);
                }
                number = next;
            }
        }
        count
    }

    /// Makes a block unreachable because its code changes, and remembers it for reuse.
    pub(super) fn retire(&mut self, number: u32) {
        if !core::mem::take(&mut self.fragments[number as usize].is_of_other_view) {
            self.make_unreachable(number);
        }
        self.remember_version(number);
    }

    /// Lets the dispatcher find a block. It adds links and the pad as threads need them.
    pub(super) fn make_reachable(&mut self, number: u32) {
        let fragment = &mut self.fragments[number as usize];
        fragment.flushed = false;
        self.lists.add(number, fragment);
        self.index.insert(number, &self.fragments);
    }

    /// Makes a block unreachable: removes it from the index and the lookup table, and unlinks the exits that lead to
    /// it.
    pub(super) fn make_unreachable(&mut self, number: u32) {
        let fragment = self.fragments[number as usize];
        self.index.remove(number, &self.fragments);
        if fragment.is_in_table {
            let pad = self.space.address() + u64::from(fragment.code);
            self.table_for(fragment.prologue).remove(fragment.start, pad);
        }
        self.unlink_arrivals(number);
        let gone = &mut self.fragments[number as usize];
        gone.flushed = true;
        gone.is_in_table = false;
    }
}
