//! Recognises library-internal accesses.
//!
//! The launcher decides whether they are reported. Here they only must not hide the program's own accesses and races.

use super::report_limit::RacingPair;
use super::{IdentifyPass, Record, stacks};
use crate::access_tool;

impl Record {
    /// True if the access is in a C runtime function that the C runtime itself called. Most instrumented functions
    /// there keep only their return address on the stack, so the top word is the caller.
    pub(super) fn is_library_internal(&self) -> bool {
        access_tool::is_of_runtime(self.ip) && stacks::top(&self.stack).is_some_and(access_tool::is_of_runtime)
    }
}

impl IdentifyPass {
    /// True if a libc that is linked statically races with itself, outside the program's heap blocks. The launcher knows
    /// libraries only by their files, and so cannot leave such a race out.
    pub(super) fn is_of_static_libc(&self, race: &RacingPair) -> bool {
        let libc = crate::libc::static_code();
        let [Some(older), Some(newer)] = race.records.map(|record| self.records.get(&record)) else { return false };
        let allocated = self.blocks.of(race.address()).map(|(_, block)| block.allocated.stack[0]);
        [older.ip, newer.ip].iter().chain(&allocated).all(|ip| libc.contains(ip))
            && (older.is_library_internal() || newer.is_library_internal())
    }

    /// True if the OpenMP runtime races with itself in its own memory. Such a race is not shown, so it must not make
    /// later races of the program look like its consequences.
    pub(super) fn is_of_openmp(&self, race: &RacingPair) -> bool {
        let accesses = race.records.iter().all(|record| {
            // The OpenMP runtime may call libc to copy or clear memory.
            let by = self.records.get(record).and_then(|Record { stack, .. }| {
                if access_tool::is_of_runtime(stack[0]) { stacks::top(stack) } else { Some(stack[0]) }
            });
            by.is_some_and(access_tool::is_of_openmp)
        });
        let allocated = || self.blocks.of(race.address()).and_then(|(_, block)| stacks::caller(&block.allocated.stack));
        accesses && allocated().is_some_and(access_tool::is_of_openmp)
    }
}
