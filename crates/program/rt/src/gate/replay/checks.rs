//! Verifies the check hashes of a thread's stream, and finds records that the program has left out.

use super::{Replay, replaying_thread};
use crate::gate::call_sites;
use crate::gate::divergence::{self, DivergenceInfo};
use crate::state::thread::Thread;
use crate::upcalls;
use core::sync::atomic::Ordering;
use relive_order::{CheckHash, Kind};
use relive_trace::control::cause;
use relive_trace::record::{Record, instruction};

impl Replay {
    /// Verifies and skips the check hashes at the current event number, and skips records that are only markers. Also
    /// enables the TSC trap if the recording did so here.
    pub(in crate::gate) fn skip_hashes(&self) {
        loop {
            match self.values.at(self.events.get()) {
                Some(Record::Hash(expected)) if !call_sites::agrees(self, CheckHash(expected)) => {
                    self.hash_mismatch(expected)
                }
                Some(Record::Hash(_) | Record::Stream | Record::Print(_) | Record::Tally { .. }) => {
                    self.values.advance();
                }
                // Only a replay without atomic events reads these.
                Some(Record::Atomics { count }) => {
                    self.hash.set((0..count).fold(self.hash.get(), |hash, _| hash.then(Kind::Atomic)));
                    self.values.advance();
                }
                found => match found.or_else(|| self.values.at(self.events.get() + 1)) {
                    Some(Record::Call { number: instruction::TSC_TRAP, .. }) => {
                        self.values.advance();
                        upcalls::start_tsc_trap();
                    }
                    _ => return,
                },
            }
        }
    }

    #[cold]
    fn hash_mismatch(&self, expected: u32) -> ! {
        let thread = replaying_thread();
        divergence::diverge(DivergenceInfo {
            cause: cause::HASH,
            thread: thread.index.get(),
            did: None,
            event: self.events.get(),
            expected: expected as u64,
            found: self.hash.get().0 as u64,
            pc: self.slot().pc.load(Ordering::Relaxed) as usize,
            object: 0,
        })
    }
}

impl Thread {
    /// Verifies the check hashes at this event number, and reports a divergence if a record is left over. Such a record
    /// is the result of an operation that the program did not perform this time.
    pub(super) fn check_leftover_records(&self, kind: Kind, pc: usize) {
        let r = &self.replay;
        r.skip_hashes();
        r.skip_timed_waits_before(kind);
        let left_over = match r.values.position() {
            // A value belongs to the event that is about to run: either the event consumes it or the next event reports
            // it. The same holds for a system call, which the event's own effect may make.
            Some(at) => {
                let later = |record| matches!(record, Record::Value(_) | Record::Call { .. });
                at < r.events.get() || (at == r.events.get() && !r.values.at(at).is_some_and(later))
            }
            None => false,
        };
        if left_over {
            divergence::diverge_plain(cause::VALUE, self.index.get(), Some(kind), r.events.get(), pc);
        }
        if r.is_malformed() {
            divergence::diverge_plain(cause::MALFORMED, self.index.get(), Some(kind), r.events.get(), pc);
        }
    }
}
