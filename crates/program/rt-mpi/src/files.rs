//! Lists the files that a rank uses, if its trace holds the order ([`relive_trace::mpi::files`]).
//!
//! A signal handler may open a file, so nothing here takes a lock or allocates.

use crate::library::out;
use core::ffi::CStr;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use relive_rt::state::{control, thread};
use relive_sys::linux::constants::neg_errno;
use relive_sys::linux::constants::open::{
    AT_FDCWD, O_ACCMODE, O_APPEND, O_CREAT, O_EXCL, O_PATH, O_TRUNC, O_WRONLY, S_IFMT, S_IFREG,
};
use relive_sys::linux::syscall::{self, number, syscall6};
use relive_trace::control::rank::FILE_LIMIT_MIN;
use relive_trace::mpi::files::{HEAD_BYTES, Use, flag};

/// Longer paths are left out.
const PATH_BYTES_MAX: usize = 1024;
/// Files here differ in each run, or belong to packages.
const IGNORED: [&[u8]; 5] = [b"/proc/", b"/sys/", b"/dev/", b"/usr/lib/", b"/lib/"];
/// Converts the seconds of a file's time.
const SECOND_NS: u64 = 1_000_000_000;

/// The hashes of the uses that are listed. The list ends when this table is nearly full.
static LISTED: [AtomicU64; 1 << 14] = [const { AtomicU64::new(0) }; 1 << 14];

fn is_new(path: &[u8], flags: u32) -> bool {
    const PROBES: usize = 8;
    let hash = u64::from(relive_mpi_table::id_of(path)) << 32 | (path.len() as u64) << 8 | u64::from(flags);
    for probe in 0..PROBES {
        match LISTED[((hash >> 32) as usize + probe) % LISTED.len()].compare_exchange(0, hash, Relaxed, Relaxed) {
            Ok(_) => return true,
            Err(other) if other == hash => return false,
            Err(_) => {}
        }
    }
    false
}

/// What `open` does with these `flags`.
fn effects(flags: u32) -> u32 {
    let writes = if flags & (O_ACCMODE | O_CREAT) == 0 { 0 } else { flag::WRITES };
    if flags & (O_PATH | O_EXCL) != 0 {
        writes | flag::LOOKS
    } else if flags & O_TRUNC != 0 || flags & (O_ACCMODE | O_APPEND) == O_WRONLY | O_APPEND {
        writes
    } else {
        writes | flag::LOOKS | flag::READS
    }
}

/// Writes the absolute form of `name` to `into`, and returns its length.
fn absolute(fd: i32, name: &[u8], into: &mut [u8]) -> Option<usize> {
    let start = match name.first()? {
        b'/' => 0,
        _ if fd != AT_FDCWD => syscall::path_of(fd as u32, into)?.len() + 1,
        // SAFETY: the kernel writes at most this many bytes. Its count includes a final zero.
        _ => usize::try_from(unsafe {
            syscall6(number::GETCWD, into.as_mut_ptr().expose_provenance(), into.len(), 0, 0, 0, 0)
        })
        .ok()?,
    };
    into.get_mut(start..start + name.len())?.copy_from_slice(name);
    if start > 0 {
        into[start - 1] = b'/';
    }
    Some(start + name.len())
}

/// Called before the program uses the file at `path` in the folder `fd`, as `openat` does with these `flags`.
#[inline(never)]
pub(super) fn note(fd: i32, path: usize, flags: u32) {
    let list = &control::control_block().rank.used_files;
    if list[0].load(Relaxed) == 0 || thread::current_if_known().is_none() {
        return;
    }
    let mut stat = [0u64; 18];
    // SAFETY: `stat` has the size of the kernel's structure, and the kernel checks `path`.
    let result = unsafe { syscall6(number::NEWFSTATAT, fd as usize, path, out(&mut stat), 0, 0, 0) };
    if result != 0 && result != neg_errno::ENOENT {
        return;
    }
    let mut entry = [0; HEAD_BYTES + PATH_BYTES_MAX];
    // SAFETY: the kernel has just read this string.
    let name = unsafe { CStr::from_ptr(path as *const _) }.to_bytes();
    let Some(length) = absolute(fd, name, &mut entry[HEAD_BYTES..]) else { return };
    let path = &entry[HEAD_BYTES..][..length];
    let mut flags = effects(flags);
    if IGNORED.iter().any(|folder| path.starts_with(folder))
        || !is_new(path, flags)
        || syscall::file_limit()[0] < FILE_LIMIT_MIN
    {
        return;
    }
    let [_, _, _, mode, _, _, bytes, _, _, _, _, seconds, nanoseconds, ..] = stat;
    if mode as u32 & S_IFMT != S_IFREG {
        flags &= !flag::READS;
    }
    if result == 0 {
        flags |= flag::EXISTS;
    }
    let modified_ns = seconds.wrapping_mul(SECOND_NS).wrapping_add(nanoseconds);
    let head = Use { time_ns: crate::lifecycle::now_ns(), bytes, modified_ns, flags, path }.head();
    entry[..HEAD_BYTES].copy_from_slice(&head);
    // The program could see or close a descriptor that stayed open.
    if let Ok(fd) = u32::try_from(syscall::open(&list.each_ref().map(|byte| byte.load(Relaxed)), O_WRONLY | O_APPEND)) {
        syscall::write(fd, &entry[..HEAD_BYTES + length]);
        syscall::close(fd);
    }
}

/// Called before `MPI_File_open`. Whether the job has written the file shows in its state at the end.
pub(super) fn note_opened_by_library(path: usize) {
    note(AT_FDCWD, path, syscall::O_RDWR | O_CREAT);
}
