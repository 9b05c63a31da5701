//! Reuses a flushed block when the program's code returns to an earlier version.
//!
//! JIT compilers rewrite a page many times with few changes, or toggle one word between two values. Without reuse,
//! every change would cause a new translation, and the cache never reclaims that space.

use super::{Cache, Fragment, NONE};
use crate::decode::Block;
use core::ops::Range;

/// Maximum number of flushed versions that are remembered for one start address.
const VERSIONS_MAX: usize = 16;

impl Cache {
    /// Remembers a flushed block for reuse, if its program bytes were saved.
    pub(super) fn remember_version(&mut self, number: u32) {
        let fragment = self.fragments[number as usize];
        if fragment.source == NONE {
            return;
        }
        let newest = self.old.find(fragment.start, &self.fragments);
        let mut at = newest;
        // Drop the oldest version if the list is full.
        for version in 1..VERSIONS_MAX {
            let Some(here) = at else { break };
            let older = self.fragments[here as usize].older;
            at = Some(older).filter(|&older| older != NONE);
            if version == VERSIONS_MAX - 1 {
                self.fragments[here as usize].older = NONE;
            }
        }
        if let Some(newest) = newest {
            self.old.remove(newest, &self.fragments);
        }
        self.fragments[number as usize].older = newest.unwrap_or(NONE);
        self.old.insert(number, &self.fragments);
    }

    /// Like [`Self::flush`], for a caller that may want other code for the same bytes, such as a breakpoint's.
    pub(crate) fn flush_for_good(&mut self, range: &Range<u64>) -> usize {
        let count = self.flush(range);
        self.old.clear();
        count
    }

    /// Finds a flushed block with the same program bytes and translation parameters, makes it reachable again and
    /// returns it.
    pub(super) fn reuse_version(&mut self, block: &Block, new: &Fragment) -> Option<u32> {
        let newest = self.old.find(block.start, &self.fragments)?;
        let (mut newer, mut number) = (NONE, newest);
        while number != NONE {
            let fragment = self.fragments[number as usize];
            let source = &self.sources[fragment.source as usize..][..(fragment.end - fragment.start) as usize];
            let parameters =
                |of: &Fragment| (of.end, of.checked, of.view, of.spilled, of.role, of.prologue, of.is_step);
            if parameters(&fragment) == parameters(new) && source == block.bytes(fragment.start, fragment.end) {
                break;
            }
            (newer, number) = (number, fragment.older);
        }
        let fragment = *self.fragments.get(number as usize)?;
        if newer == NONE {
            self.old.remove(number, &self.fragments);
            if fragment.older != NONE {
                self.old.insert(fragment.older, &self.fragments);
            }
        } else {
            self.fragments[newer as usize].older = fragment.older;
        }
        self.fragments[number as usize].older = NONE;
        self.make_reachable(number);
        Some(number)
    }

    /// Flushes the block of `exit`, whose self-check found that its code has changed.
    pub(crate) fn flush_changed(&mut self, exit: u32) {
        let Some(number) = self.exits.get(exit as usize).map(|exit| exit.fragment) else { return };
        if !self.fragments[number as usize].flushed {
            self.retire(number);
        }
    }

    /// Saves a block's program bytes and returns their index in `sources`, or `None` if that array is full.
    pub(super) fn save_source(&mut self, bytes: &[u8]) -> Option<u32> {
        let first = self.sources.len();
        for &byte in bytes {
            if self.sources.push(byte).is_err() {
                self.sources.truncate(first);
                return None;
            }
        }
        Some(first as u32)
    }
}
