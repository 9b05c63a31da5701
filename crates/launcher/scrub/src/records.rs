//! Reads the log of a replay's system calls, and finds the records that its entries name.

use crate::files::{Extent, Files};
use memmap2::Mmap;
use relive_trace::call_log::{Entry, Kind};
use relive_trace::record::{Record, Storage};
use relive_trace::recording::{Recording, inputs_name};
use relive_trace::saved_files::Name;
use relive_trace::stream::Entries;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

/// A thread's index, and [`Entry::rest`] of one of its records.
pub(crate) type Position = (u64, u64);

/// The log of one replay.
#[derive(Debug)]
pub(crate) struct Log(Mmap);

impl Log {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        // SAFETY: the replay that wrote the file has ended, and no other has its path.
        Ok(Self(unsafe { Mmap::map(&File::open(path)?) }?))
    }

    /// Each entry with its bytes, after the offset of its end. A process may have been killed in the last one.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (u64, Entry, &[u8])> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let head = rest.split_off(..Entry::WORDS * size_of::<u64>())?;
            let entry = Entry::from_words(head.as_chunks().0.try_into().ok()?)?;
            let bytes = rest.split_off(..entry.length as usize)?;
            Some(((self.0.len() - rest.len()) as u64, entry, bytes))
        })
    }

    /// The bytes of the wanted writes, and whether each goes to the session's output.
    pub(crate) fn writes(&self, is_wanted: impl Fn(&Position) -> bool) -> BTreeMap<Position, (Vec<u8>, bool)> {
        let mut writes: BTreeMap<Position, (Vec<u8>, bool)> = BTreeMap::new();
        for (_, entry, bytes) in self.entries().filter(|(_, entry, _)| entry.kind == Kind::Write) {
            if is_wanted(&(entry.thread, entry.rest)) {
                writes.entry((entry.thread, entry.rest)).or_insert((Vec::new(), entry.values[0] != 0)).0.extend(bytes);
            }
        }
        writes
    }
}

pub(crate) fn data_name(process: u32) -> String {
    format!("p{process:05}.trace")
}

/// Where one thread has got to.
struct Cursor<'a> {
    process: u32,
    stored: Entries<'a>,
    replayed: Entries<'a>,
    replayed_bytes: usize,
    chunks: Vec<(u64, Extent)>,
}

/// Finds the data of system calls. Each thread's records must be asked for in their order.
pub(crate) struct Records<'a> {
    files: &'a Files,
    cursors: BTreeMap<u64, Cursor<'a>>,
}

fn next_call(entries: &mut Entries<'_>) -> Option<(u16, u64, Storage)> {
    entries.find_map(|entry| match entry.record {
        Record::Call { number, bytes, storage, .. } => Some((number, bytes.into(), storage)),
        _ => None,
    })
}

impl<'a> Records<'a> {
    /// `replayed` is `stored`, or the same without its atomic events.
    pub(crate) fn new(files: &'a Files, stored: &'a Recording, replayed: &'a Recording) -> io::Result<Self> {
        let mut cursors = BTreeMap::new();
        for process in stored.processes().map(|process| process.index) {
            for (index, chunks) in files.streams(files.whole(&data_name(process))?)? {
                let Some((stored, replayed)) = stored.thread(index).zip(replayed.thread(index)) else { continue };
                let (stored, replayed_bytes) = (stored.entries(), replayed.stream.len());
                cursors.insert(
                    index.into(),
                    Cursor { process, stored, replayed: replayed.entries(), replayed_bytes, chunks },
                );
            }
        }
        Ok(Self { files, cursors })
    }

    /// The data of the record at `position`.
    pub(crate) fn data(&mut self, (thread, rest): Position) -> io::Result<Extent> {
        let unknown = || io::Error::new(ErrorKind::InvalidData, "the replay has logged a call that the trace lacks");
        let cursor = self.cursors.get_mut(&thread).ok_or_else(unknown)?;
        loop {
            let (_, bytes, storage) =
                next_call(&mut cursor.replayed).and(next_call(&mut cursor.stored)).ok_or_else(unknown)?;
            if (cursor.replayed_bytes - cursor.replayed.offset()) as u64 == rest {
                return cursor.extent(self.files, bytes, storage);
            }
        }
    }

    /// The data of all records of the call with this number.
    pub(crate) fn of_call(mut self, wanted: u16) -> io::Result<Vec<Extent>> {
        let mut found = Vec::new();
        for cursor in self.cursors.values_mut() {
            while let Some((number, bytes, storage)) = next_call(&mut cursor.stored) {
                if number == wanted {
                    found.push(cursor.extent(self.files, bytes, storage)?);
                }
            }
        }
        Ok(found)
    }
}

impl Cursor<'_> {
    /// The data of the record that has just been read. A record never crosses a chunk.
    fn extent(&self, files: &Files, bytes: u64, storage: Storage) -> io::Result<Extent> {
        Ok(match storage {
            Storage::Inputs(offset) => Extent { file: files.number(&inputs_name(self.process))?, offset, bytes },
            Storage::Stream => {
                let end = self.stored.offset() as u64;
                let (start, payload) = self.chunks[self.chunks.partition_point(|&(start, _)| start < end) - 1];
                payload.part(end - start - bytes..end - start)
            }
        })
    }
}

/// The contents of the file in the `data` of an `mmap` record. There are none for a program or library.
pub(crate) fn mapped_contents(files: &Files, data: Extent, is_one_piece: bool) -> io::Result<Vec<Extent>> {
    fn words<const N: usize>(files: &Files, data: Extent) -> io::Result<[u64; N]> {
        let bytes = files.read(Extent { bytes: (N * size_of::<u64>()) as u64, ..data })?;
        Ok(std::array::from_fn(|index| u64::from_le_bytes(bytes.as_chunks().0[index])))
    }
    /// A shared mapping first has the file's identity and its end.
    const SHARED_HEAD_BYTES: u64 = 24;
    const PIECE_HEAD_BYTES: u64 = 16;
    let mut rest = data.part(1..u64::MAX);
    match files.read(data.part(0..1))?[..] {
        [b'C'] => {}
        [b'S'] => rest = rest.part(SHARED_HEAD_BYTES..u64::MAX),
        [b'K'] => {
            let [key, version @ ..] = words::<4>(files, rest)?;
            return Ok(vec![files.whole(&String::from_utf8_lossy(Name::new(b"", key, version).as_bytes()))?]);
        }
        _ => return Ok(Vec::new()),
    }
    if is_one_piece {
        return Ok(vec![rest]);
    }
    let mut pieces = Vec::new();
    while rest.bytes > PIECE_HEAD_BYTES {
        let [_, length] = words(files, rest)?;
        let end = PIECE_HEAD_BYTES.saturating_add(length);
        pieces.push(rest.part(PIECE_HEAD_BYTES..end));
        rest = rest.part(end..u64::MAX);
    }
    Ok(pieces)
}
