//! Orders libc's list of all streams, which `fflush(NULL)` traverses.
//!
//! libc inserts a new stream at the head before the open call returns, so the list's order depends on timing. A newly
//! opened stream is therefore moved to the head again and marked, as an event. A stream that is about to be closed is
//! unmarked and unlinked, as an event. A traversal takes an event at each end and a pair of events for each marked
//! output stream. Unmarked streams are libc's own.
//!
//! While recording, a traversal holds the list's lock throughout, as in libc. In replay no thread holds that lock
//! across an event, because libc takes it for its own streams at unknown times. The event order alone reproduces the
//! list. At the serial level a replay holds the lock as the recording did, because libc's code that tests it is counted.

use super::stream::{self, File};
use super::{closing, real};
use crate::libc_state::multithreaded_mode;
use relive_order::Kind;
use relive_rt::environment::memory::malloc::{self, Arenas};
use relive_rt::gate::{imposed, record, replay};
use relive_rt::state::object_clock::{Internal, internal};
use relive_rt::state::{control, thread};
use relive_rt::{Mode, mode, scheduler};
use relive_trace::control::flag;

const LINKED: u32 = 0x80;
const NO_WRITES: u32 = 0x8;
const LINE_BUFFERED: u32 = 0x200;

/// A bit of `_flags2` that glibc does not use. It is set once the stream's insertion has been ordered.
const MARK: u32 = 1 << 20;
/// Offset of `_flags2` in a `FILE`.
const FLAGS2: usize = 116;

/// Returns a pointer to `_flags2` of a live stream.
pub(super) fn flags2(stream: File) -> *mut u32 {
    stream.cast::<u8>().wrapping_add(FLAGS2).cast()
}

/// Sets or clears the mark of a stream that no other thread is using.
unsafe fn mark(stream: File, is: bool) {
    // SAFETY: guaranteed by the caller.
    unsafe {
        let flags = flags2(stream);
        *flags = if is { *flags | MARK } else { *flags & !MARK };
    }
}

#[used]
#[unsafe(link_section = ".init_array")]
static START: unsafe extern "C" fn() = start;

/// Marks the streams that exist at start-up.
unsafe extern "C" fn start() {
    // SAFETY: the process has only one thread.
    unsafe {
        let mut stream = real::iterate();
        while !stream.is_null() {
            mark(stream, true);
            stream = real::iterate_next(stream);
        }
    }
}

/// Which streams are flushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Filter {
    /// Streams with unwritten output.
    Pending,
    /// Line-buffered streams with unwritten output.
    LineBuffered,
}

impl Filter {
    /// Whether `stream` matches the filter. The calling thread must hold its lock.
    pub(super) fn wants(self, stream: File) -> bool {
        let buffered_so = self == Filter::Pending || stream::flags(stream) & LINE_BUFFERED != 0;
        // SAFETY: the stream is live.
        buffered_so && unsafe { real::pending(stream) } != 0
    }
}

/// Whether the calling thread holds the list's lock across events.
fn holds_lock() -> bool {
    mode() == Mode::Record || thread::current_if_known().is_some_and(|thread| thread.serial.is_on())
}

/// Takes one event on the list, and runs `effect` before any other thread's event on it.
fn event(pc: usize, effect: impl FnOnce()) {
    let leave = || replay::leave(Kind::LibcCall, &[internal(Internal::Streams)], false);
    if mode() != Mode::Replay {
        imposed::announce();
        record::shared(&internal(Internal::Streams).clock, Kind::LibcCall);
        return effect();
    }
    replay::enter(Kind::LibcCall, pc);
    if holds_lock() {
        // The recording may have preempted the thread in the effect, and a replay makes no switch inside an event.
        leave();
        effect();
    } else {
        effect();
        leave();
    }
}

/// Gives a newly opened stream its ordered position in the list. Does nothing if `stream` is null.
pub(crate) fn join(stream: File, pc: usize) {
    if stream.is_null() || mode() == Mode::Off || stream::flags(stream) & LINKED == 0 {
        return;
    }
    // SAFETY: the stream is live and known only to the thread that opened it. The list's lock is recursive and held
    // only briefly.
    unsafe {
        if multithreaded_mode() == Mode::Off {
            return mark(stream, true);
        }
        let holds = holds_lock();
        if holds {
            imposed::wait(pc);
            real::list_lock();
        }
        event(pc, || {
            real::unlink(stream);
            if !closing::close_if_late(stream) {
                real::link(stream);
                mark(stream, true);
            }
        });
        if holds {
            real::list_unlock();
        }
    }
}

/// Takes a stream out of the list.
///
/// # Safety
/// The caller must hold the stream's lock, and be in an event on the list or between two.
pub(super) unsafe fn remove(stream: File) {
    // SAFETY: guaranteed by the caller.
    unsafe {
        mark(stream, false);
        real::unlink(stream);
    }
}

/// Takes the list's lock before that of `stream`, if libc may take it in the opposite order: `perror` opens a stream of its own
/// while `stderr` has no orientation. Returns whether [`real::list_unlock`] must follow.
pub(super) fn lock_for_perror(stream: File) -> bool {
    if multithreaded_mode() == Mode::Off || !holds_lock() || control::quirks().locks_stderr_before_list {
        return false;
    }
    // SAFETY: the stream is live. `fwide` takes no lock for a query, and an orientation stays.
    unsafe {
        while real::fwide(stream, 0) == 0 {
            real::list_lock();
            // Under the scheduler the attempt could fail in a recording alone.
            if control::has_flag(flag::SERIAL) {
                return true;
            }
            if real::ftrylockfile(stream) == 0 {
                real::funlockfile(stream);
                return true;
            }
            // The holder may be about to open a stream.
            real::list_unlock();
            real::flockfile(stream);
            real::funlockfile(stream);
        }
    }
    false
}

/// Starts the last pair of events on a stream that is about to be closed, and unlinks it from the list.
pub(super) fn unlink_for_close(stream: File, pc: usize) {
    // SAFETY: the stream is live. The list's lock is taken before the stream's, as in libc.
    unsafe {
        let holds = holds_lock();
        if holds {
            imposed::wait(pc);
            real::list_lock();
        }
        stream::lock(stream, stream::Locker::Stdio, pc);
        if *flags2(stream) & MARK != 0 {
            event(pc, || remove(stream));
        }
        if holds {
            real::list_unlock();
        }
    }
}

/// Called before libc's `fork` takes the list's lock, which it holds while it takes events. Orders each stream opening
/// either before those events and the child, or after them. Returns true if the process has had other threads.
/// [`forked`] must then follow.
pub(crate) fn forking() -> bool {
    if multithreaded_mode() == Mode::Off {
        return false;
    }
    enter(0);
    // libc's `fork` is about to lock the arenas, which another thread may need to finish its call.
    malloc::enter(|| Arenas::ALL);
    // A thread that follows a schedule must reach libc's locks before it switches, and leave them contended as recorded.
    if mode() == Mode::Replay && !thread::current_if_known().is_some_and(scheduler::replays_run) {
        // libc opens and closes its own streams at unknown times. Wait for the fork's turn before libc takes the lock,
        // or such a thread could wait for the fork while the fork waits for it.
        replay::await_next();
    }
    true
}

/// Called after `fork`, in the parent once libc has released the lock, and in the child.
pub(crate) fn forked(is_child: bool) {
    if !is_child {
        leave((mode() != Mode::Replay || holds_lock()).into(), 0);
    } else if holds_lock() {
        // libc also resets the lock, unless it considers the parent single-threaded.
        //
        // SAFETY: the child has one thread, and the lock is held only by that thread's call of `forking`, if at all.
        unsafe { real::list_reset() };
    }
}

/// Starts a traversal of the list. The result must be passed to [`leave`].
pub(super) fn enter(pc: usize) -> usize {
    let holds = mode() != Mode::Replay || holds_lock();
    if holds {
        // SAFETY: this is a recursive lock of libc, which `leave` releases.
        unsafe { real::list_lock() };
    }
    if mode() == Mode::Replay {
        replay::enter(Kind::LibcEnter, pc);
        replay::leave(Kind::LibcEnter, &[internal(Internal::Streams)], false);
    } else {
        record::shared(&internal(Internal::Streams).clock, Kind::LibcEnter);
    }
    holds.into()
}

/// Ends what [`enter`] started.
pub(super) fn leave(entered: usize, pc: usize) {
    if mode() == Mode::Replay {
        replay::enter(Kind::LibcLeave, pc);
        replay::leave(Kind::LibcLeave, &[internal(Internal::Streams)], false);
    } else {
        record::shared(&internal(Internal::Streams).clock, Kind::LibcLeave);
    }
    if entered != 0 {
        // SAFETY: `enter` took the lock.
        unsafe { real::list_unlock() };
    }
}

/// Returns the marked output stream with this index.
pub(super) fn nth_output_stream(number: usize) -> Option<File> {
    nth_stream(number, NO_WRITES)
}

/// Returns the marked stream with this index, among those that have none of the flags `excluded`.
pub(super) fn nth_stream(number: usize, excluded: u32) -> Option<File> {
    // SAFETY: the list is walked under its lock; its streams are live.
    unsafe {
        real::list_lock();
        let mut stream = real::iterate();
        let mut left = number;
        while !stream.is_null() {
            if stream::flags(stream) & excluded == 0 && *flags2(stream) & MARK != 0 {
                if left == 0 {
                    break;
                }
                left -= 1;
            }
            stream = real::iterate_next(stream);
        }
        real::list_unlock();
        (!stream.is_null()).then_some(stream)
    }
}

/// Interceptor of `fopencookie`, whose callbacks are passed by value on the stack. The function calls none of them.
///
/// # Safety
/// Same contract as libc's `fopencookie`.
#[unsafe(no_mangle)]
#[unsafe(naked)]
pub unsafe extern "C" fn fopencookie() {
    core::arch::naked_asm!(
        ".cfi_startproc",
        "push rbp",
        ".cfi_def_cfa_offset 16",
        ".cfi_offset rbp, -16",
        "mov rbp, rsp",
        ".cfi_def_cfa_register rbp",
        "push rdi",
        "push rsi",
        "call {find}",
        "pop rsi",
        "pop rdi",
        "push [rbp + 40]",
        "push [rbp + 32]",
        "push [rbp + 24]",
        "push [rbp + 16]",
        "call rax",
        "mov rdi, rax",
        "mov rsi, [rbp + 8]",
        "call {joined}",
        "leave",
        ".cfi_def_cfa rsp, 8",
        "ret",
        ".cfi_endproc",
        find = sym find_fopencookie,
        joined = sym joined,
    )
}

extern "C" fn find_fopencookie() -> usize {
    real::at::fopencookie.address()
}

extern "C" fn joined(stream: File, pc: usize) -> File {
    join(stream, pc);
    stream
}
