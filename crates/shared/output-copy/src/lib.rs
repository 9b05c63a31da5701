//! Copies what a program writes to standard output and standard error, so that the launcher can check a replay which runs
//! the program for real. Both runtimes call it.
//!
//! A pipe to the launcher would change the program's buffering, and lose the last lines when a job is killed. So each
//! stream has a file, which all processes map and append to. It has [`BYTES_MAX`] bytes of text, and then a [`Tail`].
#![cfg_attr(not(test), no_std)]

mod wrappers;

pub use wrappers::wrap_libc;

use core::mem::offset_of;
use core::ops::Range;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release, SeqCst};
use core::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize};
use relive_sys::linux::constants::open::S_IFMT;
use relive_sys::linux::syscall;
use relive_sys::linux::syscall::number::{COPY_FILE_RANGE, LSEEK, SENDFILE, SPLICE, WRITE, WRITEV};

/// How many bytes of each stream a replay compares.
pub const BYTES_MAX: u64 = 64 << 20;
/// The size of a stream's file.
pub const FILE_BYTES: u64 = BYTES_MAX + size_of::<Tail>() as u64;
/// The offset of the word that says how many bytes, up to the first unfinished write, the program has printed.
pub const LENGTH_AT: u64 = BYTES_MAX + offset_of!(Tail, whole) as u64;
/// The offset of the word that is not zero if the program has printed bytes that could not be copied.
pub const HAS_GAP_AT: u64 = BYTES_MAX + offset_of!(Tail, has_gap) as u64;
/// The offset of a bitmap with the ids of the program's processes, and of its threads that have printed.
pub const IDS_AT: u64 = BYTES_MAX + offset_of!(Tail, ids) as u64;
/// The bytes of that bitmap, which has room for Linux's `PID_MAX_LIMIT`.
pub const IDS_BYTES: usize = (4 << 20) / 8;
/// The bytes of a terminated path in [`Paths`].
pub const PATH_BYTES: usize = 32;

/// At the library level, the variable with both paths and a colon between them. The parts of a replay share one control
/// block, but each has its own copies.
pub const VARIABLE: &core::ffi::CStr = c"RELIVE_LIBRARY_OUTPUT";

/// The paths of the two files, or zeros if the launcher wants no copies.
pub type Paths = [[AtomicU8; PATH_BYTES]; 2];

/// The end of a stream's file.
///
/// No writer waits for another, because a signal handler may write too, and a process may be killed at any moment.
#[derive(Debug)]
#[repr(C)]
pub struct Tail {
    reserved: AtomicU64,
    filled: AtomicU64,
    /// The last value at which the other two were equal.
    whole: AtomicU64,
    has_gap: AtomicU64,
    /// The inodes of the standard output and standard error with which the first process has started.
    outer_inodes: [AtomicU64; 2],
    ids: [AtomicU8; IDS_BYTES],
}

impl Tail {
    /// Messages such as that of a panic in Rust name the caller's ids, which differ in each run.
    fn note_ids(&self) {
        for id in [syscall::getpid(), syscall::gettid()] {
            self.ids[id as usize / 8 % IDS_BYTES].fetch_or(1 << (id % 8), Relaxed);
        }
    }

    /// Reserves the next `bytes` of the file, and lets `fill` write those of them that are below the limit.
    fn append(&self, bytes: u64, fill: impl FnOnce(Range<usize>)) {
        let start = self.reserved.fetch_add(bytes, SeqCst);
        let within = |offset: u64| offset.min(BYTES_MAX) as usize;
        fill(within(start)..within(start + bytes));
        let filled = self.filled.fetch_add(bytes, SeqCst) + bytes;
        if filled == self.reserved.load(SeqCst) {
            self.whole.fetch_max(filled, SeqCst);
        }
    }

    /// Whether the descriptor leads to another process of the program, as after `popen`. The user never sees those bytes.
    fn is_inner_pipe(&self, descriptor: u32) -> bool {
        const S_IFIFO: u32 = 0o10_000;
        let Some(stat) = syscall::file_stat(descriptor) else { return false };
        stat.mode & S_IFMT == S_IFIFO && self.outer_inodes.iter().all(|inode| inode.load(Relaxed) != stat.identity[1])
    }
}

/// `struct iovec`.
#[derive(Clone, Copy)]
#[repr(C, packed)]
struct Piece {
    address: usize,
    length: usize,
}

/// Whether the launcher has asked for the copies.
pub fn is_wanted(paths: &Paths) -> bool {
    paths[0][0].load(Relaxed) != 0
}

/// Notes the process's id, and where the first process's output goes. Each process calls this at its start.
pub fn start(paths: &Paths) {
    with_tails(paths, |tail| {
        tail.note_ids();
        for (descriptor, inode) in (1..).zip(&tail.outer_inodes) {
            let own = syscall::file_identity(descriptor).map_or(u64::MAX, |identity| identity[1]);
            let _ = inode.compare_exchange(0, own, Relaxed, Relaxed);
        }
    });
}

/// Says that the output of this process cannot be copied, so that nothing is compared.
pub fn give_up(paths: &Paths) {
    with_tails(paths, |tail| tail.has_gap.store(1, Relaxed));
}

/// Maps only the tails, for a moment. A `pwrite` there would count against the program's limit on file size.
fn with_tails(paths: &Paths, visit: impl Fn(&Tail)) {
    for file in (0..paths.len()).filter_map(|stream| open(paths, stream)) {
        if let Ok(address) =
            usize::try_from(syscall::mmap(size_of::<Tail>(), syscall::MAP_SHARED, file.cast_signed(), BYTES_MAX))
        {
            // SAFETY: the new mapping has the tail, and `visit` cannot keep the reference.
            unsafe {
                visit(&*(address as *const Tail));
                syscall::munmap(address, size_of::<Tail>());
            }
        }
        syscall::close(file);
    }
}

fn open(paths: &Paths, stream: usize) -> Option<u32> {
    u32::try_from(syscall::open(&paths[stream].each_ref().map(|byte| byte.load(Relaxed)), syscall::O_RDWR)).ok()
}

/// Repeats the system call `number` on the copy of a stream, if it has written to one. It is a call that [`wrap_libc`] sees.
///
/// # Safety
/// The program must have made that call with these first arguments, and got this `result`.
pub unsafe fn copy(paths: &Paths, number: usize, arguments: &[usize; 3], result: isize) {
    let &[first, second, third] = arguments;
    let descriptor = if matches!(number, COPY_FILE_RANGE | SPLICE) { third } else { first } as u32;
    if !matches!(descriptor, 1 | 2) || result <= 0 {
        return;
    }
    let Some(start) = mapping(paths, descriptor as usize - 1) else { return };
    // SAFETY: the file has a tail there, and is never unmapped.
    let tail = unsafe { &*start.add(BYTES_MAX as usize).cast::<Tail>() };
    if tail.whole.load(Relaxed) >= BYTES_MAX || tail.is_inner_pipe(descriptor) {
        return;
    }
    tail.note_ids();
    // SAFETY: no other writer has this part of the mapping. The kernel has just read or written what the arguments point to.
    tail.append(result as u64, |room| unsafe {
        let room = core::slice::from_raw_parts_mut(start.add(room.start), room.len());
        let copied = match number {
            WRITE => gather(room, &[Piece { address: second, length: third }]),
            WRITEV => gather(room, core::slice::from_raw_parts(second as *const Piece, third)),
            SENDFILE => read_again(room, second as u32, third, result as u64),
            _ => read_again(room, first as u32, second, result as u64),
        };
        if copied != room.len() {
            tail.has_gap.store(1, Relaxed);
        }
    });
}

/// Fills `room` from `pieces`, and returns the number of bytes.
///
/// # Safety
/// That many bytes of the pieces must be readable.
unsafe fn gather(room: &mut [u8], pieces: &[Piece]) -> usize {
    let mut done = 0;
    for piece in pieces.iter().filter(|piece| piece.length > 0) {
        let length = (room.len() - done).min(piece.length);
        // SAFETY: guaranteed by the caller.
        room[done..][..length].copy_from_slice(unsafe { core::slice::from_raw_parts(piece.address as _, length) });
        done += length;
    }
    done
}

/// Fills `room` with the start of the last `moved` bytes that the kernel has taken from `source`, as for `cat`. Returns the
/// number of bytes, which is 0 for a pipe.
///
/// # Safety
/// `offset` must be null, or point to the offset after those bytes.
unsafe fn read_again(room: &mut [u8], source: u32, offset: usize, moved: u64) -> usize {
    const SEEK_CUR: usize = 1;
    // SAFETY: guaranteed by the caller. This `lseek` changes nothing.
    let end = unsafe {
        if offset == 0 {
            syscall::syscall6(LSEEK, source as usize, 0, SEEK_CUR, 0, 0, 0)
        } else {
            (offset as *const isize).read_unaligned()
        }
    };
    let Some(start) = u64::try_from(end).ok().and_then(|end| end.checked_sub(moved)) else { return 0 };
    syscall::read_at(source, room, start).max(0) as usize
}

/// Maps the copy of a stream at its first use. The program could see or close a descriptor that stayed open.
fn mapping(paths: &Paths, stream: usize) -> Option<*mut u8> {
    static ADDRESSES: [AtomicUsize; 2] = [const { AtomicUsize::new(0) }; 2];
    if ADDRESSES[stream].load(Acquire) == 0 {
        let file = open(paths, stream)?;
        let address = syscall::mmap(FILE_BYTES as usize, syscall::MAP_SHARED, file.cast_signed(), 0);
        syscall::close(file);
        // If two threads get here, either mapping serves.
        ADDRESSES[stream].store(usize::try_from(address).ok()?, Release);
    }
    Some(ADDRESSES[stream].load(Acquire) as *mut u8)
}

#[cfg(test)]
mod tests {
    use super::{BYTES_MAX, SeqCst, Tail};

    #[test]
    fn a_copy_ends_before_an_unfinished_write_and_at_the_limit() {
        // SAFETY: a tail has only atomic integers.
        let tail = unsafe { Box::<Tail>::new_zeroed().assume_init() };
        tail.append(2, |range| assert_eq!(range, 0..2));
        tail.append(3, |_| {
            tail.append(4, |range| assert_eq!(range, 5..9));
            assert_eq!(tail.whole.load(SeqCst), 2);
        });
        assert_eq!(tail.whole.load(SeqCst), 9);
        tail.append(BYTES_MAX, |range| assert_eq!(range, 9..BYTES_MAX as usize));
        tail.append(1, |range| assert!(range.is_empty()));
    }
}
