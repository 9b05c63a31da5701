//! Writes a data file in the launcher, one thread after the other. A trace that keeps the end of a run is made this way.

use crate::bytes::{capacity, write_chunk_header, write_fatal_signal, write_file_header};
use crate::layout::fatal::{self, CrashState, FatalSignal};
use crate::layout::{
    CHUNK_MAGIC, CHUNK_SIZES, ChunkHeader, FILE_HEADER_BYTES, FileHeader, SCHEDULE_LOG, THREAD_FINISHED, WINDOW_BYTES,
};
use crate::record::{Record, encode};
use crate::schedule::{self, ENTRY_BYTES_MAX};
use crate::stream::ThreadStream;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// A data file that is being written.
#[derive(Debug)]
pub struct FileWriter {
    file: File,
    end: u64,
}

impl FileWriter {
    /// Writes the header page into the empty `file`.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn start(
        file: File,
        header: &FileHeader,
        fatal_signal: Option<FatalSignal>,
        state: &CrashState,
    ) -> io::Result<Self> {
        file.write_all_at(&write_file_header(header), 0)?;
        if let Some(signal) = fatal_signal {
            file.write_all_at(&write_fatal_signal(&signal), fatal::OFFSET as u64)?;
            file.write_all_at(state.map(u64::to_le_bytes).as_flattened(), fatal::STATE_OFFSET as u64)?;
        }
        Ok(Self { file, end: FILE_HEADER_BYTES })
    }

    /// Begins the stream of the thread with the index `thread`.
    pub fn thread(&mut self, thread: u32, parent: u32, child_number: u32, start_clock: u64) -> ThreadWriter<'_> {
        let header = ChunkHeader {
            magic: CHUNK_MAGIC,
            size: CHUNK_SIZES[0],
            thread,
            sequence: 0,
            used: 0,
            hash: 0,
            events: 0,
            clock: start_clock,
            run_kind: 0,
            flags: 0,
            run_result: 0,
            run_count: 0,
            parent,
            child_number,
            start_clock,
        };
        ThreadWriter { file: self, header, payload: Vec::new(), offset: 0 }
    }
}

/// Writes the stream of a thread, and then its schedule.
#[derive(Debug)]
pub struct ThreadWriter<'a> {
    file: &'a mut FileWriter,
    header: ChunkHeader,
    payload: Vec<u8>,
    offset: u64,
}

#[expect(clippy::missing_errors_doc, reason = "each is an I/O error")]
impl ThreadWriter<'_> {
    /// The length of the stream so far, or of the schedule.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The event number from which the steps of the next record count.
    pub fn stored(&self) -> u64 {
        self.header.events
    }

    /// Appends a record that follows `event` events, with the data of a system call.
    pub fn record(&mut self, event: u64, record: Record, data: &[u8]) -> io::Result<()> {
        let steps = event.checked_sub(self.header.events).ok_or(io::ErrorKind::InvalidData)?;
        self.append(encode(steps, record).as_bytes(), data)?;
        self.header.events = event;
        self.header.clock += steps;
        if let Record::ClockJump { extra } = record {
            self.header.events += 1;
            self.header.clock += extra + 1;
        }
        Ok(())
    }

    /// Ends the stream as `last` ends, and begins the schedule.
    pub fn end_stream(&mut self, last: &ThreadStream) -> io::Result<()> {
        let flags = if last.finished { THREAD_FINISHED } else { 0 };
        self.header = ChunkHeader { events: last.events, clock: last.clock, hash: last.hash, flags, ..self.header };
        self.write_chunk()?;
        self.header = ChunkHeader { size: CHUNK_SIZES[0], sequence: 0, flags: SCHEDULE_LOG, ..self.header };
        self.offset = 0;
        Ok(())
    }

    /// Appends an entry of the schedule.
    pub fn entry(&mut self, entry: schedule::Entry) -> io::Result<()> {
        let mut bytes = [0; ENTRY_BYTES_MAX];
        let length = entry.encode(&mut bytes);
        self.append(&bytes[..length], &[])
    }

    /// Ends the schedule.
    pub fn finish(mut self) -> io::Result<()> {
        self.write_chunk()
    }

    fn append(&mut self, code: &[u8], data: &[u8]) -> io::Result<()> {
        let bytes = code.len() + data.len();
        if self.payload.len() + bytes > capacity(&self.header) as usize {
            self.write_chunk()?;
        }
        self.payload.extend_from_slice(code);
        self.payload.extend_from_slice(data);
        self.offset += bytes as u64;
        Ok(())
    }

    fn write_chunk(&mut self) -> io::Result<()> {
        let size = u64::from(self.header.size);
        let room = WINDOW_BYTES - self.file.end % WINDOW_BYTES;
        let start = if room < size { self.file.end + room } else { self.file.end };
        let mut chunk = write_chunk_header(&ChunkHeader { used: self.payload.len() as u32, ..self.header }).to_vec();
        chunk.append(&mut self.payload);
        chunk.resize(size as usize, 0);
        self.file.file.write_all_at(&chunk, start)?;
        self.file.end = start + size;
        self.header.sequence += 1;
        self.header.size = CHUNK_SIZES[(self.header.sequence as usize).min(CHUNK_SIZES.len() - 1)];
        Ok(())
    }
}
