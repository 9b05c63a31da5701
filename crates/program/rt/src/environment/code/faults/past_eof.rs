//! `SIGBUS` from a mapped page that lies past the end of its file.
//!
//! A replay has memory in the place of a mapped file, and doesn't know the file's size at each moment: any process may
//! truncate or extend it. So the recording stores the page of each such fault in a [`BUS_ERROR`] record. When that
//! record is a thread's next one, the replay moves the page away and maps an empty file there. The program's next
//! access then faults at the recorded instruction, and the page comes back.

use crate::gate::replay::syscalls;
use crate::gate::signals;
use crate::state::control::{self, Mode};
use crate::state::opaque;
use crate::state::thread::{self, Thread};
use crate::stream::writer;
use core::sync::atomic::{AtomicBool, Ordering};
use relive_sys::linux::constants::{MFD_CLOEXEC, PAGE, READ_WRITE};
use relive_sys::linux::signal::{Context, Info, is_own_code};
use relive_sys::linux::syscall::number::{MEMFD_CREATE, MMAP, MREMAP};
use relive_sys::linux::syscall::{self, syscall6};
use relive_sys::sync::lock::Lock;
use relive_trace::record::BUS_ERROR;

const BUS_ADRERR: i32 = 2;
/// Pages that can be replaced at the same time. A thread that finds no room does not fault, and the replay diverges.
const PAGES_MAX: usize = 64;

/// A page that is replaced by the empty file.
#[derive(Clone, Copy, Debug)]
struct Replaced {
    page: usize,
    /// The address that the page's mapping was moved to.
    moved_to: usize,
    /// The threads that have yet to fault on it; 0 if this entry is free.
    threads: u32,
}

static REPLACED: Lock<[Replaced; PAGES_MAX]> = Lock::new([Replaced { page: 0, moved_to: 0, threads: 0 }; PAGES_MAX]);
static WAS_USED: AtomicBool = AtomicBool::new(false);

/// In a replay: makes `page` fault, because that is what the thread did next in the recording.
#[cold]
pub(crate) fn prepare(thread: &Thread, page: usize) {
    if thread.signals.bus_page.get() != 0 {
        return;
    }
    WAS_USED.store(true, Ordering::SeqCst);
    let mut replaced = REPLACED.lock();
    if let Some(entry) = replaced.iter_mut().find(|entry| entry.threads > 0 && entry.page == page) {
        entry.threads += 1;
    } else if let Some(free) = replaced.iter_mut().find(|entry| entry.threads == 0)
        && let Some(moved_to) = replace(page)
    {
        *free = Replaced { page, moved_to, threads: 1 };
    } else {
        return;
    }
    thread.signals.bus_page.set(page);
}

/// Puts an empty file at `page`, and returns where the page's mapping went.
fn replace(page: usize) -> Option<usize> {
    const MAP_PRIVATE_FIXED: usize = 0x12;
    let moved_to = usize::try_from(syscall::mmap(PAGE, syscall::MAP_PRIVATE_ANONYMOUS, -1, 0)).ok()?;
    // SAFETY: the kernel reads the name. The program could not access the page at this point of the recording, and the
    // page moves over a mapping that was just made for it.
    unsafe {
        let empty = syscall6(MEMFD_CREATE, c"past the end".as_ptr().addr(), MFD_CLOEXEC, 0, 0, 0, 0);
        let is_moved = empty >= 0 && move_page(page, moved_to);
        if is_moved {
            syscall6(MMAP, page, PAGE, READ_WRITE, MAP_PRIVATE_FIXED, empty as usize, 0);
        } else {
            syscall::munmap(moved_to, PAGE);
        }
        if empty >= 0 {
            syscall::close(empty as u32);
        }
        is_moved.then_some(moved_to)
    }
}

/// Moves one page with `mremap`.
///
/// # Safety
/// Nothing may still need the page at `from`, or the mapping at `to`.
unsafe fn move_page(from: usize, to: usize) -> bool {
    const MREMAP_MAYMOVE_FIXED: usize = 3;
    // SAFETY: guaranteed by the caller.
    unsafe { syscall6(MREMAP, from, PAGE, PAGE, MREMAP_MAYMOVE_FIXED, to, 0) == to as isize }
}

/// Records or replays a `SIGBUS` that an instruction raised. Returns `false` if the recording had no fault here, and
/// the instruction must be tried again. Without `is_handled` the process is about to die.
pub(super) fn faulted(info: &Info, context: &Context, is_handled: bool) -> bool {
    let page = info.address() & !(PAGE - 1);
    let Some(thread) = thread::current_if_known().filter(|_| info.code == BUS_ADRERR) else { return true };
    match control::mode() {
        Mode::Record if !is_own_code(context.pc()) && !thread.passthrough.get() && !opaque::is_on() => {
            // SAFETY: the record has no data.
            unsafe { writer::append_syscall(thread, BUS_ERROR.into(), page as isize, &|_| {}) };
            true
        }
        Mode::Replay if WAS_USED.load(Ordering::SeqCst) => replay_fault(thread, page, is_handled),
        _ => true,
    }
}

fn replay_fault(thread: &Thread, page: usize, is_handled: bool) -> bool {
    let mut replaced = REPLACED.lock();
    let Some(entry) = replaced.iter_mut().find(|entry| entry.threads > 0 && entry.page == page) else { return true };
    if thread.signals.bus_page.get() != page {
        // This thread used the page before the file shrank. It waits until the other thread has had its fault.
        drop(replaced);
        syscall::sched_yield();
        return false;
    }
    thread.signals.bus_page.set(0);
    // For the default action the instruction must fault once more.
    if is_handled {
        entry.threads -= 1;
        if entry.threads == 0 {
            // SAFETY: the page's own mapping replaces the empty file.
            unsafe { move_page(entry.moved_to, page) };
        }
    }
    drop(replaced);
    syscalls::take(BUS_ERROR.into());
    signals::replay::prepare_fault();
    true
}

/// Brings back the pages that other threads of the parent had replaced.
///
/// # Safety
/// Call only in a fork child while it has one thread.
pub(crate) unsafe fn reset_after_fork() {
    if WAS_USED.load(Ordering::SeqCst) {
        // SAFETY: guaranteed by the caller.
        unsafe { REPLACED.reset_after_fork() };
        for entry in REPLACED.lock().iter_mut().filter(|entry| entry.threads > 0) {
            entry.threads = 0;
            // SAFETY: the page's own mapping replaces the empty file.
            unsafe { move_page(entry.moved_to, entry.page) };
        }
    }
}
