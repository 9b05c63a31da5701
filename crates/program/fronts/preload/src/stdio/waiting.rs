//! Determines whether a stream operation may have waited for another thread or process, because it read or wrote a
//! pipe, terminal or socket and not just the stream's buffer.
//!
//! libc does not report whether it made a system call, so this is inferred from the buffer: see
//! [`BufferState::differs`].

use super::list;
use super::stream::{self, File};
use core::ops::Range;
use core::sync::atomic::{AtomicUsize, Ordering};
use relive_rt::Mode;
use relive_rt::environment::dispatch;
use relive_rt::environment::ordering::io;
use relive_sys::linux::constants::open::{S_IFMT, S_IFREG};
use relive_sys::linux::syscall;
use relive_sys::linux::syscall::number::FSTAT;

/// Offset of `_fileno` in a `FILE`.
const FILENO: usize = 112;
const USER_BUFFER: u32 = 1;
const UNBUFFERED: u32 = 2;
const CURRENTLY_PUTTING: u32 = 0x800;
const CACHE_SLOTS: usize = 256;
/// Tags in the low bits of a stream's address, which is a multiple of 8.
const CAN_WAIT: usize = 1;
const CAN_NOT: usize = 2;

/// A cache of tagged stream addresses, indexed by a hash of the address.
static KINDS: [AtomicUsize; CACHE_SLOTS] = [const { AtomicUsize::new(0) }; CACHE_SLOTS];

fn cache_slot(stream: File) -> &'static AtomicUsize {
    &KINDS[(stream as usize >> 4).wrapping_mul(0x9E37_79B9) >> 8 & (CACHE_SLOTS - 1)]
}

/// Whether operations on this stream can block in the kernel. The calling thread must hold its lock.
///
/// Streams may differ in replay, for example when output goes to a file instead of a pipe. There a possible wait only
/// permits a clock jump, so replay assumes that every operation may wait.
#[inline]
pub(super) fn can_wait(stream: File) -> bool {
    if io::is_ordered() {
        return can_wait_recorded(stream);
    }
    if relive_rt::mode() == Mode::Replay {
        return true;
    }
    let known = cache_slot(stream).load(Ordering::Relaxed);
    if known & !3 == stream as usize { known & CAN_WAIT != 0 } else { find_out(stream) }
}

/// Returns the stream's descriptor. A stream that is backed by the program's callbacks has none.
fn descriptor(stream: File) -> Option<u32> {
    // SAFETY: the stream is live.
    u32::try_from(unsafe { stream.cast::<u8>().add(FILENO).cast::<i32>().read() }).ok()
}

/// Whether I/O on a file with this `st_mode` can block.
fn waits(mode: u32) -> bool {
    const DIRECTORY: u32 = 0o040_000;
    const BLOCKS: u32 = 0o060_000;
    !matches!(mode & S_IFMT, DIRECTORY | BLOCKS | S_IFREG)
}

#[cold]
fn find_out(stream: File) -> bool {
    let can = descriptor(stream).and_then(syscall::file_mode).is_some_and(waits);
    cache_slot(stream).store(stream as usize | if can { CAN_WAIT } else { CAN_NOT }, Ordering::Relaxed);
    can
}

/// Bits of `_flags2` that glibc does not use: the answer is cached, and the stream can block.
const KNOWN: u32 = 1 << 21;
const WAITS: u32 = 1 << 22;

/// [`can_wait`] for when the answer decides which events are taken. Replay must get the same answer without having the
/// file, so the `fstat` is recorded like a call of the program. The answer is cached in the stream, under its lock.
fn can_wait_recorded(stream: File) -> bool {
    let flags = list::flags2(stream);
    // SAFETY: the stream is live, and the calling thread holds its lock.
    unsafe {
        if *flags & KNOWN == 0 {
            *flags |= KNOWN | if recorded_mode(stream).is_some_and(waits) { WAITS } else { 0 };
        }
        *flags & WAITS != 0
    }
}

#[cold]
fn recorded_mode(stream: File) -> Option<u32> {
    /// The size of the kernel's `struct stat` in words, and the index of the word whose lower half is `st_mode`.
    const WORDS: usize = 18;
    const MODE: usize = 3;
    let fd = descriptor(stream)?;
    let mut stat = [0usize; WORDS];
    // SAFETY: the buffer has the size of a `struct stat`.
    let result = unsafe { dispatch::call(FSTAT, [fd as usize, stat.as_mut_ptr().addr(), 0, 0, 0, 0]) };
    (result == 0).then_some(stat[MODE] as u32)
}

/// Whether the stream is open for writing.
pub(super) fn may_write(stream: File) -> bool {
    const NO_WRITES: u32 = 8;
    stream::flags(stream) & NO_WRITES == 0
}

/// Whether the stream is open for reading.
pub(super) fn may_read(stream: File) -> bool {
    const NO_READS: u32 = 4;
    stream::flags(stream) & NO_READS == 0
}

/// Drops the cached answer for a stream whose address or file is about to be reused.
pub(super) fn forget(stream: File) {
    // SAFETY: the stream is about to be closed, but still live.
    unsafe { *list::flags2(stream) &= !KNOWN };
    let _ = cache_slot(stream).compare_exchange(stream as usize | CAN_WAIT, 0, Ordering::Relaxed, Ordering::Relaxed);
    let _ = cache_slot(stream).compare_exchange(stream as usize | CAN_NOT, 0, Ordering::Relaxed, Ordering::Relaxed);
}

/// The leading fields of glibc's `FILE`, which describe its buffer.
#[derive(Default)]
#[repr(C)]
struct Buffer {
    flags: u32,
    read_ptr: usize,
    read_end: usize,
    read_base: usize,
    write_base: usize,
    write_ptr: usize,
    write_end: usize,
    base: usize,
    end: usize,
}

/// Whether the next operation on a stream will allocate its buffer. Null stands for a stream that is about to be
/// opened.
pub(super) fn has_no_buffer(stream: File) -> bool {
    // SAFETY: the stream is null, or live and locked by the calling thread. Its layout is part of glibc's ABI.
    unsafe { stream.cast::<Buffer>().as_ref() }.is_none_or(|buffer| buffer.read_base == 0 && buffer.write_base == 0)
}

/// The memory of a stream's buffer, which is empty if it has none yet. The calling thread must hold the stream's lock.
pub(super) fn buffer(stream: File) -> Range<usize> {
    // SAFETY: the stream is live and locked, and its layout is part of glibc's ABI.
    let buffer = unsafe { &*stream.cast::<Buffer>() };
    buffer.base..buffer.end
}

/// Takes the next byte from the buffer of a stream that only the calling thread uses, as `getc_unlocked` does.
#[inline(always)]
pub(super) fn take_byte(stream: File) -> Option<u8> {
    // SAFETY: the stream is live, and its layout is part of glibc's ABI.
    let buffer = unsafe { &mut *stream.cast::<Buffer>() };
    if buffer.read_ptr >= buffer.read_end {
        return None;
    }
    // SAFETY: the position is inside the buffer.
    let byte = unsafe { *(buffer.read_ptr as *const u8) };
    buffer.read_ptr += 1;
    Some(byte)
}

/// Undoes [`take_byte`], if that has given `wanted`.
#[inline(always)]
pub(super) fn return_byte(stream: File, wanted: i32) -> Option<u8> {
    const EOF_SEEN: u32 = 0x10;
    let byte = u8::try_from(wanted).ok()?;
    // SAFETY: the stream is live, and its layout is part of glibc's ABI.
    let buffer = unsafe { &mut *stream.cast::<Buffer>() };
    // SAFETY: the byte before the position is read only if it is inside the buffer.
    if buffer.read_ptr <= buffer.read_base || unsafe { *((buffer.read_ptr - 1) as *const u8) } != byte {
        return None;
    }
    buffer.read_ptr -= 1;
    buffer.flags &= !EOF_SEEN;
    Some(byte)
}

/// Whether the next write to a stream will allocate a buffer on the heap.
pub(super) fn wants_buffer(stream: File) -> bool {
    // SAFETY: the stream is live, and its layout is part of glibc's ABI.
    stream::flags(stream) & UNBUFFERED == 0 && unsafe { (*stream.cast::<Buffer>()).base == 0 }
}

/// Makes a stream without a buffer unbuffered until [`want_buffer_again`]. The calling thread must hold its lock.
pub(super) fn do_without_buffer(stream: File) {
    // SAFETY: the stream is live, and no other thread changes the flags of a locked stream.
    unsafe { (*stream.cast::<Buffer>()).flags |= UNBUFFERED };
}

/// Resets the stream to the state of one that has never been written to.
pub(super) fn want_buffer_again(stream: File) {
    let flags = stream::flags(stream) & !(UNBUFFERED | USER_BUFFER | CURRENTLY_PUTTING);
    // SAFETY: the stream is live and locked. Its temporary buffer was a single byte inside the `FILE`, and is empty.
    unsafe { stream.cast::<Buffer>().write(Buffer { flags, ..Buffer::default() }) };
}

/// The state of a stream's buffer before an operation.
#[derive(Clone, Copy, Debug)]
pub(super) struct BufferState {
    /// The read or write position.
    at: usize,
    /// A hash of the buffer's bounds and a sample of its content.
    rest: usize,
}

impl BufferState {
    pub(super) fn words(self) -> [usize; 2] {
        [self.at, self.rest]
    }

    pub(super) fn from_words([at, rest]: [usize; 2]) -> Self {
        Self { at, rest }
    }

    /// Captures the state of a stream whose lock the calling thread holds.
    pub(super) fn see(stream: File) -> Self {
        Self::look(stream).0
    }

    /// Returns the state, and whether all buffered input has been consumed.
    fn look(stream: File) -> (Self, bool) {
        // SAFETY: the stream is live and locked by the calling thread. These fields are part of glibc's ABI, because
        // programs access them inline. The eight sampled bytes, at the end of the input or the start of the output, are
        // read only if the buffer holds that many.
        unsafe {
            let b = &*stream.cast::<Buffer>();
            let writing = b.flags & CURRENTLY_PUTTING != 0;
            let sample = match writing {
                true if b.write_ptr.wrapping_sub(b.write_base) >= 8 => (b.write_base as *const usize).read_unaligned(),
                false if b.read_end.wrapping_sub(b.read_base) >= 8 => {
                    ((b.read_end - 8) as *const usize).read_unaligned()
                }
                _ => 0,
            };
            let bounds = if writing { b.write_base ^ 1 } else { b.read_base ^ b.read_end.rotate_left(32) };
            let at = if writing { b.write_ptr } else { b.read_ptr };
            (Self { at, rest: sample ^ bounds }, !writing && b.read_ptr == b.read_end)
        }
    }

    /// Whether the buffer may have been filled or flushed since: its bounds or content changed, the position did not
    /// advance, or all input has been consumed. May give false positives.
    pub(super) fn differs(self, stream: File) -> bool {
        let (now, used_up) = Self::look(stream);
        used_up || now.rest != self.rest || now.at <= self.at
    }
}
