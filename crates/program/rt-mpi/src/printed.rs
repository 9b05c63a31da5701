//! Copies what a rank writes to standard output and standard error, for the launcher to check.
//!
//! A pipe to the launcher would change the program's buffering, and lose the last lines when a job is killed.

use super::{Role, role};
use core::sync::atomic::AtomicUsize;
use core::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use relive_rt::state::checked_memory::is_readable;
use relive_rt::state::{control, thread};
use relive_sys::linux::constants::open::S_IFMT;
use relive_sys::linux::syscall;
use relive_sys::linux::syscall::number::{WRITE, WRITEV};
use relive_trace::control::rank::{OUTPUT_BYTES_MAX, hashes};
use relive_trace::control::timeout::Timeout;

/// `writev` refuses more pieces.
const IOV_MAX: usize = 1024;

/// Whether the launcher has asked for the copies.
pub(super) fn is_wanted() -> bool {
    role() != Role::None && control::control_block().rank.output_copies[0].path[0].load(Relaxed) != 0
}

/// Whether the bytes of this system call are copied.
#[inline]
pub(crate) fn is_copied(number: usize, descriptor: usize) -> bool {
    matches!(number, WRITE | WRITEV) && matches!(descriptor as u32, 1 | 2) && is_wanted()
}

/// Whether the descriptor leads to another process of the rank, as after `popen`. The user never sees those bytes.
fn is_inner_pipe(descriptor: u32) -> bool {
    const S_IFIFO: u32 = 0o10_000;
    let Some(stat) = syscall::file_stat(descriptor) else { return false };
    let outer = &control::control_block().rank.output_inodes;
    stat.mode & S_IFMT == S_IFIFO && outer.iter().all(|inode| inode.load(Relaxed) != stat.identity[1])
}

/// Repeats a `write` or `writev` of the program on the stream's copy. The MPI library's own messages are left out.
pub(super) fn copy(number: usize, [descriptor, address, count]: [usize; 3]) {
    if !is_copied(number, descriptor) || thread::current_if_known().is_none() || is_inner_pipe(descriptor as u32) {
        return;
    }
    let stream = descriptor as u32 as usize - 1;
    if number == WRITE {
        return append(stream, &[Piece { address, length: count }]);
    }
    if (1..=IOV_MAX).contains(&count) && is_readable(address, count * size_of::<Piece>()) {
        // SAFETY: the program has passed this array, which is readable. A `Piece` needs no alignment.
        append(stream, unsafe { core::slice::from_raw_parts(address as *const Piece, count) });
    }
}

/// `struct iovec`.
#[derive(Clone, Copy)]
#[repr(C, packed)]
struct Piece {
    address: usize,
    length: usize,
}

/// Appends the bytes to the copy of a stream, unless the program's call will fail with `EFAULT`.
fn append(stream: usize, pieces: &[Piece]) {
    let copy = &control::control_block().rank.output_copies[stream];
    if copy.bytes() == OUTPUT_BYTES_MAX || !pieces.iter().all(|piece| is_readable(piece.address, piece.length)) {
        return;
    }
    let Some(start) = mapping(stream) else { return };
    copy.append(pieces.iter().map(|piece| piece.length as u64).sum(), |mut room| {
        for piece in pieces.iter().filter(|piece| piece.length > 0) {
            let length = room.len().min(piece.length);
            // SAFETY: the piece is readable, and `room` is a part of the mapping that no other writer has.
            unsafe { core::ptr::copy_nonoverlapping(piece.address as *const u8, start.add(room.start), length) };
            room.start += length;
        }
    });
}

/// Maps the copy of a stream at its first use. The program could see or close a descriptor that stayed open.
fn mapping(stream: usize) -> Option<*mut u8> {
    static ADDRESSES: [AtomicUsize; 2] = [const { AtomicUsize::new(0) }; 2];
    if ADDRESSES[stream].load(Acquire) == 0 {
        let path = &control::control_block().rank.output_copies[stream].path;
        let file =
            u32::try_from(syscall::open(&path.each_ref().map(|byte| byte.load(Relaxed)), syscall::O_RDWR)).ok()?;
        let address = syscall::mmap(OUTPUT_BYTES_MAX as usize, syscall::MAP_SHARED, file.cast_signed(), 0);
        syscall::close(file);
        // If two threads get here, either mapping serves.
        ADDRESSES[stream].store(usize::try_from(address).ok()?, Release);
    }
    Some(ADDRESSES[stream].load(Acquire) as *mut u8)
}

/// Waits until the launcher has stored the hashes of the output so far. The MPI launcher is about to kill it.
pub(crate) fn before_end_of_job() {
    /// A launcher that is stopped must not keep the job from ending. After this many rounds its earlier hashes stay,
    /// and the expiry is counted.
    const STORE_ROUNDS: u32 = 300;
    /// The longest round, after which the rank checks that the launcher is alive.
    const ROUND_MS: u32 = 100;
    let state = &control::control_block().rank.output_hashes;
    // If this fails, nothing is kept or another thread has asked.
    let _ = state.compare_exchange(hashes::KEPT, hashes::WANTED, AcqRel, Acquire);
    syscall::futex_wake(state, i32::MAX as u32);
    for _ in 0..STORE_ROUNDS {
        if state.load(Acquire) != hashes::WANTED || control::has_lost_launcher() {
            return;
        }
        syscall::futex_wait(state, hashes::WANTED, Some(ROUND_MS));
    }
    control::expired(Timeout::OutputHashes);
}
