//! Interceptors of the cancellation points that are not synchronisation calls themselves.
//!
//! Each one increments the thread's call count. Threads can wake each other through these calls, so each also
//! propagates clocks through the kernel. While the environment is recorded, they also take the events of I/O
//! synchronisation. This file holds the table of these functions and the properties in which they differ.

use super::eintr::{self, OnSignal};
use super::{cancel_self, enter, interruption, leave, mask_restored, note_interruption, unwound, wait_for_signal};
use crate::real::{self, Real, look_up_early};
use core::ffi::c_int;
use relive_rt::environment::mpi::{self, values};
use relive_rt::environment::ordering::io::{self, IoSync};
use relive_rt::environment::output::prints;
use relive_rt::environment::signals::masks;
use relive_rt::gate::kernel_clock;
use relive_rt::state::opaque;
use relive_rt::{Mode, mode};
use relive_sys::detour;
use relive_sys::interpose::trampoline::Frame;
use relive_sys::trampoline;

/// Slots of [`Frame::scratch`]: the flag bits defined below, and the call's I/O synchronisation.
const ENDS: usize = 0;
const CARRIES: usize = 1;
/// Flag bits: the call returns the remaining sleep time; it may reap a child; a deferred signal ended it before it
/// began.
const SLEEPS: usize = 1;
const REAPS: usize = 2;
const SYNTHETIC_EINTR: usize = 4;
/// Flag bit: the call is `read`. If the call opens a file, the higher bits hold the index of its flags argument, which
/// follows the path.
const READS: usize = 8;
const FLAGS_SHIFT: u32 = 4;

/// The properties of a cancellation point.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "columns of a table")]
pub(crate) struct CancelPointInfo {
    /// The call returns the remaining sleep time.
    sleeps: bool,
    /// The call waits only for a signal.
    waits: bool,
    /// The call reaps a child process.
    reaps: bool,
    /// The call is `read`, or `close`.
    reads: bool,
    closes: bool,
    /// The call may be a print statement that was added to a rebuilt program.
    prints: bool,
    /// What the call releases to other threads or acquires from them.
    io_sync: IoSync,
    /// The call releases only through the descriptor in its first argument.
    has_descriptor: bool,
    /// For calls that open a file: the index of the flags argument, which determines the I/O synchronisation instead.
    opens: Option<usize>,
    /// The index of the argument that holds the signal mask for the duration of the call.
    mask: Option<usize>,
    on_signal: OnSignal,
}

const PLAIN: CancelPointInfo = CancelPointInfo {
    sleeps: false,
    waits: false,
    reaps: false,
    reads: false,
    closes: false,
    prints: false,
    io_sync: IoSync::NOTHING,
    has_descriptor: false,
    opens: None,
    mask: None,
    on_signal: OnSignal::Never,
};
pub(crate) const RELEASE: CancelPointInfo =
    CancelPointInfo { io_sync: IoSync::RELEASES, has_descriptor: true, ..PLAIN };
const PRINT: CancelPointInfo = CancelPointInfo { prints: true, ..RELEASE };
const ACQUIRE: CancelPointInfo = CancelPointInfo { io_sync: IoSync::ACQUIRES, ..PLAIN };
const COPY: CancelPointInfo = CancelPointInfo { io_sync: IoSync::EXCHANGES, ..PLAIN };
const BOTH: CancelPointInfo = CancelPointInfo { has_descriptor: true, ..COPY };
const READY: CancelPointInfo = CancelPointInfo { io_sync: IoSync::AWAITS, on_signal: OnSignal::Fails, ..PLAIN };
pub(crate) const CREATE: CancelPointInfo = CancelPointInfo { io_sync: IoSync::MODIFIES_AND_OBSERVES, ..PLAIN };
const RECEIVE: CancelPointInfo = CancelPointInfo { io_sync: IoSync::RECEIVES, ..PLAIN };
const RECEIVE_OR_FAIL: CancelPointInfo = CancelPointInfo { on_signal: OnSignal::Fails, ..RECEIVE };
const BLOCKING_READ: CancelPointInfo = CancelPointInfo { on_signal: OnSignal::FailsIfBlocking(None), ..ACQUIRE };
const READ: CancelPointInfo = CancelPointInfo { reads: true, ..BLOCKING_READ };
const CLOSE: CancelPointInfo = CancelPointInfo { closes: true, ..RELEASE };
const SLEEP: CancelPointInfo = CancelPointInfo { sleeps: true, ..PLAIN };
const SLEEP_SECONDS: CancelPointInfo = CancelPointInfo { on_signal: OnSignal::ReturnsRemaining, ..SLEEP };
const NANOSLEEP: CancelPointInfo = CancelPointInfo { on_signal: OnSignal::FailsWithout(1), ..PLAIN };
const WAIT: CancelPointInfo = CancelPointInfo { waits: true, on_signal: OnSignal::Fails, ..PLAIN };
const SUSPEND: CancelPointInfo = CancelPointInfo { mask: Some(0), ..WAIT };
const REAP: CancelPointInfo = CancelPointInfo { reaps: true, io_sync: IoSync::REAPS, ..PLAIN };

const fn opens(argument: usize) -> CancelPointInfo {
    CancelPointInfo { opens: Some(argument), ..PLAIN }
}

const fn socket_read(flags: usize) -> CancelPointInfo {
    CancelPointInfo { on_signal: OnSignal::FailsIfBlocking(Some(flags)), ..ACQUIRE }
}

const fn masked(argument: usize) -> CancelPointInfo {
    CancelPointInfo { mask: Some(argument), ..READY }
}

/// Runs before a cancellation point. Returns the function to call, or 0 if the result is already in the frame.
///
/// # Safety
/// `frame` must be a trampoline's frame. [`after`] must follow unless the frame is unwound.
pub(crate) unsafe fn before(frame: *mut Frame, real: &Real, info: &CancelPointInfo) -> usize {
    kernel_clock::may_wake();
    // SAFETY: `frame` is the trampoline's live frame.
    unsafe {
        if info.prints && prints::may_be_added() && io::is_ordered() && prints::is_added_write((*frame).args[0]) {
            // An added print takes no event and does not increment the call count.
            ((*frame).scratch[CARRIES], (*frame).scratch[ENDS]) = (IoSync::NOTHING.as_word(), 0);
            (*frame).watch(unwound);
            return real.address();
        }
        if info.prints && opaque::is_on() && (*frame).args[1] != 0 {
            // For `writev` these are the first bytes of its array.
            mpi::library_writes(core::slice::from_raw_parts(
                (*frame).args[1] as *const u8,
                (*frame).args[2] as u32 as usize,
            ));
        }
        let carries = info.opens.map_or(info.io_sync, |flags| IoSync::of_opening((*frame).args[flags]));
        let carries = if info.has_descriptor { carries.on_descriptor((*frame).args[0]) } else { carries };
        // This may take an event, so it must precede `enter`, whose call count is relative to the last event.
        carries.before((*frame).pc);
        (*frame).scratch[CARRIES] = carries.as_word();
        (*frame).scratch[ENDS] = usize::from(info.sleeps) | usize::from(info.reaps) << 1;
        (*frame).scratch[ENDS] |= usize::from(info.reads) * READS + (info.opens.unwrap_or(0) << FLAGS_SHIFT);
        if info.closes {
            values::closed((*frame).args[0] as c_int);
        }
        let own = replayed_mask(&(*frame).args, info).map(masks::set);
        let cancelled = enter(frame, unwound);
        if info.waits && !cancelled {
            wait_for_signal();
        }
        if let Some(own) = own {
            masks::set(own);
            if !cancelled {
                mask_restored(frame, info.waits);
            }
        }
        if cancelled {
            return cancel_self((*frame).pc);
        }
        if let Some(result) = interruption(frame) {
            (*frame).result = result;
            return 0;
        }
        if eintr::ends_call(frame, info.on_signal) {
            (*frame).scratch[ENDS] |= SYNTHETIC_EINTR;
            return 0;
        }
        real.address()
    }
}

/// In replay, returns the mask that the kernel would install during this call. A signal that arrived here in the
/// recording passed that mask, but the thread's own mask may block it.
unsafe fn replayed_mask(args: &[usize; 6], info: &CancelPointInfo) -> Option<u64> {
    let mask = args[info.mask?] as *const u64;
    if mode() != Mode::Replay {
        return None;
    }
    // SAFETY: `mask` is null or the program's `sigset_t`, whose first word covers all signals.
    unsafe { mask.as_ref().copied() }
}

/// Runs after a cancellation point and returns its result.
///
/// # Safety
/// `frame` must have been passed to [`before`].
pub(crate) unsafe extern "C" fn after(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame.
    unsafe {
        let ends = (*frame).scratch[ENDS];
        if ends & REAPS != 0 {
            kernel_clock::may_have_reaped();
        } else {
            kernel_clock::may_have_waited();
        }
        leave(frame);
        note_interruption(frame, ends & SLEEPS != 0, ends & SYNTHETIC_EINTR != 0);
        let (arguments, result) = ((*frame).args, (*frame).result);
        if ends >> FLAGS_SHIFT != 0 {
            values::opened(arguments[(ends >> FLAGS_SHIFT) - 1], result as c_int);
        } else if ends & READS != 0 && result as isize > 0 {
            values::has_read(arguments[0] as c_int, arguments[1], result, (*frame).pc);
        }
        let carries = IoSync::from_word((*frame).scratch[CARRIES]);
        carries.after((*frame).result as c_int as isize, (*frame).pc);
        (*frame).result
    }
}

macro_rules! points {
    ($($name:ident = $symbol:literal $(: $nature:expr)?),* $(,)?) => {
        $(
            mod $name {
                use super::*;

                pub(super) static REAL: Real = Real::new($symbol, None);
                $crate::real::in_time!(REAL);
                static NATURE: CancelPointInfo = points!(@nature $($nature)?);

                pub(super) unsafe extern "C" fn before(frame: *mut Frame) -> usize {
                    // SAFETY: the arguments are passed on unchanged, under the same contract.
                    unsafe { super::before(frame, &REAL, &NATURE) }
                }
            }
            trampoline!(runtime_stack $name, $name::before, after);
        )*

        look_up_early!($($name::REAL,)* real::at::control, real::at::request);
    };
    (@nature) => { PLAIN };
    (@nature $nature:expr) => { $nature };
}

#[rustfmt::skip]
points! {
    read = c"read": READ, readv = c"readv": BLOCKING_READ, pread = c"pread": ACQUIRE, pread64 = c"pread64": ACQUIRE,
    preadv = c"preadv": ACQUIRE, preadv64 = c"preadv64": ACQUIRE, preadv2 = c"preadv2": ACQUIRE,
    preadv64v2 = c"preadv64v2": ACQUIRE, eventfd_read = c"eventfd_read": ACQUIRE, __read_chk = c"__read_chk": READ,
    __pread_chk = c"__pread_chk": ACQUIRE, __pread64_chk = c"__pread64_chk": ACQUIRE, __read = c"__read": READ,
    __pread64 = c"__pread64": ACQUIRE,
    write = c"write": PRINT, writev = c"writev": PRINT, pwrite = c"pwrite": RELEASE, pwrite64 = c"pwrite64": RELEASE,
    pwritev = c"pwritev": RELEASE, pwritev64 = c"pwritev64": RELEASE, pwritev2 = c"pwritev2": RELEASE,
    pwritev64v2 = c"pwritev64v2": RELEASE, eventfd_write = c"eventfd_write": RELEASE, vdprintf = c"vdprintf": RELEASE,
    __vdprintf_chk = c"__vdprintf_chk": RELEASE, __write = c"__write": RELEASE,
    __pwrite64 = c"__pwrite64": RELEASE,
    open = c"open": opens(1), open64 = c"open64": opens(1), openat = c"openat": opens(2),
    openat64 = c"openat64": opens(2), creat = c"creat": CREATE, creat64 = c"creat64": CREATE, __open_2 = c"__open_2": opens(1),
    __open64_2 = c"__open64_2": opens(1), __openat_2 = c"__openat_2": opens(2), __openat64_2 = c"__openat64_2": opens(2),
    __open = c"__open": opens(1), __open64 = c"__open64": opens(1),
    close = c"close": CLOSE, __close = c"__close": CLOSE,
    fsync = c"fsync", fdatasync = c"fdatasync", msync = c"msync", tcdrain = c"tcdrain", fallocate = c"fallocate": RELEASE,
    fallocate64 = c"fallocate64": RELEASE, sync_file_range = c"sync_file_range", splice = c"splice": COPY, tee = c"tee": COPY,
    vmsplice = c"vmsplice": COPY, copy_file_range = c"copy_file_range": COPY, sendfile = c"sendfile": COPY, sendfile64 = c"sendfile64": COPY,
    sleep = c"sleep": SLEEP_SECONDS, usleep = c"usleep": CancelPointInfo { on_signal: OnSignal::Fails, ..PLAIN },
    nanosleep = c"nanosleep": NANOSLEEP, __nanosleep = c"__nanosleep": NANOSLEEP,
    clock_nanosleep = c"clock_nanosleep": CancelPointInfo { on_signal: OnSignal::ReturnsWithout(3), ..SLEEP },
    thrd_sleep = c"thrd_sleep": SLEEP,
    poll = c"poll": READY, __poll = c"__poll": READY, __poll_chk = c"__poll_chk": READY, ppoll = c"ppoll": masked(3),
    __ppoll_chk = c"__ppoll_chk": masked(3), select = c"select": READY, __select = c"__select": READY,
    pselect = c"pselect": masked(5), epoll_wait = c"epoll_wait": READY, epoll_pwait = c"epoll_pwait": masked(4),
    epoll_pwait2 = c"epoll_pwait2": masked(4),
    accept = c"accept": BLOCKING_READ, accept4 = c"accept4": BLOCKING_READ, connect = c"connect": BOTH, __connect = c"__connect": BOTH,
    recv = c"recv": socket_read(3), recvfrom = c"recvfrom": socket_read(3), recvmsg = c"recvmsg": socket_read(2), recvmmsg = c"recvmmsg": ACQUIRE,
    __recv_chk = c"__recv_chk": ACQUIRE, __recvfrom_chk = c"__recvfrom_chk": ACQUIRE,
    send = c"send": RELEASE, __send = c"__send": RELEASE, sendto = c"sendto": RELEASE, sendmsg = c"sendmsg": RELEASE,
    sendmmsg = c"sendmmsg": RELEASE,
    wait = c"wait": REAP, waitpid = c"waitpid": REAP, __waitpid = c"__waitpid": REAP, wait3 = c"wait3": REAP,
    wait4 = c"wait4": REAP, waitid = c"waitid": REAP,
    pause = c"pause": WAIT, sigsuspend = c"sigsuspend": SUSPEND, __sigsuspend = c"__sigsuspend": SUSPEND,
    sigwait = c"sigwait": RECEIVE, sigwaitinfo = c"sigwaitinfo": RECEIVE_OR_FAIL,
    sigtimedwait = c"sigtimedwait": RECEIVE_OR_FAIL,
    flock = c"flock": BOTH, lockf = c"lockf": BOTH, lockf64 = c"lockf64": BOTH,
    msgsnd = c"msgsnd", msgrcv = c"msgrcv", mq_send = c"mq_send", mq_timedsend = c"mq_timedsend",
    mq_receive = c"mq_receive", mq_timedreceive = c"mq_timedreceive",
}

/// Dispatches `fcntl`. File lock commands may wait and are cancellation points. All other commands go straight to libc.
/// `ioctl` is dispatched likewise: only `FIONREAD` is ordered, because it observes what other threads wrote.
unsafe extern "C" fn before_control(_: usize, command: usize, _: usize, _: usize, _: usize, _pc: usize) -> usize {
    if io::locks_file(command) { locking as *const () as usize } else { real::at::control.address() }
}

unsafe extern "C" fn before_locking(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame.
    unsafe { before(frame, &real::at::control, &BOTH) }
}

trampoline!(private runtime_stack locking, before_locking, after);

detour!(
    /// `fcntl`
    fcntl, before_control
);
detour!(
    /// `fcntl64`
    fcntl64, before_control
);
detour!(
    /// `__fcntl`
    __fcntl, before_control
);

unsafe extern "C" fn before_request(_: usize, request: usize, _: usize, _: usize, _: usize, _pc: usize) -> usize {
    let asks = request as u32 == io::FIONREAD;
    if asks { asking as *const () as usize } else { real::at::request.address() }
}

unsafe extern "C" fn before_asking(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame.
    unsafe { before(frame, &real::at::request, &ACQUIRE) }
}

trampoline!(private runtime_stack asking, before_asking, after);

detour!(
    /// `ioctl`
    ioctl, before_request
);
