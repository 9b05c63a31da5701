//! A recorded thread: its stream of records, and iterators over the events that the stream encodes.
//!
//! The stream stores only what can't be computed. Events and timestamps are computed on demand, because a recording can
//! have hundreds of millions of events in a few bytes per hundred.

mod without_atomics;
mod without_inputs;

use crate::record::{Decoder, Malformed, RESTORED, Record};
use crate::schedule;
use relive_spool::Bytes;

/// One thread of a recording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ThreadStream {
    /// Index in the recording.
    pub index: u32,
    /// Index of the thread that created it; `None` for the first thread of the recording.
    pub parent: Option<u32>,
    /// Its number among the children of its parent, from 0.
    pub child_number: u32,
    /// Timestamp of its creation: the clock it started with.
    pub start_clock: u64,
    /// Events recorded.
    pub events: u64,
    /// Timestamp of its last event, or `start_clock`.
    pub clock: u64,
    /// The check hash after its last event.
    pub hash: u32,
    /// Whether the thread ended before its process did.
    pub finished: bool,
    /// Number of its chunks in the data file.
    pub chunks: u32,
    /// Number of its system call records and of its runs.
    pub calls: u64,
    /// All its records in sequence, including a failure run that was still open at the end.
    pub stream: Bytes,
    /// Its MPI log, if it is a thread of an MPI rank and has called something that is logged.
    pub mpi: Option<crate::mpi::Log>,
    /// Its schedule ([`crate::schedule`]); empty unless it ran under the serial scheduler.
    pub schedule: Bytes,
}

/// A record with its position in the thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Events before the record: the number of the event that it belongs to.
    pub event: u64,
    /// The thread's clock at that point.
    pub clock: u64,
    /// The record.
    pub record: Record,
}

/// One event of a thread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Its number in the thread, from 0.
    pub number: u64,
    /// Its timestamp.
    pub time: u64,
    /// The clock's increment minus one.
    pub extra: u64,
    /// The records between the previous event and this one: results, failure runs, check hashes.
    pub records: Vec<Record>,
}

impl ThreadStream {
    /// The stored records in order, each with its position.
    pub fn entries(&self) -> Entries<'_> {
        Entries { decoder: Records::new(&self.stream), event: 0, clock: self.start_clock }
    }

    /// The entries of its schedule.
    pub fn schedule(&self) -> impl Iterator<Item = schedule::Entry> + Clone {
        let mut entries = schedule::Entries::new(&self.schedule);
        std::iter::from_fn(move || {
            let start = self.schedule.len() - entries.remaining();
            let entry = entries.next()?;
            self.schedule.passed(start..self.schedule.len() - entries.remaining());
            Some(entry)
        })
    }

    /// The number of its events that lie before the trace, if it is restored from a snapshot.
    pub fn restored_at(&self) -> Option<u64> {
        let first = self.entries().next()?;
        matches!(first.record, Record::Call { number: RESTORED, .. }).then_some(first.event)
    }

    /// The number of its events that the trace has.
    pub fn stored_events(&self) -> u64 {
        self.events - self.restored_at().unwrap_or(0)
    }

    /// Those events in order.
    pub fn events(&self) -> Events<'_> {
        let mut entries = self.entries();
        let next = entries.next();
        let number = self.restored_at().unwrap_or(0);
        Events { entries, next, number, clock: self.start_clock + number, total: self.events }
    }

    /// The records after the last event, e.g. failures after which nothing succeeded.
    pub fn trailing(&self) -> Vec<Record> {
        let at_end = |entry: &Entry| entry.event == self.events;
        self.entries().filter(at_end).map(|entry| entry.record).collect()
    }

    /// Builds an index that maps event numbers to timestamps and back, without listing all events.
    pub fn index(&self) -> TimeIndex<'_> {
        TimeIndex::new(self)
    }

    /// Removes all events with a timestamp greater than `clock`, and their records.
    pub fn cut(&mut self, clock: u64) {
        // Even a thread that keeps all its events may have ended after the cut: the trace does not say when it ended.
        self.finished = false;
        let kept = self.index().events_until(clock).max(self.restored_at().unwrap_or(0));
        if kept == self.events {
            return;
        }
        let mut entries = self.entries();
        let mut end;
        loop {
            end = entries.offset();
            match entries.next() {
                Some(entry) if entry.event < kept => {}
                // These records belong to the earlier events.
                Some(Entry {
                    event,
                    record:
                        Record::Hash(_) | Record::Stream | Record::Print(_) | Record::Tally { .. } | Record::Call { .. },
                    ..
                }) if event == kept => {}
                _ => break,
            }
        }
        let clock = self.index().time(kept.wrapping_sub(1)).unwrap_or(self.start_clock);
        self.stream.truncate(end);
        (self.events, self.clock) = (kept, clock);
    }
}

/// A [`Decoder`] that keeps only a small part of a long stream in memory.
#[derive(Clone, Debug)]
pub(crate) struct Records<'a> {
    stream: &'a Bytes,
    length: usize,
    decoder: Decoder<'a>,
}

impl<'a> Records<'a> {
    pub(crate) fn new(stream: &'a Bytes) -> Self {
        Self { stream, length: stream.len(), decoder: Decoder::new(stream) }
    }

    fn offset(&self) -> usize {
        self.length - self.decoder.remaining()
    }

    #[inline]
    pub(crate) fn next_record(&mut self) -> Result<Option<(u64, Record)>, Malformed> {
        let start = self.offset();
        let next = self.decoder.next_record();
        self.stream.passed(start..self.offset());
        next
    }
}

/// Iterator over the stored records of a thread.
#[derive(Clone, Debug)]
pub struct Entries<'a> {
    decoder: Records<'a>,
    event: u64,
    clock: u64,
}

impl<'a> Entries<'a> {
    /// The data of the record just returned, if it is a system call whose data is in the stream.
    pub fn payload(&self) -> &'a [u8] {
        self.decoder.decoder.payload()
    }

    /// The offset in the stream at which the next record begins.
    pub fn offset(&self) -> usize {
        self.decoder.offset()
    }
}

impl Iterator for Entries<'_> {
    type Item = Entry;

    /// A verified stream decodes to its end. For any other stream, iteration ends at the first malformed record.
    fn next(&mut self) -> Option<Entry> {
        let (steps, record) = self.decoder.next_record().ok()??;
        let (event, clock) = (self.event.saturating_add(steps), self.clock.saturating_add(steps));
        (self.event, self.clock) = match record {
            Record::ClockJump { extra } => (event.saturating_add(1), clock.saturating_add(extra).saturating_add(1)),
            _ => (event, clock),
        };
        Some(Entry { event, clock, record })
    }
}

/// Iterator over the events of a thread.
#[derive(Clone, Debug)]
pub struct Events<'a> {
    entries: Entries<'a>,
    next: Option<Entry>,
    number: u64,
    clock: u64,
    total: u64,
}

impl Iterator for Events<'_> {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        if self.number >= self.total {
            return None;
        }
        let mut event = Event { number: self.number, time: self.clock + 1, extra: 0, records: Vec::new() };
        while let Some(entry) = self.next.filter(|entry| entry.event == self.number) {
            self.next = self.entries.next();
            match entry.record {
                Record::ClockJump { extra } => {
                    event.extra = extra;
                    event.time += extra;
                    break;
                }
                record => event.records.push(record),
            }
        }
        (self.number, self.clock) = (self.number + 1, event.time);
        Some(event)
    }
}

/// Computes [`TimeIndex::time`] starting from the previous lookup, which is usually only a few records back.
#[derive(Clone, Debug)]
pub struct TimeCursor<'a> {
    index: &'a TimeIndex<'a>,
    /// Index of the mark from which decoding last started.
    mark: usize,
    /// Each event from this one up to `next` increments the clock by one.
    event: u64,
    /// The clock before `event`.
    clock: u64,
    next: Option<Entry>,
    /// The records after `next`.
    entries: Entries<'a>,
}

impl<'a> TimeCursor<'a> {
    fn at_mark(index: &'a TimeIndex<'a>, mark: usize) -> Self {
        let mut entries = index.marks[mark].clone();
        let (event, clock) = (entries.event, entries.clock);
        let next = entries.next();
        Self { index, mark, event, clock, next, entries }
    }

    fn move_to(&mut self, mark: usize) {
        let left = self.entries.offset();
        *self = Self::at_mark(self.index, mark);
        self.index.thread.stream.passed(left..self.entries.offset().max(left));
    }

    /// As [`TimeIndex::has_time`].
    pub fn has_time(&mut self, time: u64) -> bool {
        time > 0 && self.events_until(time - 1) < self.events_until(time)
    }

    /// As [`TimeIndex::events_until`].
    pub fn events_until(&mut self, clock: u64) -> u64 {
        let marks = &self.index.marks;
        if clock < self.clock || marks.get(self.mark + 1).is_some_and(|next| next.clock <= clock) {
            let Some(mark) = marks.partition_point(|mark| mark.clock <= clock).checked_sub(1) else { return 0 };
            self.move_to(mark);
        }
        while self.next.is_some() && self.entries.clock <= clock {
            self.event = self.entries.event;
            self.clock = self.entries.clock;
            self.next = self.entries.next();
        }
        // Unit increments up to the next record. If that is a clock jump, its own event is later than `clock`.
        let end = self.next.map_or(self.index.thread.events, |entry| entry.event);
        self.event + (clock - self.clock).min(end.saturating_sub(self.event))
    }

    /// As [`TimeIndex::time`].
    #[inline]
    pub fn time(&mut self, number: u64) -> Option<u64> {
        if number >= self.index.thread.events {
            return None;
        }
        let marks = &self.index.marks;
        if number < self.event || marks.get(self.mark + 1).is_some_and(|next| next.event <= number) {
            self.move_to(marks.partition_point(|mark| mark.event <= number) - 1);
        }
        while let Some(entry) = self.next.filter(|entry| entry.event <= number) {
            match entry.record {
                Record::ClockJump { extra } if entry.event == number => return Some(entry.clock + 1 + extra),
                _ => (self.event, self.clock) = (self.entries.event, self.entries.clock),
            }
            self.next = self.entries.next();
        }
        Some(self.clock + (number - self.event) + 1)
    }
}

/// Number of records between two marks of a [`TimeIndex`]. It trades memory against decoding time.
const MARK_INTERVAL: usize = 64;
/// The interval doubles whenever an index has this many marks.
const MARKS_MAX: usize = 1 << 13;

/// Maps a thread's event numbers to timestamps and back.
#[derive(Clone, Debug)]
pub struct TimeIndex<'a> {
    thread: &'a ThreadStream,
    marks: Vec<Entries<'a>>,
}

impl<'a> TimeIndex<'a> {
    fn new(thread: &'a ThreadStream) -> Self {
        let mut marks = Vec::new();
        let mut entries = thread.entries();
        let mut interval = MARK_INTERVAL;
        for number in 0.. {
            if marks.len() == MARKS_MAX {
                marks = marks.into_iter().step_by(2).collect();
                interval *= 2;
            }
            if number & (interval - 1) == 0 {
                marks.push(entries.clone());
            }
            if entries.next().is_none() {
                break;
            }
        }
        Self { thread, marks }
    }

    /// The timestamp of event `number`, counted from 0; `None` if there is no such event.
    pub fn time(&self, number: u64) -> Option<u64> {
        self.cursor().time(number)
    }

    /// A cursor for many lookups in mostly ascending order.
    pub fn cursor(&self) -> TimeCursor<'_> {
        TimeCursor::at_mark(self, 0)
    }

    /// How many events have a timestamp of at most `clock`.
    pub fn events_until(&self, clock: u64) -> u64 {
        self.cursor().events_until(clock)
    }

    /// Whether some event has this timestamp.
    pub fn has_time(&self, time: u64) -> bool {
        self.cursor().has_time(time)
    }
}
