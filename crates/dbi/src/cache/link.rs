//! Links exits to their target blocks, unlinks them, and flushes blocks.
//!
//! This is the only code that modifies instructions which other threads may be executing.

use super::{Cache, NONE, Role};
use crate::register::GprSet;
use crate::translate::ExitKind;
use core::ops::Range;
use core::sync::atomic::{AtomicU64, Ordering};

impl Cache {
    /// Makes `exit` jump directly to block `to`, bypassing the dispatcher.
    pub(super) fn link(&mut self, exit: u32, to: u32) {
        let leaving = self.exits[exit as usize];
        let destination = self.fragments[to as usize];
        let handoff = leaving.out.handoff;
        let (at, entry_offset) = match leaving.out.kind {
            ExitKind::Block(at) if leaving.out.ticks && destination.role == Role::Counted => (at, destination.tick),
            ExitKind::Block(_) if handoff.spilled == destination.spilled => {
                (u32::from(handoff.at), destination.spilled_entry)
            }
            ExitKind::Block(at) => (at, destination.body),
            _ => return,
        };
        let source = &self.fragments[leaving.fragment as usize];
        if leaving.to != NONE || source.flushed || source.role == Role::Step {
            return;
        }
        self.retarget(exit, at, destination.code + entry_offset);
        let first = core::mem::replace(&mut self.fragments[to as usize].first_linked, exit);
        let linked = &mut self.exits[exit as usize];
        (linked.to, linked.next) = (to, first);
    }

    /// Points the exit's jump, whose displacement is at offset `at` in its block, to cache offset `to`.
    fn retarget(&self, exit: u32, at: u32, to: u32) {
        let from = self.fragments[self.exits[exit as usize].fragment as usize].code + at;
        let within = (self.code.as_ptr().addr() + from as usize) % 8;
        assert!(within <= 4, "a linkable displacement must lie within one aligned word");
        // SAFETY: the word is aligned and lies within a block, since blocks start and end on word boundaries. Running
        // threads fetch it atomically, and it is written only under the cache lock.
        let word = unsafe { AtomicU64::from_ptr(self.code.as_ptr().add(from as usize - within).cast()) };
        let mut bytes = word.load(Ordering::Relaxed).to_le_bytes();
        bytes[within..within + 4].copy_from_slice(&to.wrapping_sub(from + 4).to_le_bytes());
        word.store(u64::from_le_bytes(bytes), Ordering::Release);
    }

    /// Sends `exit` back to the dispatcher.
    fn unlink(&mut self, exit: u32) {
        let out = self.exits[exit as usize].out;
        let code = self.fragments[self.exits[exit as usize].fragment as usize].code;
        if let ExitKind::Block(at) = out.kind {
            self.retarget(exit, at, code + out.stub);
        }
        if out.handoff.spilled != GprSet::NONE {
            self.retarget(exit, u32::from(out.handoff.at), code + u32::from(out.handoff.restore_stub));
        }
        self.exits[exit as usize].to = NONE;
    }

    /// Makes every block that has an instruction in `range` unreachable. Returns the number of such blocks.
    ///
    /// The exits of a flushed block stay linked, and stay on their targets' lists. A thread that is still in the block
    /// continues to those targets, and flushing a target unlinks these exits like any others. They are not linked again
    /// unless the block is reused (see `versions`).
    pub(crate) fn flush(&mut self, range: &Range<u64>) -> usize {
        let mut count = 0;
        // The filter lets every large range pass, and a garbage collector unmaps such ranges all the time.
        let is_data = self.layout.known && !self.layout.concerns(range);
        if is_data || !self.pages.may_overlap(range) {
            return 0;
        }
        for number in 0..self.fragments.len() {
            let fragment = self.fragments[number];
            if fragment.start >= range.end || fragment.end <= range.start {
                continue;
            }
            if fragment.suspended {
                count += 1;
                self.flush_suspended(number as u32);
            } else if !fragment.flushed {
                count += 1;
                self.retire(number as u32);
            }
        }
        count
    }

    /// Makes a block unreachable because its code changes, and remembers it for reuse.
    pub(super) fn retire(&mut self, number: u32) {
        self.make_unreachable(number);
        self.remember_version(number);
    }

    /// Makes a block unreachable: removes it from the index and the lookup table, and unlinks the exits that lead to
    /// it.
    pub(super) fn make_unreachable(&mut self, number: u32) {
        let fragment = self.fragments[number as usize];
        self.index.remove(number, &self.fragments);
        self.table.remove(fragment.start);
        let mut exit = fragment.first_linked;
        while exit != NONE {
            let next = self.exits[exit as usize].next;
            self.unlink(exit);
            exit = next;
        }
        let gone = &mut self.fragments[number as usize];
        (gone.first_linked, gone.flushed) = (NONE, true);
    }
}
