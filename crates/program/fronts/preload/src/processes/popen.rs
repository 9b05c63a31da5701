//! Implements `popen` and `pclose` on top of `posix_spawn`, because libc's versions start the shell internally, where
//! its environment cannot be changed.
//!
//! A list of the open streams is kept, since POSIX requires a new child to close the streams of earlier `popen` calls.

use super::call;
use crate::libc_state::State;
use crate::real::{Object, errno, set_errno, without_cancellation};
use crate::stdio;
use core::ffi::{CStr, c_char, c_int};
use core::ptr::null_mut;
use core::sync::atomic::{AtomicUsize, Ordering};
use relive_rt::environment::dispatch::passthrough;
use relive_rt::gate::kernel_clock;
use relive_rt::state::control;
use relive_rt::state::object_clock::Internal;
use relive_rt::{Mode, mode};
use relive_sys::front;
use relive_sys::linux::constants;
use relive_sys::linux::constants::errno::{EINTR, EINVAL, EMFILE};
use relive_sys::sync::lock::Lock;

const O_CLOEXEC: c_int = constants::O_CLOEXEC as c_int;
const F_SETFD: c_int = 2;
const FD_CLOEXEC: c_int = 1;
const OPEN_MAX: usize = 1024;

/// An open stream and the process at its other end. `stream` is 0 in a free slot.
#[derive(Clone, Copy)]
struct Open {
    stream: usize,
    pid: c_int,
}

static STREAMS: Lock<[Open; OPEN_MAX]> = Lock::new([Open { stream: 0, pid: 0 }; OPEN_MAX]);

/// The number of slots in use.
static COUNT: AtomicUsize = AtomicUsize::new(0);

/// Held from the time that a call reads [`STREAMS`] until it has added its own. Otherwise a shell could inherit the pipe of a concurrent
/// call, whose reader would then see no end of file.
static STARTING: State = State::new(Internal::Processes);

fn is_as_before_format_21() -> bool {
    mode() == Mode::Replay && control::quirks().simplifies_popen
}

/// If `popen` opened this stream, returns the address of `pclose`, to be called instead of `fclose`. glibc's `fclose`
/// also waits for the process in that case. Returns 0 for other streams.
pub(crate) fn close_function(stream: Object) -> usize {
    let is_here = || STREAMS.lock().iter().any(|open| open.stream == stream as usize);
    if COUNT.load(Ordering::Relaxed) != 0 && is_here() { pclose as *const () as usize } else { 0 }
}

/// Storage with the size of a `posix_spawn_file_actions_t`.
#[repr(C, align(8))]
struct Actions([u64; 10]);

front!(
    /// `popen`
    popen,
    2,
    popen_front
);
front!(
    /// `_IO_popen`
    _IO_popen,
    2,
    popen_front
);

fn fail(error: c_int) -> Object {
    set_errno(error);
    null_mut()
}

unsafe extern "C" fn popen_front(command: *const c_char, how: *const c_char, pc: usize) -> Object {
    // SAFETY: the program passed two strings.
    without_cancellation(|| unsafe { open(command, CStr::from_ptr(how).to_bytes(), pc) })
}

unsafe fn open(command: *const c_char, how: &[u8], pc: usize) -> Object {
    let (reads, close_on_exec) = (how.contains(&b'r'), how.contains(&b'e'));
    let is_old = is_as_before_format_21();
    if reads == how.contains(&b'w') || !is_old && !how.iter().all(|letter| b"rwe".contains(letter)) {
        return fail(EINVAL);
    }
    let mut ends = [0; 2];
    // SAFETY: the array has space for both descriptors.
    if unsafe { call::pipe2(ends.as_mut_ptr(), O_CLOEXEC) } != 0 {
        return null_mut();
    }
    let (ours, theirs) = if reads { (ends[0], ends[1]) } else { (ends[1], ends[0]) };
    let mode = if reads { c"r" } else { c"w" };
    // SAFETY: this function owns both descriptors.
    unsafe {
        let stream = call::fdopen(ours, mode.as_ptr());
        if stream.is_null() {
            let error = errno();
            call::close(ours);
            call::close(theirs);
            return fail(error);
        }
        // POSIX requires the stream to be byte-oriented.
        call::fwide(stream, -1);
        let start_and_keep = || {
            let started = start(command, theirs, c_int::from(reads), pc);
            call::close(theirs);
            keep(stream, started?)?;
            if !close_on_exec {
                call::fcntl(ours, F_SETFD, 0);
            }
            Ok(())
        };
        if let Err(error) = if is_old { start_and_keep() } else { STARTING.call(pc, start_and_keep) } {
            call::fclose(stream);
            return fail(error);
        }
        if !is_old {
            stdio::list::join(stream.cast(), pc);
        }
        stream
    }
}

/// Starts the shell with the pipe end `end` as its descriptor `to`.
unsafe fn start(command: *const c_char, end: c_int, to: c_int, pc: usize) -> Result<c_int, c_int> {
    let mut actions = Actions([0; 10]);
    let actions = core::ptr::from_mut(&mut actions).cast();
    let arguments = [c"sh".as_ptr(), c"-c".as_ptr(), c"--".as_ptr(), command, core::ptr::null()];
    let mut pid = 0;
    // SAFETY: the buffer has glibc's size, the caller owns the descriptor, and the command is the program's string.
    unsafe {
        call::actions_init(actions);
        if end == to {
            // Clear close-on-exec, as a `dup2` action onto the same descriptor would.
            call::fcntl(end, F_SETFD, 0);
        }
        // The number of streams that other threads have open is nondeterministic, so this is not recorded.
        passthrough::with_passthrough(|| {
            for open in STREAMS.lock().iter().filter(|open| open.stream != 0) {
                let fd = call::fileno(open.stream as Object);
                if fd != to {
                    call::actions_close(actions, fd);
                }
            }
            call::actions_dup2(actions, end, to);
        });
        let shell = c"/bin/sh".as_ptr();
        let environment = super::own_environment();
        let to_do = [actions, null_mut()];
        let error = super::spawn(&raw mut pid, shell, to_do, arguments.as_ptr(), environment, super::How::Path, pc);
        call::actions_destroy(actions);
        if error == 0 { Ok(pid) } else { Err(error) }
    }
}

fn keep(stream: Object, pid: c_int) -> Result<(), c_int> {
    let mut streams = STREAMS.lock();
    let free = streams.iter_mut().find(|open| open.stream == 0).ok_or(EMFILE)?;
    *free = Open { stream: stream as usize, pid };
    COUNT.fetch_add(1, Ordering::Relaxed);
    Ok(())
}

front!(
    /// `pclose`
    pclose,
    1,
    pclose_front
);

unsafe extern "C" {
    /// The interceptor.
    fn fclose(stream: Object) -> c_int;
}

unsafe extern "C" fn pclose_front(stream: Object, _pc: usize) -> c_int {
    let Some(slot) = STREAMS.lock().iter().position(|open| open.stream == stream as usize) else {
        // SAFETY: the program passed the stream. `popen` did not open it, so libc reports the error.
        return unsafe { call::pclose(stream) };
    };
    let is_old = is_as_before_format_21();
    if !is_old {
        // SAFETY: the stream is still open. The flush may block, and no shell must inherit the pipe meanwhile.
        unsafe { call::fcntl(call::fileno(stream), F_SETFD, FD_CLOEXEC) };
    }
    let pid = core::mem::replace(&mut STREAMS.lock()[slot], Open { stream: 0, pid: 0 }).pid;
    COUNT.fetch_sub(1, Ordering::Relaxed);
    kernel_clock::may_wake();
    // SAFETY: the program's stream is closed exactly once, and `status` is a valid output pointer.
    let status = without_cancellation(|| unsafe {
        let closed = if is_old { call::fclose(stream) } else { fclose(stream) };
        let mut status = 0;
        while call::waitpid(pid, &raw mut status, 0) < 0 {
            if errno() != EINTR {
                return -1;
            }
        }
        if status == 0 && !is_old { closed } else { status }
    });
    kernel_clock::may_have_reaped();
    status
}
