//! The memory of a halted process, with the code bytes of its files, which the runtime has patched.

use relive_control_block::control_block::ControlBlock;
use relive_processes::maps::{self, Mapping};
use relive_processes::procfs;
use relive_trace::control::debugger::ThreadView;
use relive_trace::control::debugger::store_buffer::{Buffer, Buffers};
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The memory of a halted process. It is valid until the process runs again.
#[derive(Debug)]
pub struct Memory {
    file: File,
    mappings: Vec<Mapping>,
}

impl Memory {
    /// The store buffers at `address` that have been used.
    #[must_use]
    pub fn store_buffers(&self, address: u64) -> Vec<Buffer> {
        let mut bytes = vec![0; size_of::<Buffers>()];
        self.read(address, &mut bytes);
        bytes.as_chunks().0.iter().map(Buffer::read).filter(|buffer| buffer.store_count > 0).collect()
    }

    /// Opens the memory of the process that has the live thread `tid`, if that belongs to the replay on `shared`.
    pub fn open(shared: &ControlBlock, tid: u32) -> io::Result<Self> {
        Self::with_mappings(shared, tid, maps::of(tid)?)
    }

    pub(crate) fn with_mappings(shared: &ControlBlock, tid: u32, mut mappings: Vec<Mapping>) -> io::Result<Self> {
        if !shared.members().contain_with(tid, &mappings) {
            return Err(io::Error::other(format!("thread {tid} does not belong to the replay")));
        }
        mappings.retain(Mapping::is_file);
        Ok(Self { file: File::options().read(true).write(true).open(procfs::path(tid, "mem"))?, mappings })
    }

    /// Fills a prefix of `into`, and returns its length.
    pub fn read(&self, address: u64, into: &mut [u8]) -> usize {
        let count = self.file.read_at(into, address).unwrap_or(0);
        let end = address.saturating_add(count as u64);
        for mapping in self.mappings.iter().filter(|it| it.range.start < end && address < it.range.end && it.is_text())
        {
            let (from, to) = (address.max(mapping.range.start), end.min(mapping.range.end));
            let part = &mut into[(from - address) as usize..(to - address) as usize];
            let offset = mapping.offset + (from - mapping.range.start);
            // A deleted file leaves the patched bytes.
            let _ = File::open(&mapping.path).and_then(|file| file.read_at(part, offset));
        }
        count
    }

    /// Changes data. Code cannot be changed, because the process runs a translation of it.
    pub fn write(&self, address: u64, bytes: &[u8]) -> io::Result<()> {
        let end = address.saturating_add(bytes.len() as u64);
        if self.mappings.iter().any(|it| it.is_text() && it.range.start < end && address < it.range.end) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        self.file.write_all_at(bytes, address)
    }

    /// Reads `N` words, if all of them are mapped.
    pub fn words<const N: usize>(&self, address: u64) -> Option<[u64; N]> {
        self.words_up_to(address, N).try_into().ok()
    }

    /// Reads `count` words, or as many as are mapped.
    pub fn words_up_to(&self, address: u64, count: usize) -> Vec<u64> {
        let mut bytes = vec![0; count * size_of::<u64>()];
        let read = self.read(address, &mut bytes);
        bytes[..read].as_chunks().0.iter().map(|&word| u64::from_le_bytes(word)).collect()
    }

    /// Reads the view of the thread whose turn slot has `address`.
    pub fn view_at(&self, address: u64) -> Option<ThreadView> {
        let [context, vectors, fs_base, outer, frames, name, awaited @ ..] = self.words::<10>(address)?;
        Some(ThreadView { context, vectors, fs_base, outer, frames, name, awaited })
    }

    /// The first mapped file whose name begins with `prefix`.
    pub fn file_named(&self, prefix: &str) -> Option<&Path> {
        let mut paths = self.mappings.iter().map(|mapping| mapping.path.as_path());
        paths.find(|path| path.file_name().is_some_and(|name| name.as_bytes().starts_with(prefix.as_bytes())))
    }

    /// Whether the process has mapped code from `path`.
    pub fn has_mapped(&self, path: &Path) -> bool {
        self.mappings.iter().any(|mapping| mapping.is_text() && mapping.path == path)
    }

    /// Where the library that is mapped at `address` begins.
    pub fn base_of(&self, address: u64) -> Option<u64> {
        let path = self.file_at(address)?;
        Some(
            self.mappings
                .iter()
                .rfind(|it| it.path == path && it.offset == 0 && it.range.start <= address)?
                .range
                .start,
        )
    }

    /// The file that is mapped at `address`.
    pub fn file_at(&self, address: u64) -> Option<&Path> {
        self.mappings.iter().find(|mapping| mapping.range.contains(&address)).map(|mapping| mapping.path.as_path())
    }
}
