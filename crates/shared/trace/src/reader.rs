//! Reads and verifies one data file, in whatever state the recorded process left it.
//!
//! The file is read one window at a time, and long streams go to the [`spool`](crate::spool). The input is untrusted: sizes,
//! sequence numbers, clocks and hashes are checked against each other (see [`verify`]), and memory use grows only with
//! the bytes actually read.
//!
//! The process may have been killed between any two instructions. So each thread's last chunk and the end of the last
//! window may be half-written, but everything before them must be consistent.

mod verify;

use crate::bytes::{capacity, read_chunk_header, read_fatal_signal, read_file_header};
use crate::compressed::Contents;
use crate::error::{Fault, Problem, ReadError};
use crate::layout::fatal::{self, CrashState, FatalSignal};
use crate::layout::{
    CHUNK_HEADER_BYTES, CHUNK_MAGIC, CHUNK_SIZES, ChunkHeader, FILE_HEADER_BYTES, FILE_MAGIC, FileHeader, MPI_LOG,
    READABLE, SCHEDULE_LOG, WINDOW_BYTES, end, stop,
};
use crate::mpi::Log;
use crate::stream::ThreadStream;
use crate::{Quirks, schedule};
use relive_spool::Writer;
use std::collections::BTreeMap;
use std::hash::Hasher;
use std::io::{ErrorKind, Read};
use std::path::Path;
use twox_hash::XxHash3_64;
use verify::Verifier;

/// What a data file holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Series {
    /// A recording, `p{process:05}.trace`.
    Recorded,
    /// The order that a replay derived, `learn-p{process:05}.trace`. It has only wait records.
    Derived,
}

/// A data file that was read and found consistent.
#[derive(Clone, Debug)]
pub struct DataFile {
    /// The file header.
    pub header: FileHeader,
    /// The signal that ended the process, if the runtime saw it.
    pub fatal_signal: Option<FatalSignal>,
    /// The registers and the address of that fault.
    pub crash_state: CrashState,
    /// The threads that ran in this process image, by ascending index.
    pub threads: Vec<ThreadStream>,
    /// Bytes up to the end of the last chunk.
    pub used_bytes: u64,
    /// Size of the file.
    pub file_bytes: u64,
    /// [`checksum`] of the file.
    pub checksum: u64,
}

/// Computes a data file's checksum as the manifest stores it (XXH3, 64 bits).
///
/// # Errors
/// Any error from reading `file`.
pub fn checksum(mut file: impl Read) -> std::io::Result<u64> {
    checksum_of(&mut file)
}

/// This is not generic, so that it is compiled in this crate, which development builds optimise.
fn checksum_of(file: &mut dyn Read) -> std::io::Result<u64> {
    let mut hash = XxHash3_64::new();
    let mut buffer = vec![0; 1 << 16];
    loop {
        match file.read(&mut buffer) {
            Ok(0) => return Ok(hash.finish()),
            Ok(n) => hash.write(&buffer[..n]),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

impl DataFile {
    /// Reads the data file at `path`.
    ///
    /// # Errors
    /// [`ReadError`]: what is wrong and where.
    pub fn open(path: &Path, series: Series) -> Result<Self, ReadError> {
        let file = Contents::open(path).map_err(|error| ReadError::io(path, error))?;
        Self::read(file, path, series)
    }

    /// Parses a data file in memory. `name` is used in errors.
    ///
    /// # Errors
    /// As [`DataFile::open`].
    pub fn parse(bytes: &[u8], name: &Path, series: Series) -> Result<Self, ReadError> {
        Self::read(bytes, name, series)
    }

    fn read(mut file: impl Read, name: &Path, series: Series) -> Result<Self, ReadError> {
        let mut hash = XxHash3_64::new();
        let mut window = Vec::new();
        let mut walk: Option<Walk> = None;
        let mut offset = 0;
        loop {
            window.clear();
            file.by_ref().take(WINDOW_BYTES).read_to_end(&mut window).map_err(|error| ReadError::io(name, error))?;
            let fail = |(at, problem): (u64, Problem)| ReadError::new(name, Some(at), problem);
            hash.write(&window);
            match &mut walk {
                None => walk = Some(Walk::start(&window, series).map_err(fail)?),
                Some(_) if window.is_empty() => break,
                Some(walk) => walk.window(offset, 0, &window).map_err(fail)?,
            }
            offset += window.len() as u64;
        }
        let walk = walk.expect("the first window, even an empty one, starts the walk");
        let crash_state = walk.crash_state;
        let (header, fatal_signal, used_bytes) = (walk.header, walk.fatal_signal, walk.used);
        let threads = walk.finish().map_err(|(at, problem)| ReadError::new(name, Some(at), problem))?;
        Ok(Self { header, fatal_signal, crash_state, threads, used_bytes, file_bytes: offset, checksum: hash.finish() })
    }
}

type Located<T> = Result<T, (u64, Problem)>;

struct Walk {
    header: FileHeader,
    fatal_signal: Option<FatalSignal>,
    crash_state: CrashState,
    series: Series,
    threads: BTreeMap<u32, Verifier>,
    /// By thread and chunk flag: how many chunks of its MPI log or schedule were read, and their payloads.
    logs: BTreeMap<(u32, u8), (u32, Writer)>,
    /// End of the last chunk.
    used: u64,
    /// A window ended with room for another chunk, so only zeros may follow.
    ended: bool,
}

impl Walk {
    fn start(window: &[u8], series: Series) -> Located<Self> {
        let header = file_header(window)?;
        let (threads, logs) = (BTreeMap::new(), BTreeMap::new());
        if window.len() < FILE_HEADER_BYTES as usize {
            return Err((window.len() as u64, Problem::Truncated));
        }
        let (fatal_signal, rest) = fatal_signal(&header, window)?;
        expect_zeros(&window[rest..FILE_HEADER_BYTES as usize], rest as u64)?;
        let (words, _) = window[fatal::STATE_OFFSET..].as_chunks();
        let crash_state = std::array::from_fn(|index| u64::from_le_bytes(words[index]));
        let mut walk =
            Self { header, fatal_signal, crash_state, series, threads, logs, used: FILE_HEADER_BYTES, ended: false };
        walk.window(0, FILE_HEADER_BYTES as usize, window)?;
        Ok(walk)
    }

    /// Walks the chunks of the window at file offset `offset`, starting at `at` within the window.
    fn window(&mut self, offset: u64, mut at: usize, window: &[u8]) -> Located<()> {
        if self.ended {
            return expect_zeros(window, offset);
        }
        let first = at;
        while window.len() - at >= CHUNK_HEADER_BYTES as usize {
            let place = offset + at as u64;
            let header = read_chunk_header(&window[at..]).expect("enough bytes for a chunk header");
            if header.magic != CHUNK_MAGIC {
                break;
            }
            let size = check_shape(&header).map_err(|fault| (place, fault.into()))?;
            if at + size > WINDOW_BYTES as usize {
                return Err((place, field("chunk size", header.size).into()));
            }
            let Some(chunk) = window.get(at..at + size) else {
                return Err((offset + window.len() as u64, Problem::Truncated));
            };
            self.chunk(header, chunk, place)?;
            at += size;
            self.used = offset + at as u64;
        }
        self.rest_of_window(offset, first, at, window)
    }

    /// Checks the bytes after a window's last chunk. Either the next chunk did not fit there, or the file has no more
    /// chunks.
    fn rest_of_window(&mut self, offset: u64, first: usize, at: usize, window: &[u8]) -> Located<()> {
        let largest = CHUNK_SIZES[CHUNK_SIZES.len() - 1] as usize;
        let rest = &window[at..];
        let full = window.len() as u64 == WINDOW_BYTES && rest.len() < largest && at > first;
        self.ended = !full;
        // The last header may be half-written; its magic is written last.
        let half_written = rest.len().min(if full { 0 } else { CHUNK_HEADER_BYTES as usize });
        let cut = (window.len() as u64) < WINDOW_BYTES && rest.len() < CHUNK_HEADER_BYTES as usize;
        if cut && rest.iter().any(|&b| b != 0) {
            return Err((offset + window.len() as u64, Problem::Truncated));
        }
        if rest.len() >= 4 && rest[..4] != [0; 4] {
            return Err((offset + at as u64, Fault::NoChunk.into()));
        }
        expect_zeros(&rest[half_written..], offset + (at + half_written) as u64)
    }

    fn chunk(&mut self, header: ChunkHeader, chunk: &[u8], place: u64) -> Located<()> {
        let payload = &chunk[CHUNK_HEADER_BYTES as usize..][..header.used as usize];
        if header.flags & (MPI_LOG | SCHEDULE_LOG) != 0 {
            return self.log_chunk(&header, payload).map_err(|fault| (place, fault.into()));
        }
        let added = match self.threads.get_mut(&header.thread) {
            Some(thread) => thread.next_chunk(header, payload),
            None => Verifier::start(header, payload, self.series).map(|thread| {
                self.threads.insert(header.thread, thread);
            }),
        };
        added.map_err(|fault| (place, fault.into()))
    }

    fn log_chunk(&mut self, header: &ChunkHeader, payload: &[u8]) -> Result<(), Fault> {
        let (thread, kind) = (header.thread, if header.flags & MPI_LOG != 0 { MPI_LOG } else { SCHEDULE_LOG });
        if self.series != Series::Recorded || !self.threads.contains_key(&thread) {
            return Err(field(if kind == MPI_LOG { "thread of an MPI log" } else { "thread of a schedule" }, thread));
        }
        let (chunks, bytes) = self.logs.entry((thread, kind)).or_default();
        if header.sequence != *chunks {
            return Err(Fault::Sequence { thread, expected: *chunks, found: header.sequence });
        }
        *chunks += 1;
        bytes.push(payload);
        Ok(())
    }

    fn finish(mut self) -> Located<Vec<ThreadStream>> {
        if self.threads.is_empty() {
            return Err((FILE_HEADER_BYTES, Problem::Empty));
        }
        let main = self.header.main_thread;
        if !self.threads.contains_key(&main) {
            return Err((0, field("main thread", main).into()));
        }
        if let Some(crash) = self.fatal_signal.filter(|it| it.is_crash() && !self.threads.contains_key(&it.thread)) {
            return Err((fatal::OFFSET as u64, field("crashed thread", crash.thread).into()));
        }
        let end = self.used;
        let with_log = |verifier: Verifier| {
            let mut thread = verifier.finish()?;
            let mut log = |kind| self.logs.remove(&(thread.index, kind)).map(|(_, bytes)| bytes.finish());
            thread.mpi = log(MPI_LOG).map(|bytes| Log::parse(thread.index, bytes.to_vec())).transpose()?;
            thread.schedule = log(SCHEDULE_LOG).unwrap_or_default();
            let passed = |entry, read| {
                thread.calls += u64::from(matches!(entry, schedule::Entry::Resume { .. }));
                thread.schedule.passed(read);
            };
            if let Some(offset) = schedule::first_fault(&thread.schedule, passed) {
                return Err(field("offset of a schedule entry", offset as u64));
            }
            Ok::<_, Fault>(thread)
        };
        self.threads.into_values().map(with_log).collect::<Result<_, _>>().map_err(|fault| (end, fault.into()))
    }
}

pub(crate) fn field(field: &'static str, value: impl Into<u64>) -> Fault {
    Fault::Field { field, value: value.into() }
}

fn expect_zeros(bytes: &[u8], offset: u64) -> Located<()> {
    match bytes.iter().position(|&b| b != 0) {
        Some(at) => Err((offset + at as u64, Fault::NoChunk.into())),
        None => Ok(()),
    }
}

/// Checks the fields of a chunk header that don't depend on other chunks. Returns the chunk's size.
fn check_shape(header: &ChunkHeader) -> Result<usize, Fault> {
    let legal = CHUNK_SIZES[(header.sequence as usize).min(CHUNK_SIZES.len() - 1)];
    if header.size != legal {
        return Err(field("chunk size", header.size));
    }
    if header.used > capacity(header) {
        return Err(field("payload size", header.used));
    }
    if header.flags & !crate::layout::CHUNK_FLAGS != 0 {
        return Err(field("thread flags", header.flags));
    }
    Ok(header.size as usize)
}

/// Reads the fatal signal from the header page. Also returns the offset from which the page must be zero.
fn fatal_signal(header: &FileHeader, page: &[u8]) -> Located<(Option<FatalSignal>, usize)> {
    const SIGNAL_MAX: u32 = 64;
    let quirks = Quirks::of(header.version);
    let stored = if quirks.lacks_fatal_signal { None } else { read_fatal_signal(&page[fatal::OFFSET..]) };
    let Some(found) = stored else { return Ok((None, fatal::OFFSET)) };
    if found.signal > SIGNAL_MAX {
        return Err((fatal::OFFSET as u64, field("fatal signal", found.signal).into()));
    }
    if found.signal == 0 {
        // The runtime writes the number after the other fields, and a kill can come in between.
        return Ok((None, fatal::STATE_OFFSET));
    }
    let state_bytes = if quirks.lacks_crash_state { 0 } else { size_of::<CrashState>() };
    Ok((Some(found), fatal::STATE_OFFSET + state_bytes))
}

fn file_header(window: &[u8]) -> Located<FileHeader> {
    if window.is_empty() {
        return Err((0, Problem::Empty));
    }
    let start = &window[..window.len().min(8)];
    if start != &FILE_MAGIC[..start.len()] {
        // A process that was killed before its first chunk leaves reserved space only.
        let empty = start.len() == 8 && window.iter().all(|&b| b == 0);
        return Err((0, if empty { Problem::Empty } else { Problem::NotATrace }));
    }
    let Some(header) = read_file_header(window) else {
        return Err((window.len() as u64, Problem::Truncated));
    };
    match header.version {
        version if READABLE.contains(&version) => {}
        0 => return Err((8, field("version", 0u32).into())),
        found => return Err((8, Problem::unreadable_format(found))),
    }
    if header.end > end::STOPPED {
        return Err((0, field("end", header.end).into()));
    }
    if header.stop_reason > stop::LAST || (header.end != end::STOPPED && header.stop_reason != stop::NONE) {
        return Err((0, field("stop reason", header.stop_reason).into()));
    }
    Ok(header)
}
