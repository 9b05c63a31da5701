//! Reads the parts of a trace that hold the program's data, without changing them.

use relive_trace::bytes::read_chunk_header;
use relive_trace::compressed::{self, Contents};
use relive_trace::layout::{CHUNK_HEADER_BYTES, FILE_HEADER_BYTES, MPI_LOG, SCHEDULE_LOG, WINDOW_BYTES, chunk_size};
use relive_trace::manifest::Manifest;
use std::cell::RefCell;
use std::collections::btree_map::{BTreeMap, Entry};
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The number of the file that stands for the manifest's command and environment; see [`command_and_environment`].
pub(crate) const IN_MANIFEST: u32 = u32::MAX;
/// The greatest length of a text that [`Files::each_window`] shows in one piece.
const OVERLAP_BYTES: usize = 16 << 10;

/// Consecutive bytes of one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Extent {
    pub(crate) file: u32,
    pub(crate) offset: u64,
    pub(crate) bytes: u64,
}

impl Extent {
    /// The part at these offsets from its start.
    pub(crate) fn part(self, range: Range<u64>) -> Self {
        let (start, end) = (range.start.min(self.bytes), range.end.min(self.bytes));
        Self { file: self.file, offset: self.offset + start, bytes: end - start }
    }

    /// Splits it into parts of at most `most` bytes.
    pub(crate) fn split(self, most: usize) -> impl Iterator<Item = Self> {
        (0..self.bytes).step_by(most).map(move |start| self.part(start..start + most as u64))
    }
}

/// A part of a text that is spread over several extents.
#[derive(Debug, Default)]
pub(crate) struct Window {
    pub(crate) bytes: Vec<u8>,
    /// Each extent, after its offset in `bytes`.
    extents: Vec<(usize, Extent)>,
}

impl Window {
    /// Where this range of the bytes is stored.
    pub(crate) fn places(&self, range: Range<usize>) -> impl Iterator<Item = Extent> {
        let Range { start, end } = range;
        let first = self.extents.partition_point(|&(at, _)| at <= start) - 1;
        let within = self.extents[first..].iter().take_while(move |&&(at, _)| at < end);
        within.map(move |&(at, extent)| extent.part(start.saturating_sub(at) as u64..(end - at) as u64))
    }

    fn keep_end(&mut self) {
        let start = self.bytes.len() - OVERLAP_BYTES;
        let mut at = 0;
        let placed = |extent: Extent| {
            at += extent.bytes as usize;
            (at - extent.bytes as usize, extent)
        };
        self.extents = self.places(start..self.bytes.len()).map(placed).collect();
        self.bytes.drain(..start);
    }
}

/// The arguments, and then each `NAME=VALUE`, all ended by a zero.
pub(crate) fn command_and_environment(manifest: &Manifest) -> Vec<u8> {
    let arguments = manifest.command.iter().map(|word| [word.0.as_bytes(), b"\0"].concat());
    let variables =
        manifest.environment.iter().map(|(name, value)| [name.0.as_bytes(), b"=", value.0.as_bytes(), b"\0"].concat());
    arguments.chain(variables).flatten().collect()
}

/// The files of a trace, by number.
#[derive(Debug)]
pub(crate) struct Files {
    folder: PathBuf,
    /// In ascending order. A file with compressed parts has one name.
    names: Vec<String>,
    pub(crate) of_manifest: Vec<u8>,
    /// How many of those bytes are arguments.
    pub(crate) command_bytes: usize,
    open: RefCell<BTreeMap<u32, Contents>>,
}

impl Files {
    pub(crate) fn open(folder: &Path, manifest: &Manifest) -> io::Result<Self> {
        let mut names = Vec::new();
        for entry in folder.read_dir()? {
            names.extend(entry?.file_name().into_string().ok().filter(|name| !name.ends_with(compressed::SUFFIX)));
        }
        names.sort_unstable();
        let of_manifest = command_and_environment(manifest);
        let command_bytes = manifest.command.iter().map(|word| word.0.len() + 1).sum();
        Ok(Self { folder: folder.to_owned(), names, of_manifest, command_bytes, open: RefCell::default() })
    }

    pub(crate) fn name(&self, file: u32) -> &str {
        &self.names[file as usize]
    }

    pub(crate) fn number(&self, name: &str) -> io::Result<u32> {
        let found = self.names.binary_search_by(|known| known.as_str().cmp(name));
        found
            .map(|number| number as u32)
            .map_err(|_| io::Error::new(io::ErrorKind::NotFound, format!("{name} is missing")))
    }

    /// All of the file with this name.
    pub(crate) fn whole(&self, name: &str) -> io::Result<Extent> {
        let file = self.number(name)?;
        self.with(file, |contents| Ok(Extent { file, offset: 0, bytes: contents.bytes() }))
    }

    fn with<T>(&self, file: u32, read: impl FnOnce(&mut Contents) -> io::Result<T>) -> io::Result<T> {
        /// A trace may have more files than a process may open.
        const OPEN_MAX: usize = 16;
        let mut open = self.open.borrow_mut();
        if open.len() > OPEN_MAX {
            open.clear();
        }
        read(match open.entry(file) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(Contents::open(&self.folder.join(self.name(file)))?),
        })
    }

    pub(crate) fn read(&self, extent: Extent) -> io::Result<Vec<u8>> {
        if extent.file == IN_MANIFEST {
            return Ok(self.of_manifest[extent.offset as usize..][..extent.bytes as usize].to_vec());
        }
        self.with(extent.file, |contents| contents.read_range(extent.offset, extent.bytes))
    }

    /// Shows the bytes of `text` in windows that overlap, so that a long text takes little memory.
    pub(crate) fn each_window(&self, text: &[Extent], mut visit: impl FnMut(&Window)) -> io::Result<()> {
        const BYTES_MIN: usize = 1 << 20;
        let mut window = Window::default();
        for extent in text.iter().flat_map(|extent| extent.split(BYTES_MIN)) {
            if window.bytes.len() >= BYTES_MIN {
                visit(&window);
                window.keep_end();
            }
            window.extents.push((window.bytes.len(), extent));
            window.bytes.extend(self.read(extent)?);
        }
        visit(&window);
        Ok(())
    }

    /// Where the stream of each thread lies in a data file: the payloads of its chunks, each after its offset in the stream.
    pub(crate) fn streams(&self, data: Extent) -> io::Result<BTreeMap<u32, Vec<(u64, Extent)>>> {
        let mut streams: BTreeMap<u32, Vec<(u64, Extent)>> = BTreeMap::new();
        let header_bytes = u64::from(CHUNK_HEADER_BYTES);
        let mut at = FILE_HEADER_BYTES;
        while at + header_bytes <= data.bytes {
            let head = self.read(data.part(at..at + header_bytes))?;
            let Some((size, header)) = chunk_size(&head).zip(read_chunk_header(&head)) else {
                at = (at + 1).next_multiple_of(WINDOW_BYTES);
                continue;
            };
            if header.flags & (MPI_LOG | SCHEDULE_LOG) == 0 {
                let chunks = streams.entry(header.thread).or_default();
                let start = chunks.last().map_or(0, |(start, payload)| start + payload.bytes);
                chunks.push((start, data.part(at + header_bytes..at + header_bytes + u64::from(header.used))));
            }
            at += size;
        }
        Ok(streams)
    }
}

#[cfg(test)]
mod tests {
    use super::{Extent, Files};
    use relive_trace::manifest::{Binary, Manifest};

    #[test]
    fn a_text_is_found_across_extents_and_windows() {
        let folder = tempfile::tempdir().unwrap();
        let mut bytes = vec![b'.'; 3 << 20];
        let at = (1 << 20) - 2;
        bytes[at..at + 6].copy_from_slice(b"ab--cd");
        std::fs::write(folder.path().join("file"), bytes).unwrap();
        let files = Files::open(folder.path(), &Manifest::new("", Binary::default(), Vec::new(), "/".into())).unwrap();
        let (whole, at) = (files.whole("file").unwrap(), at as u64);
        let mut places: Vec<Extent> = Vec::new();
        let text = [whole.part(0..at + 2), whole.part(at + 4..u64::MAX)];
        let search = |window: &super::Window| {
            let found = window.bytes.windows(4).position(|bytes| bytes == b"abcd");
            places.extend(found.into_iter().flat_map(|start| window.places(start..start + 4)));
        };
        files.each_window(&text, search).unwrap();
        assert_eq!(places, [whole.part(at..at + 2), whole.part(at + 4..at + 6)]);
    }
}
