//! Reads the records of all writers of one log in the order of their time stamps.

use super::BuildError;
use relive_eventlog::{Codec, Record, file};
use relive_spool::Bytes;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

/// The log's pages leave memory each time that so many headers of chunks, or so many records, have been read.
const CHUNKS_IN_MEMORY: usize = 16;
const RECORDS_IN_MEMORY: usize = 1 << 16;

/// The records of one writer.
struct Stream<'a> {
    writer: u32,
    chunks: VecDeque<&'a [u8]>,
    codec: Codec,
    next: Option<Record<'a>>,
}

impl Stream<'_> {
    /// Reads the next record, and returns its stamp.
    fn advance(&mut self) -> Result<Option<u64>, BuildError> {
        while let Some(chunk) = self.chunks.front_mut() {
            self.next = self.codec.decode(chunk);
            match (self.next, chunk.first()) {
                (Some(record), _) => return Ok(Some(record.stamp)),
                (None, Some(1..)) => return Err(BuildError::Damaged),
                (None, _) => (_, self.codec) = (self.chunks.pop_front(), Codec::START),
            }
        }
        Ok(None)
    }
}

pub(crate) struct Merge<'a> {
    log: &'a Bytes,
    records_read: usize,
    streams: Vec<Stream<'a>>,
    /// The stamp of each stream's next record, and the stream's index.
    order: BinaryHeap<Reverse<(u64, usize)>>,
    /// How many streams have read their first record.
    opened: usize,
}

impl<'a> Merge<'a> {
    pub(crate) fn new(log: &'a Bytes) -> Self {
        let mut chunks: BTreeMap<u32, VecDeque<&[u8]>> = BTreeMap::new();
        for (index, (writer, chunk)) in file::chunks(log).enumerate() {
            chunks.entry(writer).or_default().push_back(chunk);
            if index.is_multiple_of(CHUNKS_IN_MEMORY) {
                log.passed(0..log.len());
            }
        }
        let streams =
            chunks.into_iter().map(|(writer, chunks)| Stream { writer, chunks, codec: Codec::START, next: None });
        Self { log, records_read: 0, streams: streams.collect(), order: BinaryHeap::new(), opened: 0 }
    }

    /// The next record and its writer.
    pub(crate) fn next(&mut self) -> Result<Option<(u32, Record<'a>)>, BuildError> {
        while let Some(stream) = self.streams.get_mut(self.opened) {
            self.order.extend(stream.advance()?.map(|stamp| Reverse((stamp, self.opened))));
            self.opened += 1;
        }
        self.records_read += 1;
        if self.records_read.is_multiple_of(RECORDS_IN_MEMORY) {
            self.log.passed(0..self.log.len());
        }
        let Some(mut first) = self.order.peek_mut() else { return Ok(None) };
        let stream = &mut self.streams[first.0.1];
        let record = stream.next.take();
        match stream.advance()? {
            Some(stamp) => first.0.0 = stamp,
            None => _ = std::collections::binary_heap::PeekMut::pop(first),
        }
        Ok(record.map(|record| (stream.writer, record)))
    }
}
