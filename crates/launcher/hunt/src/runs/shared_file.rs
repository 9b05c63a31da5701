//! A file of words that a hunt shares with the processes of one run.

use rustix::fs::{MemfdFlags, memfd_create};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileExt;

/// It is in memory, because a store to a hole on a full disk would kill the program.
#[derive(Debug)]
pub(crate) struct SharedFile(File);

impl SharedFile {
    pub(crate) fn new(name: &str, bytes: usize) -> io::Result<Self> {
        let file = File::from(memfd_create(name, MemfdFlags::CLOEXEC)?);
        file.set_len(bytes as u64)?;
        Ok(Self(file))
    }

    pub(super) fn descriptor(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }

    pub(crate) fn write(&self, offset: usize, words: impl IntoIterator<Item = u64>) -> io::Result<()> {
        self.write_bytes(offset, &words.into_iter().flat_map(u64::to_le_bytes).collect::<Vec<_>>())
    }

    pub(super) fn write_bytes(&self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset as u64)
    }

    /// Reads `count` entries of `N` words.
    pub(crate) fn read<const N: usize>(&self, offset: usize, count: usize) -> io::Result<Vec<[u64; N]>> {
        let mut entries = vec![[[0; 8]; N]; count];
        self.0.read_exact_at(entries.as_flattened_mut().as_flattened_mut(), offset as u64)?;
        Ok(entries.into_iter().map(|words| words.map(u64::from_le_bytes)).collect())
    }

    pub(crate) fn count(&self, offset: usize) -> io::Result<usize> {
        Ok(self.read::<1>(offset, 1)?[0][0] as usize)
    }
}
