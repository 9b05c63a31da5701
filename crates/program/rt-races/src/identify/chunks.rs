//! Finds the accesses by which two chunks of an OpenMP loop conflict although one thread ran both
//! (`openmp/chunks.rs`).

use super::IdentifyPass;
use super::report_limit::RacingPair;
use super::stacks::RSP;
use crate::Access;
use crate::openmp::Running;
use alloc::collections::BTreeMap;
use relive_happens_before::{Clock, Epoch, Kind, Touch, split_lines};

/// The conflicts that have not been reported yet.
#[derive(Default)]
pub(super) struct ChunkConflicts {
    /// Their bytes in each line.
    pub(super) bytes: BTreeMap<u64, u64>,
    /// The first access to some of them, by thread, line, first byte and whether it writes.
    first: BTreeMap<(u32, u64, u32, bool), First>,
}

#[derive(Clone, Copy)]
struct First {
    segment: Epoch,
    chunk: u64,
    record: u32,
}

impl IdentifyPass {
    /// Handles an access of the thread's  running chunk.
    pub(crate) fn access_in_chunk(&mut self, me: u32, chunk: Running, clock: &Clock, access: &Access) {
        let Some((line, bytes)) = split_lines(access.range.clone()).next() else { return };
        let bytes = bytes & self.chunks.bytes.get(&line).copied().unwrap_or(0);
        if bytes == 0
            || access.touch == Touch::Locked
            || !chunk.is_section && self.blocks.of(access.range.start).is_some()
        {
            return;
        }
        self.has_stack(me, access.general[RSP]);
        let writes = access.touch != Touch::Read;
        let key = |writes| (me, line, bytes.trailing_zeros(), writes);
        let first = |writes| self.chunks.first.get(&key(writes)).copied().filter(|it| it.segment == chunk.segment);
        let earlier = |writes| first(writes).filter(|first| chunk.may_race_with(first.chunk));
        if let Some(older) = earlier(true).or(earlier(false).filter(|_| writes)) {
            let records = [older.record, self.record(me, clock, access)];
            let clocks = [clock.clone(), clock.clone()];
            self.write_race(&RacingPair { line, bytes, kind: Kind::Accesses, perhaps_atomic: false, records, clocks });
            self.chunks.bytes.entry(line).and_modify(|left| *left &= !bytes);
        } else if first(writes).is_none() {
            let record = self.record(me, clock, access);
            self.chunks.first.insert(key(writes), First { segment: chunk.segment, chunk: chunk.number, record });
        }
    }
}
