//! Passes the code cache from one recording to the next ones.
//!
//! A process that exits with much new code leaves its cache in a file that is named after the layout of its code. The
//! launcher chooses the start of that name, so that only recordings that translate alike share a file.

use crate::state::control::{self, Mode};
use crate::state::path::Path;
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicU32, AtomicU64};
use relive_dbi::{Engine, Host, Plain};
use relive_sys::linux::syscall::number::{GETEUID, RENAMEAT, UNLINKAT};
use relive_sys::linux::syscall::{self, O_CREATE_NEW, O_RDONLY, O_WRONLY, syscall6};
use relive_trace::control::saved_code::{BYTES_MAX, SavedCode};

const AT_FDCWD: usize = -100isize as usize;
/// A larger cache is mostly generated code, which the next run cannot use.
const FILE_BYTES_MAX: u64 = 256 << 20;
/// A file is replaced if it has lacked more than one block for each so many that it has.
const LOADED_PER_NEW: usize = 4;

/// The process that has looked for the file of [`KEY`], or 0. Its children have only a part of the program's code.
static SAVER: AtomicU32 = AtomicU32::new(0);
static KEY: AtomicU64 = AtomicU64::new(0);

fn settings() -> &'static SavedCode {
    &control::control_block().saved_code
}

/// Opens the file for `key`, if the session uses such files and an earlier recording has left it.
pub(super) fn open(key: u64) -> Option<u32> {
    if control::process_mode() != Mode::Record || settings().prefix[0] == 0 {
        return None;
    }
    KEY.store(key, Relaxed);
    SAVER.store(syscall::getpid(), Relaxed);
    let fd = u32::try_from(syscall::open(Path::saved_code(key, 0).as_bytes(), O_RDONLY)).ok()?;
    // SAFETY: the call has no arguments.
    let user = unsafe { syscall6(GETEUID, 0, 0, 0, 0, 0, 0) } as u32;
    // The process may have changed its user or its root, and must not run code that somebody else has left there.
    if syscall::file_stat(fd).is_some_and(|file| file.owner[0] == user) {
        return Some(fd);
    }
    syscall::close(fd);
    None
}

/// Called natively when the process exits. After any failure, later runs just translate their code again.
pub(super) fn save(engine: &Engine<impl Host, Plain>) {
    let pid = SAVER.load(Relaxed);
    if pid == 0 || pid != syscall::getpid() {
        return;
    }
    let [loaded, new] = engine.loaded_and_new_blocks();
    let room = BYTES_MAX.saturating_sub(settings().written_bytes.load(Relaxed));
    if new < settings().blocks_min.load(Relaxed) as usize || new * LOADED_PER_NEW <= loaded || room == 0 {
        return;
    }
    let unfinished = Path::saved_code(KEY.load(Relaxed), pid);
    let Ok(fd) = u32::try_from(syscall::open(unfinished.as_bytes(), O_WRONLY | O_CREATE_NEW)) else { return };
    // A write past the limit would kill the process.
    let is_saved = engine.save_cache(fd, FILE_BYTES_MAX.min(room).min(syscall::file_limit()[0]) as usize);
    settings().written_bytes.fetch_add(syscall::file_size(fd).unwrap_or(0), Relaxed);
    syscall::close(fd);
    let finished = Path::saved_code(KEY.load(Relaxed), 0);
    let [from, to] = [&unfinished, &finished].map(|path| path.as_bytes().as_ptr().addr());
    // SAFETY: both paths end in a zero byte.
    unsafe {
        // ext4 would write a file to disk at once if it replaced another.
        if is_saved {
            syscall6(UNLINKAT, AT_FDCWD, to, 0, 0, 0, 0);
        }
        if !is_saved || syscall6(RENAMEAT, AT_FDCWD, from, AT_FDCWD, to, 0, 0) != 0 {
            syscall6(UNLINKAT, AT_FDCWD, from, 0, 0, 0, 0);
        }
    }
}
