//! Passes the code cache from one run of a hunt to the next ones.
//!
//! The first process that exits with a cache for some layout of code leaves it beside its trace. The folder is the hunt's
//! own, and goes when the hunt ends. Only recordings of one build of relive under `--chaos` use it, so they all translate
//! alike.

use crate::state::control::{self, Mode};
use crate::state::path::Path;
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicU32, AtomicU64};
use relive_dbi::{Engine, Host, Plain};
use relive_sys::linux::syscall::number::{RENAMEAT, UNLINKAT};
use relive_sys::linux::syscall::{self, O_CREATE_NEW, O_RDONLY, O_WRONLY, syscall6};
use relive_trace::control::scheduler::strategy;

const AT_FDCWD: usize = -100isize as usize;
/// A larger cache is mostly generated code, which the next run cannot use.
const BYTES_MAX: u64 = 256 << 20;

/// The process that has found no file for [`KEY`], or 0. Its children have only a part of the program's code.
static SAVER: AtomicU32 = AtomicU32::new(0);
static KEY: AtomicU64 = AtomicU64::new(0);

/// Opens the file for `key`, if this is a run of a hunt and an earlier one has left it.
pub(super) fn open(key: u64) -> Option<u32> {
    if control::process_mode() != Mode::Record {
        return None;
    }
    let chaos = &control::control_block().scheduler.chaos;
    if chaos.is_hunt.load(Relaxed) == 0 || chaos.strategy.load(Relaxed) == strategy::ROUND_ROBIN {
        return None;
    }
    let fd = u32::try_from(syscall::open(Path::saved_code(key, 0).as_bytes(), O_RDONLY)).ok();
    if fd.is_none() {
        KEY.store(key, Relaxed);
        SAVER.store(syscall::getpid(), Relaxed);
    }
    fd
}

/// Called natively when the process exits. After any failure, later runs just translate their code again.
pub(super) fn save(engine: &Engine<impl Host, Plain>) {
    let pid = SAVER.load(Relaxed);
    if pid == 0 || pid != syscall::getpid() {
        return;
    }
    let unfinished = Path::saved_code(KEY.load(Relaxed), pid);
    let Ok(fd) = u32::try_from(syscall::open(unfinished.as_bytes(), O_WRONLY | O_CREATE_NEW)) else { return };
    // A write past the limit would kill the process.
    let is_saved = engine.save_cache(fd, BYTES_MAX.min(syscall::file_limit()[0]) as usize);
    syscall::close(fd);
    let finished = Path::saved_code(KEY.load(Relaxed), 0);
    let [from, to] = [&unfinished, &finished].map(|path| path.as_bytes().as_ptr().addr());
    // SAFETY: both paths end in a zero byte.
    unsafe {
        if !is_saved || syscall6(RENAMEAT, AT_FDCWD, from, AT_FDCWD, to, 0, 0) != 0 {
            syscall6(UNLINKAT, AT_FDCWD, from, 0, 0, 0, 0);
        }
    }
}
