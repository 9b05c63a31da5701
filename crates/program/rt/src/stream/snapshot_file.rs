//! Writes the file of one snapshot: a head, the pages, and the description.
//!
//! The file is locked while it is open, which tells the launcher that its writer lives.

use crate::state::launcher_fds;
use crate::state::path::Path;
use alloc::vec::Vec;
use core::ops::Range;
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::constants::neg_errno::{EFAULT, EINTR};
use relive_sys::linux::constants::open::O_CREAT;
use relive_sys::linux::syscall::number::{FLOCK, FTRUNCATE};
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::fd_passing::FdRequest;
use relive_trace::saved_process::{Head, Item};

/// A snapshot that is being written. Without [`Self::finish`], the launcher takes it to have failed.
pub(crate) struct SnapshotFile {
    pub(crate) fd: u32,
    pub(crate) head: Head,
    end: u64,
    /// Writing beyond this offset would raise `SIGXFSZ`.
    limit: u64,
    description: Vec<u8>,
}

impl SnapshotFile {
    /// Creates the file of the segment with the index `file`.
    pub(crate) fn create(file: u32, head: Head) -> Option<Self> {
        const LOCK_EX: usize = 2;
        let opened =
            launcher_fds::open(Path::snapshot(file).as_bytes(), syscall::O_RDWR | O_CREAT, FdRequest::Snapshot(file));
        let fd = u32::try_from(opened).ok()?;
        syscall::set_owners_mode(fd);
        // SAFETY: the call has no pointers.
        unsafe { syscall6(FLOCK, fd as usize, LOCK_EX, 0, 0, 0, 0) };
        let created = Self { fd, head, end: Head::ROOM, limit: syscall::file_limit()[0], description: Vec::new() };
        created.write_all(head.to_words().as_flattened(), 0)?;
        Some(created)
    }

    pub(crate) fn add(&mut self, item: &Item<'_>) {
        item.encode(&mut self.description);
    }

    /// Stores the `pages` of the last mapping, up to the first that cannot be read. Returns the address at which it stopped.
    pub(crate) fn add_pages(&mut self, pages: Range<usize>) -> Option<usize> {
        let bytes = self.write(pages.clone(), self.end)? & !(PAGE - 1);
        if bytes > 0 {
            self.add(&Item::Pages((pages.start..pages.start + bytes).into(), self.end));
            self.end += bytes as u64;
        }
        Some(pages.start + bytes)
    }

    pub(crate) fn finish(&self) -> Option<()> {
        self.write_all(&self.description, self.end)?;
        let head = Head { description: self.end, ..self.head };
        // The file is read back, because shared memory may have changed since it was written.
        let read_at = |into: &mut [u8], offset| usize::try_from(syscall::read_at(self.fd, into, offset)).ok();
        let checksum = head.checksum_with(&mut alloc::vec![0; 16 * PAGE], &read_at)?;
        self.write_all(Head { checksum, ..head }.to_words().as_flattened(), 0)
    }

    fn write_all(&self, bytes: &[u8], offset: u64) -> Option<()> {
        let start = bytes.as_ptr().expose_provenance();
        (self.write(start..start + bytes.len(), offset)? == bytes.len()).then_some(())
    }

    /// Returns the number of bytes that were readable.
    fn write(&self, memory: Range<usize>, offset: u64) -> Option<usize> {
        if offset + memory.len() as u64 > self.limit {
            return None;
        }
        let mut done = 0;
        while done < memory.len() {
            // SAFETY: the kernel checks the addresses.
            match unsafe { syscall::write_at(self.fd, memory.start + done, memory.len() - done, offset + done as u64) }
            {
                EINTR => {}
                EFAULT => break,
                written @ 1.. => done += written as usize,
                _ => {
                    // SAFETY: the call has no pointers. On a full disk it leaves the space to the recording.
                    unsafe { syscall6(FTRUNCATE, self.fd as usize, size_of::<Head>(), 0, 0, 0, 0) };
                    return None;
                }
            }
        }
        Some(done)
    }
}

impl Drop for SnapshotFile {
    fn drop(&mut self) {
        syscall::close(self.fd);
    }
}
