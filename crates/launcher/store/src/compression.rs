//! Compresses the data and inputs files of a recording: their finished parts while the program runs, and the rest at the
//! end. `relive_trace::compressed` describes the format.
//!
//! A part leaves the plain file only when its frame is written, so a kill or a full disk loses nothing.

use crate::data_file::punch_hole;
use relive_processes::{file_limit, private_folder};
use relive_trace::bytes::read_chunk_header;
use relive_trace::compressed::{self, Contents, PART_BYTES};
use relive_trace::layout::{CHUNK_HEADER_BYTES, FILE_HEADER_BYTES, MPI_LOG, SCHEDULE_LOG, WINDOW_BYTES, chunk_size};
use rustix::process::{Resource, getrlimit};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// A smaller file stays as it is. Its replay then starts sooner.
pub const BYTES_MIN: u64 = 4 << 20;
/// The same for the order trace of an MPI rank. A job has many of them, and takes long to start anyway.
pub const RANK_BYTES_MIN: u64 = 32 << 10;

/// The offsets of part `number` of a file of `length` bytes. The first page stays plain, because a data file's header changes.
fn part(number: u64, length: u64) -> Range<u64> {
    (number * PART_BYTES).max(FILE_HEADER_BYTES)..((number + 1) * PART_BYTES).min(length)
}

/// Whether files have a maximum size. A replay expands all compressed files into one, which might then be too large.
fn is_size_limited() -> bool {
    getrlimit(Resource::Fsize).maximum.is_some()
}

/// Compresses the parts with these numbers of the file at `path`.
///
/// # Errors
/// Any I/O error. The contents are the same afterwards.
pub fn compress(path: &Path, numbers: impl Iterator<Item = u64>) -> io::Result<()> {
    if is_size_limited() {
        return Ok(());
    }
    let plain = File::options().read(true).write(true).open(path)?;
    let length = plain.metadata()?.len();
    let target = compressed::path_of(path);
    let mut frames = match File::options().append(true).open(&target) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => private_folder::create_file(&target)?,
        opened => opened?,
    };
    for range in numbers.map(|number| part(number, length)).filter(|range| !range.is_empty()) {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        plain.read_exact_at(&mut bytes, range.start)?;
        let frame = compressed::encode(range.start, &bytes)?;
        let before = frames.metadata()?.len();
        let _limit = file_limit::ours();
        if let Err(error) = frames.write_all(&frame) {
            frames.set_len(before)?;
            return Err(error);
        }
        punch_hole(&plain, range);
    }
    Ok(())
}

/// Compresses all that is still plain of a long file that no process has mapped.
///
/// # Errors
/// As [`compress`].
pub fn finish(path: &Path) -> io::Result<()> {
    finish_from(path, BYTES_MIN)
}

/// Like [`finish`], for a file of at `least` so many bytes.
///
/// # Errors
/// As [`compress`].
pub fn finish_from(path: &Path, least: u64) -> io::Result<()> {
    let contents = Contents::open(path)?;
    let length = contents.bytes();
    if length < least || is_size_limited() {
        return Ok(());
    }
    let numbers = 0..length.div_ceil(PART_BYTES);
    compress(path, numbers.filter(|&number| !contents.is_compressed(part(number, length).start)))?;
    File::options().write(true).open(path)?.set_len(FILE_HEADER_BYTES)
}

/// Finds the windows of a growing data file to which no thread will write again.
#[derive(Debug, Default)]
pub struct Windows {
    /// The number of windows whose chunks are known.
    scanned: u64,
    /// The windows that have a chunk which may still change, by thread and kind of chunk.
    open: BTreeMap<(u32, u8), Vec<u64>>,
    /// The scanned windows that [`Self::newly_finished`] has not returned.
    waiting: BTreeSet<u64>,
}

impl Windows {
    /// The numbers of the windows that were finished at the last call. The delay lets other threads stop reading the
    /// clocks in them. `reserved` is the length of the file.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn newly_finished(&mut self, path: &Path, reserved: u64) -> io::Result<Vec<u64>> {
        /// A process allocates its chunks in one of the last two windows.
        const UNFILLED: u64 = 2;
        let filled = (reserved / WINDOW_BYTES).saturating_sub(UNFILLED);
        if filled <= self.scanned {
            return Ok(Vec::new());
        }
        let open: BTreeSet<u64> = self.open.values().flatten().copied().collect();
        let finished = self.waiting.difference(&open).copied().collect();
        self.waiting = open;
        let file = File::open(path)?;
        while self.scanned < filled {
            self.scan(&file)?;
        }
        Ok(finished)
    }

    fn scan(&mut self, file: &File) -> io::Result<()> {
        let mut left = part(self.scanned, u64::MAX);
        let mut head = [0; CHUNK_HEADER_BYTES as usize];
        while !left.is_empty() {
            file.read_exact_at(&mut head, left.start)?;
            let Some((size, header)) = chunk_size(&head).zip(read_chunk_header(&head)) else { break };
            let open = self.open.entry((header.thread, header.flags & (MPI_LOG | SCHEDULE_LOG))).or_default();
            // A thread has left its earlier chunks once it writes to this one. But it completes the entries of an MPI log later.
            if header.used > 0 && header.flags & MPI_LOG == 0 {
                open.clear();
            }
            if open.last() != Some(&self.scanned) {
                open.push(self.scanned);
            }
            left.start += size;
        }
        self.waiting.insert(self.scanned);
        self.scanned += 1;
        Ok(())
    }
}
