//! Decides whether a program runs at the syscall level.
//!
//! A replay takes the level from the trace. It applies the rules only to an image whose recording ends too early to
//! show a level.

use crate::{files, saved_files};
use relive_sys::image::elf::is_go;
use relive_sys::image::elf::symbols::{has_name, imports};
use relive_sys::linux::constants::{MAP_PRIVATE, PROT_READ};
use relive_sys::linux::syscall::number::MMAP;
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::control::flag;
use relive_trace::saved_files::source;

/// Whether the contents of the file `fd` pass `test`.
fn contents_pass(fd: u32, test: impl FnOnce(&[u8]) -> bool) -> bool {
    let bytes = syscall::file_size(fd).unwrap_or(0) as usize;
    // SAFETY: the mapping is new, and is used only during `test`.
    unsafe {
        let Ok(start) = usize::try_from(syscall6(MMAP, 0, bytes, PROT_READ, MAP_PRIVATE, fd as usize, 0)) else {
            return false;
        };
        let passes = test(core::slice::from_raw_parts(start as *const u8, bytes));
        syscall::munmap(start, bytes);
        passes
    }
}

/// Whether the program goes below the interface that the preloaded library intercepts.
///
/// An import alone does not show that, and the syscall level cannot be parallel. A program with pthreads mostly uses
/// `clone` for processes, as the death tests of `gtest` do. And one that prints its own backtraces, as redis does, cancels
/// its threads only after a crash.
fn bypasses_pthreads(file: &[u8]) -> bool {
    const NAMES: [&[u8]; 4] = [b"clone", b"pthread_cancel", b"pthread_setcanceltype", b"backtrace"];
    /// How the names of pthreads, C11 threads, `std::thread` in libstdc++ and OpenMP begin.
    const THREADS: [&[u8]; 5] = [b"pthread_", b"thrd_", b"_ZNSt6thread", b"GOMP_", b"__kmpc_"];
    let mut found = [false; NAMES.len()];
    for index in imports(file).filter_map(|name| NAMES.iter().position(|known| *known == name)) {
        found[index] = true;
    }
    let [clones, cancels, sets_type, reports_crashes] = found;
    let has_threads = || imports(file).any(|name| THREADS.iter().any(|start| name.starts_with(start)));
    clones && !has_threads() || cancels && sets_type && !reports_crashes
}

/// Whether a program at the syscall level runs untranslated until it needs the scheduler.
pub(crate) fn starts_untranslated() -> bool {
    files::has_flag(flag::UNTRANSLATED)
}

/// `head` is the start of the file `program`. `loader` is its dynamic loader, if it has one.
pub(crate) fn is_syscall_level(program: u32, head: &[u8], loader: Option<u32>) -> bool {
    /// glibc's loader has this version from the oldest release on that the preloaded library knows.
    const KNOWN_GLIBC: &[u8] = b"GLIBC_2.34";
    if !files::has_flag(flag::SYSCALL_IF_NEEDED) || saved_files::lists(source::PRELOADED) {
        return false;
    }
    files::has_flag(flag::SYSCALL)
        || saved_files::lists(source::SYSCALL_LEVEL)
        || loader.is_none_or(|loader| contents_pass(loader, |file| has_name(file, KNOWN_GLIBC) == Some(false)))
        || is_go(head, |into, at| usize::try_from(syscall::read_at(program, into, at as u64)).unwrap_or(0))
        || contents_pass(program, bypasses_pthreads)
}
