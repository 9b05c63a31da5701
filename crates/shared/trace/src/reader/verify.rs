//! Checks the chunks of one thread against each other and against their records.
//!
//! Two redundancies detect damage without a checksum. A check hash is stored at every 256th event, so a wrong step
//! count misplaces the next hash. And each chunk header repeats the event count and clock that the records add up to.

use super::{Series, field};
use crate::error::Fault;
use crate::layout::{ChunkHeader, NONE, THREAD_FINISHED};
use crate::record::{Decoder, RESTORED, Record, encode};
use crate::stream::ThreadStream;
use relive_order::hash::CHECK_INTERVAL;
use relive_order::{CheckHash, Kind};
use relive_spool::{Bytes, Writer};

/// The verification state of one thread while its chunks are read.
pub(super) struct Verifier {
    series: Series,
    header: ChunkHeader,
    stream: Writer,
    /// Event number after the last record.
    position: u64,
    /// The clock at `position`, including the unit increments.
    clock: u64,
    /// Number of check hashes read.
    hashes: u64,
    last_hash: u32,
    calls: u64,
    /// The last record, where it starts in the stream, and position and clock before it.
    last: Option<Last>,
}

#[derive(Clone, Copy)]
struct Last {
    record: Record,
    start: usize,
    position: u64,
    clock: u64,
}

impl Verifier {
    pub(super) fn start(header: ChunkHeader, payload: &[u8], series: Series) -> Result<Self, Fault> {
        if header.sequence != 0 {
            return Err(Fault::Sequence { thread: header.thread, expected: 0, found: header.sequence });
        }
        if header.thread == NONE {
            return Err(field("thread", header.thread));
        }
        let mut thread = Self {
            series,
            header,
            stream: Writer::default(),
            position: 0,
            clock: header.start_clock,
            hashes: 0,
            last_hash: 0,
            calls: 0,
            last: None,
        };
        thread.decode(payload)?;
        Ok(thread)
    }

    /// Adds the thread's next chunk. The previous chunk must then be complete.
    pub(super) fn next_chunk(&mut self, header: ChunkHeader, payload: &[u8]) -> Result<(), Fault> {
        self.check_complete()?;
        let before = std::mem::replace(&mut self.header, header);
        let thread = before.thread;
        if header.sequence != before.sequence + 1 {
            return Err(Fault::Sequence { thread, expected: before.sequence + 1, found: header.sequence });
        }
        let identity = |h: &ChunkHeader| (h.parent, h.child_number, h.start_clock);
        if identity(&header) != identity(&before) || header.events < before.events || header.clock < before.clock {
            return Err(Fault::Identity { thread });
        }
        self.decode(payload)
    }

    fn decode(&mut self, payload: &[u8]) -> Result<(), Fault> {
        let thread = self.header.thread;
        let base = self.stream.position();
        let mut decoder = Decoder::new(payload);
        loop {
            let start = base + payload.len() - decoder.remaining();
            let next = decoder.next_record().map_err(|cause| Fault::Record { thread, cause })?;
            let Some((steps, record)) = next else { break };
            self.record(start, steps, record)?;
        }
        self.stream.push(payload);
        let ahead = self.position.saturating_sub(self.header.events);
        // A clock jump is stored before its event is counted. A kill in between leaves it as the very last record.
        if ahead > u64::from(self.pending().is_some()) { Err(self.misplaced()) } else { Ok(()) }
    }

    fn misplaced(&self) -> Fault {
        Fault::Position { thread: self.header.thread, events: self.position }
    }

    fn record(&mut self, start: usize, steps: u64, record: Record) -> Result<(), Fault> {
        if self
            .last
            .is_some_and(|last| matches!(last.record, Record::ClockJump { .. }) && self.position > self.header.events)
        {
            return Err(self.misplaced());
        }
        let (at, clock) = (self.position.checked_add(steps), self.clock.checked_add(steps));
        let (Some(position), Some(clock)) = (at, clock) else { return Err(self.misplaced()) };
        if position > self.header.events {
            return Err(self.misplaced());
        }
        (self.position, self.clock) = (position, clock);
        self.last = Some(Last { record, start, position, clock });
        match (self.series, record) {
            (Series::Derived, Record::Wait { .. }) => return Ok(()),
            (Series::Derived, _) | (Series::Recorded, Record::Wait { .. }) => return Err(self.misplaced()),
            (Series::Recorded, Record::Hash(hash)) => return self.hash(hash),
            (Series::Recorded, Record::Call { number: RESTORED, result, .. }) if start == 0 => {
                self.hashes = position / CHECK_INTERVAL;
                self.last_hash = result as u32;
            }
            (Series::Recorded, Record::Call { .. }) => self.calls += 1,
            (Series::Recorded, _) => {}
        }
        if self.hashes != position / CHECK_INTERVAL {
            return Err(self.misplaced());
        }
        if let Record::ClockJump { extra } = record {
            let clock = clock.checked_add(extra).and_then(|clock| clock.checked_add(1));
            self.clock = clock.ok_or(Fault::Field { field: "jump", value: extra })?;
            self.position += 1;
        }
        Ok(())
    }

    fn hash(&mut self, hash: u32) -> Result<(), Fault> {
        self.hashes += 1;
        if self.hashes.checked_mul(CHECK_INTERVAL) != Some(self.position) {
            return Err(self.misplaced());
        }
        self.last_hash = hash;
        Ok(())
    }

    /// The last record, if it is a clock jump whose event has not been counted.
    fn pending(&self) -> Option<Last> {
        self.last.filter(|last| {
            matches!(last.record, Record::ClockJump { .. })
                && last.position == self.header.events
                && self.series == Series::Recorded
        })
    }

    fn check_complete(&self) -> Result<(), Fault> {
        if self.position > self.header.events {
            return Err(self.misplaced());
        }
        self.check_hashes()?;
        let computed = self.clock.saturating_add(self.header.events - self.position);
        if self.series == Series::Recorded && computed != self.header.clock {
            return Err(Fault::Clock { thread: self.header.thread, computed, stored: self.header.clock });
        }
        Ok(())
    }

    /// Checks the number of check hashes. The last one may be missing, because it is stored after its event is counted.
    fn check_hashes(&self) -> Result<(), Fault> {
        let (due, events) = (self.header.events / CHECK_INTERVAL, self.header.events);
        let missing = events.is_multiple_of(CHECK_INTERVAL) && events > 0 && self.hashes + 1 == due;
        if self.series == Series::Recorded && self.hashes != due && !missing {
            return Err(Fault::Position { thread: self.header.thread, events });
        }
        Ok(())
    }

    /// Finishes the thread after its last chunk, and drops a record that a kill left without its event.
    pub(super) fn finish(mut self) -> Result<ThreadStream, Fault> {
        let mut ahead = 1;
        if self.position > self.header.events {
            let last = self.pending().ok_or_else(|| self.misplaced())?;
            ahead = self.clock - last.clock;
            self.stream.truncate(last.start);
            (self.position, self.clock) = (last.position, last.clock);
            self.last = None;
        }
        self.check_hashes()?;
        let header = self.header;
        let clock = self.clock.saturating_add(header.events - self.position);
        if self.series == Series::Recorded {
            self.check_live(clock, ahead)?;
            self.close_run()?;
        }
        Ok(ThreadStream {
            index: header.thread,
            parent: (header.parent != NONE).then_some(header.parent),
            child_number: header.child_number,
            start_clock: header.start_clock,
            events: header.events,
            clock,
            hash: self.header.hash,
            finished: header.flags & THREAD_FINISHED != 0,
            chunks: header.sequence + 1,
            stream: self.stream.finish(),
            calls: self.calls,
            mpi: None,
            schedule: Bytes::EMPTY,
        })
    }

    /// Checks the header of the last chunk. Hash, clock and event count are stored one after the other, so the last
    /// event may be reflected in only some of them.
    fn check_live(&self, computed: u64, ahead: u64) -> Result<(), Fault> {
        let stored = self.header.clock;
        let (thread, events) = (self.header.thread, self.header.events);
        if stored != computed && stored != computed.saturating_add(ahead) {
            return Err(Fault::Clock { thread, computed, stored });
        }
        let known = match self.hashes.checked_mul(CHECK_INTERVAL) {
            Some(at) if at == events => CheckHash(self.last_hash),
            _ => return Ok(()),
        };
        let next = || Kind::ALL.iter().any(|&kind| known.then(kind).has_kinds_of(CheckHash(self.header.hash)));
        if known.has_kinds_of(CheckHash(self.header.hash)) || next() { Ok(()) } else { Err(Fault::Hash { thread }) }
    }

    /// Appends the open failure run to the stream, unless a kill left it in both the stream and the header.
    fn close_run(&mut self) -> Result<(), Fault> {
        let header = self.header;
        if header.run_count == 0 {
            return Ok(());
        }
        let kind = Kind::from_code(header.run_kind).ok_or_else(|| field("kind of a run", header.run_kind))?;
        let run = Record::Run { kind, result: header.run_result, count: header.run_count };
        let stored = self.last.is_some_and(|last| last.record == run && last.position == header.events);
        if !stored {
            self.stream.push(encode(header.events - self.position, run).as_bytes());
        }
        Ok(())
    }
}
