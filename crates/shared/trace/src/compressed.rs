//! The contents of a data or inputs file whose finished parts the recorder has compressed.
//!
//! Such parts of `NAME` are holes there, or lie past its end. `NAME.zst` has each as a zstd frame, after a skippable frame
//! that says where it belongs. A last part that is incomplete is ignored, because `NAME` then still has its bytes.
//!
//! ```text
//! magic u32 · 16 u32 · offset u64 · bytes u32 · compressed bytes u32 · zstd frame
//! ```

use crate::layout::WINDOW_BYTES;
use relive_spool::{Bytes, Writer};
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// What is appended to a file's name.
pub const SUFFIX: &str = ".zst";
/// The most bytes in one part.
pub const PART_BYTES: u64 = WINDOW_BYTES;
/// The magic number of a skippable frame, and the length of its contents.
const START: u64 = 16 << 32 | 0x184D_2A5E;
const HEAD_BYTES: u64 = 24;
/// The fastest regular level. The recorder shares the machine with the program.
const LEVEL: i32 = 1;

/// The path of the file that has the compressed parts of the file at `path`.
pub fn path_of(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(SUFFIX);
    name.into()
}

/// Encodes the part with these `bytes` that begins at `offset`.
///
/// # Errors
/// If zstd has no memory.
pub fn encode(offset: u64, bytes: &[u8]) -> io::Result<Vec<u8>> {
    let frame = zstd::bulk::compress(bytes, LEVEL)?;
    let head = [START, offset, (frame.len() as u64) << 32 | bytes.len() as u64].map(u64::to_le_bytes);
    Ok([head.as_flattened(), &frame].concat())
}

#[derive(Clone, Copy, Debug)]
struct Part {
    start: u64,
    end: u64,
    frame_offset: u64,
    frame_bytes: u64,
}

fn damaged() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "its compressed parts are damaged")
}

/// The parts in `file`, by offset.
fn parts_in(file: &File) -> io::Result<Vec<Part>> {
    let length = file.metadata()?.len();
    let mut parts = Vec::new();
    let mut frame_offset = HEAD_BYTES;
    while frame_offset <= length {
        let mut head = [[0; 8]; 3];
        file.read_exact_at(head.as_flattened_mut(), frame_offset - HEAD_BYTES)?;
        let [magic, start, sizes] = head.map(u64::from_le_bytes);
        let bytes = sizes & u64::from(u32::MAX);
        let frame_bytes = sizes >> 32;
        if magic != START || !(1..=PART_BYTES).contains(&bytes) || frame_bytes > 2 * PART_BYTES {
            return Err(damaged());
        }
        if frame_offset + frame_bytes > length {
            break;
        }
        parts.push(Part { start, end: start.checked_add(bytes).ok_or_else(damaged)?, frame_offset, frame_bytes });
        frame_offset += frame_bytes + HEAD_BYTES;
    }
    parts.sort_unstable_by_key(|part| part.start);
    Ok(parts)
}

/// Reads a file as the recorded process wrote it.
#[derive(Debug)]
pub struct Contents {
    plain: File,
    compressed: Option<File>,
    parts: Vec<Part>,
    bytes: u64,
    position: u64,
    /// The index of the part that is in `expanded`.
    cached: Option<usize>,
    expanded: Vec<u8>,
}

impl Contents {
    /// Opens the file at `path`, which need not have compressed parts.
    ///
    /// # Errors
    /// Any I/O error; `InvalidData` if the parts do not fit together.
    pub fn open(path: &Path) -> io::Result<Self> {
        let plain = File::open(path)?;
        let compressed = match File::open(path_of(path)) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            opened => Some(opened?),
        };
        let parts = compressed.as_ref().map(parts_in).transpose()?.unwrap_or_default();
        let plain_bytes = plain.metadata()?.len();
        let mut end = 0;
        for part in &parts {
            if !(end..=end.max(plain_bytes)).contains(&part.start) {
                return Err(damaged());
            }
            end = part.end;
        }
        Ok(Self {
            plain,
            compressed,
            parts,
            bytes: end.max(plain_bytes),
            position: 0,
            cached: None,
            expanded: Vec::new(),
        })
    }

    /// The length of the contents.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether the byte at `offset` is compressed.
    pub fn is_compressed(&self, offset: u64) -> bool {
        self.parts.get(self.part_from(offset)).is_some_and(|part| part.start <= offset)
    }

    /// Reads `bytes` bytes from `offset` on.
    ///
    /// # Errors
    /// Any I/O error; `UnexpectedEof` if the contents are shorter.
    pub fn read_range(&mut self, offset: u64, bytes: u64) -> io::Result<Vec<u8>> {
        if offset.saturating_add(bytes) > self.bytes {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        let mut found = vec![0; bytes as usize];
        self.position = offset;
        self.read_exact(&mut found)?;
        Ok(found)
    }

    /// All the contents.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn expand(mut self) -> io::Result<Bytes> {
        let mut all = Writer::expecting(self.bytes as usize);
        for offset in (0..self.bytes).step_by(PART_BYTES as usize) {
            all.push(&self.read_range(offset, PART_BYTES.min(self.bytes - offset))?);
        }
        Ok(all.finish())
    }

    /// The index of the first part that ends after `offset`.
    fn part_from(&self, offset: u64) -> usize {
        self.parts.partition_point(|part| part.end <= offset)
    }

    fn load(&mut self, index: usize) -> io::Result<()> {
        let part = self.parts[index];
        let mut frame = vec![0; part.frame_bytes as usize];
        self.compressed.as_ref().expect("parts come from a file").read_exact_at(&mut frame, part.frame_offset)?;
        self.cached = None;
        self.expanded.resize((part.end - part.start) as usize, 0);
        if zstd::bulk::decompress_to_buffer(&frame, &mut self.expanded).ok() != Some(self.expanded.len()) {
            return Err(damaged());
        }
        self.cached = Some(index);
        Ok(())
    }
}

impl Read for Contents {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let index = self.part_from(self.position);
        let start = self.parts.get(index).map_or(u64::MAX, |part| part.start);
        let count = if self.position < start {
            let wanted = into.len().min((start - self.position) as usize);
            self.plain.read_at(&mut into[..wanted], self.position)?
        } else {
            if self.cached != Some(index) {
                self.load(index)?;
            }
            (&self.expanded[(self.position - start) as usize..]).read(into)?
        };
        self.position += count as u64;
        Ok(count)
    }
}
