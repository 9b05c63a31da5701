//! Finds the accesses by which two chunks of an OpenMP loop conflict although one thread ran both
//! (`openmp/chunks.rs`).

use super::IdentifyPass;
use super::report_limit::RacingPair;
use super::stacks::RSP;
use crate::Access;
use crate::openmp::Running;
use alloc::collections::BTreeMap;
use relive_happens_before::{Clock, Kind, Touch, split_lines};

/// Each saved access keeps its record, so those to the same bytes are limited.
const REPLACED_MAX: u32 = 256;

/// The conflicts that have not been reported yet.
#[derive(Default)]
pub(super) struct ChunkConflicts {
    /// Their bytes in each line.
    pub(super) bytes: BTreeMap<u64, u64>,
    /// An earlier access to some of them, by thread, line, first byte and whether it writes.
    earlier: BTreeMap<(u32, u64, u32, bool), Earlier>,
}

#[derive(Clone, Copy)]
struct Earlier {
    step: u64,
    record: u32,
    /// How many accesses it has replaced.
    replaced: u32,
}

impl IdentifyPass {
    /// Handles an access of the thread's running chunk, which may be a section.
    pub(crate) fn access_in_chunk(
        &mut self,
        me: u32,
        (chunk, is_section): (Running, bool),
        clock: &Clock,
        access: &Access,
    ) {
        let Some((line, bytes)) = split_lines(access.range.clone()).next() else { return };
        let bytes = bytes & self.chunks.bytes.get(&line).copied().unwrap_or(0);
        if bytes == 0 || access.touch == Touch::Locked || !is_section && self.blocks.of(access.range.start).is_some() {
            return;
        }
        self.has_stack(me, access.general[RSP]);
        let writes = access.touch != Touch::Read;
        let key = |writes| (me, line, bytes.trailing_zeros(), writes);
        let saved = |writes| self.chunks.earlier.get(&key(writes)).copied();
        let earlier = |writes| saved(writes).filter(|it| chunk.may_race_with(it.step));
        if let Some(older) = earlier(true).or(earlier(false).filter(|_| writes)) {
            let records = [older.record, self.record(me, clock, access)];
            let clocks = [clock.clone(), clock.clone()];
            self.write_race(&RacingPair { line, bytes, kind: Kind::Accesses, perhaps_atomic: false, records, clocks });
            self.chunks.bytes.entry(line).and_modify(|left| *left &= !bytes);
        } else if earlier(writes).is_none() && saved(writes).is_none_or(|it| it.step != chunk.step) {
            let replaced = saved(writes).map_or(0, |it| it.replaced + 1);
            if replaced <= REPLACED_MAX {
                let record = self.record(me, clock, access);
                self.chunks.earlier.insert(key(writes), Earlier { step: chunk.step, record, replaced });
            }
        }
    }
}
