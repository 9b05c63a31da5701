//! Turns the stream of a recording at the atomics level into what the sync level would have recorded of the same run.

use super::ThreadStream;
use crate::record::{Record, encode};
use relive_order::Family;

/// The system call that the sync level leaves to the kernel.
const FUTEX: u16 = 202;

/// The new stream so far.
#[derive(Default)]
struct Rewrite {
    stream: relive_spool::Writer,
    /// The number of old events that have been passed, and the number at which the present atomic ones end.
    passed: u64,
    atomic_until: u64,
    /// The number of new events, and how many of them the last record follows.
    kept: u64,
    stored: u64,
    /// How far dropped events and clock jumps have advanced the clock since the last new event.
    extra: u64,
    /// The dropped events that no record of the new stream counts yet.
    dropped: u64,
}

impl Rewrite {
    fn put(&mut self, record: Record, payload: &[u8]) {
        self.stream.push(encode(self.kept - self.stored, record).as_bytes());
        self.stream.push(payload);
        self.stored = self.kept + u64::from(matches!(record, Record::ClockJump { .. }));
    }

    /// The check hashes include the dropped events, so a replay has to know their number.
    fn count_dropped(&mut self) {
        while self.dropped > 0 {
            let count = u16::try_from(self.dropped).unwrap_or(u16::MAX);
            self.put(Record::Atomics { count }, &[]);
            self.dropped -= u64::from(count);
        }
    }

    /// Passes the old events up to the number `end`.
    fn pass_until(&mut self, end: u64) {
        let dropped = self.atomic_until.min(end).saturating_sub(self.passed);
        self.dropped += dropped;
        self.extra += dropped;
        for _ in self.passed + dropped..end {
            self.count_dropped();
            // Dropped dependencies may have implied this event's, so it waits for all threads.
            let record = match core::mem::take(&mut self.extra) {
                0 => Record::Dependency { gap: 0 },
                extra => Record::ClockJump { extra },
            };
            self.put(record, &[]);
            self.kept += 1;
        }
        self.passed = self.passed.max(end);
    }
}

impl ThreadStream {
    /// Whether the stream says which of its events are atomic.
    pub fn marks_atomics(&self) -> bool {
        self.entries().any(|entry| matches!(entry.record, Record::Atomics { .. }))
    }

    /// Removes the events that are marked as atomic, and the futex calls. The other events keep their timestamps.
    pub fn drop_atomics(&mut self) {
        let mut new = Rewrite::default();
        let mut entries = self.entries();
        while let Some(entry) = entries.next() {
            new.pass_until(entry.event);
            match entry.record {
                Record::Atomics { count } => new.atomic_until = entry.event + u64::from(count),
                Record::ClockJump { extra } => new.extra += extra,
                Record::Dependency { .. }
                | Record::DepsComplete
                | Record::DepsPartial
                | Record::Older { .. }
                | Record::Tally { family: Family::Atomic, .. }
                | Record::Call { number: FUTEX, .. } => {}
                record => {
                    new.count_dropped();
                    new.put(record, entries.payload());
                }
            }
        }
        new.pass_until(self.events);
        self.clock -= new.extra;
        self.events = new.kept;
        self.stream = new.stream.finish();
    }
}

#[cfg(test)]
mod tests {
    use super::{FUTEX, Record, ThreadStream, encode};
    use crate::record::Storage;

    #[test]
    fn the_other_events_keep_their_timestamps_and_their_records() {
        let call = |number| Record::Call { number, result: 0, bytes: 0, storage: Storage::Stream };
        // Events 1 to 3 are atomic, and so are those from 5 on.
        let records = [
            (1, Record::Atomics { count: 3 }),
            (1, call(FUTEX)),
            (0, Record::ClockJump { extra: 10 }),
            (0, Record::Hash(7)),
            (2, call(1)),
            (0, Record::Atomics { count: 9 }),
        ];
        let stream: Vec<u8> =
            records.into_iter().flat_map(|(steps, record)| encode(steps, record).as_bytes().to_vec()).collect();
        let mut thread = ThreadStream {
            index: 0,
            parent: None,
            child_number: 0,
            start_clock: 0,
            events: 7,
            clock: 17,
            hash: 0,
            finished: false,
            chunks: 1,
            calls: 2,
            stream: stream.into(),
            mpi: None,
            schedule: Vec::new().into(),
        };
        assert!(thread.marks_atomics());
        thread.drop_atomics();
        assert_eq!((thread.events().map(|event| event.time).collect::<Vec<_>>(), thread.clock), (vec![1, 15], 15));
        let wanted = [
            (0, Record::Dependency { gap: 0 }),
            (1, Record::Atomics { count: 2 }),
            (1, Record::Hash(7)),
            (1, Record::Atomics { count: 1 }),
            (1, Record::ClockJump { extra: 13 }),
            (2, call(1)),
        ];
        assert_eq!(thread.entries().map(|entry| (entry.event, entry.record)).collect::<Vec<_>>(), wanted);
    }
}
