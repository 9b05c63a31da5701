//! A reader of one thread's stream that yields only selected kinds of record.
//!
//! The gate needs a clock jump earlier than the results that precede it in the stream, so it reads the same bytes with
//! several cursors.

use super::syscalls;
use crate::state::control::plan;
use core::cell::Cell;
use relive_order::Kind;
use relive_trace::record::{Decoder, Record};

/// Whether `record` is an ordering record: one that decides when an event runs and is not a result.
pub fn is_order(record: &Record) -> bool {
    matches!(
        record,
        Record::ClockJump { .. }
            | Record::Dependency { .. }
            | Record::DepsComplete
            | Record::DepsPartial
            | Record::Older { .. }
    )
}

/// A filtered reader of a stream, with one record of look-ahead.
#[derive(Clone, Debug)]
pub struct Cursor {
    decoder: Cell<Decoder<'static>>,
    wanted: Cell<fn(&Record) -> bool>,
    /// The event number that the decoder has reached.
    reached: Cell<u64>,
    /// The current record and its event number.
    ahead: Cell<Option<(u64, Record)>>,
    /// The payload that follows the current record.
    payload: Cell<&'static [u8]>,
    malformed: Cell<bool>,
    /// The last event number at which timed waits or clock reads were skipped, and how many were skipped there.
    skipped_waits: Cell<(u64, u32)>,
}

impl Cursor {
    /// A cursor without records.
    pub(crate) const fn empty() -> Self {
        Self {
            decoder: Cell::new(Decoder::new(&[])),
            wanted: Cell::new(|_| true),
            reached: Cell::new(0),
            ahead: Cell::new(None),
            payload: Cell::new(&[]),
            malformed: Cell::new(false),
            skipped_waits: Cell::new((0, 0)),
        }
    }

    /// A cursor at the first record of `stream` that is `wanted`.
    pub fn new(stream: &'static [u8], wanted: fn(&Record) -> bool) -> Self {
        let cursor = Self { decoder: Cell::new(Decoder::new(stream)), wanted: Cell::new(wanted), ..Self::empty() };
        cursor.advance();
        cursor
    }

    /// Goes on with the `rest` of the stream, whose first steps count from the event number `stored`.
    pub(super) fn seek(&self, rest: &'static [u8], stored: u64) {
        self.decoder.set(Decoder::new(rest));
        self.reached.set(stored);
        self.advance();
    }

    /// The number of bytes that follow the current record, if there is one.
    pub(super) fn bytes_after(&self) -> Option<usize> {
        self.ahead.get().map(|_| self.decoder.get().remaining())
    }

    /// The current record, if it is at event number `event`.
    #[inline]
    pub fn at(&self, event: u64) -> Option<Record> {
        match self.ahead.get() {
            Some((at, record)) if at == event => Some(record),
            _ => None,
        }
    }

    /// The payload of the record that [`Cursor::at`] returns, if that is a system call with its output in the stream.
    pub(crate) fn payload(&self) -> &'static [u8] {
        self.payload.get()
    }

    /// The event number of the next record.
    pub(crate) fn position(&self) -> Option<u64> {
        self.ahead.get().map(|(at, _)| at)
    }

    /// The remaining records at event number `event`. Does not advance the cursor.
    pub fn all_at(&self, event: u64) -> impl Iterator<Item = Record> + use<> {
        let cursor = self.clone();
        let up_to_there = core::iter::from_fn(move || {
            let next = cursor.ahead.get().filter(|&(at, _)| at <= event)?;
            cursor.advance();
            Some(next)
        });
        up_to_there.filter_map(move |(at, record)| (at == event).then_some(record))
    }

    /// Whether the stream has a failure run of `kind` at event number `event`.
    pub(crate) fn fails_at(&self, event: u64, kind: Kind) -> bool {
        self.all_at(event).any(|record| matches!(record, Record::Run { kind: failed, .. } if failed == kind))
    }

    /// Whether the stream could not be decoded to its end.
    pub(crate) fn malformed(&self) -> bool {
        self.malformed.get()
    }

    /// Advances to the next wanted record.
    pub fn advance(&self) {
        self.ahead.set(None);
        // A local decoder stays in registers.
        let mut decoder = self.decoder.get();
        loop {
            let start = decoder.rest().as_ptr();
            let next = decoder.next_record();
            plan::passed(start..decoder.rest().as_ptr());
            let Ok(Some((steps, record))) = next else {
                self.malformed.set(self.malformed.get() || next.is_err());
                break;
            };
            let at = self.reached.get() + steps;
            self.reached.set(at + u64::from(matches!(record, Record::ClockJump { .. })));
            if self.wanted.get()(&record) {
                self.ahead.set(Some((at, record)));
                self.payload.set(decoder.payload());
                break;
            }
            if syscalls::is_timed_wait(&record) || syscalls::is_clock_read(&record) {
                let before = if self.skipped_waits.get().0 == at { self.skipped_waits.get().1 } else { 0 };
                self.skipped_waits.set((at, before + 1));
            }
        }
        self.decoder.set(decoder);
    }

    /// The number of timed waits and clock reads that the filter skipped at event number `event`. Valid if the current
    /// record is at that event number or the stream has ended.
    pub(crate) fn skipped_waits_at(&self, event: u64) -> u32 {
        if self.skipped_waits.get().0 == event { self.skipped_waits.get().1 } else { 0 }
    }

    /// Consumes one failure of the current record, which is a run of `count` failures.
    pub fn consume_one_of(&self, count: u32) {
        match self.ahead.get() {
            Some((at, Record::Run { kind, result, .. })) if count > 1 => {
                self.ahead.set(Some((at, Record::Run { kind, result, count: count - 1 })));
            }
            _ => self.advance(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Cursor, Kind, is_order};
    use relive_trace::record::{Record, encode};

    fn stream() -> &'static [u8] {
        let mut bytes = Vec::new();
        let run = Record::Run { kind: Kind::Lock, result: 16, count: 3 };
        for (steps, record) in [
            (1, Record::Dependency { gap: 16 }),
            (1, Record::ClockJump { extra: 5 }),
            (0, run),
            (0, Record::ClockJump { extra: 1 }),
            (4, Record::Hash(9)),
        ] {
            bytes.extend_from_slice(encode(steps, record).as_bytes());
        }
        bytes.leak()
    }

    #[test]
    fn two_cursors_agree_on_event_numbers() {
        let order = Cursor::new(stream(), is_order);
        let values = Cursor::new(stream(), |r| !is_order(r));
        assert_eq!(order.position(), Some(1));
        order.advance();
        assert_eq!(order.position(), Some(2));
        order.advance();
        assert_eq!(order.position(), Some(3));
        assert_eq!(values.position(), Some(3));
        assert!(values.fails_at(3, Kind::Lock) && !values.fails_at(3, Kind::Create) && !values.fails_at(2, Kind::Lock));
        for left in [3, 2, 1] {
            assert_eq!(values.at(3), Some(Record::Run { kind: Kind::Lock, result: 16, count: left }));
            values.consume_one_of(left);
        }
        assert_eq!(values.position(), Some(8));
        values.advance();
        assert_eq!((values.position(), values.malformed()), (None, false));
    }
}
