//! Reduces the stream of an MPI rank with inputs to what a derived recording needs of an order trace.

use super::ThreadStream;
use crate::mpi::entry::Entry;
use crate::record::{Record, encode};
use relive_order::{Family, Kind};

/// Whether a derived recording asks for failed attempts of this kind.
fn is_imposed(kind: Kind) -> bool {
    kind == Kind::StreamLock || !matches!(kind.family(), Family::Libc | Family::Atomic | Family::Mpi)
}

impl ThreadStream {
    /// Keeps the events that the MPI log marks as ordered, with their timestamps and results, and removes all else.
    pub fn drop_inputs(&mut self) {
        let mut next = 0u64;
        let marks = self.mpi.iter().flat_map(crate::mpi::Log::entries).filter_map(|entry| {
            let Entry::Ordered(skipped) = entry else { return None };
            next = next.saturating_add(skipped).saturating_add(1);
            Some(next - 1)
        });
        let ordered: Vec<u64> = marks.take_while(|&number| number < self.events).collect();
        (self.stream, self.clock) = self.stream_of(&ordered);
        (self.events, self.calls) = (ordered.len() as u64, 0);
    }

    /// The stream that has only the events with these ascending numbers, and its last timestamp.
    fn stream_of(&self, ordered: &[u64]) -> (relive_spool::Bytes, u64) {
        let (mut stream, mut stored, mut clock) = (relive_spool::Writer::default(), 0, self.start_clock);
        let (index, mut entries) = (self.index(), self.entries().peekable());
        let mut times = index.cursor();
        let mut put = |kept: u64, record: Record| {
            stream.push(encode(kept - stored, record).as_bytes());
            stored = kept + u64::from(matches!(record, Record::ClockJump { .. }));
        };
        // A process is not guided before its first thread.
        let first = if self.parent.is_some() { 0 } else { ordered.first().copied().unwrap_or(u64::MAX) };
        for (kept, number) in (0..).zip(ordered.iter().copied().chain([u64::MAX])) {
            while let Some(entry) = entries.next_if(|entry| entry.event <= number) {
                let is_kept = match entry.record {
                    Record::Value(_) => entry.event == number,
                    Record::Run { kind, .. } => is_imposed(kind) && entry.event >= first,
                    Record::Won { .. } => entry.event >= first,
                    _ => false,
                };
                if is_kept {
                    put(kept, entry.record);
                }
            }
            if number == u64::MAX {
                break;
            }
            let time = times.time(number).expect("the thread has this event");
            if time > clock + 1 {
                put(kept, Record::ClockJump { extra: time - clock - 1 });
            }
            clock = time;
        }
        (stream.finish(), clock)
    }
}

#[cfg(test)]
mod tests {
    use super::{Kind, Record, ThreadStream, encode};
    use crate::record::Storage;

    #[test]
    fn the_ordered_events_keep_their_timestamps_and_their_results() {
        let failed = |kind| Record::Run { kind, result: 16, count: 2 };
        let records = [
            (0, failed(Kind::Lock)),
            (1, Record::Call { number: 1, result: 0, bytes: 0, storage: Storage::Stream }),
            (1, Record::Value(5)),
            (0, Record::ClockJump { extra: 10 }),
            (0, failed(Kind::Lock)),
            (0, failed(Kind::Mpi)),
            (1, Record::Value(7)),
        ];
        let stream: Vec<u8> =
            records.into_iter().flat_map(|(steps, record)| encode(steps, record).as_bytes().to_vec()).collect();
        let mut thread = ThreadStream {
            index: 0,
            parent: None,
            child_number: 0,
            start_clock: 0,
            events: 6,
            clock: 16,
            hash: 0,
            finished: false,
            chunks: 1,
            calls: 1,
            stream: stream.into(),
            mpi: None,
            schedule: Vec::new().into(),
        };
        (thread.stream, thread.clock) = thread.stream_of(&[1, 4]);
        thread.events = 2;
        assert_eq!((thread.events().map(|event| event.time).collect::<Vec<_>>(), thread.clock), (vec![2, 15], 15));
        let wanted = [
            (0, Record::ClockJump { extra: 1 }),
            (1, failed(Kind::Lock)),
            (1, Record::Value(7)),
            (1, Record::ClockJump { extra: 12 }),
        ];
        assert_eq!(thread.entries().map(|entry| (entry.event, entry.record)).collect::<Vec<_>>(), wanted);
    }
}
