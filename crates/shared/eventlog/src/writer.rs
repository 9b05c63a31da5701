//! Appends records to chunks of the log file that are mapped shared, so that a killed process loses none.

use crate::file::{CHUNK_HEADER_BYTES, PAGE, word};
use crate::{Codec, Record};
use core::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use relive_sys::linux::syscall::{self, number, syscall6};

/// Chunks double up to this size. Short-lived threads thus take one page, and busy ones make few system calls.
const CHUNK_BYTES_MAX: usize = 256 << 10;

/// Reads the time stamp counter after all earlier instructions have completed.
#[inline(always)]
pub fn ticks() -> u64 {
    let (low, high): (u64, u64);
    // The prefix marks the instruction as relive's own, so that `relive-patch` does not turn it into a trap.
    //
    // SAFETY: every x86-64 processor has both instructions, and they change only these registers.
    unsafe { core::arch::asm!("lfence", ".byte 0x2e", "rdtsc", out("rax") low, out("rdx") high, options(nostack)) };
    high << 32 | low
}

/// The log file of a replay. It keeps no descriptor, because the program might close it.
#[derive(Clone, Copy, Debug)]
pub struct LogFile<'a> {
    /// The path with a final zero.
    path: &'a [u8],
    header: &'static [AtomicU64; PAGE / 8],
}

impl<'a> LogFile<'a> {
    /// Maps the header of the file that the launcher has created at `path`, which ends with a zero.
    pub fn open(path: &'a [u8]) -> Option<Self> {
        let address = map(path, 0, PAGE)?;
        // SAFETY: the mapping has this size and is never removed.
        Some(Self { path, header: unsafe { &*(address as *const [AtomicU64; PAGE / 8]) } })
    }

    /// The frequency of [`ticks`].
    pub fn ticks_per_ms(&self) -> u64 {
        self.header[word::TICKS_PER_MS].load(Ordering::Relaxed)
    }

    /// Reserves and maps `bytes` more of the file, unless that has failed before.
    fn allocate(&self, bytes: usize) -> Option<usize> {
        if self.header[word::IS_TRUNCATED].load(Ordering::Relaxed) != 0 {
            return None;
        }
        let offset = self.header[word::NEXT].fetch_add(bytes as u64, Ordering::Relaxed);
        let address = map(self.path, offset, bytes);
        if address.is_none() {
            self.header[word::IS_TRUNCATED].store(1, Ordering::Relaxed);
        }
        address
    }
}

/// Maps a part of the file. It reserves the disk space first, because a store to a hole on a full disk raises `SIGBUS`.
fn map(path: &[u8], offset: u64, bytes: usize) -> Option<usize> {
    // Growing a file past the program's size limit would raise `SIGXFSZ`.
    if offset + bytes as u64 > syscall::file_limit()[0] {
        return None;
    }
    let fd = u32::try_from(syscall::open(path, syscall::O_RDWR)).ok()?;
    // SAFETY: no memory is involved.
    let reserved = unsafe { syscall6(number::FALLOCATE, fd as usize, 0, offset as usize, bytes, 0, 0) } == 0;
    let has_room = reserved || write_zeros(fd, offset, bytes);
    let address = has_room.then(|| syscall::mmap(bytes, syscall::MAP_SHARED, fd as i32, offset));
    syscall::close(fd);
    usize::try_from(address?).ok()
}

/// Reserves a chunk on a file system without `fallocate`. The header needs no reservation.
fn write_zeros(fd: u32, offset: u64, bytes: usize) -> bool {
    static ZEROS: [u8; PAGE] = [0; PAGE];
    // SAFETY: the source has that many bytes.
    let write = |at| unsafe { syscall::write_at(fd, ZEROS.as_ptr().expose_provenance(), PAGE, at) } == PAGE as isize;
    offset == 0 || (offset..offset + bytes as u64).step_by(PAGE).all(write)
}

/// Writes the records of one thread or RPC processor.
#[derive(Debug)]
pub struct Writer {
    index: u32,
    /// The address and size of the current chunk; both 0 if there is none.
    chunk: (usize, usize),
    used: usize,
    codec: Codec,
}

impl Writer {
    /// A writer whose chunks carry `index`.
    pub const fn new(index: u32) -> Self {
        Self { index, chunk: (0, 0), used: 0, codec: Codec::START }
    }

    /// Appends a record. If there is no room for it, the record is dropped and the file is marked as truncated.
    #[inline]
    pub fn append(&mut self, file: &LogFile<'_>, record: &Record<'_>) {
        let needed = record.bytes_max();
        if self.used + needed > self.chunk.1 && !self.next_chunk(file, needed) {
            return;
        }
        let start = (self.chunk.0 + self.used) as *mut u8;
        // SAFETY: the chunk is mapped, has this much room, and belongs to this writer alone.
        let (tag, length) = self.codec.encode(record, unsafe { core::slice::from_raw_parts_mut(start, needed) });
        // SAFETY: as above.
        unsafe { AtomicU8::from_ptr(start) }.store(tag, Ordering::Release);
        self.used += length;
    }

    #[cold]
    fn next_chunk(&mut self, file: &LogFile<'_>, needed: usize) -> bool {
        let bytes = (self.chunk.1 * 2).min(CHUNK_BYTES_MAX).max((CHUNK_HEADER_BYTES + needed).next_multiple_of(PAGE));
        self.close();
        let Some(address) = file.allocate(bytes) else { return false };
        // SAFETY: the fresh mapping has this size, and is aligned to a page.
        unsafe {
            syscall::prefault(address, bytes);
            (address as *mut u64).write(u64::from(self.index) | (bytes as u64) << 32);
        }
        (self.chunk, self.used, self.codec) = ((address, bytes), CHUNK_HEADER_BYTES, Codec::START);
        true
    }

    /// Unmaps the current chunk. A later record opens another one.
    pub fn close(&mut self) {
        let (address, bytes) = core::mem::take(&mut self.chunk);
        if bytes != 0 {
            // SAFETY: only this writer refers to the mapping.
            unsafe { syscall::munmap(address, bytes) };
        }
        self.used = 0;
    }
}
